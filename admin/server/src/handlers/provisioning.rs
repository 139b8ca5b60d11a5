//! Handlers for provisioners, such as the CSI driver. They name volumes by id, and keep no state of their own.

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::volumes::{self as api, FindVolume, FoundVolume, NoteFormat, TrashTerms, Volume};
use block_gateway::forward::connect::connect;
use client::volume::{self, NumberedVolume, VolumeError};
use proto::alias::Alias;
use proto::volume::{AskAlias, Format, Provisioning, VolumeRow};
use proto::{ask, level};
use types::ids::VolumeId;
use types::volume::{account_of, parse_id};

use super::AdminCall;
use super::errors::{object_error, unavailable, volume_error};
use super::resources::volume_arn;
use super::trash::{id, keep_time};
use super::volumes::describe_snapshot;

impl Handle<FindVolume> for AdminCall {
    async fn handle(&self, FindVolume { name, cluster: expected, account }: FindVolume) -> ApiResult<FoundVolume> {
        let foreign = || {
            ApiError::conflict(format!(
                "volume {name:.100} is of another cluster, or of another account than this key; a standby serves it after a failover"
            ))
        };
        let cluster = expected.map(|id| u64::from_str_radix(&id, 16)).transpose().map_err(|_| foreign())?;
        if account.as_ref().is_some_and(|account| !self.reaches(account)) {
            return Err(foreign());
        }
        let is_own_id = cluster.is_none_or(|cluster| cluster == self.meta().peers().cluster().0);
        let mut found = if is_own_id { self.find_if_exists(&name).await? } else { None };
        let mut is_proved = is_own_id;
        if let Some((cluster, number)) = cluster.zip(parse_id(&name))
            && found.as_ref().is_none_or(|found| found.row.exports.is_empty())
            && self.objects().has_level(level::PORTABLE_CLAIMS).await.map_err(object_error)?
        {
            let ask = AskAlias {
                account: account.unwrap_or_else(|| self.own_account().to_owned()),
                alias: Alias { cluster, number, snapshot: 0 },
            };
            let view = self.meta().query(ask::AliasedVolume(ask)).await.map_err(unavailable)?;
            is_proved |= view.is_cluster_known;
            found = self.holder_of_id(found, &view.volume_numbers).await?;
        }
        match found {
            Some(found) => self.describe_found(found).await,
            // A provisioner takes this error code as proof that the volume does not exist. A plain 404, which a proxy may send,
            // proves nothing.
            None if is_proved => {
                Err(ApiError { code: api::NO_SUCH_VOLUME, ..volume_error(VolumeError::no_volume(&name)) })
            }
            None => Err(foreign()),
        }
    }
}

impl Handle<NoteFormat> for AdminCall {
    async fn handle(&self, NoteFormat { name, done }: NoteFormat) -> ApiResult<Volume> {
        let row = self.find_volume(self.action(), &name).await?.row;
        self.require_level(level::PROVISIONING).await?;
        let is_new = row.provisioning.as_ref().is_some_and(|provisioning| provisioning.format() == Format::New);
        if is_new && !done && self.has_data(&row).await? {
            return Err(ApiError::conflict(format!(
                "volume {} holds data, so it is not formatted",
                self.shown_name(&row.name)
            )));
        }
        let format = if done { Format::Done } else { Format::Begun };
        Ok(self.describe(&volume::note_format(self.meta(), row.id(), format).await.map_err(volume_error)?))
    }
}

impl AdminCall {
    /// The volume of a name or id, if the caller may do the action on it. An id also finds it in the trash.
    pub(super) async fn find_volume(&self, action: &str, given: &str) -> ApiResult<NumberedVolume> {
        let Some(number) = parse_id(given) else {
            let row = volume::named(self.meta(), &self.volume_for(action, given)?).await.map_err(volume_error)?;
            return Ok(NumberedVolume { row, is_in_trash: false });
        };
        self.require_level(level::PROVISIONING).await?;
        let found = volume::numbered(self.meta(), VolumeId(number)).await.map_err(volume_error)?;
        let found = found.filter(|found| self.reaches(account_of(&found.row.name)));
        let found = found.ok_or_else(|| volume_error(VolumeError::no_volume(given)))?;
        self.require(action, &volume_arn(&found.row.name)).map(|()| found)
    }

    /// Chooses among the volume that has an id and the copies that have it as an alias. A copy was restored in the place of the
    /// other, so it keeps the claim even if that comes back from the trash.
    async fn holder_of_id(&self, own: Option<NumberedVolume>, copies: &[u64]) -> ApiResult<Option<NumberedVolume>> {
        let mut found = Vec::new();
        for number in copies.iter().filter(|number| own.as_ref().is_none_or(|own| own.row.id != **number)) {
            found.extend(self.find_if_exists(&id(*number)).await?);
        }
        let (mut trashed, mut named): (Vec<_>, Vec<_>) = found.into_iter().partition(|copy| copy.is_in_trash);
        if let [one, other, ..] = &named[..] {
            let [one, other] = [one, other].map(|copy| self.shown_name(&copy.row.name));
            return Err(ApiError::conflict(format!(
                "volumes {one} and {other} are copies of one claim; delete the one that it is not to use"
            )));
        }
        Ok(named.pop().or(own).or(trashed.pop()))
    }

    /// What a new volume keeps of a provisioner's request.
    pub(super) async fn provisioning(
        &self,
        request: Option<String>,
        trash: Option<TrashTerms>,
    ) -> ApiResult<Option<Provisioning>> {
        let TrashTerms { keep_seconds: trash_s, purge_for_quota: yields_to_quota } = trash.unwrap_or_default();
        if trash.is_some() && request.is_none()
            || trash_s.is_some_and(|seconds| keep_time(seconds as f64 / 86_400.0).is_none())
        {
            return Err(ApiError::invalid("only a provisioned volume has terms for the trash, of at most 36525 days"));
        }
        let Some(request) = request else { return Ok(None) };
        self.require_level(if trash.is_some() { level::PORTABLE_CLAIMS } else { level::PROVISIONING }).await?;
        Ok(Some(Provisioning { request, format: Format::New.into(), claim: String::new(), trash_s, yields_to_quota }))
    }

    pub(super) async fn describe_found(
        &self,
        NumberedVolume { row, is_in_trash }: NumberedVolume,
    ) -> ApiResult<FoundVolume> {
        let snapshots = volume::snapshots(self.meta(), row.id()).await.map_err(volume_error)?;
        let mut held_exports = Vec::new();
        for id in row.exports.iter().chain(&row.closing_exports) {
            let export = self.exports().get(*id).await.map_err(object_error)?;
            held_exports.extend(
                export.filter(|export| !export.row.holder.is_empty()).map(|export| self.describe_export(&export)),
            );
        }
        Ok(FoundVolume {
            volume: self.describe(&row),
            cluster: format!("{:016x}", self.meta().peers().cluster().0),
            in_trash: is_in_trash,
            snapshots: snapshots.iter().filter(|snapshot| !snapshot.hidden).map(describe_snapshot).collect(),
            held_exports,
            aliases: row
                .aliases
                .iter()
                .map(|one| api::Alias { cluster: format!("{:016x}", one.cluster), id: id(one.number) })
                .collect(),
        })
    }

    async fn find_if_exists(&self, given: &str) -> ApiResult<Option<NumberedVolume>> {
        match self.find_volume(self.action(), given).await {
            Err(error) if error.status == 404 => Ok(None),
            found => found.map(Some),
        }
    }

    /// Refuses a snapshot name that another volume of the same account already uses.
    pub(super) async fn require_unique_snapshot(&self, volume: &str, snapshot: &str) -> ApiResult<()> {
        self.require_level(level::PROVISIONING).await?;
        for number in volume::with_snapshot(self.meta(), snapshot).await.map_err(volume_error)? {
            let Some(other) = volume::numbered(self.meta(), VolumeId(number)).await.map_err(volume_error)? else {
                continue;
            };
            if account_of(&other.row.name) == account_of(volume) && (other.is_in_trash || other.row.name != volume) {
                return Err(ApiError::new(
                    409,
                    api::SNAPSHOT_NAME_TAKEN,
                    format!("another volume has a snapshot {snapshot}"),
                ));
            }
        }
        Ok(())
    }

    /// Stores the indexes of a volume's snapshots, which is impossible once the volume is in the trash. An owner stores
    /// them before it detaches the volume.
    pub(super) async fn finish_snapshots(&self, name: &str) -> ApiResult<()> {
        let row = volume::named(self.meta(), name).await.map_err(volume_error)?;
        if !row.is_in_use()
            && volume::snapshots(self.meta(), row.id()).await.map_err(volume_error)?.iter().any(|one| !one.ready)
        {
            let attached = self.registries().on(name, async |registry, name| registry.open(&name).await.map(drop));
            attached.await.map_err(volume_error)?;
        }
        Ok(())
    }

    /// Asks the volume's owner, since a row shows only what the last checkpoint has.
    async fn has_data(&self, row: &VolumeRow) -> ApiResult<bool> {
        let looking = self.registries().on(&row.name, async |registry, name| {
            let export = connect(&registry, &name).await?;
            let mut start = 0;
            while start < export.device.size() {
                match export.device.status(start, export.device.size() - start, 1).await?.first() {
                    Some(run) if run.is_hole => start += run.len,
                    _ => return Ok(true),
                }
            }
            Ok(false)
        });
        looking.await.map_err(volume_error)
    }
}
