//! Signing in by LDAP: find the user's entry and groups, and then bind as that entry with the password.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::sign_in::SignInProvider;
use async_recursion::async_recursion as boxed;
use futures_util::future::{join, join_all};
use ldap::connection::{DirectoryUrl, LdapConnection, LdapError, NO_ATTRIBUTE};
use ldap::filter::{Placeholders, SearchFilter};
use ldap::names::{for_server, is_within, normalise};
use platform::fair_budget::Holder;
use platform::stagger::first_success;

use super::person::{NAME_LEN_MAX, Person, TIMEOUT, ask_provider, configured, provider_failed};
use crate::accounts::person_record::DirectoryUser;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::sign_in_config::LdapConfig;

const PASSWORD_LEN_MAX: usize = 4096;
/// How long a server may take to admit Bixi before the next one is tried too.
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(1);
/// The rule with which Active Directory follows nested groups.
const IN_CHAIN: &str = "1.2.840.113556.1.4.1941";
/// A flag in Active Directory's `userAccountControl`.
const ACCOUNT_DISABLED: u32 = 2;
/// The results with which a server says that it cannot answer now: two limits, `busy`, `unavailable` and `other`.
const PASSING_REFUSALS: [u32; 5] = [3, 11, 51, 52, 80];

/// A connection that may search. Its errors begin with the key of the configuration that they are about.
struct DirectorySearch<'a> {
    config: &'a LdapConfig,
    connection: LdapConnection,
}

struct FoundUser {
    /// As the directory spells it.
    dn: String,
    person: Person,
}

/// An unknown name and a wrong password get the same answer.
#[boxed(?Send)]
pub async fn authenticate(gateway: &Gateway, client: Holder, user: &str, password: &str) -> S3Result<Person> {
    let config = configured(gateway.config.sign_in.ldap.as_ref(), SignInProvider::Ldap)?;
    let wrong = || S3Error::new(Code::AccessDenied, "The user name or the password is wrong.");
    if !(1..=NAME_LEN_MAX).contains(&user.len())
        || !(1..=PASSWORD_LEN_MAX).contains(&password.len())
        || user.contains(char::is_control)
    {
        return Err(wrong());
    }
    let asking = async {
        let mut search = DirectorySearch::open(gateway, config).await?;
        let Some(FoundUser { dn, person }) = search.find(user).await? else { return Ok(None) };
        match search.connection.bind(&dn, password).await {
            Ok(()) => Ok(Some(person)),
            // Directories have several codes for an account that is locked or has no password.
            Err(error @ (LdapError::WrongPassword { .. } | LdapError::Refused { .. })) => {
                tracing::warn!(entry = dn, %error, "the directory has refused a person");
                Ok(None)
            }
            Err(error) => Err(format!("url: {error}")),
        }
    };
    ask_provider(gateway, client, asking).await.map_err(provider_failed)?.ok_or_else(wrong)
}

/// What the directory says now about a person who was in it.
pub(super) enum Membership {
    Present(Box<Person>),
    /// The entry exists, but cannot sign in.
    Disabled,
    Gone,
}

/// Finds a user without a password.
pub(super) async fn look_up(gateway: &Gateway, client: Holder, login: &str) -> S3Result<Option<Person>> {
    let config = configured(gateway.config.sign_in.ldap.as_ref(), SignInProvider::Ldap)?;
    let asking = async {
        let mut search = DirectorySearch::open(gateway, config).await?;
        let Some(FoundUser { dn, person }) = search.find(login).await? else { return Ok(None) };
        Ok((!search.is_disabled(&dn).await.map_err(about("user_base"))?).then_some(person))
    };
    ask_provider(gateway, client, asking).await.map_err(provider_failed)
}

/// Asks about several people on one connection. It fails as a whole if the directory cannot be asked at all.
pub(super) async fn memberships(
    gateway: &Gateway,
    config: &LdapConfig,
    users: &[&DirectoryUser],
) -> Result<Vec<Result<Membership, String>>, String> {
    let clock = gateway.platform.clock();
    let mut search = ask_provider(gateway, Holder::Operator, DirectorySearch::open(gateway, config)).await?;
    ask_provider(gateway, Holder::Operator, search.require_bases()).await?;
    let mut found = Vec::new();
    for user in users {
        found.push(clock.timeout(TIMEOUT, search.membership(user)).await.map_err(|_| "it has not answered in time")?);
    }
    // The directory may have lost its data, or Bixi its rights, in between.
    ask_provider(gateway, Holder::Operator, search.require_bases()).await.map(|()| found)
}

/// Tries all that needs no user's password, and says what fails first. With `user`, it returns what the directory says about them.
#[boxed(?Send)]
pub async fn check(gateway: &Gateway, config: &LdapConfig, user: Option<&str>) -> Result<Option<Person>, String> {
    let asking = async {
        let mut search = DirectorySearch::open(gateway, config).await?;
        search.require_bases().await?;
        let Some(user) = user else { return Ok(None) };
        Ok(Some(search.find(user).await?.ok_or("user_filter: it finds no entry for this user")?.person))
    };
    ask_provider(gateway, Holder::Operator, asking).await
}

/// What is wrong with the servers that a sign-in would pass over, and with the `mapped` entries. Call it when [`check`] has passed.
#[boxed(?Send)]
pub async fn further_problems(gateway: &Gateway, config: &LdapConfig, mapped: &[String]) -> Vec<String> {
    let urls = DirectoryUrl::parse_all(&config.url).filter(|urls| urls.len() > 1).unwrap_or_default();
    let of_servers = join_all(urls.iter().map(async |url| {
        let opened = ask_provider(gateway, Holder::Operator, DirectorySearch::open_at(gateway, config, url)).await;
        opened.err().map(|why| format!("the server {} does not work: {why}", url.server()))
    }));
    let of_entries = ask_provider(gateway, Holder::Operator, async {
        let mut search = DirectorySearch::open(gateway, config).await?;
        let mut problems = Vec::new();
        for dn in mapped {
            problems.extend(search.problem_of_mapped(dn).await?);
        }
        Ok(problems)
    });
    let (of_servers, of_entries) = join(of_servers, of_entries).await;
    of_servers.into_iter().flatten().chain(of_entries.unwrap_or_else(|why| vec![why])).collect()
}

impl<'a> DirectorySearch<'a> {
    async fn open(gateway: &Gateway, config: &'a LdapConfig) -> Result<DirectorySearch<'a>, String> {
        let urls = DirectoryUrl::parse_all(&config.url).unwrap_or_default();
        let attempts = urls.iter().map(|url| DirectorySearch::open_at(gateway, config, url));
        let opened = first_success(attempts, || gateway.platform.clock().sleep(NEXT_SERVER_AFTER)).await;
        opened.ok_or("url: it is not valid")?
    }

    async fn open_at(
        gateway: &Gateway,
        config: &'a LdapConfig,
        url: &DirectoryUrl,
    ) -> Result<DirectorySearch<'a>, String> {
        let egress = gateway.config.sign_in_egress(&gateway.platform);
        let mut connection = LdapConnection::open(&egress, url).await.map_err(about("url"))?;
        if let Some(dn) = &config.bind_dn {
            connection
                .bind(dn, config.bind_password.as_deref().unwrap_or(""))
                .await
                .map_err(about("bind_dn and bind_password"))?;
        }
        Ok(DirectorySearch { config, connection })
    }

    async fn find(&mut self, user: &str) -> Result<Option<FoundUser>, String> {
        let LdapConfig { user_base, user_filter, name_attribute, .. } = self.config;
        let filter =
            SearchFilter::new(user_filter, Placeholders { user, dn: "" }).ok_or("user_filter: it is not valid")?;
        let mut entries =
            self.connection.search(user_base, filter, name_attribute).await.map_err(about("user_base"))?;
        let Some(entry) = entries.pop() else { return Ok(None) };
        if !entries.is_empty() {
            return Err("user_filter: it finds several entries for one user".into());
        }
        // Directories ignore case and spaces, so the name that was typed is only one of many spellings.
        let name = entry
            .value
            .and_then(|value| String::from_utf8(value).ok())
            .ok_or_else(|| format!("name_attribute: the user's entry has no {name_attribute}"))?;
        let groups = self.groups(Placeholders { user: &name, dn: &entry.dn }).await?;
        let lasting_id = self.lasting_id(&entry.dn).await?;
        let person = Person {
            provider: SignInProvider::Ldap,
            name,
            subject: format!("ldap\n{lasting_id}"),
            own_entry: normalise(&entry.dn),
            groups,
            entry: Some(DirectoryUser { login: user.to_owned(), lasting_id }),
        };
        Ok(Some(FoundUser { dn: entry.dn, person }))
    }

    /// Fails unless the bases can be read, because an empty search would then say nothing about a person.
    async fn require_bases(&mut self) -> Result<(), String> {
        let LdapConfig { user_base, group_base, .. } = self.config;
        for (key, base) in [("user_base", Some(user_base)), ("group_base", group_base.as_ref())] {
            let Some(base) = base else { continue };
            self.connection.require_entry(base).await.map_err(about(key))?;
        }
        Ok(())
    }

    async fn membership(&mut self, known: &DirectoryUser) -> Result<Membership, String> {
        let is_same =
            |found: &FoundUser| found.person.entry.as_ref().is_some_and(|entry| entry.lasting_id == known.lasting_id);
        let mut found = self.find(&known.login).await?.filter(is_same);
        if found.is_none()
            && let Some(renamed) = self.name_with_id(&known.lasting_id).await?
        {
            found = self.find(&renamed).await?.filter(is_same);
            // The entry is still there, so a mistake in `user_filter` deletes no keys.
            if found.is_none() {
                return Ok(Membership::Disabled);
            }
        }
        let Some(FoundUser { dn, person }) = found else {
            let is_there = self.has_entry_named(&known.lasting_id).await.map_err(about("user_base"))?;
            return Ok(if is_there { Membership::Disabled } else { Membership::Gone });
        };
        Ok(if self.is_disabled(&dn).await.map_err(about("user_base"))? {
            Membership::Disabled
        } else {
            Membership::Present(Box::new(person))
        })
    }

    /// Whether a lasting id is the name of an entry that exists. It is a name if the directory shows no ids.
    async fn has_entry_named(&mut self, lasting_id: &str) -> Result<bool, LdapError> {
        if crypto::hash::hex_decode(lasting_id).is_some() {
            return Ok(false);
        }
        Ok(self.connection.find_entry(&for_server(lasting_id)).await?.is_some())
    }

    async fn name_with_id(&mut self, lasting_id: &str) -> Result<Option<String>, String> {
        let Some(id) = crypto::hash::hex_decode(lasting_id) else { return Ok(None) };
        let escaped = String::from_iter(id.iter().map(|byte| format!("\\{byte:02x}")));
        let filter =
            SearchFilter::new(&format!("(|(entryUUID={escaped})(objectGUID={escaped}))"), Placeholders::default());
        let LdapConfig { user_base, name_attribute, .. } = self.config;
        let Some(filter) = filter else { return Ok(None) };
        let mut entries =
            self.connection.search(user_base, filter, name_attribute).await.map_err(about("user_base"))?;
        Ok(entries.pop().and_then(|entry| String::from_utf8(entry.value?).ok()))
    }

    /// The marks of Active Directory, of 389 Directory Server, and of OpenLDAP's password policy. A lock after wrong passwords does
    /// not count, or a stranger could stop a person's programs.
    async fn is_disabled(&mut self, dn: &str) -> Result<bool, LdapError> {
        let mut value = async |attribute| {
            Ok::<_, LdapError>(
                String::from_utf8(self.connection.attribute(dn, attribute).await?.unwrap_or_default())
                    .unwrap_or_default(),
            )
        };
        Ok(value("userAccountControl").await?.parse::<u32>().is_ok_and(|flags| flags & ACCOUNT_DISABLED != 0)
            || value("nsAccountLock").await?.eq_ignore_ascii_case("true")
            || value("pwdAccountLockedTime").await?.starts_with("00000101"))
    }

    /// An id that stays when the entry is moved, and that a later entry of the same name does not get. Without one, the entry's name.
    async fn lasting_id(&mut self, dn: &str) -> Result<String, String> {
        for attribute in ["entryUUID", "objectGUID"] {
            if let Some(id) = self.connection.attribute(dn, attribute).await.map_err(about("user_base"))? {
                return Ok(crypto::hash::hex_encode(&id));
            }
        }
        Ok(normalise(dn).unwrap_or_else(|| dn.to_owned()))
    }

    async fn groups(&mut self, member: Placeholders<'_>) -> Result<BTreeSet<String>, String> {
        let Some(base) = &self.config.group_base else { return Ok(BTreeSet::new()) };
        let mut groups = self.search_groups(base, member).await?;
        if let Some(primary) = self.primary_group(member.dn).await.map_err(about("user_base"))? {
            if self.config.group_filter.contains(IN_CHAIN) {
                groups.extend(self.search_groups(base, Placeholders { dn: &primary, ..member }).await?);
            }
            groups.extend(normalise(&primary).filter(|_| is_within(&primary, base)));
        }
        Ok(groups)
    }

    async fn search_groups(&mut self, base: &str, member: Placeholders<'_>) -> Result<BTreeSet<String>, String> {
        let filter = SearchFilter::new(&self.config.group_filter, member).ok_or("group_filter: it is not valid")?;
        let entries = self.connection.search(base, filter, NO_ATTRIBUTE).await.map_err(about("group_base"))?;
        Ok(entries.iter().filter_map(|entry| normalise(&entry.dn)).collect())
    }

    /// In Active Directory a user's primary group, usually "Domain Users", does not list the user as a member. Its security id is that
    /// of the user, with the user's `primaryGroupID` as its last number.
    async fn primary_group(&mut self, dn: &str) -> Result<Option<String>, LdapError> {
        let number = self.connection.attribute(dn, "primaryGroupID").await?;
        let Some(number) = number.and_then(|text| str::from_utf8(&text).ok()?.parse::<u32>().ok()) else {
            return Ok(None);
        };
        let mut id = self.connection.attribute(dn, "objectSid").await?.unwrap_or_default();
        let Some(last) = id.last_chunk_mut() else { return Ok(None) };
        *last = number.to_le_bytes();
        match self.connection.find_entry(&format!("<SID={}>", crypto::hash::hex_encode(&id))).await {
            // Only Active Directory takes an id for a name.
            Err(LdapError::Refused { code, .. }) if !PASSING_REFUSALS.contains(&code) => Ok(None),
            found => found,
        }
    }

    /// Why a mapping of this entry can give nobody its role, if that is so.
    async fn problem_of_mapped(&mut self, dn: &str) -> Result<Option<String>, String> {
        let LdapConfig { user_base, group_base, .. } = self.config;
        if !group_base.iter().chain([user_base]).any(|base| is_within(dn, base)) {
            return Ok(Some(format!("group_base: the mapped group {dn} lies outside of it")));
        }
        let found = match self.connection.find_entry(&for_server(dn)).await {
            Err(LdapError::Refused { .. }) => None,
            found => found.map_err(about("url"))?,
        };
        Ok(found.is_none().then(|| format!("the mapped group {dn} does not exist, or bind_dn may not read it")))
    }
}

fn about(key: &str) -> impl FnOnce(LdapError) -> String {
    move |error| format!("{key}: {error}")
}
