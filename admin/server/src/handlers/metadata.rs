//! Handlers for the metadata's voters, backups and recovery.

use admin_api::body::NoContent;
use admin_api::error::{ApiError, ApiResult};
use admin_api::metadata::{
    FinishRecovery, FinishedRecovery, ForgetBackup, IssueBackupCredentials, SetVoters, VotersSetting,
};
use admin_api::routes::Handle;
use admin_api::trees::MountCredentials;
use proto::operations::Body;
use proto::roles::Roles;
use proto::{ask, backup, members};
use types::ids::Partition;

use super::AdminCall;
use super::errors::meta_error;

impl Handle<SetVoters> for AdminCall {
    async fn handle(&self, SetVoters { voters }: SetVoters) -> ApiResult<VotersSetting> {
        if !matches!(voters, None | Some(3 | 5)) {
            return Err(ApiError::invalid("the metadata has three or five voters"));
        }
        self.meta().command(Partition(0), Body::SetVoters(members::SetVoters { voters })).await.map_err(meta_error)?;
        Ok(VotersSetting { voters })
    }
}

impl Handle<IssueBackupCredentials> for AdminCall {
    async fn handle(&self, IssueBackupCredentials { host }: IssueBackupCredentials) -> ApiResult<MountCredentials> {
        let applicant = self.applicant(host, Roles::BACKUP).await?;
        self.on_node(async move |parts| {
            let issued = parts.mounts.issue(parts.meta(), &applicant).await;
            issued.map_err(|error| ApiError::conflict(error.text))
        })
        .await
    }
}

impl Handle<ForgetBackup> for AdminCall {
    async fn handle(&self, ForgetBackup { backup }: ForgetBackup) -> ApiResult<NoContent> {
        let backup =
            u64::from_str_radix(&backup, 16).map_err(|_| ApiError::invalid("a backup's id has 16 hex digits"))?;
        self.meta()
            .command(Partition(0), Body::ForgetBackup(backup::ForgetBackup { backup }))
            .await
            .map_err(meta_error)?;
        Ok(NoContent)
    }
}

impl Handle<FinishRecovery> for AdminCall {
    async fn handle(&self, _: FinishRecovery) -> ApiResult<FinishedRecovery> {
        let cluster = self.meta().query(ask::Cluster).await.map_err(meta_error)?.unwrap_or_default();
        let finished = cluster.keeps_shards_until_clock_ms.is_some();
        if finished {
            self.meta()
                .command(Partition(0), Body::FinishRecovery(backup::FinishRecovery {}))
                .await
                .map_err(meta_error)?;
        }
        Ok(FinishedRecovery { finished })
    }
}
