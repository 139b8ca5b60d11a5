//! The leases on one tree: which mount may cache which unit, and the recalls that it has not acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::tree::lease::{LEASE_AT_LEADER, Renewal};
use tokio::sync::Notify;

/// An expired lease is remembered this long, so that a short outage does not cost a mount its cache. No change waits for it.
const REMEMBERED: Duration = Duration::from_secs(10);
/// One renewal recalls at most this many units from a mount that has more than its share.
const SHED_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Holders {
    leases: BTreeMap<u64, Holder>,
    /// (unit, lease) for each unit that is held or being recalled.
    by_unit: BTreeSet<(u64, u64)>,
    /// When the last lease that was revoked expires.
    revoked_until: Option<Instant>,
}

struct Holder {
    expires: Instant,
    units: BTreeSet<u64>,
    /// By number, the unit of each open recall.
    recalls: BTreeMap<u64, u64>,
    /// For each unit with an open recall, the time at which the recall ends even without an acknowledgement. That is
    /// when the lease was due to expire as the recall was made. Every later renewal carries the recall, so the mount
    /// caches nothing of the unit beyond that time.
    deadlines: BTreeMap<u64, Instant>,
    last_recall: u64,
    last_evicted: u64,
    recalled: Rc<Notify>,
}

impl Holder {
    fn recall(&mut self, unit: u64) {
        if self.units.remove(&unit) {
            self.last_recall += 1;
            self.recalls.insert(self.last_recall, unit);
            self.deadlines.insert(unit, self.expires);
            self.recalled.notify_waiters();
        }
    }

    /// Recalls `count` of the mount's units, chosen round-robin.
    fn evict(&mut self, count: usize) {
        for _ in 0..count {
            let next = self.units.range(self.last_evicted..).next().or(self.units.first());
            self.last_evicted = next.copied().unwrap_or(0);
            self.recall(self.last_evicted);
        }
    }
}

impl Holders {
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty() && self.revoked_until.is_none()
    }

    /// Whether no mount but the one with this lease can have anything cached.
    pub fn has_only(&self, lease: u64) -> bool {
        self.revoked_until.is_none() && self.leases.keys().all(|other| *other == lease)
    }

    /// Whether this mount, and no other, may have the unit in its cache.
    pub fn is_only_holder(&self, lease: u64, unit: u64) -> bool {
        self.revoked_until.is_none()
            && self.leases.get(&lease).is_some_and(|holder| holder.units.contains(&unit))
            && self.by_unit.range((unit, 0)..=(unit, u64::MAX)).all(|(_, holder)| *holder == lease)
    }

    /// `None` if the lease is unknown.
    pub fn expires(&self, lease: u64) -> Option<Instant> {
        self.leases.get(&lease).map(|holder| holder.expires)
    }

    /// Answers the renewal that waits for recalls.
    pub fn wake(&self, lease: u64) {
        self.leases.get(&lease).inspect(|holder| holder.recalled.notify_waiters());
    }

    pub fn begin(&mut self, lease: u64, now: Instant) {
        let holder = Holder {
            expires: now + LEASE_AT_LEADER,
            units: BTreeSet::new(),
            recalls: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            last_recall: 0,
            last_evicted: 0,
            recalled: Rc::default(),
        };
        self.leases.insert(lease, holder);
    }

    /// Extends a lease. Returns what announces its recalls, or `None` if it is unknown.
    pub fn renew(&mut self, lease: u64, received: u64, now: Instant) -> Option<Rc<Notify>> {
        let holder = self.leases.get_mut(&lease)?;
        holder.expires = now + LEASE_AT_LEADER;
        // Recalls that the mount has received and whose deadline has passed count as acknowledged, because an
        // acknowledgement is sent only once and may be lost.
        let overdue = holder.recalls.range(..=received).take_while(|(_, unit)| holder.deadlines[unit] <= now);
        let last_overdue = overdue.last().map(|(number, _)| *number);
        let recalled = Rc::clone(&holder.recalled);
        if let Some(last) = last_overdue {
            self.acknowledge(lease, 0..=last);
        }
        Some(recalled)
    }

    /// Recalls some of what a mount holds beyond `units_max`. Its share falls when other mounts come, also while it is idle.
    pub fn shed(&mut self, lease: u64, units_max: usize) {
        if let Some(holder) = self.leases.get_mut(&lease).filter(|holder| holder.recalls.is_empty()) {
            holder.evict(holder.units.len().saturating_sub(units_max).min(SHED_MAX));
        }
    }

    /// The recalls that the mount has not received; `None` if the lease is unknown.
    pub fn renewal(&self, lease: u64, received: u64) -> Option<Renewal> {
        let holder = self.leases.get(&lease)?;
        let recalled_units = holder.recalls.range(received.saturating_add(1)..).map(|(_, unit)| *unit).collect();
        Some(Renewal { lease, recalled_units, upto: holder.last_recall, ..Renewal::default() })
    }

    pub fn acknowledge(&mut self, lease: u64, numbers: RangeInclusive<u64>) {
        let Some(holder) = self.leases.get_mut(&lease).filter(|_| !numbers.is_empty()) else { return };
        for (_, unit) in holder.recalls.extract_if(numbers, |_, _| true) {
            holder.deadlines.remove(&unit);
            self.by_unit.remove(&(unit, lease));
        }
    }

    pub fn end(&mut self, lease: u64) {
        let Some(holder) = self.leases.remove(&lease) else { return };
        for unit in holder.units.iter().chain(holder.deadlines.keys()) {
            self.by_unit.remove(&(*unit, lease));
        }
        holder.recalled.notify_waiters();
    }

    /// Lets a mount cache a unit, and returns whether it may. If the mount then has more than `units_max` units, its
    /// other ones are recalled round-robin.
    pub fn grant(&mut self, lease: u64, unit: u64, units_max: usize) -> bool {
        let Some(holder) = self.leases.get_mut(&lease).filter(|holder| !holder.deadlines.contains_key(&unit)) else {
            return false;
        };
        if holder.units.contains(&unit) {
            return true;
        }
        // Up to two units are recalled for each new one, so that the mount comes down to its limit if that has been
        // lowered.
        holder.evict((holder.units.len() + 1).saturating_sub(units_max).min(2));
        if holder.recalls.len() > units_max {
            return false;
        }
        holder.units.insert(unit);
        self.by_unit.insert((unit, lease));
        true
    }

    /// Records a unit that a mount has made and so caches already. If it may not, the unit is recalled.
    pub fn adopt(&mut self, lease: u64, unit: u64, units_max: usize) {
        if !self.grant(lease, unit, units_max)
            && let Some(holder) = self.leases.get_mut(&lease).filter(|holder| !holder.deadlines.contains_key(&unit))
        {
            holder.units.insert(unit);
            self.by_unit.insert((unit, lease));
            holder.recall(unit);
        }
    }

    /// Recalls a unit from all mounts but the sender of the change.
    pub fn recall(&mut self, unit: u64, sender: u64) {
        for (_, lease) in self.by_unit.range((unit, 0)..=(unit, u64::MAX)).filter(|(_, lease)| *lease != sender) {
            self.leases.get_mut(lease).into_iter().for_each(|holder| holder.recall(unit));
        }
    }

    /// Ends all leases but the sender's. Their mounts learn of it when they next renew.
    pub fn revoke_all(&mut self, sender: u64) {
        for lease in self.leases.keys().copied().filter(|lease| *lease != sender).collect::<Vec<u64>>() {
            self.revoked_until = self.revoked_until.max(Some(self.leases[&lease].expires));
            self.end(lease);
        }
    }

    /// Until when another mount than the sender may still use one of these recalled units.
    pub fn cached_until(&self, units: &[u64], sender: u64) -> Option<Instant> {
        let holders = units.iter().flat_map(|unit| self.by_unit.range((*unit, 0)..=(*unit, u64::MAX)));
        let others = holders.filter(|(_, lease)| *lease != sender);
        others.filter_map(|(unit, lease)| self.leases[lease].deadlines.get(unit).copied()).max().max(self.revoked_until)
    }

    /// Forgets the leases that expired long ago.
    pub fn forget_expired(&mut self, now: Instant) {
        self.revoked_until.take_if(|until| *until <= now);
        let old = self.leases.iter().filter(|(_, holder)| holder.expires + REMEMBERED <= now);
        old.map(|(lease, _)| *lease).collect::<Vec<u64>>().into_iter().for_each(|lease| self.end(lease));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platform::clock::Instant;
    use proto::tree::lease::LEASE_AT_LEADER;

    use super::Holders;

    const START: Instant = Instant(0);
    const LEASE: u64 = 1;
    const UNIT: u64 = 7;

    fn holding() -> Holders {
        let mut holders = Holders::default();
        holders.begin(LEASE, START);
        assert!(holders.grant(LEASE, UNIT, 10));
        holders
    }

    #[test]
    fn late_acknowledgement_does_not_count_for_a_newer_recall() {
        let mut holders = holding();
        holders.recall(UNIT, 0);
        assert!(!holders.grant(LEASE, UNIT, 10));
        holders.acknowledge(LEASE, 1..=1);
        assert_eq!(holders.cached_until(&[UNIT], 0), None);
        assert!(holders.grant(LEASE, UNIT, 10));
        holders.recall(UNIT, 0);
        holders.acknowledge(LEASE, 1..=1);
        assert_eq!(holders.cached_until(&[UNIT], 0), Some(START + LEASE_AT_LEADER));
    }

    #[test]
    fn renewal_carries_a_recall_until_it_is_received_and_does_not_prolong_it() {
        let mut holders = holding();
        holders.recall(UNIT, 0);
        holders.renew(LEASE, 0, START + Duration::from_secs(5));
        assert_eq!(holders.cached_until(&[UNIT], 0), Some(START + LEASE_AT_LEADER));
        assert_eq!(holders.renewal(LEASE, 0).map(|renewal| renewal.recalled_units), Some(vec![UNIT]));
        holders.renew(LEASE, 1, START + Duration::from_secs(5));
        assert!(holders.by_unit.is_empty());
    }

    #[test]
    fn sender_keeps_what_it_changes() {
        let mut holders = holding();
        holders.recall(UNIT, LEASE);
        assert_eq!(holders.renewal(LEASE, 0).map(|renewal| renewal.upto), Some(0));
    }

    #[test]
    fn idle_mount_comes_down_to_a_share_that_has_fallen() {
        let mut holders = holding();
        (100..2600).for_each(|unit| assert!(holders.grant(LEASE, unit, 10_000)));
        let held_counts = [(); 4].map(|()| {
            holders.shed(LEASE, 10);
            holders.acknowledge(LEASE, 0..=u64::MAX);
            holders.by_unit.len()
        });
        assert_eq!(held_counts, [1501, 501, 10, 10]);
    }

    #[test]
    fn memory_is_bounded_even_if_a_mount_acknowledges_nothing() {
        let mut holders = holding();
        (100..10_000).for_each(|unit| _ = holders.grant(LEASE, unit, 10));
        assert!(holders.by_unit.len() <= 21, "{}", holders.by_unit.len());
        holders.forget_expired(START + Duration::from_secs(60));
        assert!(holders.is_empty() && holders.by_unit.is_empty());
    }
}
