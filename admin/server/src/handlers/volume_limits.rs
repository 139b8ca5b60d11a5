//! What a tenant may choose for its volumes: rate limits below the operator's, and the redundancies that the operator offers.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::volumes::{SetRateLimits, Volume};
use client::meta::MetaClient;
use client::volume;
use proto::rows::DiskState;
use proto::volume::{Qos, QosCeiling, SetQos};
use proto::{ask, level};
use types::names::ROOT_ACCOUNT;
use types::redundancy::{BadRedundancy, Redundancy};
use types::size::format_size;
use types::volume::account_of;

use super::AdminCall;
use super::errors::{object_error, unavailable, volume_error};
use crate::listener::permissions::denied;

impl Handle<SetRateLimits> for AdminCall {
    async fn handle(&self, SetRateLimits { name, iops, bytes, burst_s }: SetRateLimits) -> ApiResult<Volume> {
        let name = self.volume(&name)?;
        let has_ceilings = account_of(&name) != ROOT_ACCOUNT
            && self.objects().has_level(level::TENANT_LIMITS).await.map_err(object_error)?;
        let keeps_ceiling = has_ceilings && !self.caller.is_root;
        let ceiling = (has_ceilings && self.caller.is_root).then_some(QosCeiling { iops, bytes, burst_s });
        let qos = Qos { iops, bytes, burst_s, ceiling };
        let present = volume::named(self.meta(), &name).await.map_err(volume_error)?.qos.and_then(|qos| qos.ceiling);
        if let Some(ceiling) = present.filter(|ceiling| keeps_ceiling && !ceiling.allows(qos)) {
            return Err(denied(format!(
                "the operator has limited this volume to {}; only tighter limits can be set",
                describe(ceiling)
            )));
        }
        let change = SetQos { name, qos: (iops > 0 || bytes > 0).then_some(qos), keeps_ceiling };
        Ok(self.describe(&volume::change_qos(self.meta(), change).await.map_err(volume_error)?))
    }
}

impl AdminCall {
    /// With less redundancy a tenant would keep the operator from stopping a machine, with wider stripes from removing disks, and
    /// with more copies it would take space that its quota does not count.
    pub(super) async fn chosen_redundancy(&self, text: &str) -> ApiResult<Redundancy> {
        let policy = policy_of(text)?;
        if self.own_account() != ROOT_ACCOUNT {
            let cluster = self.objects().cluster().await.map_err(object_error)?;
            let standard = cluster.redundancy.policy();
            let as_copies = standard.map(|standard| Redundancy::Copies(standard.parity() as u8 + 1));
            let of_classes = cluster.classes.iter().filter_map(|class| class.redundancy.policy());
            let mut offered =
                Vec::from_iter(standard.into_iter().chain(as_copies).chain(of_classes).map(|one| one.to_string()));
            offered.dedup();
            if !offered.contains(&policy.to_string()) {
                return Err(ApiError::invalid(format!(
                    "redundancy {policy} is not offered to tenants; there is {}",
                    offered.join(", ")
                )));
            }
        }
        can_hold(self.meta(), policy).await
    }
}

fn describe(QosCeiling { iops, bytes, burst_s }: QosCeiling) -> String {
    let rates = [(iops > 0).then(|| format!("{iops} requests")), (bytes > 0).then(|| format_size(bytes))];
    format!(
        "{} a second, with bursts of {} s",
        Vec::from_iter(rates.into_iter().flatten()).join(" and "),
        burst_s.max(1)
    )
}

fn policy_of(text: &str) -> ApiResult<Redundancy> {
    text.parse::<Redundancy>().map_err(|error: BadRedundancy| ApiError::invalid(error.to_string()))
}

/// Refuses a redundancy that would not survive one disk failure with the present number of disks.
async fn can_hold(meta: &MetaClient, policy: Redundancy) -> ApiResult<Redundancy> {
    let disks = meta.query(ask::Disks).await.map_err(unavailable)?;
    let disks = disks.iter().filter(|disk| !disk.row.removed && disk.row.state() == DiskState::In).count();
    if policy.parity() == 0 || policy.losses_on(disks) > 0 {
        return Ok(policy);
    }
    let needed = policy.shards().div_ceil(policy.parity());
    Err(ApiError::conflict(format!(
        "{policy} takes {needed} disks or more, and there are {disks}: losing one would lose data"
    )))
}
