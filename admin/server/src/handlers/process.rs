//! Handlers for the health, metrics and background workers of this process.

use std::time::Duration;

use admin_api::body::Text;
use admin_api::error::{ApiError, ApiResult};
use admin_api::process::{GetLiveness, GetMetrics, GetReadiness, ListTasks, Readiness, Task, TaskList};
use admin_api::routes::Handle;
use crypto::hash::constant_time_eq;
use futures_util::future::{join_all, join3};
use node::gateways::reactors::ClientStack;

use super::AdminCall;
use crate::metrics::process::{self, ReactorReport};
use crate::metrics::text::Page;
use crate::metrics::{cluster, private};

/// The longest that a metrics scrape waits for a leader, because its other metrics matter most during an outage.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);

impl Handle<GetLiveness> for AdminCall {
    async fn handle(&self, _: GetLiveness) -> ApiResult<Text> {
        Ok(Text("live\n".to_owned()))
    }
}

impl Handle<GetReadiness> for AdminCall {
    async fn handle(&self, _: GetReadiness) -> ApiResult<Readiness> {
        Ok(Readiness(self.parts.gateway.can_serve()))
    }
}

impl Handle<ListTasks> for AdminCall {
    async fn handle(&self, _: ListTasks) -> ApiResult<TaskList> {
        let now = self.meta().platform().clock().now();
        let tasks = self.meta().platform().workers().into_iter().map(|worker| Task {
            name: worker.name,
            state: worker.state,
            steps: worker.steps,
            failures: worker.failures,
            last_problem: worker.last_problem,
            failing_for_ms: worker.failing_since.map(|since| now.saturating_since(since).as_millis() as u64),
            next_step_in_ms: worker.next_step.map(|due| due.saturating_since(now).as_millis() as u64),
        });
        Ok(TaskList { schema: 1, tasks: tasks.collect() })
    }
}

impl Handle<GetMetrics> for AdminCall {
    async fn handle(&self, _: GetMetrics) -> ApiResult<Text> {
        let clock = self.meta().platform().clock();
        let shows_names = self.may_see_all_metrics()?;
        let monitor = &self.parts.monitor;
        let observed = clock.timeout(SCRAPE_TIMEOUT, monitor.current());
        let exports = clock.timeout(SCRAPE_TIMEOUT, self.exports().totals());
        let usage = async { if shows_names { self.usage_report().await.ok() } else { None } };
        let (_, usage, exports) = join3(observed, clock.timeout(SCRAPE_TIMEOUT, usage), exports).await;
        let stores = self.parts.stores.statuses(self.meta().platform());
        let volumes = self.registries().counts();
        let (reactors, stores, volumes) = join3(self.reactor_reports(), stores, volumes).await;
        let mut page = Page(self.parts.gateway.metrics.get().render());
        process::write_work(&mut page, self.meta(), &reactors);
        process::write_reader(&mut page, self.objects().blobs().reader(), &reactors);
        process::write_cold_cache(&mut page, &self.parts.cold.cache_status(self.meta().platform()).await);
        process::write_stores(&mut page, &stores);
        process::write_volumes(&mut page, &volumes);
        process::write_traces(&mut page, self.parts.gateway.config.traces.as_ref());
        if let Ok(Some(usage)) = usage {
            cluster::write_usage(&mut page, usage);
        }
        if let Ok(Ok(totals)) = exports {
            cluster::write_exports(&mut page, totals);
        }
        let assessor = monitor.last().await.borrow();
        cluster::write(&mut page, &assessor, self.now_ms());
        Ok(Text(if shows_names { page.0 } else { private::without_names(&page.0) }))
    }
}

impl AdminCall {
    /// A wrong token is an error, so that a scraper does not lose series unnoticed.
    fn may_see_all_metrics(&self) -> ApiResult<bool> {
        let given =
            self.headers.get(http::header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        match given.zip(self.parts.metrics_token.as_ref()).filter(|_| self.parts.is_private) {
            None => Ok(!self.parts.is_private),
            Some((given, token)) if constant_time_eq(given, token.expose().as_bytes()) => Ok(true),
            Some(_) => Err(ApiError::new(403, "AccessDenied", "this is not the server's BIXI_METRICS_TOKEN")),
        }
    }

    /// A reactor that hangs appears with its last report, so that sums of counters do not fall.
    async fn reactor_reports(&self) -> Vec<ReactorReport> {
        let platform = self.meta().platform();
        let reports = self.parts.stacks.iter().enumerate().map(async |(index, stack)| {
            let queued = stack.reactor().queue_len() as u64;
            let report = async |stack: ClientStack| ReactorReport::of(&stack.meta, &stack.chunks.reader);
            let report = platform.clock().timeout(SCRAPE_TIMEOUT, stack.call(platform, report)).await;
            let mut last = self.last_reports.borrow_mut();
            last.extend(report.ok().and_then(Result::ok).map(|report| (index, report)));
            ReactorReport { queued, ..last.get(&index).cloned().unwrap_or_default() }
        });
        join_all(reports).await
    }
}
