//! Lifecycle rules, and the pure functions that say what is due. The leader's scan and apply both ask them.

use prost::Message;
use prost::bytes::Bytes;

use crate::class;
use crate::lock::DAY_MS;
use crate::rows::{ObjectRow, Pair, UploadRow};

/// The most noncurrent versions that a rule can keep.
pub const KEPT_VERSIONS_MAX: u32 = 100;
/// Smaller objects change their class only by a rule with a size filter.
const TRANSITION_SIZE_MIN: u64 = 128 << 10;

/// The lifecycle configuration of a bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Lifecycle {
    /// The rules that are enabled.
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<LifecycleRule>,
    /// All rules, as clients read them back.
    #[prost(string, tag = "2")]
    pub document: String,
    /// Small objects too may move to the archive classes.
    #[prost(bool, tag = "3")]
    pub archives_small: bool,
}

/// A lifecycle rule: filter conditions, which must all hold, and the actions to take on the objects that match.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LifecycleRule {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub prefix: String,
    #[prost(message, repeated, tag = "3")]
    pub tags: Vec<Pair>,
    #[prost(uint64, optional, tag = "4")]
    pub larger_than: Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub smaller_than: Option<u64>,
    #[prost(message, repeated, tag = "6")]
    pub current: Vec<LifecycleAction>,
    #[prost(message, repeated, tag = "7")]
    pub noncurrent: Vec<LifecycleAction>,
    /// A delete marker goes once it is the only version of its key.
    #[prost(bool, tag = "8")]
    pub removes_markers: bool,
    /// Unfinished uploads go after this many days.
    #[prost(uint32, optional, tag = "9")]
    pub abort_days: Option<u32>,
}

/// An expiration or a transition.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LifecycleAction {
    /// Since the version was written, or since it became noncurrent.
    #[prost(uint32, tag = "1")]
    pub days: u32,
    /// In place of days; milliseconds since 1970.
    #[prost(uint64, optional, tag = "2")]
    pub date_ms: Option<u64>,
    /// Only if this many noncurrent versions are newer.
    #[prost(uint32, tag = "3")]
    pub newer_versions: u32,
    /// The class to move to; none = expire.
    #[prost(uint32, optional, tag = "4")]
    pub class: Option<u32>,
}

/// How far the daily scan of a bucket is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LifecycleScanRow {
    /// The key of the next row; empty between scans.
    #[prost(bytes = "bytes", tag = "1")]
    pub position: Bytes,
    /// When the last scan began, by the cluster clock.
    #[prost(uint64, tag = "2")]
    pub began_clock_ms: u64,
    /// When the last scan began, by the wall clock.
    #[prost(uint64, tag = "3")]
    pub began_ms: u64,
    /// A date that the wall clock had already passed at the start of each of the last two scans.
    #[prost(uint64, tag = "4")]
    pub passed_ms: u64,
}

/// Carries out what is due for some rows, and notes how far the scan is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RunLifecycle {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// The generation of the bucket's settings that the scan used.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// The length of a lifecycle day.
    #[prost(uint64, tag = "3")]
    pub day_ms: u64,
    /// Keys of objects, old versions and uploads.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub rows: Vec<Bytes>,
    #[prost(message, required, tag = "5")]
    pub scan: LifecycleScanRow,
    /// In a tree: the blobs of files that are due for a remote. Since feature level 35.
    #[prost(message, repeated, tag = "6")]
    pub file_blobs: Vec<DueBlob>,
    /// Since feature level 41.
    #[prost(message, repeated, tag = "7")]
    pub file_ranges: Vec<DueRange>,
}

/// A range of a file whose small pieces are to get one blob, which belongs in the remote of this storage class.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DueRange {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(uint64, tag = "3")]
    pub end: u64,
    #[prost(uint32, tag = "4")]
    pub class: u32,
}

impl RunLifecycle {
    pub(crate) fn level(&self) -> u64 {
        if self.file_ranges.is_empty() { crate::level::S3_SETTINGS } else { crate::level::SHARED_COLD_BYTES }
    }
}

/// A blob of a file, and the storage class in whose remote it belongs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct DueBlob {
    #[prost(uint64, tag = "1")]
    pub blob: u64,
    #[prost(uint32, tag = "2")]
    pub class: u32,
}

/// A command that only stores the current reading of the cluster clock. It is sent while no other commands do so.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StoreClock {}

/// The time by which rules are judged.
#[derive(Clone, Copy, Debug)]
pub struct LifecycleTime {
    pub clock_ms: u64,
    /// See [`LifecycleScanRow::passed_ms`].
    pub passed_ms: u64,
    pub day_ms: u64,
}

/// What is to be done with a version. The greatest wins: expiry, then the coldest class.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Due {
    Transition(u32),
    Expiry,
}

impl LifecycleTime {
    /// Whether `days` have passed for a row. Real days end at the following midnight UTC, as S3 announces them.
    fn is_over(&self, days: u32, written_ms: u64, written_clock_ms: u64) -> bool {
        let rounding = if self.day_ms == DAY_MS { DAY_MS - written_ms % DAY_MS } else { 0 };
        // Rows that are older than the cluster clock have no reading of it. Their wall-clock time is used instead,
        // since the cluster clock started from the wall clock.
        let since = if written_clock_ms == 0 { written_ms } else { written_clock_ms };
        self.clock_ms >= since.saturating_add(rounding).saturating_add(self.day_ms.saturating_mul(days.into()))
    }

    fn has_come(&self, action: &LifecycleAction, row: &ObjectRow) -> bool {
        match (action.date_ms, row.replaced_clock_ms) {
            (Some(date_ms), _) => self.passed_ms > date_ms,
            (None, 0) => self.is_over(action.days, row.modified_ms, row.clock_ms),
            (None, replaced) => self.is_over(action.days, replaced, replaced),
        }
    }
}

impl LifecycleRule {
    /// Whether the filter holds for an object.
    pub fn matches(&self, key: &str, size: u64, has_tag: impl Fn(&Pair) -> bool) -> bool {
        key.starts_with(&self.prefix)
            && self.larger_than.is_none_or(|bound| size > bound)
            && self.smaller_than.is_none_or(|bound| size < bound)
            && self.tags.iter().all(has_tag)
    }
}

impl Lifecycle {
    /// What is due for a version that has `newer` noncurrent versions above it. For a delete marker that is the latest
    /// version, the answer holds only if the key has no other.
    pub fn due(&self, key: &str, row: &ObjectRow, newer: u32, time: &LifecycleTime) -> Option<Due> {
        let is_latest = row.is_latest();
        let rules = self.rules.iter().filter(|rule| rule.matches(key, row.size, |tag| row.meta.tags.contains(tag)));
        let of_rule = |rule: &LifecycleRule| {
            if is_latest && row.delete_marker && rule.removes_markers {
                return Some(Due::Expiry);
            }
            let actions = if is_latest { &rule.current } else { &rule.noncurrent };
            let come = actions.iter().filter(|action| newer >= action.newer_versions && time.has_come(action, row));
            let possible = come.filter(|action| action.class.is_none_or(|class| self.may_move(rule, row, class)));
            // A locked version still changes its class.
            let must_stay = !is_latest && row.meta.lock.is_some_and(|lock| lock.protects(time.clock_ms, false));
            possible
                .filter_map(|action| action.class.map(Due::Transition).or((!must_stay).then_some(Due::Expiry)))
                .max()
        };
        rules.filter_map(of_rule).max()
    }

    /// The expirations and transitions of current versions, or of files.
    pub fn current_actions(&self) -> impl Iterator<Item = &LifecycleAction> {
        self.rules.iter().flat_map(|rule| &rule.current)
    }

    /// The rule that aborts unfinished uploads to this key after the shortest time.
    pub fn abort_rule(&self, key: &str) -> Option<&LifecycleRule> {
        let rules = self.rules.iter().filter(|rule| rule.abort_days.is_some() && key.starts_with(&rule.prefix));
        rules.min_by_key(|rule| rule.abort_days)
    }

    /// Whether an unfinished upload is to be aborted.
    pub fn aborts(&self, upload: &UploadRow, time: &LifecycleTime) -> bool {
        self.abort_rule(&upload.key)
            .is_some_and(|rule| time.is_over(rule.abort_days(), upload.created_ms, upload.clock_ms))
    }

    /// The most noncurrent versions that any rule keeps.
    pub fn kept_versions(&self) -> u32 {
        self.rules.iter().flat_map(|rule| &rule.noncurrent).map(|action| action.newer_versions).max().unwrap_or(0)
    }

    fn may_move(&self, rule: &LifecycleRule, row: &ObjectRow, to: u32) -> bool {
        let has_size_filter = rule.larger_than.is_some() || rule.smaller_than.is_some();
        let takes_small = has_size_filter || self.archives_small && class::is_archive(to);
        let is_colder = class::number(&row.meta.storage_class) < Some(to) && (to as usize) < class::NAMES.len();
        !row.delete_marker && is_colder && (takes_small || row.size >= TRANSITION_SIZE_MIN)
    }
}
