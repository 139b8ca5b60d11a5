//! The units of a tree that one command changes, which no mount but its sender may have in its cache.

use proto::tree::lease::{Leases, UnitFacts, Units};
use types::ids::BucketId;

/// Gathered while a command is applied.
#[derive(Default)]
pub(super) struct ChangedUnits {
    /// The sender has a cache, so the outcome says what has changed.
    pub wants_updates: bool,
    /// `None` while nothing has changed.
    pub units: Option<Units>,
    pub updates: Vec<UnitFacts>,
}

impl ChangedUnits {
    pub fn add(&mut self, bucket: BucketId, changed: Vec<UnitFacts>) {
        if !changed.is_empty() {
            self.extend(&Units {
                bucket: bucket.0,
                units: changed.iter().map(|facts| facts.unit).collect(),
                is_whole_tree: false,
            });
        }
        if self.wants_updates {
            self.updates.extend(changed);
        }
    }

    pub fn extend(&mut self, more: &Units) {
        self.units.get_or_insert_with(|| Units { bucket: more.bucket, ..Units::default() }).extend(more);
    }

    /// Whether the leader has recalled them all.
    pub fn were_recalled(&self, leases: &Leases) -> bool {
        self.units
            .as_ref()
            .is_none_or(|units| leases.recalled.as_ref().is_some_and(|recalled| recalled.contains(units)))
    }
}
