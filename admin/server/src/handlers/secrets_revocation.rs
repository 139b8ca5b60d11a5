//! The handler that revokes the hosts of an access key, and the check that keeps them from getting new certificates.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::keys::{DeleteKey, ONLY_ROOT_KEY};
use admin_api::routes::Handle;
use admin_api::secrets::{RevokeHosts, RevokedHosts};
use client::meta::MetaError;
use node::certificates::Authority;
use node::membership::host_credentials::Applicant;
use proto::operations::Body;
use proto::query::health::{AskHealth, ServerReport};
use proto::refusal::Refusal;
use proto::revoked_hosts::{self, DAY_MS, HOST_CERTIFICATE_DAYS, KEY_LEN_MAX, RevokedHostsRow};
use proto::roles::Roles;
use proto::{ask, level};
use types::ids::Partition;

use super::AdminCall;
use super::errors::{meta_error, object_error};
use crate::listener::permissions::require_no_role;

/// How long the nodes have to confirm: a heartbeat brings the list, and the next health report says so.
const CONFIRMATION_PATIENCE: Duration = Duration::from_secs(5);
const CONFIRMATION_POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyKind {
    OfAccount,
    OfIam,
    Absent,
}

impl Handle<RevokeHosts> for AdminCall {
    /// The key is listed before it is deleted. So after an interruption it can get no certificate, and the command can be repeated.
    async fn handle(&self, request: RevokeHosts) -> ApiResult<RevokedHosts> {
        let RevokeHosts { access_key, even_if_unknown, dry_run } = request;
        self.require_level(level::REVOKED_HOSTS).await?;
        require_no_role(self.parts.gateway.config.audit.roles.as_ref(), &access_key)?;
        let kind = self.kind_of_key(&access_key).await?;
        let is_blank = |letter: char| letter.is_whitespace() || letter.is_control();
        if kind == KeyKind::Absent && (!(1..=KEY_LEN_MAX).contains(&access_key.len()) || access_key.contains(is_blank))
        {
            return Err(ApiError::invalid(format!(
                "the id of an access key has 1 to {KEY_LEN_MAX} bytes, and no spaces"
            )));
        }
        if kind == KeyKind::Absent && !even_if_unknown && !self.revoked_hosts().await?.lists(&access_key) {
            return Err(ApiError::not_found(
                "there is no such access key. If it was deleted earlier, or is that of a session, add --even-if-unknown",
            ));
        }
        let mut result =
            RevokedHosts { access_key: access_key.clone(), is_deleted: kind != KeyKind::Absent, ..Default::default() };
        if dry_run {
            return Ok(result);
        }
        let body = Body::RevokeHosts(revoked_hosts::RevokeHosts { access_key: Some(access_key.clone()) });
        self.meta().command(Partition(0), body).await.map_err(|error| match error {
            MetaError::Refused { refusal: Refusal::Malformed, text } => ApiError::invalid(text),
            other => meta_error(other),
        })?;
        self.delete_key_of_kind(kind, access_key).await.map_err(|error| ApiError {
            message: format!("its hosts are revoked, but the key is not deleted: {}", error.message),
            ..error
        })?;
        let list = self.revoked_hosts().await?;
        self.await_confirmations(list.version, &mut result).await?;
        Ok(RevokedHosts { unnamed_certificates_until_ms: self.unnamed_certificates_until_ms(&list), ..result })
    }
}

impl AdminCall {
    /// The caller as a host that asks for a certificate. Fails if the hosts of its key are revoked.
    pub(super) async fn applicant(&self, host: String, roles: Roles) -> ApiResult<Applicant> {
        let keys =
            BTreeSet::from_iter(self.caller.permanent_key().into_iter().chain([self.caller.access_key.as_str()]));
        let cluster = self.meta().query(ask::Cluster).await.map_err(meta_error)?.unwrap_or_default();
        if cluster.feature_level >= level::REVOKED_HOSTS {
            let list = self.revoked_hosts().await?;
            if let Some(key) = keys.iter().find(|key| list.lists(key)) {
                let why = format!("the hosts of access key {key} are revoked; give this host another key");
                return Err(ApiError::new(403, "AccessDenied", why));
            }
        }
        Ok(Applicant { host, roles, access_keys: keys.into_iter().map(str::to_owned).collect() })
    }

    async fn revoked_hosts(&self) -> ApiResult<RevokedHostsRow> {
        Ok(self.meta().query(ask::RevokedHosts).await.map_err(meta_error)?.unwrap_or_default())
    }

    /// Refuses the last root key, which could not be deleted.
    async fn kind_of_key(&self, access_key: &str) -> ApiResult<KeyKind> {
        let accounts = self.objects().accounts();
        let keys = accounts.list_access_keys().await.map_err(object_error)?;
        if keys.iter().filter(|key| key.is_root).map(|key| key.access_key.as_str()).eq([access_key]) {
            return Err(ApiError::new(409, "LastRootKey", ONLY_ROOT_KEY));
        }
        if keys.iter().any(|key| key.access_key == access_key) {
            return Ok(KeyKind::OfAccount);
        }
        Ok(accounts.iam_key(access_key).await.map_err(object_error)?.map_or(KeyKind::Absent, |_| KeyKind::OfIam))
    }

    async fn delete_key_of_kind(&self, kind: KeyKind, access_key: String) -> ApiResult<()> {
        match kind {
            KeyKind::OfAccount => self.handle(DeleteKey { access_key }).await.map(drop),
            KeyKind::OfIam => Ok(self.parts.gateway.directory.delete_iam_key(&access_key).await?),
            KeyKind::Absent => Ok(()),
        }
    }

    /// Waits until every node has this version of the list, and notes which have.
    async fn await_confirmations(&self, version: u64, result: &mut RevokedHosts) -> ApiResult<()> {
        let clock = self.meta().platform().clock();
        let deadline = clock.now() + CONFIRMATION_PATIENCE;
        let has_list = |server: &&ServerReport| {
            server.protection.as_ref().is_some_and(|report| report.revocations_version >= Some(version))
        };
        let mut confirmed = BTreeSet::new();
        loop {
            let view = self.meta().query(ask::Health(AskHealth { is_background: true })).await.map_err(meta_error)?;
            let servers = view.health.map(|health| health.servers).unwrap_or_default();
            confirmed.extend(servers.iter().filter(has_list).map(|server| server.node.clone()));
            let with_disks = view.disks.into_iter().filter(|disk| !disk.row.removed).map(|disk| disk.row.node);
            let all = BTreeSet::from_iter(with_disks.chain(servers.into_iter().map(|server| server.node)));
            result.unconfirmed = all.difference(&confirmed).cloned().collect();
            if result.unconfirmed.is_empty() || clock.now() >= deadline {
                result.confirmed = Vec::from_iter(confirmed);
                return Ok(());
            }
            clock.sleep(CONFIRMATION_POLL).await;
        }
    }

    /// Older programs have issued certificates until the upgrade was finalized. Those end with their lifetime or their authority.
    /// A standalone server makes a new authority at each start.
    fn unnamed_certificates_until_ms(&self, list: &RevokedHostsRow) -> Option<u64> {
        let finalized_ms = list.finalized_ms?;
        let has_later_authority =
            Authority::made_s(self.meta().peers().tls()?.oldest_authority_expiry_s()) * 1000 > finalized_ms;
        let until_ms = finalized_ms + HOST_CERTIFICATE_DAYS * DAY_MS;
        (!has_later_authority && self.meta().platform().clock().unix_ms() < until_ms).then_some(until_ms)
    }
}
