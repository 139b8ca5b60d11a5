//! The facts that are known about a request so far. The logs need them even for a request that is refused halfway.

use telemetry::audit::note::AuditNote;
use telemetry::audit::trail::PendingRecord;

use crate::access_log::record::AccessRecord;
use crate::authentication::Authenticated;
use crate::body::request_body::RequestBody;
use crate::errors::S3Result;
use crate::meter::RequestMeter;
use crate::operations::call::Call;
use crate::operations::object::copy;
use crate::protocol::reply::Reply;

pub(super) struct Progress {
    pub operation: &'static str,
    pub resource: String,
    pub access_key: Option<String>,
    pub incoming: Option<RequestBody>,
    pub cors: Option<http::HeaderMap>,
    pub audit: AuditNote,
    pub meter: RequestMeter,
    pub record: Option<Box<AccessRecord>>,
}

impl Progress {
    /// Notes the operation: its label in metrics, and its name in the audit log.
    pub fn name(&mut self, label: &'static str, api_name: &str) {
        self.operation = label;
        self.audit.action("s3", api_name);
    }

    /// Notes the sender, unless it is anonymous.
    pub fn identify(&mut self, caller: &Authenticated) {
        crate::audit::note_sender(&self.audit, &caller.identity);
        self.access_key = caller.mechanism.map(|_| caller.identity.access_key.clone());
        if let Some(record) = &mut self.record {
            record.requester = caller.mechanism.map(|_| caller.identity.caller.arn());
        }
    }

    /// The source's bucket may have an access log where the destination's has none.
    pub fn note_copy_source(&mut self, call: &Call) {
        let Some(source) = copy::source_target(call) else { return };
        let requester = call.caller.mechanism.map(|_| call.caller.identity.caller.arn());
        let record = self
            .record
            .get_or_insert_with(|| AccessRecord::new(call.gateway.platform.clock(), &call.parts, &call.target));
        (record.requester, record.copy_source) = (requester, Some(source));
    }

    pub async fn finish_audit(&self, pending: PendingRecord, result: &mut S3Result<Reply>) {
        if self.operation == "Health" {
            return pending.discard();
        }
        match result {
            Ok(reply) => reply.finish_audit(pending).await,
            Err(error) => {
                self.audit.error(error.code.name());
                pending.finish(error.code.status()).await;
            }
        }
    }
}
