//! What a gateway tells the leader about its accounts: their demand twice a second, and their counts each minute.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::clock::Instant;
use platform::reactor::Reactor;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ledger::{AddTraffic, HOUR_MS, MINUTE_MS, PAGE, REPEAT_MAX_MS};
use proto::operations::Body;
use proto::tenant::{Allowance, Demand, REPORT_PERIOD, Rates, ReportDemand};
use proto::{ask, level};
use tokio::sync::Mutex;
use types::ids::Partition;

use crate::error::ObjectError;
use crate::level::KnownLevel;
use crate::meta::MetaClient;
use crate::tenants::pacer;

const ACCOUNTS_AT_ONCE: usize = 256;
const UNKNOWN_DEMAND: Rates = Rates { requests: u64::MAX, bytes: u64::MAX };
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Cheap to clone.
#[derive(Clone)]
pub struct UsageReports(Rc<ReportsState>);

struct ReportsState {
    meta: MetaClient,
    level: KnownLevel,
    reporter: u64,
    /// Locked while it is sent, so that the commands arrive in their order.
    outbox: Mutex<Outbox>,
}

struct Outbox {
    commands: VecDeque<AddTraffic>,
    last_sequence: u64,
    /// When the counts were last taken, by the wall clock.
    taken_ms: u64,
}

impl UsageReports {
    /// Makes the limits of accounts bind in this process. Call it once, before any protocol is served.
    pub fn start(meta: &MetaClient, reactors: Vec<Reactor>, host_memory_bytes: usize) -> UsageReports {
        let platform = meta.platform();
        meta.tenants().begin_reporting(host_memory_bytes);
        // An empty command starts the ledger, also in a cluster that only stores.
        let outbox =
            Outbox { commands: [AddTraffic::default()].into(), last_sequence: 0, taken_ms: platform.clock().unix_ms() };
        let reports = UsageReports(Rc::new(ReportsState {
            meta: meta.clone(),
            level: KnownLevel::new(meta, 0),
            reporter: platform.random().next_u64(),
            outbox: Mutex::new(outbox),
        }));
        platform.tasks().spawn(pacer::run(meta.tenants().clone(), platform.clock().clone(), reactors));
        platform.spawn_worker(DemandReporter { reports: reports.clone(), reported: platform.clock().now() });
        platform.spawn_worker(TrafficReporter(reports.clone()));
        reports
    }

    /// Commits this process's counts now. After a failure or a cancellation the next call sends them again.
    #[boxed(?Send)]
    pub async fn commit_traffic(&self) -> Result<(), ObjectError> {
        let ReportsState { meta, level, reporter, outbox } = &*self.0;
        let mut outbox = outbox.lock().await;
        let has_ledger = level.has(level::LEDGER).await?;
        if has_ledger {
            outbox.send(meta).await?;
        }
        let now_ms = meta.platform().clock().unix_ms();
        let since_ms = std::mem::replace(&mut outbox.taken_ms, now_ms);
        let lines = meta.tenants().take_traffic(now_ms.abs_diff(since_ms) > MINUTE_MS / 2);
        if !has_ledger {
            return Ok(());
        }
        let hour = since_ms.max(now_ms.saturating_sub(HOUR_MS)) / HOUR_MS;
        for page in lines.chunks(PAGE) {
            outbox.last_sequence += 1;
            let command =
                AddTraffic { reporter: *reporter, sequence: outbox.last_sequence, hour, lines: page.to_vec() };
            outbox.commands.push_back(command);
        }
        outbox.send(meta).await
    }
}

impl Outbox {
    async fn send(&mut self, meta: &MetaClient) -> Result<(), ObjectError> {
        // The leader may have forgotten whether it has counted these.
        if meta.platform().clock().unix_ms() > self.taken_ms + REPEAT_MAX_MS {
            self.commands.retain(|command| command.lines.is_empty());
        }
        while let Some(command) = self.commands.front() {
            meta.command(Partition(0), Body::AddTraffic(command.clone())).await?;
            self.commands.pop_front();
        }
        Ok(())
    }
}

struct TrafficReporter(UsageReports);

impl Worker for TrafficReporter {
    fn name(&self) -> String {
        "usage-counts".into()
    }

    fn state(&self) -> String {
        "commits the counts of requests each minute".into()
    }

    async fn step(&mut self) -> StepResult {
        self.0
            .commit_traffic()
            .await
            .map_err(|error| Problem::new("the counts are not committed", error, RETRY_PAUSE))?;
        let now_ms = self.0.0.meta.platform().clock().unix_ms();
        Ok(Next::After(Duration::from_millis(MINUTE_MS - now_ms % MINUTE_MS)))
    }
}

struct DemandReporter {
    reports: UsageReports,
    /// When all accounts were last reported. Between two such reports only new ones are.
    reported: Instant,
}

impl DemandReporter {
    async fn report(&mut self) -> Result<(), ObjectError> {
        let ReportsState { meta, level, reporter, .. } = &*self.reports.0;
        let clock = meta.platform().clock();
        let now = clock.now();
        let period = now.saturating_since(self.reported);
        let is_due = period >= REPORT_PERIOD;
        if is_due {
            self.reported = now;
        }
        let mut all = meta.tenants().all();
        all.retain(|tenant| tenant.is_account && (is_due || tenant.is_new()));
        for some in all.chunks(ACCOUNTS_AT_ONCE) {
            let demands = some.iter().map(|tenant| Demand {
                account: tenant.name.clone(),
                // A new account has no measure yet, and begins with an equal part.
                wanted: if tenant.is_new() { UNKNOWN_DEMAND } else { tenant.take_demand(period) },
                has_stopped: tenant.has_stopped(now),
            });
            let report = ReportDemand { reporter: *reporter, accounts: demands.collect() };
            let allowances = match level.has(level::TENANT_LIMITS).await? {
                true => meta.query(ask::Allowances(report)).await?,
                false => vec![Allowance::default(); some.len()],
            };
            some.iter().zip(allowances).for_each(|(tenant, allowance)| tenant.allow(allowance, clock.now()));
        }
        Ok(())
    }
}

impl Worker for DemandReporter {
    fn name(&self) -> String {
        "account-limits".into()
    }

    fn state(&self) -> String {
        format!("{} accounts", self.reports.0.meta.tenants().all().iter().filter(|tenant| tenant.is_account).count())
    }

    async fn step(&mut self) -> StepResult {
        let meta = &self.reports.0.meta;
        let clock = meta.platform().clock();
        let pause = (self.reported + REPORT_PERIOD).saturating_since(clock.now());
        _ = clock.timeout(pause, meta.tenants().has_new_account.notified()).await;
        let problem =
            |error| Problem::new("the limits of accounts are not renewed", error, Duration::ZERO).without_backoff();
        self.report().await.map(|()| Next::Now).map_err(problem)
    }
}
