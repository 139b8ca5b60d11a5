//! Buckets and volumes in the trash: commands, rows and answers.

use prost::Message;

use crate::bucket::SettingEntry;
use crate::rows::TrashRow;
use crate::volume::VolumeRow;

/// Moves a bucket with all that it holds to the trash. Its name is free at once.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrashBucket {
    #[prost(string, tag = "1")]
    pub name: String,
    /// How long it is kept there, milliseconds.
    #[prost(uint64, tag = "2")]
    pub keep_ms: u64,
}

/// Takes a bucket out of the trash, as it was.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreBucket {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    /// The name it gets; empty = the one it had.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Replace the settings that contain its old name.
    #[prost(message, repeated, tag = "3")]
    pub settings: Vec<SettingEntry>,
}

/// Asks for the settings of a bucket in the trash.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskTrashedSettings {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
}

/// Purges a bucket in the trash before its retention ends.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PurgeBucket {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
}

/// Removes one page of a trashed bucket's rows, if it was purged or its retention has ended. The last page removes the
/// bucket.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct PurgePage {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
}

/// A bucket in the trash and how much it holds.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrashEntry {
    #[prost(message, required, tag = "1")]
    pub row: TrashRow,
    /// Objects, and their bytes.
    #[prost(uint64, tag = "2")]
    pub objects: u64,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// There are more: the count was stopped.
    #[prost(bool, tag = "4")]
    pub more: bool,
}

/// A volume in the trash. Its chunks and snapshots stay under its number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrashedVolumeRow {
    /// As it was, with its key.
    #[prost(message, required, tag = "1")]
    pub volume: VolumeRow,
    /// When it came here, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub trashed_ms: u64,
    /// When its retention ends.
    #[prost(uint64, tag = "3")]
    pub keep_until_ms: u64,
    /// When the retention ends by the cluster clock. This time is the one that is enforced. It is 0 if the volume was
    /// trashed before the cluster clock existed.
    #[prost(uint64, tag = "4")]
    pub keep_until_clock_ms: u64,
    /// Its retention does not end while it has snapshots. Since feature level 19.
    #[prost(bool, tag = "5")]
    pub is_kept_for_snapshots: bool,
}

/// Moves a detached volume to the trash. Its name is free at once.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrashVolume {
    #[prost(string, tag = "1")]
    pub name: String,
    /// How long it is kept there, milliseconds.
    #[prost(uint64, tag = "2")]
    pub keep_ms: u64,
    /// See [`TrashedVolumeRow::is_kept_for_snapshots`].
    #[prost(bool, tag = "3")]
    pub is_kept_for_snapshots: bool,
}

/// Takes a volume out of the trash, as it was.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestoreVolume {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    /// The name it gets; empty = the one it had.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// Purges a volume in the trash: it is deleted for good.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct GiveUpVolume {
    #[prost(uint64, tag = "1")]
    pub volume: u64,
    /// Only if its retention has ended.
    #[prost(bool, tag = "2")]
    pub only_if_due: bool,
}

impl TrashRow {
    /// Whether it may be purged at this reading of the wall clock and of the cluster clock.
    pub fn is_due(&self, now_ms: u64, clock_ms: u64) -> bool {
        self.purging
            || if self.keep_until_clock_ms == 0 {
                now_ms >= self.keep_until_ms
            } else {
                clock_ms >= self.keep_until_clock_ms
            }
    }
}

impl TrashedVolumeRow {
    /// See [`TrashRow::is_due`].
    pub fn is_due(&self, now_ms: u64, clock_ms: u64) -> bool {
        if self.keep_until_clock_ms == 0 { now_ms >= self.keep_until_ms } else { clock_ms >= self.keep_until_clock_ms }
    }
}
