//! Is it full? Room for users' data, and forecasts for the cluster and for each file system.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::history::DayOfUse;
use admin_api::overview::{Capacity, Level, Verdict};
use admin_api::space::Space;
use i18n::{Sentence, sentence};
use proto::query::DiskEntry;
use proto::rows::DeviceClass;
use proto::space::{DiskRoom, fillable_on};
use serde::{Deserialize, Serialize};

use super::survey::Survey;
use super::units::{DAY_MS, HOUR_MS, MINUTE_MS};

const DAYS_KEPT: u64 = 90;
/// The forecast by months needs this much history, and looks back twice as far.
const TREND_MS: u64 = 14 * DAY_MS;
/// Nothing is forecast beyond this.
const HORIZON_MS: u64 = 3650 * DAY_MS;
/// The forecast by hours has this many samples, this far apart.
const SAMPLES: usize = 24;
const SAMPLE_MS: u64 = 15 * MINUTE_MS;
/// More than a day, so that the warning comes at least a day ahead.
const WARN_AHEAD_MS: u64 = 36 * HOUR_MS;
const NEARLY_FULL: f64 = 0.9;
/// If more of the room than this is used by something other than users' data, the answer says so.
const OTHER_FILES_MIN: f64 = 0.1;
/// `bixi reclaim` is advised if it would free this part of the disks.
const RECLAIMABLE_SHARE_MIN: u64 = 100;
/// This part of the room is not promised: the headers of records take some, and placement leaves some over.
const OVERHEAD_SHARE: u64 = 25;
/// At most this part of the room is taken for stranded, so that a small room is not called none.
const STRANDED_SHARE: u64 = 10;
/// In a cluster with hard disks, new chunks leave this part of an SSD that has a replica of the metadata.
const METADATA_SHARE: u64 = 10;
/// On a disk that fills up, the log of a replica of the metadata takes between one and three segments.
pub(super) const LOG_GROWTH_BYTES: u64 = 32 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CapacityHistory {
    days: Vec<DayOfUse>,
    cluster: Trend,
    disks: BTreeMap<u64, Trend>,
}

/// Times and free bytes of the last hours, oldest first.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Trend(Vec<(u64, u64)>);

impl CapacityHistory {
    pub(super) fn observe(&mut self, now_ms: u64, survey: &Survey) {
        if !survey.knows_disks() {
            return;
        }
        let Capacity { stored_bytes, free_bytes, total_bytes, .. } = measure(survey);
        // Today's entry is replaced. Entries for later days come from a clock that was ahead.
        let today = now_ms / DAY_MS;
        self.days.retain(|day| (today.saturating_sub(DAYS_KEPT - 1)..today).contains(&(day.at_ms / DAY_MS)));
        self.days.push(DayOfUse { at_ms: now_ms, stored_bytes, free_bytes, total_bytes });
        self.cluster.observe(now_ms, free_bytes);
        let mut before = std::mem::take(&mut self.disks);
        for entry in &survey.disks {
            let trend = self.disks.entry(entry.disk).or_insert(before.remove(&entry.disk).unwrap_or_default());
            if entry.is_working() {
                trend.observe(now_ms, entry.available_bytes);
            }
        }
    }

    pub(super) fn days(&self) -> &[DayOfUse] {
        &self.days
    }

    /// When a disk is full, if that is soon.
    pub(super) fn disk_full_at_ms(&self, now_ms: u64, entry: &DiskEntry) -> Option<u64> {
        self.disks.get(&entry.disk)?.full_at_ms(now_ms, entry.available_bytes)
    }

    pub(super) fn answer(&self, now_ms: u64, survey: &Survey, space: Option<&Space>) -> (Verdict, Capacity) {
        let room = measure(survey);
        let growth = self.growth(now_ms);
        let share = room.share_used;
        let left_ms = growth.filter(|pace| *pace > 0.0).map(|pace| (room.free_bytes as f64 / pace) as u64);
        let by_days = left_ms.filter(|left_ms| *left_ms < HORIZON_MS).map(|left_ms| now_ms + left_ms);
        let full_at_ms = self.cluster.full_at_ms(now_ms, room.free_bytes).or(by_days);
        let (level, sentence) = match full_at_ms {
            _ if survey.health.lacks_space || survey.status.is_full => (Level::Trouble, sentence!("full.yes")),
            _ if !survey.knows_disks() => {
                return (Verdict::new(Level::Unknown, sentence!("answer.unknown")), self.last_room());
            }
            _ if room.total_bytes == 0 => (Level::Unknown, sentence!("read_only.disks")),
            Some(at) if at < now_ms + TREND_MS => (Level::Care, sentence!("full.soon", share = share, at = at)),
            _ if share >= NEARLY_FULL => (Level::Care, sentence!("full.nearly", share = share)),
            _ if !survey.is_used() => (Level::Unknown, sentence!("full.empty")),
            Some(at) => (Level::Whole, sentence!("full.forecast", share = share, at = at)),
            None if growth.is_some() => (Level::Whole, sentence!("full.steady", share = share)),
            None => (Level::Whole, sentence!("full.too_early", share = share)),
        };
        let unexplained = match space {
            Some(space) => space.other_bytes as f64 / space.total_bytes as f64,
            None => share - room.stored_bytes as f64 / room.total_bytes as f64,
        };
        let code = match room.stored_bytes {
            0 if survey.is_used() => "full.room_small",
            _ if unexplained > OTHER_FILES_MIN => "full.room_shared",
            _ => "full.room",
        };
        let figures = sentence!(code, stored = room.stored_bytes, free = room.free_bytes);
        let step = (level <= Level::Care).then(|| remedy(space).unwrap_or(sentence!("finding.disk_filling.remedy")));
        let parts = space.filter(|_| survey.is_used()).map(parts);
        let details = [Some(figures), parts, held_back(survey), step].into_iter().flatten();
        (Verdict::new(level, sentence).with(details), Capacity { full_at_ms, ..room })
    }

    /// The room when all disks were last known.
    fn last_room(&self) -> Capacity {
        let Some(&DayOfUse { stored_bytes, free_bytes, total_bytes, .. }) = self.days.last() else {
            return Capacity::default();
        };
        let share_used = total_bytes.saturating_sub(free_bytes) as f64 / total_bytes.max(1) as f64;
        Capacity { stored_bytes, free_bytes, total_bytes, share_used, full_at_ms: None }
    }

    /// Bytes per millisecond over the last weeks. It goes by used room, which a new disk does not change.
    fn growth(&self, now_ms: u64) -> Option<f64> {
        let first = self.days.iter().find(|day| day.at_ms + 2 * TREND_MS >= now_ms)?;
        let last = self.days.last().filter(|last| last.at_ms >= first.at_ms + TREND_MS)?;
        let used = |day: &DayOfUse| day.total_bytes as f64 - day.free_bytes as f64;
        Some((used(last) - used(first)) / (last.at_ms - first.at_ms) as f64)
    }
}

impl Trend {
    fn observe(&mut self, now_ms: u64, free_bytes: u64) {
        self.0.retain(|(at_ms, _)| (now_ms.saturating_sub(2 * DAY_MS)..=now_ms).contains(at_ms));
        if self.0.last().is_none_or(|(at_ms, _)| at_ms + SAMPLE_MS <= now_ms) {
            self.0.push((now_ms, free_bytes));
            self.0.drain(..self.0.len().saturating_sub(SAMPLES));
        }
    }

    /// Forecasts when the space runs out, from the faster of two rates: that of all samples, and that of the last hour,
    /// which shows a new writer sooner.
    fn full_at_ms(&self, now_ms: u64, free_bytes: u64) -> Option<u64> {
        let hour_ago = self.0.iter().rposition(|(at_ms, _)| at_ms + HOUR_MS <= now_ms)?;
        let pace = |from: (u64, u64), to: (u64, u64)| {
            from.1.saturating_sub(to.1) as f64 / to.0.saturating_sub(from.0).max(1) as f64
        };
        // The rate of the slower half of the samples is used, so that a single large upload does not count as a trend.
        let sustained = |samples: &[(u64, u64)]| {
            let middle = samples[(samples.len() - 1) / 2];
            pace(samples[0], middle).min(pace(middle, (now_ms, free_bytes)))
        };
        let left_ms = free_bytes as f64 / sustained(&self.0).max(sustained(&self.0[hour_ago..]));
        (left_ms <= WARN_AHEAD_MS as f64).then(|| (now_ms + left_ms as u64).next_multiple_of(5 * MINUTE_MS))
    }
}

fn parts(space: &Space) -> Sentence {
    let Space { live_bytes: live, dead_bytes: dead, saved_bytes: saved, waiting_bytes: waiting, .. } = *space;
    let code = if saved + waiting > 0 { "full.space.compressed" } else { "full.space.plain" };
    sentence!(code, live = live, dead = dead, saved = saved, waiting = waiting)
}

/// Names the programs for which compression waits.
fn held_back(survey: &Survey) -> Option<Sentence> {
    let names = &survey.status.space.as_ref()?.older_programs;
    (survey.cluster.compression().is_on && !names.is_empty())
        .then(|| sentence!("full.space.older_programs", names = names.join(", ")))
}

/// The first step for a pool that fills up, if much of it is dead.
pub(super) fn remedy(space: Option<&Space>) -> Option<Sentence> {
    let space = space.filter(|space| space.reclaimable_bytes > space.total_bytes / RECLAIMABLE_SHARE_MIN)?;
    Some(sentence!("full.space.reclaim", bytes = space.reclaimable_bytes))
}

/// Whether a detail of the answer has stored sizes or names of processes, which tenants do not see.
pub(crate) fn is_for_operators(detail: &Sentence) -> bool {
    detail.code.starts_with("full.space.")
}

/// Why nothing can be written, if so.
pub(super) fn read_only(survey: &Survey) -> Option<Sentence> {
    let causes = [
        (survey.health.lacks_space, "read_only.full"),
        (survey.status.is_full, "read_only.metadata"),
        (survey.health.lacks_disks && survey.knows_disks(), "read_only.disks"),
    ];
    causes.into_iter().find(|(holds, _)| *holds).map(|(_, code)| sentence!(code))
}

/// Whether shards wait for a rebuild that the remaining disks cannot take.
pub(super) fn blocks_rebuild(survey: &Survey) -> bool {
    let status = &survey.status;
    let health = &survey.health;
    let room = |disks: &Vec<&DiskEntry>| Some(disks.iter().find(|entry| !entry.row.is_metadata_only)?.available_bytes);
    let free_bytes = || survey.filesystems().values().filter_map(room).sum::<u64>();
    let lacks_room = || health.lacks_space || health.lacks_disks || status.repair_bytes > free_bytes();
    status.repair_chunks > 0 && survey.knows_disks() && lacks_room()
}

fn measure(survey: &Survey) -> Capacity {
    let fillable_bytes = usable(survey, |entry| (entry.total_bytes, 0));
    let available =
        |entry: &DiskEntry| (entry.available_bytes.saturating_sub(entry.free_slot_bytes), entry.free_slot_bytes);
    let free_bytes = if survey.health.lacks_space { 0 } else { usable(survey, available) };
    let share_used = fillable_bytes.saturating_sub(free_bytes) as f64 / fillable_bytes.max(1) as f64;
    let whole = survey.working().filter(|entry| !entry.row.gives_up_shards()).map(|entry| DiskRoom {
        place: entry.place(),
        domain: &entry.row.domain,
        shared_bytes: entry.total_bytes,
        own_bytes: 0,
    });
    let total_bytes = without_redundancy(survey, &Vec::from_iter(whole));
    Capacity { stored_bytes: survey.stored_bytes(), free_bytes, total_bytes, share_used, full_at_ms: None }
}

/// The users' bytes that fit, if each disk has the bytes that `space` returns: those of its file system, and its own.
fn usable(survey: &Survey, space: fn(&DiskEntry) -> (u64, u64)) -> u64 {
    let disks = Vec::from_iter(survey.working().filter(|entry| !entry.row.gives_up_shards()));
    let has_hard_disks = disks.iter().any(|entry| entry.row.device() == DeviceClass::Hdd);
    let rooms = Vec::from_iter(disks.iter().map(|entry| {
        let (shared_bytes, own_bytes) = space(entry);
        let has_metadata = has_hard_disks && entry.row.device() == DeviceClass::Ssd && !entry.row.replica.is_empty();
        let log_bytes = if entry.row.replica.is_empty() { 0 } else { LOG_GROWTH_BYTES };
        let kept_bytes = if has_metadata { entry.total_bytes / METADATA_SHARE } else { log_bytes };
        let shared_bytes = shared_bytes.saturating_sub(kept_bytes);
        DiskRoom { place: entry.place(), domain: &entry.row.domain, shared_bytes, own_bytes }.for_grants()
    }));
    let bytes = without_redundancy(survey, &rooms);
    bytes - bytes / OVERHEAD_SHARE - stranded(survey, &rooms).min(bytes / STRANDED_SHARE)
}

/// The users' bytes that one shard holds with its redundancy, if there are more file systems than shards. A chunk stays on its
/// disks until it is full, so a disk that the last chunk leaves out ends with that much room, which no chunk can use.
fn stranded(survey: &Survey, rooms: &[DiskRoom<'_>]) -> u64 {
    let shards = survey.policy().shards();
    let places = BTreeSet::from_iter(rooms.iter().map(|room| room.place));
    if places.len() > shards { survey.cluster.chunk_capacity / shards as u64 } else { 0 }
}

fn without_redundancy(survey: &Survey, rooms: &[DiskRoom<'_>]) -> u64 {
    match fillable_on(rooms, survey.policy()) {
        0 => fillable_on(rooms, survey.fallback_policy()),
        bytes => bytes,
    }
}
