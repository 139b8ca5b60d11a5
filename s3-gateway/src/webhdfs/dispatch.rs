//! From an operation to its handler.

use serde_json::json;

use super::call::HdfsCall;
use super::errors::{Exception, HdfsResult};
use super::request::HdfsOperation;
use super::{changes, json, reading, rename, trash, writing};
use crate::protocol::reply::Reply;

/// How often a request is decided again because its path has changed meanwhile.
const ATTEMPTS_MAX: usize = 8;

pub async fn run(call: &mut HdfsCall) -> HdfsResult<Reply> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let error = match run_once(call).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        // A body can be read only once.
        if error.exception != Exception::Changed || attempts == ATTEMPTS_MAX || call.s3.incoming.is_none() {
            let to = call.request.text("destination").map(|to| format!(" to {to:.1100}")).unwrap_or_default();
            return Err(error.about(&format!("{}{to}", call.path())));
        }
    }
}

async fn run_once(call: &mut HdfsCall) -> HdfsResult<Reply> {
    let document = match call.request.operation {
        HdfsOperation::Open => return Box::pin(reading::open(call)).await,
        HdfsOperation::ListStatus => return Box::pin(reading::list(call)).await,
        HdfsOperation::Create => return Box::pin(writing::create(call)).await,
        HdfsOperation::Append => return Box::pin(writing::append(call)).await,
        HdfsOperation::Rename => return Box::pin(rename::rename(call)).await,
        HdfsOperation::Mkdirs => return Box::pin(changes::make_directories(call)).await,
        HdfsOperation::Delete => return Box::pin(changes::delete(call)).await,
        HdfsOperation::Truncate => return Box::pin(changes::truncate(call)).await,
        HdfsOperation::SetPermission => return Box::pin(changes::set_permissions(call)).await,
        HdfsOperation::SetOwner => return Box::pin(changes::set_owner(call)).await,
        HdfsOperation::CheckAccess => return Box::pin(reading::check_access(call)).await,
        HdfsOperation::SetTimes => return Box::pin(changes::set_times(call)).await,
        HdfsOperation::SetReplication => return Box::pin(changes::set_replication(call)).await,
        HdfsOperation::ListStatusBatch => Box::pin(reading::list_batch(call)).await?,
        HdfsOperation::GetFileStatus | HdfsOperation::GetFileLinkStatus => {
            json!({"FileStatus": json::file_status(&reading::status(call).await?, call.request.user())})
        }
        HdfsOperation::GetContentSummary => json!({"ContentSummary": reading::summary(call).await?}),
        HdfsOperation::GetQuotaUsage => json!({"QuotaUsage": reading::summary(call).await?}),
        HdfsOperation::GetFileBlockLocations => reading::blocks(call, json::block_locations).await?,
        HdfsOperation::GetBlockLocations => reading::blocks(call, json::located_blocks).await?,
        HdfsOperation::GetHomeDirectory => json!({"Path": "/"}),
        HdfsOperation::GetTrashRoot => json!({"Path": trash::root_in(call, &call.path().tree)?.to_string()}),
        HdfsOperation::GetTrashRoots => Box::pin(trash::roots(call)).await?,
        HdfsOperation::GetServerDefaults => json::server_defaults(),
        // A NameNode without Kerberos answers the same.
        HdfsOperation::GetDelegationToken => json!({"Token": null}),
    };
    Ok(json::reply(&document))
}
