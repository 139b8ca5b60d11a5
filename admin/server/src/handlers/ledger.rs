//! The handler for reports from the ledger.

use admin_api::error::{ApiError, ApiResult};
use admin_api::ledger::{LedgerSums, ReadLedger};
use admin_api::routes::Handle;
use proto::level;

use super::AdminCall;
use super::errors::object_error;
use crate::ledger::report;

impl Handle<ReadLedger> for AdminCall {
    async fn handle(&self, mut request: ReadLedger) -> ApiResult<LedgerSums> {
        self.require(self.action(), "*")?;
        if request.period_hours == Some(0) || request.to_ms.is_some_and(|to_ms| to_ms <= request.from_ms) {
            return Err(ApiError::invalid("a report ends after it begins, and a period has an hour or more"));
        }
        if let Some(account) = request.account.as_ref().filter(|account| !self.reaches(account)) {
            return Err(ApiError::not_found(format!("there is no account {account:.100}")));
        }
        request.account = request.account.or_else(|| (!self.caller.is_root).then(|| self.caller.user.clone()));
        let cluster =
            request.cluster.as_ref().map_or(Ok(self.meta().peers().cluster().0), |id| u64::from_str_radix(id, 16));
        let cluster = cluster.map_err(|_| ApiError::invalid("a cluster's id has 16 hexadecimal digits"))?;
        self.require_level(level::LEDGER).await?;
        // Its worker reports a failure. The counts of other nodes are up to a minute behind in any case.
        _ = self.on_node(async |parts| parts.usage_reports.commit_traffic().await.map_err(object_error)).await;
        report::page(self.objects(), &request, cluster).await.map_err(object_error)
    }
}
