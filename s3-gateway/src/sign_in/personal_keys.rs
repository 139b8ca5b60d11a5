//! Makes, lists and deletes the keys that people have for their own programs. `accounts/personal.rs` says what such a key may do.

use std::collections::BTreeSet;

use admin_api::personal_keys::{CreatePersonalKey, ImportPersonalKey, NewPersonalKey, PersonalKey};
use admin_api::sign_in::SignInProvider;
use async_recursion::async_recursion as boxed;
use crypto::hash::base64_encode;
use platform::fair_budget::Holder;
use policy::policy::{Policy, PolicyKind};
use policy::principal::AccountId;

use super::person::{Person, configured};
use super::roles::RoleOffer;
use super::{directory, names, oidc_provider, records};
use crate::accounts::account::Account;
use crate::accounts::directory::is_revoked;
use crate::accounts::entity::{Document, Entity, Key, Kind};
use crate::accounts::mappings::Mappings;
use crate::accounts::person_record::{PersonId, PersonRecord, PersonalTerms};
use crate::accounts::personal::HeldKey;
use crate::accounts::sender::Identity;
use crate::accounts::token::{PersonOrigin, SignedInPerson, Token};
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;

const KEYS_MAX: usize = 100;
const LABEL_LEN_MAX: usize = 256;
/// A person's keys count against the size of the account that all its people share.
const POLICY_LEN_MAX: usize = 8_192;

/// A key that is about to be stored.
struct KeyDraft {
    access_key: String,
    secret_key: String,
    is_active: bool,
    policy: Option<Document>,
    terms: PersonalTerms,
}

/// Makes a key with the rights of the sender's session.
#[boxed(?Send)]
pub async fn create(gateway: &Gateway, sender: &Identity, request: CreatePersonalKey) -> S3Result<NewPersonalKey> {
    let (token, person, origin) = session_of(sender)?;
    // A key counts as a session that begins now, so it would escape the revocation.
    if sender.policies.of_all_roles().any(|role| is_revoked(role, token.issued_ms)) {
        return Err(denied("a policy has revoked this session; sign in again"));
    }
    let own_policy = request.policy.as_deref().map(checked_policy).transpose()?;
    if own_policy.is_some() && token.policy.is_some() {
        return Err(invalid("this session has a policy, which the key gets; leave the key's own out"));
    }
    if request.expires_ms.is_some_and(|end_ms| end_ms <= gateway.platform.clock().unix_ms()) {
        return Err(invalid("the key would have expired already"));
    }
    let record = present_record(gateway, token, person, origin).await?;
    // The name may have been released since the sign-in, and the key would then share it with its next holder.
    names::bind_to(gateway, &record.name, record.provider, &origin.id).await?;
    let terms = PersonalTerms {
        label: request.name.unwrap_or_default(),
        role_id: person.role_id.clone(),
        is_summed: !person.further_role_ids.is_empty(),
        expires_ms: request.expires_ms,
    };
    let policy = own_policy.or_else(|| token.policy.clone());
    let draft =
        KeyDraft { access_key: gateway.new_id("BP"), secret_key: gateway.new_secret(), is_active: true, policy, terms };
    let key = add(gateway, &sender.user, &origin.id, record, &draft).await?;
    Ok(NewPersonalKey { key, secret_key: draft.secret_key })
}

/// Stores a key that a person has had in another store. One that they have here already is left as it is.
#[boxed(?Send)]
pub async fn import(gateway: &Gateway, account: &str, request: ImportPersonalKey) -> S3Result<PersonalKey> {
    crypto::keys::check_given_key(&request.access_key, &request.secret_key).map_err(invalid)?;
    let policy = request.policy.as_deref().map(checked_policy).transpose()?;
    let person = imported_person(gateway, &request).await?;
    person.check_name()?;
    let mut offer = RoleOffer::new(gateway, &person).await?;
    offer.keep_for_keys_in(account);
    if offer.names().len() > 1 {
        return Err(invalid(format!("{} has several roles; run `bixi sign-in set --sum-roles on` first", person.name)));
    }
    let choice = offer.choose(None)?.expect("there is only one");
    let terms = PersonalTerms {
        label: request.name.unwrap_or_default(),
        role_id: choice.roles[0].entity.id.clone(),
        is_summed: true,
        expires_ms: request.expires_ms,
    };
    names::bind(gateway, &person).await?;
    let draft = KeyDraft {
        access_key: request.access_key,
        secret_key: request.secret_key,
        is_active: !request.inactive,
        policy,
        terms,
    };
    add(gateway, account, &person.id(), records::of(&person, gateway.platform.clock().unix_ms()), &draft).await
}

/// The sender's keys in the account of its session. The operator gets everybody's, in all accounts that have mapped groups.
#[boxed(?Send)]
pub async fn list(gateway: &Gateway, sender: &Identity) -> S3Result<Vec<PersonalKey>> {
    let mappings = Mappings::read(&gateway.objects).await?;
    let own = if sender.is_root { None } else { Some(&session_of(sender)?.2.id) };
    let mut keys = Vec::new();
    for name in if sender.is_root { mappings.accounts() } else { BTreeSet::from([sender.user.as_str()]) } {
        let account = gateway.directory.current_account(AccountId::of(name)).await?;
        for holder in account.all(Kind::Person).filter(|holder| own.is_none_or(|own| own.0 == holder.name)) {
            keys.extend(HeldKey::all_of(&account, holder).map(|key| describe(gateway, &mappings, key)));
            platform::tasks::yield_now().await;
        }
    }
    keys.sort_by(|one, other| (&one.person, one.created_ms).cmp(&(&other.person, other.created_ms)));
    Ok(keys)
}

/// Deletes one of the sender's keys, or anybody's for the operator.
#[boxed(?Send)]
pub async fn delete(gateway: &Gateway, sender: &Identity, access_key: &str, dry_run: bool) -> S3Result<()> {
    let own = if sender.is_root { None } else { Some(&session_of(sender)?.2.id) };
    let missing = || {
        S3Error::new(
            Code::NoSuchEntity,
            format!("there is no personal key {access_key:.130}; `bixi key list` shows yours"),
        )
    };
    let row = gateway.objects.accounts().iam_key(access_key).await?.ok_or_else(missing)?;
    let account = gateway.directory.current_account(AccountId(row.account)).await?;
    let holder = account.holder(access_key).filter(|holder| holder.kind == Kind::Person);
    holder.filter(|holder| own.is_none_or(|own| own.0 == holder.name)).ok_or_else(missing)?;
    if dry_run { Ok(()) } else { gateway.directory.delete_iam_key(access_key).await }
}

/// Deletes the keys of those who have this name, so that they do not share what policies give to its next holder.
#[boxed(?Send)]
pub async fn delete_of_name(gateway: &Gateway, name: &str) -> S3Result<()> {
    let keys = gateway.objects.accounts().list_access_keys().await?;
    let mappings = Mappings::read(&gateway.objects).await?;
    let mut accounts = mappings.accounts();
    accounts.extend(keys.iter().map(|key| key.user.as_str()));
    for account in accounts {
        let remove = |account: &mut Account| {
            let named = account
                .all(Kind::Person)
                .filter(|holder| holder.person.as_ref().is_some_and(|person| person.name == name));
            Vec::from_iter(named.map(|holder| holder.id.clone())).iter().for_each(|id| account.remove(id));
            Ok(())
        };
        records::edit(gateway, account, remove).await?;
    }
    Ok(())
}

fn session_of(sender: &Identity) -> S3Result<(&Token, &SignedInPerson, &PersonOrigin)> {
    if sender.token.as_ref().and_then(|token| token.person.as_ref()).is_some_and(|person| person.is_operator) {
        return Err(denied(
            "the role of an operator has no personal keys; `bixi key create --account NAME` makes a key of an account",
        ));
    }
    let found = sender.token.as_deref().and_then(|token| {
        let person = token.person.as_ref()?;
        Some((token, person, person.origin.as_ref()?))
    });
    found.ok_or_else(|| {
        denied("personal keys are managed in a session that has just signed in; use the console or `bixi login`")
    })
}

/// A directory is asked again. For OpenID Connect, the session is the latest word.
async fn present_record(
    gateway: &Gateway,
    token: &Token,
    person: &SignedInPerson,
    origin: &PersonOrigin,
) -> S3Result<PersonRecord> {
    let mut record = PersonRecord {
        provider: SignInProvider::Oidc,
        name: person.name.clone(),
        session_name: names::session_name(&person.name),
        entry: None,
        groups: origin.groups.iter().cloned().collect(),
        confirmed_ms: token.issued_ms,
    };
    if let Some(login) = &origin.login {
        let confirmed_ms = gateway.platform.clock().unix_ms();
        let found =
            directory::look_up(gateway, Holder::named(login), login).await?.filter(|found| found.id() == origin.id);
        let found = found.ok_or_else(|| denied("the directory no longer has this person"))?;
        record = PersonRecord {
            provider: found.provider,
            groups: found.group_ids(),
            entry: found.entry,
            confirmed_ms,
            ..record
        };
    }
    Ok(record)
}

async fn imported_person(gateway: &Gateway, request: &ImportPersonalKey) -> S3Result<Person> {
    let gone = |why: String| S3Error::new(Code::NoSuchEntity, why);
    let Some(user) = &request.ldap else {
        let config = configured(gateway.config.sign_in.oidc.as_ref(), SignInProvider::Oidc)?;
        let person = oidc_provider::person_in(config, request.claims.as_ref().unwrap_or_default());
        return person.ok_or_else(|| gone("its claims are not of the issuer of [sign_in.oidc]".into()));
    };
    let entry = ldap::names::normalise(&user.entry);
    let found = directory::look_up(gateway, Holder::Operator, &user.login).await?;
    found
        .filter(|person| person.own_entry == entry)
        .ok_or_else(|| gone(format!("the directory has no user {} at {}", user.login, user.entry)))
}

async fn add(
    gateway: &Gateway,
    account: &str,
    id: &PersonId,
    record: PersonRecord,
    draft: &KeyDraft,
) -> S3Result<PersonalKey> {
    let KeyDraft { access_key, terms, .. } = draft;
    if terms.label.len() > LABEL_LEN_MAX || terms.label.contains(char::is_control) {
        return Err(invalid(format!("a key's name is one line of up to {LABEL_LEN_MAX} bytes")));
    }
    let mappings = Mappings::read(&gateway.objects).await?;
    let key = Key {
        sealed_secret: base64_encode(
            &gateway.objects.accounts().sealer().await?.seal(access_key, draft.secret_key.as_bytes()),
        ),
        is_active: draft.is_active,
        created_ms: gateway.platform.clock().unix_ms(),
        policy: draft.policy.clone(),
        personal: Some(terms.clone()),
    };
    let add = |account: &mut Account| {
        if account.holder(access_key).is_some_and(|holder| holder.kind != Kind::Person || holder.name != id.0) {
            return Err(records::key_taken());
        }
        // A session of OpenID Connect knows only the groups of its own roles. Its sign-in has stored them all if the person had a
        // record by then, and else the next one does.
        if record.entry.is_some() {
            records::replace(account, &mappings, id, record.clone());
        }
        let new = || Entity {
            kind: Kind::Person,
            name: id.0.clone(),
            id: gateway.new_id("APER"),
            person: Some(record.clone()),
            ..Entity::default()
        };
        let mut holder = account.named(Kind::Person, &id.0).map_or_else(new, |holder| Entity::clone(holder));
        holder.keys.entry(access_key.clone()).or_insert_with(|| key.clone());
        if holder.keys.len() > KEYS_MAX {
            return Err(S3Error::new(
                Code::LimitExceeded,
                format!("a person has up to {KEYS_MAX} keys; delete one first"),
            ));
        }
        let held =
            HeldKey::all_of(account, &holder).find(|held| held.access_key == access_key).expect("it was just added");
        let described = describe(gateway, &mappings, held);
        if described.roles.is_empty() {
            return Err(denied("the person no longer has the role of this session; sign in again"));
        }
        if described.renew_by_ms <= key.created_ms {
            return Err(denied("this session is older than a key's lifetime; sign in again"));
        }
        account.put(holder);
        Ok(described)
    };
    records::edit(gateway, account, add).await
}

fn describe(gateway: &Gateway, mappings: &Mappings, held: HeldKey<'_>) -> PersonalKey {
    let roles = Vec::from_iter(held.roles(mappings).iter().map(|role| role.name.clone()));
    let ends_ms = held.end_ms(gateway.directory.personal_key_lifetime_ms);
    PersonalKey {
        access_key: held.access_key.to_owned(),
        name: held.terms.label.clone(),
        person: held.person.name.clone(),
        provider: held.person.provider,
        account: held.account.row.name.clone(),
        active: held.key.is_active && !roles.is_empty() && gateway.platform.clock().unix_ms() < ends_ms,
        roles,
        policy: held.key.policy.as_ref().map(|policy| policy.text().to_owned()),
        created_ms: held.key.created_ms,
        expires_ms: held.terms.expires_ms,
        renew_by_ms: held.person.confirmed_ms.saturating_add(gateway.directory.personal_key_lifetime_ms),
    }
}

fn checked_policy(text: &str) -> S3Result<Document> {
    if text.len() > POLICY_LEN_MAX {
        return Err(invalid(format!("a key's policy has up to {POLICY_LEN_MAX} bytes")));
    }
    Policy::parse_new(text, PolicyKind::Identity).map_err(|why| S3Error::new(Code::MalformedPolicyDocument, why.0))?;
    Ok(Document::new(text))
}

fn denied(why: &'static str) -> S3Error {
    S3Error::new(Code::AccessDenied, why)
}

fn invalid(why: impl Into<String>) -> S3Error {
    S3Error::new(Code::InvalidArgument, why.into())
}
