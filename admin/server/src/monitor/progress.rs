//! The progress of rebuilds and drains. The leader reports the remaining work, and the completed share is computed from
//! the highest amount that it has reported.

use admin_api::jobs::JobProgress;
use admin_api::overview::Work;
use i18n::{Sentence, sentence};
use serde::{Deserialize, Serialize};

use super::survey::Survey;
use super::units::MINUTE_MS;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// Chunks that lack a shard.
    rebuild: Backlog,
    /// The bytes that their repair writes.
    rebuild_bytes: Backlog,
    /// Bytes on draining disks.
    drain: Backlog,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Backlog {
    left: u64,
    peak: u64,
}

impl Progress {
    /// Returns what has ended, as sentences for events.
    pub(super) fn observe(&mut self, survey: &Survey) -> Vec<Sentence> {
        if survey.status.is_counting {
            return Vec::new();
        }
        let draining = draining(survey);
        let loads = survey.status.loads.iter().filter(|load| draining.contains(&load.disk));
        let is_drained = self.drain.update(loads.map(|load| load.bytes).sum()) && !draining.is_empty();
        let is_rebuilt = self.rebuild.update(survey.status.degraded + survey.status.lost);
        self.rebuild_bytes.update(survey.status.repair_bytes);
        let drained = is_drained.then(|| sentence!("event.drained", disks = draining));
        // While a disk is missing, rebuilt shards may share a machine and the metadata may lack a replica.
        let is_reduced = survey.answering_voters().count() < survey.voters.len()
            || survey.status.crowded > 0 && survey.working().count() < survey.disks.len();
        let code = if is_reduced { "event.rebuilt_on_fewer" } else { "event.rebuilt" };
        is_rebuilt.then(|| sentence!(code)).into_iter().chain(drained).collect()
    }

    pub(super) fn share_rebuilt(&self) -> f64 {
        self.rebuild.share_done()
    }

    pub(super) fn rebuild(&self, now_ms: u64, survey: &Survey) -> Option<Work> {
        let status = &survey.status;
        let share_done =
            if self.rebuild_bytes.peak > 0 { self.rebuild_bytes.share_done() } else { self.share_rebuilt() };
        (status.repair_chunks > 0 && status.degraded > 0).then(|| Work {
            sentence: sentence!("work.rebuild", share = share_done, left = status.repair_bytes),
            bytes_left: status.repair_bytes,
            share_done,
            progress: Some(self.rebuild_bytes.progress(status.repair_bytes_per_s)),
            until_ms: (status.repair_bytes_per_s > 0).then(|| end_ms(now_ms, status.repair_eta_s)),
        })
    }

    pub(super) fn drain(&self, now_ms: u64, survey: &Survey) -> Option<Work> {
        let status = &survey.status;
        let share_done = self.drain.share_done();
        let bytes_left = self.drain.left;
        (bytes_left > 0).then(|| Work {
            sentence: sentence!("work.drain", disks = draining(survey), share = share_done, left = bytes_left),
            bytes_left,
            share_done,
            progress: Some(self.drain.progress(status.drain_bytes_per_s)),
            until_ms: (status.drain_bytes_per_s > 0).then(|| end_ms(now_ms, status.drain_eta_s)),
        })
    }
}

impl Backlog {
    /// Returns whether the work has just ended.
    fn update(&mut self, left: u64) -> bool {
        self.peak = if left == 0 { 0 } else { self.peak.max(left) };
        std::mem::replace(&mut self.left, left) > 0 && left == 0
    }

    /// The progress of a backlog of bytes. The leader reports a rate of 0 until it has measured one.
    fn progress(&self, bytes_per_s: u64) -> JobProgress {
        JobProgress {
            done_bytes: self.peak.saturating_sub(self.left),
            total_bytes: (self.peak > 0).then_some(self.peak),
            bytes_per_second: (bytes_per_s > 0).then_some(bytes_per_s),
            problem: None,
        }
    }

    fn share_done(&self) -> f64 {
        1.0 - self.left as f64 / self.peak.max(1) as f64
    }
}

fn draining(survey: &Survey) -> Vec<u64> {
    survey.working().filter(|entry| entry.row.draining).map(|entry| entry.disk).collect()
}

fn end_ms(now_ms: u64, eta_s: u64) -> u64 {
    (now_ms + eta_s.min(u32::MAX.into()) * 1000).next_multiple_of(5 * MINUTE_MS)
}
