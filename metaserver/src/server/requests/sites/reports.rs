//! What the leader remembers of the site's workers: who is there, and how far their datasets are. They share the datasets and the
//! bandwidth by this list. It is soft state, so two may work on one dataset for a while; apply lets only one of them advance it.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::leader_time::LeaderTime;
use proto::site::query::{AskReports, Progress, SiteHealth, WorkerReport, WorkerState};
use proto::site::questions::WorkerReports;
use proto::site::rows::SiteRow;

/// A worker that has not reported for this long is left out.
const REPORT_LIFE: Duration = Duration::from_secs(5);
/// A new leader lists no worker before all have had the time to report.
const GATHERING: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct ReportTable {
    /// The term, and when this table was first used in it.
    since: Option<(u64, Instant)>,
    /// When a worker last reported.
    reported: Option<Instant>,
    reports: BTreeMap<u64, (Instant, WorkerReport)>,
    wake_count: u64,
}

impl ReportTable {
    pub(super) fn answer(&mut self, time: LeaderTime, now: Instant, ask: AskReports) -> WorkerReports {
        let began = self.advance(time.term, now);
        if ask.wakes {
            self.wake_count += 1;
            return WorkerReports::default();
        }
        let Some(mut report) = ask.report else {
            return WorkerReports {
                workers: self.workers(now),
                progress: self.progress(now),
                ..WorkerReports::default()
            };
        };
        let made = report.made_clock_ms.map(|clock_ms| LeaderTime { term: report.term, clock_ms });
        match made.and_then(|made| time.ms_since(made)) {
            Some(delay_ms) => {
                for lag_ms in report.progress.iter_mut().filter_map(|progress| progress.lag_ms.as_mut()) {
                    *lag_ms = lag_ms.saturating_add(delay_ms);
                }
            }
            // The report's age is unknown, since it may have been delayed by an election, so its progress is dropped.
            // The next report has a known age.
            None => report.progress.clear(),
        }
        self.reports.insert(report.worker.id, (now, report));
        self.reported = Some(now);
        WorkerReports {
            workers: if now < began + GATHERING { Vec::new() } else { self.workers(now) },
            wake_count: self.wake_count,
            ..WorkerReports::default()
        }
    }

    pub(super) fn health(&mut self, term: u64, now: Instant, site: SiteRow) -> SiteHealth {
        let began = self.advance(term, now);
        let workers = self.workers(now);
        let since = if workers.is_empty() { self.reported.unwrap_or(began) } else { began };
        let heard_ms = workers.iter().filter_map(|worker| worker.silence_ms).min();
        let is_link_down = workers.iter().all(|worker| !worker.problem.is_empty());
        SiteHealth {
            name: site.name,
            peer: site.peer.map(|peer| peer.name).unwrap_or_default(),
            max_lag_ms: site.settings.max_lag_ms,
            silence_ms: heard_ms.unwrap_or_else(|| age_ms(now, since)),
            has_workers: !workers.is_empty(),
            problem: workers.into_iter().find(|_| is_link_down).map(|worker| worker.problem).unwrap_or_default(),
            progress: self.progress(now),
            peer_coverage: site.awaited.coverage.unwrap_or_default(),
            ..SiteHealth::default()
        }
    }

    /// Returns when this table was first used in the term.
    fn advance(&mut self, term: u64, now: Instant) -> Instant {
        if self.since.is_none_or(|(known, _)| known != term) {
            *self = ReportTable { since: Some((term, now)), ..ReportTable::default() };
        }
        self.reports.retain(|_, (at, _)| now < *at + REPORT_LIFE);
        self.since.map_or(now, |(_, began)| began)
    }

    fn workers(&self, now: Instant) -> Vec<WorkerState> {
        let aged = |(at, report): &(Instant, WorkerReport)| WorkerState {
            silence_ms: report.worker.silence_ms.map(|ms| ms.saturating_add(age_ms(now, *at))),
            ..report.worker.clone()
        };
        self.reports.values().map(aged).collect()
    }

    /// The most recently reported progress of each dataset. A lag keeps rising while its worker is silent.
    fn progress(&self, now: Instant) -> Vec<Progress> {
        let mut reports: Vec<&(Instant, WorkerReport)> = self.reports.values().collect();
        reports.sort_by_key(|(at, _)| *at);
        let mut all = BTreeMap::new();
        for (at, report) in reports {
            let aged = |one: &Progress| Progress {
                lag_ms: one.lag_ms.map(|ms| ms.saturating_add(age_ms(now, *at))),
                ..one.clone()
            };
            all.extend(report.progress.iter().map(|one| (one.dataset, aged(one))));
        }
        all.into_values().collect()
    }
}

fn age_ms(now: Instant, then: Instant) -> u64 {
    now.saturating_since(then).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::{AskReports, Duration, Instant, LeaderTime, Progress, ReportTable, WorkerReport};

    #[test]
    fn a_lag_rises_while_its_report_is_on_the_way_and_while_it_lies_here() {
        let mut reports = ReportTable::default();
        let progress = vec![Progress { lag_ms: Some(100), ..Progress::default() }];
        let report = Some(WorkerReport { progress, made_clock_ms: Some(5000), term: 1, ..WorkerReport::default() });
        let mut lags_in = |term| {
            let time = LeaderTime { term, clock_ms: 5700 };
            let pause = Duration::from_millis(20);
            reports.answer(time, Instant(0), AskReports { report: report.clone(), wakes: false });
            let later = reports.answer(time.after(pause), Instant(0) + pause, AskReports::default());
            Vec::from_iter(later.progress.iter().map(|progress| progress.lag_ms))
        };
        assert_eq!(lags_in(1), [Some(820)]);
        assert_eq!(lags_in(2), [], "a new leader cannot tell its age");
    }
}
