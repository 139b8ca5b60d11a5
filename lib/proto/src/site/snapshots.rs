//! The internal snapshots of mirrored datasets: how both sites name them, and what each stores about them.

use prost::Message;

/// Names a state of a dataset at both sites.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SnapshotName {
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// Of the cluster that took it, since a recovery of the metadata repeats numbers.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    /// Its [`MirrorSnapshotRow::local`] there.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// A random number, because a site that is restored from an image repeats all the other fields. It is 0 below
    /// feature level 26, and for snapshots that are never the goal of a transfer.
    #[prost(fixed64, tag = "4")]
    pub stamp: u64,
}

impl SnapshotName {
    /// Whether one primary took both, and this one first.
    pub fn precedes(self, other: SnapshotName) -> bool {
        (self.epoch, self.incarnation) == (other.epoch, other.incarnation) && self.number < other.number
    }

    /// Whether a standby's newest snapshot belongs to the past of a primary that knows the snapshots `known`, which are the
    /// last ones that it has offered. If not, the primary has gone back in time, and the standby has writes that it lacks.
    pub fn is_in_past_of(self, known: &[SnapshotName]) -> bool {
        let is_older = |other: &SnapshotName| self.epoch < other.epoch || self.precedes(*other);
        match known {
            // A rejoin has made this snapshot, and has kept what it holds as a diverged state.
            _ if self.epoch == 0 => true,
            // Below feature level 26 a primary has forgotten the snapshots that it dropped.
            [] => self.stamp == 0,
            // A snapshot that is older than all known ones shows that the standby itself has gone back, which loses nothing.
            _ => known.contains(&self) || known.iter().all(is_older),
        }
    }
}

/// An internal snapshot of a dataset. It is deleted once it is neither offered to the peer nor kept as history.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MirrorSnapshotRow {
    #[prost(message, required, tag = "1")]
    pub name: SnapshotName,
    /// The tick of a bucket's snapshot, or the number of a volume's.
    #[prost(uint64, tag = "2")]
    pub local: u64,
    /// The peer may read it, or need it as the base of a diff.
    #[prost(bool, tag = "3")]
    pub is_offered: bool,
    /// It holds a user's snapshot while that is sent.
    #[prost(bool, tag = "4")]
    pub is_of_user: bool,
    /// It was taken after the primary had stopped writes.
    #[prost(bool, tag = "5")]
    pub is_final: bool,
    /// Shared by the snapshots of one instant of a group's members.
    #[prost(fixed64, tag = "6")]
    pub instant: u64,
    /// The generation of the bucket's settings in it.
    #[prost(uint64, tag = "7")]
    pub generation: u64,
    /// It has everything that was written before this time. This and the next are by this site's wall clock.
    #[prost(uint64, tag = "8")]
    pub asked_ms: u64,
    /// It has nothing that was written after this time.
    #[prost(uint64, tag = "9")]
    pub taken_ms: u64,
    #[prost(message, optional, tag = "10")]
    pub history: Option<HistoryPeriod>,
    /// When this site became primary from it. The history does not say what the dataset held after that.
    #[prost(uint64, optional, tag = "11")]
    pub promoted_ms: Option<u64>,
    /// When this site took it, by the cluster clock. Since feature level 38.
    #[prost(uint64, optional, tag = "12")]
    pub taken_clock_ms: Option<u64>,
}

/// When a snapshot was a standby's newest, by the cluster clock.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HistoryPeriod {
    #[prost(uint64, tag = "1")]
    pub arrived_clock_ms: u64,
    #[prost(uint64, optional, tag = "2")]
    pub replaced_clock_ms: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::SnapshotName;

    #[test]
    fn a_snapshot_is_in_the_past_of_a_primary_only_if_that_has_made_it() {
        let name = |number, stamp| SnapshotName { epoch: 1, number, stamp, ..SnapshotName::default() };
        let known = [name(5, 50), name(6, 60)];
        for past in [name(5, 50), name(6, 60), name(4, 40)] {
            assert!(past.is_in_past_of(&known), "{past:?}");
        }
        let of_later_epoch = SnapshotName { epoch: 3, ..name(1, 10) };
        for forgotten in [name(7, 70), name(6, 61), name(5, 51), of_later_epoch] {
            assert!(!forgotten.is_in_past_of(&known), "{forgotten:?}");
        }
        assert!(name(7, 0).is_in_past_of(&[]) && !name(7, 70).is_in_past_of(&[]));
    }
}
