//! The table of the counters that rows hold, and what becomes of one that would leave its range.
//!
//! From [`level::ALL_COUNTERS_CHECKED`] on, every counter stays at its bound and is reported. The other columns say what it does at
//! lower levels, at which replicas of earlier releases apply the same commands and must store the same values.

use crate::level::{self, SATURATING_COUNTERS};

/// Whether a counter is raised or lowered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Up,
    Down,
}

/// The new value of a counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CounterStep {
    pub value: u64,
    /// The counter has reached a bound, and the cluster's row records that.
    pub is_reported: bool,
}

/// What a counter does at a bound, until the feature level at which it is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unchecked {
    Wraps,
    Saturates,
}

macro_rules! counters {
    ($($variant:ident = $name:literal, $kind:ty, up $up:ident, down $down:ident $(until $level:ident)?;)*) => {
        /// What a stored counter counts.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum StoredCounter {
            $(#[doc = concat!("The ", $name, ".")] $variant,)*
        }

        impl StoredCounter {
            pub const ALL: &[StoredCounter] = &[$(StoredCounter::$variant),*];

            /// The words by which a finding names it.
            pub fn name(self) -> &'static str {
                match self {
                    $(StoredCounter::$variant => $name,)*
                }
            }

            /// The largest value that its field holds.
            pub fn max(self) -> u64 {
                match self {
                    $(StoredCounter::$variant => <$kind>::MAX as u64,)*
                }
            }

            /// The level from which it is checked in this direction, and what it does below that level.
            fn rule(self, direction: Direction) -> (u64, Unchecked) {
                match (self, direction) {$(
                    (StoredCounter::$variant, Direction::Up) => (level::ALL_COUNTERS_CHECKED, Unchecked::$up),
                    (StoredCounter::$variant, Direction::Down) => (level::ALL_COUNTERS_CHECKED$(.min($level))?, Unchecked::$down),
                )*}
            }
        }
    };
}

counters! {
    ChunkBytes = "live bytes of a chunk", u64, up Saturates, down Saturates until SATURATING_COUNTERS;
    JournalBytes = "live bytes of a volume's chunk", u64, up Saturates, down Saturates;
    BlobReferences = "references to a blob", u64, up Wraps, down Wraps;
    BucketUsage = "objects and bytes in a bucket", u64, up Saturates, down Saturates;
    AccountUsage = "objects and bytes of an account", u64, up Saturates, down Saturates;
    WaitingEvents = "waiting events of an account", u64, up Saturates, down Saturates;
    Holds = "holds in a bucket", u64, up Wraps, down Wraps until SATURATING_COUNTERS;
    SnapshotBytes = "bytes that only snapshots hold", u64, up Saturates, down Saturates;
    SnapshotClones = "clones of a snapshot", u32, up Wraps, down Saturates until SATURATING_COUNTERS;
    SnapshotBackups = "backups that hold a snapshot", u32, up Wraps, down Saturates;
    ColdData = "blobs and bytes of cold data", u64, up Wraps, down Saturates;
    ReceivedBytes = "bytes that a standby has received for an account", u64, up Saturates, down Saturates;
    FailedVersions = "versions whose replication has failed", u64, up Wraps, down Wraps until SATURATING_COUNTERS;
    Streams = "buckets that replicate to a remote", u64, up Wraps, down Wraps until SATURATING_COUNTERS;
    FileBytes = "stored bytes of a file", u64, up Wraps, down Wraps until SATURATING_COUNTERS;
    FileNames = "names of a file", u32, up Wraps, down Wraps until SATURATING_COUNTERS;
    XattrBytes = "extended attributes of a file", u32, up Wraps, down Wraps until SATURATING_COUNTERS;
    DirectoryEntries = "entries of a directory", u64, up Saturates, down Saturates;
    Subdirectories = "subdirectories of a directory", u32, up Saturates, down Saturates;
    Delegations = "delegated directories", u64, up Saturates, down Saturates;
    DirectoryUsage = "files and bytes below a directory", i64, up Wraps, down Wraps;
    NfsState = "NFS clients, locks or opens of an account", u64, up Saturates, down Saturates;
}

impl StoredCounter {
    /// Raises or lowers `value` by `amount`, as a replica does at this feature level.
    ///
    /// A value that has wrapped is right in the bits that its field holds. A negative `i64` that an earlier release has left is out
    /// of range, and counts as zero.
    pub fn step(self, direction: Direction, value: u64, amount: u64, feature_level: u64) -> CounterStep {
        let (checked_since, unchecked) = self.rule(direction);
        let is_checked = feature_level >= checked_since;
        let start = i128::from(if value > self.max() && is_checked { 0 } else { value });
        let exact = if direction == Direction::Up { start + i128::from(amount) } else { start - i128::from(amount) };
        if !is_checked && unchecked == Unchecked::Wraps {
            return CounterStep { value: exact as u64, is_reported: false };
        }
        let bounded = exact.clamp(0, self.max().into());
        CounterStep { value: bounded as u64, is_reported: is_checked && (bounded != exact || value > self.max()) }
    }
}

#[cfg(test)]
mod tests {
    use super::{CounterStep, Direction, StoredCounter, level};

    #[test]
    fn every_counter_stays_at_its_bounds_and_is_reported_there() {
        for counter in StoredCounter::ALL {
            let step = |direction, value, amount| {
                let CounterStep { value, is_reported } = counter.step(direction, value, amount, level::CURRENT);
                (value, is_reported)
            };
            let max = counter.max();
            assert_eq!(step(Direction::Down, 5, 5), (0, false), "{counter:?}");
            assert_eq!(step(Direction::Down, 5, 6), (0, true), "{counter:?}");
            assert_eq!(step(Direction::Up, max - 1, 1), (max, false), "{counter:?}");
            assert_eq!(step(Direction::Up, max - 1, u64::MAX), (max, true), "{counter:?}");
        }
    }

    #[test]
    fn beside_a_released_replica_no_counter_is_reported_and_those_that_wrapped_still_do() {
        let step = |counter: StoredCounter, direction, value| counter.step(direction, value, 1, level::TIERING);
        for counter in StoredCounter::ALL {
            assert!(!step(*counter, Direction::Down, 0).is_reported, "{counter:?}");
            assert!(!step(*counter, Direction::Up, counter.max()).is_reported, "{counter:?}");
        }
        assert_eq!(step(StoredCounter::Holds, Direction::Down, 0).value, u64::MAX);
        assert_eq!(step(StoredCounter::Holds, Direction::Up, u64::MAX).value, 0);
        assert_eq!(step(StoredCounter::BucketUsage, Direction::Down, 0).value, 0);
        assert_eq!(step(StoredCounter::DirectoryUsage, Direction::Down, -1_i64 as u64).value as i64, -2);
    }

    #[test]
    fn a_negative_usage_from_an_earlier_release_counts_as_zero() {
        let step = StoredCounter::DirectoryUsage.step(Direction::Up, -3_i64 as u64, 1, level::CURRENT);
        assert_eq!(step, CounterStep { value: 1, is_reported: true });
    }
}
