//! The targets for events that are stored in the metadata. One of the same name in a node's configuration comes first.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::event_targets::{EventFormat, PutEventTarget};
use async_recursion::async_recursion as boxed;
use client::error::ObjectError;
use client::object::api::BucketInfo;
use crypto::secret::Secret;
use proto::bucket::SettingKind;
use proto::event::Notifications;
use proto::level;
use proto::operator_setting::OperatorSettingKind;
use types::names::ROOT_ACCOUNT;

use crate::config::Dialect;
use crate::gateway::Gateway;

#[boxed(?Send)]
pub async fn stored(gateway: &Gateway) -> Result<Vec<PutEventTarget>, ObjectError> {
    let settings = gateway.objects.accounts().operator_settings(OperatorSettingKind::EventTarget).await?;
    let in_force = settings.iter().filter(|(name, _)| !gateway.config.notify.contains_key(*name));
    let damaged = |name| ObjectError::Damaged(format!("the event target {name} cannot be read"));
    in_force.map(|(name, json)| serde_json::from_str(json.expose()).map_err(|_| damaged(name))).collect()
}

/// The names of all targets, stored or configured, each with the dialect of its messages.
#[boxed(?Send)]
pub async fn formats(gateway: &Gateway) -> Result<BTreeMap<String, Dialect>, ObjectError> {
    let configured = gateway.config.notify.keys().map(|name| (name.clone(), gateway.config.notify_format(name)));
    Ok(stored(gateway)
        .await?
        .iter()
        .map(|target| (target.name.clone(), format_of(gateway, target)))
        .chain(configured)
        .collect())
}

/// The name that stands for all accounts in a grant.
pub const ALL_ACCOUNTS: &str = "*";

/// By target, the tenants whose buckets may name it.
#[boxed(?Send)]
pub async fn grants(gateway: &Gateway) -> Result<BTreeMap<String, BTreeSet<String>>, ObjectError> {
    if !gateway.objects.has_level(level::SHARED_QUEUES).await? {
        return Ok(BTreeMap::new());
    }
    let settings = gateway.objects.accounts().operator_settings(OperatorSettingKind::TargetGrants).await?;
    let read = |(name, json): (String, Secret<String>)| match serde_json::from_str(json.expose()) {
        Ok(accounts) => Ok((name, accounts)),
        Err(_) => Err(ObjectError::Damaged(format!("the grants of the event target {name} cannot be read"))),
    };
    settings.into_iter().map(read).collect()
}

pub fn is_granted(accounts: Option<&BTreeSet<String>>, account: &str) -> bool {
    account == ROOT_ACCOUNT || accounts.is_some_and(|all| all.contains(account) || all.contains(ALL_ACCOUNTS))
}

/// The targets that a bucket's rules name.
pub fn named_by(bucket: &BucketInfo) -> BTreeSet<String> {
    let stored =
        bucket.settings.get(SettingKind::Notification).and_then(|bytes| proto::decode::<Notifications>(bytes).ok());
    stored.into_iter().flat_map(|stored| stored.rules).map(|rule| rule.target).collect()
}

pub fn format_of(gateway: &Gateway, target: &PutEventTarget) -> Dialect {
    match target.format {
        Some(EventFormat::Aws) => Dialect::Aws,
        Some(EventFormat::Minio) => Dialect::Minio,
        None => gateway.config.compatibility,
    }
}

/// A name stands at the end of an ARN.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_valid = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_valid { Ok(()) } else { Err("a name consists of letters, digits, '-', '_' and '.'") }
}
