//! Handlers for groups of volumes. A group belongs to the account of its volumes, and an action on it needs that action on each.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::volume_groups::{
    CreateVolumeGroup, DeleteVolumeGroup, ListVolumeGroups, TakeGroupSnapshot, VolumeGroup, VolumeGroups,
};
use client::volume;
use proto::level;
use proto::snapshot_request::GROUP_MAX;
use types::volume::{account_of, in_account};

use super::AdminCall;
use super::errors::volume_error;
use super::resources::volume_arn;

impl Handle<ListVolumeGroups> for AdminCall {
    async fn handle(&self, _: ListVolumeGroups) -> ApiResult<VolumeGroups> {
        let mut rows = volume::list(self.meta()).await.map_err(volume_error)?;
        self.keep_listable_volumes(&mut rows, |row| &row.name)?;
        let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for row in rows.into_iter().filter(|row| !row.group.is_empty()) {
            members.entry(row.group).or_default().push(row.name);
        }
        Ok(VolumeGroups {
            schema: 1,
            groups: members.iter().map(|(group, volumes)| self.describe_group(group, volumes)).collect(),
        })
    }
}

impl Handle<CreateVolumeGroup> for AdminCall {
    async fn handle(&self, CreateVolumeGroup { name, volumes, dry_run }: CreateVolumeGroup) -> ApiResult<VolumeGroup> {
        let volumes = volumes.iter().map(|given| self.volume(given)).collect::<ApiResult<Vec<String>>>()?;
        let group = self
            .stored_name(&name)
            .ok_or_else(|| ApiError::invalid("a group's name is NAME, or for the operator ACCOUNT/NAME"))?;
        if volumes.is_empty() || volumes.iter().any(|volume| account_of(volume) != account_of(&group)) {
            return Err(ApiError::invalid("a group has one volume or more, all of its own account"));
        }
        self.require_level(level::SITES).await?;
        if dry_run {
            for name in &volumes {
                volume::named(self.meta(), name).await.map_err(volume_error)?;
            }
        } else {
            volume::set_group(self.meta(), &group, volumes.clone()).await.map_err(volume_error)?;
        }
        Ok(self.describe_group(&group, &volumes))
    }
}

impl Handle<DeleteVolumeGroup> for AdminCall {
    async fn handle(&self, DeleteVolumeGroup { name, dry_run }: DeleteVolumeGroup) -> ApiResult<VolumeGroup> {
        let (group, volumes) = self.group(&name).await?;
        if !dry_run {
            volume::set_group(self.meta(), &group, Vec::new()).await.map_err(volume_error)?;
        }
        Ok(self.describe_group(&group, &volumes))
    }
}

impl Handle<TakeGroupSnapshot> for AdminCall {
    async fn handle(
        &self,
        TakeGroupSnapshot { name, snapshot, dry_run, volumes }: TakeGroupSnapshot,
    ) -> ApiResult<VolumeGroup> {
        let (group, volumes) = match (name.is_empty(), volumes.is_empty()) {
            (_, true) => self.group(&name).await?,
            (true, false) => (in_account(self.own_account(), ""), self.members(&volumes).await?),
            (false, false) => return Err(ApiError::invalid("name either a group or volumes")),
        };
        if !dry_run {
            volume::snapshot_group(self.parts.site.volumes(), &volumes, &snapshot).await.map_err(volume_error)?;
        }
        Ok(self.describe_group(&group, &volumes))
    }
}

impl AdminCall {
    /// The stored names of a group and of its volumes, if the caller may do the route's action on each.
    async fn group(&self, given: &str) -> ApiResult<(String, Vec<String>)> {
        let missing = || ApiError::not_found(format!("there is no group {given:.200}"));
        let group = self.stored_name(given).filter(|group| !group.is_empty()).ok_or_else(missing)?;
        let rows = volume::list(self.meta()).await.map_err(volume_error)?;
        let volumes: Vec<String> = rows.into_iter().filter(|row| row.group == group).map(|row| row.name).collect();
        if volumes.is_empty() {
            self.require(self.action(), &volume_arn(&group))?;
            return Err(missing());
        }
        volumes.iter().try_for_each(|name| self.require(self.action(), &volume_arn(name)))?;
        Ok((group, volumes))
    }

    /// The stored names of volumes that get a snapshot together without being a group.
    async fn members(&self, given: &[String]) -> ApiResult<Vec<String>> {
        let names = given.iter().map(|name| self.volume(name)).collect::<ApiResult<BTreeSet<String>>>()?;
        if names.len() > GROUP_MAX || BTreeSet::from_iter(names.iter().map(|name| account_of(name))).len() > 1 {
            return Err(ApiError::invalid(format!(
                "at most {GROUP_MAX} volumes of one account get a snapshot together"
            )));
        }
        self.require_level(level::SITES).await?;
        for name in &names {
            volume::named(self.meta(), name).await.map_err(volume_error)?;
        }
        Ok(names.into_iter().collect())
    }

    fn describe_group(&self, group: &str, volumes: &[String]) -> VolumeGroup {
        VolumeGroup {
            name: self.shown_name(group),
            volumes: volumes.iter().map(|name| self.shown_name(name)).collect(),
        }
    }
}
