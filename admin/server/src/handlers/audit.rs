//! Handlers for the audit log.

use std::io;
use std::path::Path;

use admin_api::audit::{AuditCheck, AuditPage, ListAudit, VerifyAudit};
use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use telemetry::audit_log::{list, verify};

use super::AdminCall;

impl Handle<ListAudit> for AdminCall {
    async fn handle(&self, request: ListAudit) -> ApiResult<AuditPage> {
        if request.limit.is_some_and(|limit| !(1..=list::LIMIT_MAX).contains(&limit)) {
            return Err(ApiError::invalid("the limit is from 1 to 1000"));
        }
        Ok(read_log(self, move |dir| list::page(dir, &request)).await?.unwrap_or_default())
    }
}

impl Handle<VerifyAudit> for AdminCall {
    async fn handle(&self, VerifyAudit { anchor }: VerifyAudit) -> ApiResult<AuditCheck> {
        let anchor = anchor.as_deref().map(str::parse).transpose().map_err(ApiError::invalid)?;
        let check = read_log(self, move |dir| verify::verify(dir, anchor)).await?;
        check.ok_or_else(|| ApiError::not_found("this server keeps no audit log; start it with --audit-dir DIR"))
    }
}

/// Runs `read` once all earlier requests are in the log; `None` if no log is kept.
async fn read_log<T: Send + 'static>(
    call: &AdminCall,
    read: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> ApiResult<Option<T>> {
    let gateway = &call.parts.gateway;
    let Some(dir) = gateway.config.audit.dir.clone() else { return Ok(None) };
    gateway.config.audit.trail.flushed().await;
    let result = call.log_readers.run(&gateway.platform, move || read(&dir)).await;
    result.map(Some).map_err(|error| ApiError::unavailable(format!("the audit log cannot be read: {error}")))
}
