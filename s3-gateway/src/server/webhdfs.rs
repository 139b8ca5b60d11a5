//! The stages of a request to the port for WebHDFS: its operation, its sender, the account's limits, the handler.

use std::rc::Rc;

use http::request::Parts;

use super::progress::Progress;
use crate::access_log::record::AccessRecord;
use crate::errors::Code;
use crate::gateway::Gateway;
use crate::protocol::reply::Reply;
use crate::webhdfs::call::HdfsCall;
use crate::webhdfs::errors::HdfsResult;
use crate::webhdfs::request::HdfsRequest;
use crate::webhdfs::{dispatch, sign_in};

/// The service that the audit log names.
const SERVICE: &str = "webhdfs";

pub(super) async fn respond(gateway: &Rc<Gateway>, parts: Parts, progress: &mut Progress) -> Reply {
    progress.meter.expect_no_retry();
    let asks_for_token = parts.uri.path() == sign_in::TOKEN_PATH;
    let result =
        if asks_for_token { issue_token(gateway, &parts, progress).await } else { run(gateway, parts, progress).await };
    let reply = result.unwrap_or_else(|error| {
        progress.audit.error(error.exception.name());
        progress.record.iter_mut().for_each(|record| record.error = Some(error.exception.name()));
        if asks_for_token { sign_in::refusal(&error) } else { error.reply() }
    });
    reply.with("cache-control", "no-store").with("x-content-type-options", "nosniff")
}

async fn issue_token(gateway: &Gateway, parts: &Parts, progress: &mut Progress) -> HdfsResult<Reply> {
    progress.operation = "WebHdfsToken";
    progress.audit.action(SERVICE, "TOKEN");
    let body = progress.incoming.take().ok_or(Code::InternalError)?;
    progress.meter.admit(gateway.tenant("")).await?;
    let reading = sign_in::offered_credentials(gateway, parts, body);
    let reading = gateway.platform.clock().timeout(gateway.config.header_timeout(), reading);
    let credentials = reading.await.map_err(|_| Code::RequestTimeout)??;
    let now_ms = gateway.platform.clock().unix_ms();
    let caller = credentials.authenticate(&gateway.directory, now_ms).await?;
    progress.identify(&caller);
    progress.meter.admit(gateway.tenant(&caller.identity.user)).await?;
    Ok(sign_in::grant(&credentials.token(now_ms)))
}

async fn run(gateway: &Rc<Gateway>, mut parts: Parts, progress: &mut Progress) -> HdfsResult<Reply> {
    let request = HdfsRequest::read(&parts)?;
    progress.operation = request.operation.label();
    progress.audit.action(SERVICE, request.operation.name());
    request.note_in(&progress.audit);
    let caller = sign_in::authenticate(gateway, &parts, &request).await;
    sign_in::drop_headers_of_s3(&mut parts.headers);
    progress.record = AccessRecord::begin(&gateway.objects, gateway.platform.clock(), &parts, &request.path.target());
    let caller = caller?;
    progress.identify(&caller);
    progress.meter.admit(gateway.tenant(&caller.identity.user)).await?;
    let mut call = HdfsCall::new(gateway, parts, request, caller);
    call.s3.meter = progress.meter.clone();
    call.s3.incoming = progress.incoming.take();
    let result = dispatch::run(&mut call).await;
    progress.incoming = call.s3.incoming.take();
    result
}
