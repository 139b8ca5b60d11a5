//! From a person to the session of a role. The operator's mapping stands in for the role's trust policy.

use std::rc::Rc;

use admin_api::sign_in::{RoleCredentials, SignedIn};
use async_recursion::async_recursion as boxed;
use policy::principal::AccountId;
use telemetry::audit::note::AuditNote;

use super::person::{NAME_LEN_MAX, Person};
use super::{groups, names};
use crate::accounts::entity::Entity;
use crate::accounts::token::{SignedInPerson, Subject, Token};
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;

/// The roles that a person may take.
pub struct RoleOffer<'a> {
    gateway: &'a Gateway,
    person: &'a Person,
    roles: Vec<OfferedRole>,
}

struct OfferedRole {
    account: String,
    entity: Rc<Entity>,
    is_operator: bool,
    is_default: bool,
}

impl OfferedRole {
    fn name(&self) -> String {
        format!("{}/{}", self.account, self.entity.name)
    }
}

/// Issues credentials to a person whom a provider has authenticated, or else lists the roles to choose from.
#[boxed(?Send)]
pub async fn sign_in(gateway: &Gateway, person: &Person, wanted: Option<&str>, note: &AuditNote) -> S3Result<SignedIn> {
    let offer = RoleOffer::new(gateway, person).await?;
    let Some(role) = offer.choose(wanted, note)? else {
        return Ok(SignedIn { roles: offer.names(), credentials: None });
    };
    let token = offer.token(role, note).await?;
    let access_key = gateway.new_id("BT");
    note.edit(|record| record.access_key.clone_from(&access_key));
    let credentials = RoleCredentials {
        session_token: token.seal(&*gateway.objects.accounts().sealer().await?, &access_key, 0),
        access_key,
        secret_key: token.secret,
        expires_ms: token.expires_ms,
        person: person.name.clone(),
        role: role.name(),
    };
    Ok(SignedIn { roles: offer.names(), credentials: Some(credentials) })
}

/// The same for STS, which cannot offer a choice.
pub async fn token(gateway: &Gateway, person: &Person, wanted: Option<&str>, note: &AuditNote) -> S3Result<Token> {
    let offer = RoleOffer::new(gateway, person).await?;
    let several =
        || S3Error::new(Code::ValidationError, format!("RoleArn must name one of {}.", offer.names().join(", ")));
    offer.token(offer.choose(wanted, note)?.ok_or_else(several)?, note).await
}

impl<'a> RoleOffer<'a> {
    pub async fn new(gateway: &'a Gateway, person: &'a Person) -> S3Result<RoleOffer<'a>> {
        let mut roles: Vec<OfferedRole> = Vec::new();
        for mapping in groups::all(gateway).await?.into_iter().filter(|mapping| mapping.provider == person.provider) {
            let is_default = person.own_entry.as_ref() == Some(&mapping.group);
            if !is_default && !person.groups.contains(&mapping.group) {
                continue;
            }
            let Some(entity) = groups::role_of(gateway, &mapping).await? else { continue };
            if let Some(known) = roles.iter_mut().find(|known| known.entity.arn == entity.arn) {
                known.is_operator |= mapping.is_operator;
                known.is_default |= is_default;
            } else {
                roles.push(OfferedRole {
                    account: mapping.account,
                    entity,
                    is_operator: mapping.is_operator,
                    is_default,
                });
            }
        }
        Ok(RoleOffer { gateway, person, roles })
    }

    /// Each is `ACCOUNT/ROLE`.
    pub fn names(&self) -> Vec<String> {
        self.roles.iter().map(OfferedRole::name).collect()
    }

    /// `None` if the person must choose.
    fn choose(&self, wanted: Option<&str>, note: &AuditNote) -> S3Result<Option<&OfferedRole>> {
        let name = &self.person.name;
        let denied = |why: String| Err(S3Error::new(Code::AccessDenied, why));
        if !(1..=NAME_LEN_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return denied(format!(
                "The provider's name for this person is not one line of 1 to {NAME_LEN_MAX} bytes."
            ));
        }
        note.edit(|record| record.person.clone_from(name));
        let is_named =
            |role: &OfferedRole, wanted| [role.name().as_str(), &role.entity.name, &role.entity.arn].contains(&wanted);
        let fitting: Vec<_> =
            self.roles.iter().filter(|role| wanted.is_none_or(|wanted| is_named(role, wanted))).collect();
        match fitting[..] {
            [] if self.roles.is_empty() && self.person.groups.is_empty() => {
                denied(format!("No group of {name} has a role here, since the provider names none; ask the operator."))
            }
            [] if self.roles.is_empty() => denied(format!("No group of {name} has a role here; ask the operator.")),
            [] => denied(format!("{name} does not have that role, but only {}.", self.names().join(", "))),
            [only] => Ok(Some(only)),
            _ => Ok(fitting.into_iter().find(|role| role.is_default)),
        }
    }

    async fn token(&self, role: &OfferedRole, note: &AuditNote) -> S3Result<Token> {
        let Gateway { platform, config, .. } = self.gateway;
        note.edit(|record| record.account.clone_from(&role.account));
        note.detail("RoleArn", &role.entity.arn);
        self.gateway.tenant(&role.account).require_active(platform.clock()).await?;
        let name = &self.person.name;
        names::bind(self.gateway, self.person).await?;
        let session_name = names::session_name(name);
        let account = AccountId::of(&role.account).0;
        let issued_ms = platform.clock().unix_ms();
        Ok(Token {
            secret: self.gateway.new_secret(),
            account,
            subject: Subject::Role { id: role.entity.id.clone(), session_name },
            policy: None,
            policy_arns: Vec::new(),
            context: vec![("aws:username".to_owned(), name.clone())],
            transitive_tags: Vec::new(),
            person: Some(SignedInPerson {
                name: name.clone(),
                is_operator: role.is_operator,
                account,
                role_id: role.entity.id.clone(),
                signed_in_ms: Some(issued_ms),
            }),
            begun_by: Vec::new(),
            first_key: None,
            issued_ms,
            expires_ms: issued_ms + role.entity.session_max_s.min(config.session_max_s) * 1_000,
            sealed_by: Default::default(),
        })
    }
}
