//! Is it full? Room for users' data, and forecasts for the cluster and for each file system.

use std::collections::BTreeMap;

use admin_api::history::DayOfUse;
use admin_api::overview::{Capacity, Level, Verdict};
use i18n::{Sentence, sentence};
use proto::query::DiskEntry;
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

    pub(super) fn answer(&self, now_ms: u64, survey: &Survey) -> (Verdict, Capacity) {
        let room = measure(survey);
        let growth = self.growth(now_ms);
        let share = room.share_used;
        let left_ms = growth.filter(|pace| *pace > 0.0).map(|pace| (room.free_bytes as f64 / pace) as u64);
        let by_days = left_ms.filter(|left_ms| *left_ms < HORIZON_MS).map(|left_ms| now_ms + left_ms);
        let full_at_ms = self.cluster.full_at_ms(now_ms, room.free_bytes).or(by_days);
        let (level, sentence) = match full_at_ms {
            _ if survey.health.lacks_space || survey.status.is_full => (Level::Trouble, sentence!("full.yes")),
            _ if room.total_bytes == 0 => (Level::Unknown, sentence!("read_only.disks")),
            Some(at) if at < now_ms + TREND_MS => (Level::Care, sentence!("full.soon", share = share, at = at)),
            _ if share >= NEARLY_FULL => (Level::Care, sentence!("full.nearly", share = share)),
            _ if !survey.is_used() => (Level::Unknown, sentence!("full.empty")),
            Some(at) => (Level::Whole, sentence!("full.forecast", share = share, at = at)),
            None if growth.is_some() => (Level::Whole, sentence!("full.steady", share = share)),
            None => (Level::Whole, sentence!("full.too_early", share = share)),
        };
        let unexplained = share - room.stored_bytes as f64 / room.total_bytes as f64;
        let code = match room.stored_bytes {
            0 if survey.is_used() => "full.room_small",
            _ if unexplained > OTHER_FILES_MIN => "full.room_shared",
            _ => "full.room",
        };
        let figures = sentence!(code, stored = room.stored_bytes, free = room.free_bytes);
        let step = (level <= Level::Care).then(|| sentence!("finding.disk_filling.remedy"));
        (Verdict::new(level, sentence).with([figures]).with(step), Capacity { full_at_ms, ..room })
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

/// Why nothing can be written, if so.
pub(super) fn read_only(survey: &Survey) -> Option<Sentence> {
    let causes = [
        (survey.health.lacks_space, "read_only.full"),
        (survey.status.is_full, "read_only.metadata"),
        (survey.health.lacks_disks, "read_only.disks"),
    ];
    causes.into_iter().find(|(holds, _)| *holds).map(|(_, code)| sentence!(code))
}

/// Whether shards wait for a rebuild that the remaining disks cannot take.
pub(super) fn blocks_rebuild(survey: &Survey) -> bool {
    let status = &survey.status;
    let health = &survey.health;
    let room = |disks: &Vec<&DiskEntry>| Some(disks.iter().find(|entry| !entry.row.is_metadata_only)?.available_bytes);
    let free_bytes = || survey.filesystems().values().filter_map(room).sum::<u64>();
    status.repair_chunks > 0 && (health.lacks_space || health.lacks_disks || status.repair_bytes > free_bytes())
}

fn measure(survey: &Survey) -> Capacity {
    let total_bytes = usable(survey, |entry| entry.total_bytes);
    let free_bytes = if survey.health.lacks_space { 0 } else { usable(survey, |entry| entry.available_bytes) };
    let share_used = total_bytes.saturating_sub(free_bytes) as f64 / total_bytes.max(1) as f64;
    Capacity { stored_bytes: survey.stored_bytes(), free_bytes, total_bytes, share_used, full_at_ms: None }
}

/// The users' bytes that fit into `space`. A disk takes only so many shards of a chunk, so part of a disk that is much
/// larger than the others cannot be used.
fn usable(survey: &Survey, space: fn(&DiskEntry) -> u64) -> u64 {
    let policy = survey.policy();
    let capacity = |disks: Vec<&DiskEntry>| {
        let open = || disks.iter().filter(|entry| !entry.row.gives_up_shards());
        Some((open().map(|entry| space(entry)).max()?, (open().count() * policy.parity().max(1)) as u64))
    };
    let mut filesystems: Vec<(u64, u64)> = survey.filesystems().into_values().filter_map(capacity).collect();
    filesystems.sort_by_key(|(bytes, shards_max)| bytes / shards_max);
    let mut bytes = filesystems.iter().map(|(bytes, _)| bytes).sum::<u64>();
    let mut shards = policy.shards() as u64;
    while let Some((largest, shards_max)) = filesystems.pop()
        && shards_max < shards
        && largest / shards_max > bytes / shards
    {
        (bytes, shards) = (bytes - largest, shards - shards_max);
    }
    bytes / shards * policy.needed() as u64
}
