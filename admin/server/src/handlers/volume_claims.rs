//! Handlers for the claims of an orchestrator, and the purge of deleted claims whose quota is needed.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::volume_claims::{
    GetVolumeCapacity, ListProvisioned, NewAlias, NoteClaim, ProvisionedPage, VolumeCapacity,
};
use admin_api::volumes::{FindVolume, FoundVolume};
use client::volume::{self, NumberedVolume, VolumeError};
use proto::alias::Alias;
use proto::level;
use proto::volume::VolumeRow;
use types::names::ROOT_ACCOUNT;
use types::redundancy::Redundancy;
use types::volume::{account_of, in_account, parse_id};

use super::AdminCall;
use super::errors::{object_error, volume_error};
use super::resources::volume_arn;
use super::trash::id;

const PAGE: usize = 500;
/// The longest name of an object in Kubernetes.
const NAME_LEN_MAX: usize = 253;

impl Handle<NoteClaim> for AdminCall {
    async fn handle(&self, NoteClaim { name, claim, alias }: NoteClaim) -> ApiResult<FoundVolume> {
        let row = self.find_volume(self.action(), &name).await?.row;
        let is_name = |name: &str| {
            let is_plain = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
            name.len() <= NAME_LEN_MAX
                && name.split('.').all(|label| label.starts_with(is_plain) && label.ends_with(is_plain))
                && name.chars().all(|character| is_plain(character) || "-.".contains(character))
        };
        if !claim.split_once('/').is_some_and(|(namespace, name)| is_name(namespace) && is_name(name)) {
            return Err(ApiError::invalid(
                "a claim and its namespace have names of lower-case letters, digits, '-' and '.'",
            ));
        }
        self.require_level(level::PORTABLE_CLAIMS).await?;
        let alias = match alias {
            Some(alias) => Some(self.free_alias(&row, alias).await?),
            None => None,
        };
        volume::note_claim(self.meta(), proto::volume::NoteClaim { volume: row.id, claim, alias })
            .await
            .map_err(volume_error)?;
        self.describe_found(self.find_volume(self.action(), &id(row.id)).await?).await
    }
}

impl Handle<ListProvisioned> for AdminCall {
    async fn handle(&self, ListProvisioned { from, snapshot }: ListProvisioned) -> ApiResult<ProvisionedPage> {
        let meta = self.meta();
        let from =
            from.as_deref().map_or(Some(0), parse_id).ok_or_else(|| ApiError::invalid("`from` is a volume's id"))?;
        self.require_level(level::PROVISIONING).await?;
        let having = match &snapshot {
            Some(name) => Some(volume::with_snapshot(meta, name).await.map_err(volume_error)?),
            None => None,
        };
        let named = volume::list(meta)
            .await
            .map_err(volume_error)?
            .into_iter()
            .map(|row| NumberedVolume { row, is_in_trash: false });
        let trashed = volume::discarded(meta).await.map_err(volume_error)?.into_iter();
        let mut all =
            Vec::from_iter(named.chain(trashed.map(|row| NumberedVolume { row: row.volume, is_in_trash: true })));
        all.retain(|NumberedVolume { row, .. }| {
            let is_wanted = having
                .as_ref()
                .map_or(row.provisioning.is_some() || !row.exports.is_empty(), |numbers| numbers.contains(&row.id));
            is_wanted && row.id >= from && account_of(&row.name) == self.own_account()
        });
        self.keep_listable_volumes(&mut all, |found| &found.row.name)?;
        all.sort_by_key(|found| found.row.id);
        all.dedup_by_key(|found| found.row.id);
        let mut page = ProvisionedPage { volumes: Vec::new(), next: all.get(PAGE).map(|found| id(found.row.id)) };
        for found in all.into_iter().take(PAGE) {
            page.volumes.push(self.describe_found(found).await?);
        }
        Ok(page)
    }
}

impl Handle<GetVolumeCapacity> for AdminCall {
    async fn handle(&self, GetVolumeCapacity { redundancy }: GetVolumeCapacity) -> ApiResult<VolumeCapacity> {
        let account = self.own_account();
        self.require(self.action(), &volume_arn(&in_account(account, "*")))?;
        let mut available_bytes = self.parts.monitor.current().await.borrow().overview(self.now_ms()).room.free_bytes;
        let standard = self.objects().cluster().await.map_err(object_error)?.redundancy.policy();
        if let Some(standard) = standard.filter(|_| !redundancy.is_empty()) {
            let overhead = |policy: Redundancy| policy.shards() as f64 / policy.needed() as f64;
            available_bytes = (available_bytes as f64 * overhead(standard)
                / overhead(self.chosen_redundancy(&redundancy).await?)) as u64;
        }
        if let Some(left) = self.quota_left(account).await? {
            let room = left + sum_of(&self.purgeable(account).await?);
            available_bytes = room.clamp(0, available_bytes.into()) as u64;
        }
        Ok(VolumeCapacity { available_bytes })
    }
}

impl AdminCall {
    /// Runs a change that makes a volume take `more` bytes. If the quota refuses it, the oldest deleted claims whose class allows
    /// that are purged, but only if that is enough.
    pub(super) async fn making_room<T>(
        &self,
        name: &str,
        more: u64,
        change: impl AsyncFn() -> Result<T, VolumeError>,
    ) -> ApiResult<T> {
        let account = account_of(name);
        let mut result = change().await;
        if let Err(VolumeError::OverQuota(_)) = result {
            let purgeable = self.purgeable(account).await?;
            let is_enough =
                self.quota_left(account).await?.is_some_and(|left| left + sum_of(&purgeable) >= more.into());
            for row in purgeable.iter().filter(|_| is_enough) {
                match volume::purge(self.meta(), row.id()).await {
                    Err(VolumeError::NotFound(_)) => {}
                    purged => purged.map(drop).map_err(volume_error)?,
                }
                tracing::info!(
                    volume = row.name,
                    needed_by = name,
                    "a deleted claim was purged for its account's quota"
                );
                result = change().await;
                if !matches!(result, Err(VolumeError::OverQuota(_))) {
                    break;
                }
            }
        }
        result.map_err(volume_error)
    }

    /// It is negative above the quota, and `None` if no quota limits the account's volumes.
    async fn quota_left(&self, account: &str) -> ApiResult<Option<i128>> {
        let usage = self.account_usage(&self.usage().await?, account).await?;
        let limit = Some(usage.totals.quota_bytes).filter(|limit| *limit > 0 && account != ROOT_ACCOUNT);
        Ok(limit.map(|limit| i128::from(limit) - i128::from(usage.quota_used_bytes.unwrap_or(0))))
    }

    /// Oldest first. A volume stays while it has snapshots, or while a clone needs it.
    async fn purgeable(&self, account: &str) -> ApiResult<Vec<VolumeRow>> {
        let mut trash = volume::discarded(self.meta()).await.map_err(volume_error)?;
        trash.retain(|row| {
            account_of(&row.volume.name) == account
                && row.volume.provisioning.as_ref().is_some_and(|terms| terms.yields_to_quota)
        });
        trash.sort_by_key(|row| row.trashed_ms);
        let mut purgeable = Vec::new();
        for row in trash {
            let snapshots = volume::snapshots(self.meta(), row.volume.id()).await.map_err(volume_error)?;
            purgeable
                .extend(snapshots.iter().all(|snapshot| snapshot.hidden && snapshot.clones == 0).then_some(row.volume));
        }
        Ok(purgeable)
    }

    /// Refuses an id by which another volume is found that is not deleted.
    async fn free_alias(&self, row: &VolumeRow, given: NewAlias) -> ApiResult<Alias> {
        let numbers = u64::from_str_radix(&given.cluster, 16).ok().zip(parse_id(&given.id));
        let (cluster, number) =
            numbers.ok_or_else(|| ApiError::invalid("an alias is a cluster's id and a volume's id"))?;
        let find = FindVolume {
            name: given.id,
            cluster: Some(given.cluster),
            account: Some(account_of(&row.name).to_owned()),
        };
        match self.handle(find).await {
            Ok(other) if !other.in_trash && other.volume.id != Some(id(row.id)) => Err(ApiError::conflict(format!(
                "that handle belongs to volume {}; delete that one first",
                other.volume.name
            ))),
            Err(error) if ![404, 409].contains(&error.status) => Err(error),
            _ => Ok(Alias { cluster, number, snapshot: 0 }),
        }
    }
}

fn sum_of(volumes: &[VolumeRow]) -> i128 {
    volumes.iter().map(|row| i128::from(row.charged_bytes())).sum()
}
