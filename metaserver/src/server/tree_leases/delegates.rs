//! The write delegations of one tree: which mount may complete changes in which unit, and the revocations that it has not
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use platform::clock::Instant;
use proto::tree::delegation::Revocations;

#[derive(Default)]
pub(super) struct Delegates {
    /// The mounts with write-back, keyed by their lease.
    mounts: BTreeMap<u64, Delegate>,
    /// The delegations that are held or being revoked, keyed by their unit.
    by_unit: BTreeMap<u64, Delegated>,
    /// Rises whenever a mount acknowledges that it has committed queued changes, which a concurrent read may have
    /// missed.
    acknowledgement_count: u64,
}

struct Delegate {
    session: u64,
    units: BTreeSet<u64>,
    /// By number, the unit of each open revocation.
    revocations: BTreeMap<u64, u64>,
    last_revocation: u64,
    last_evicted: u64,
    /// When the lease began, until the mount has committed what it had queued before, which may be about any unit.
    backlog_since: Option<Instant>,
}

struct Delegated {
    lease: u64,
    revoked_at: Option<Instant>,
}

/// A mount whose acknowledgement is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Awaited {
    pub lease: u64,
    pub since: Instant,
}

/// Whether both requests come from the same session. 0 matches nothing: most clients name no session, and neither does
/// a mount whose session has just ended.
pub(super) fn is_same_session(one: u64, other: u64) -> bool {
    one != 0 && one == other
}

impl Delegates {
    pub fn acknowledgement_count(&self) -> u64 {
        self.acknowledgement_count
    }

    pub fn has_session(&self, session: u64) -> bool {
        self.mounts.values().any(|mount| mount.session == session)
    }

    /// Whether the session's mount has a lease, and has acknowledged all that was revoked up to this time. Its other leases
    /// are older ones, for which the newest has answered.
    pub fn has_answered(&self, session: u64, upto: Instant) -> bool {
        self.mounts.values().rfind(|mount| mount.session == session).is_some_and(|mount| {
            mount.backlog_since.is_none() && mount.revocations.values().all(|unit| self.revoked_at(*unit) > Some(upto))
        })
    }

    /// Present while the revocation of a unit is not acknowledged.
    pub fn revoked_at(&self, unit: u64) -> Option<Instant> {
        self.by_unit.get(&unit)?.revoked_at
    }

    /// Whether a mount of another session may have queued changes.
    pub fn has_others(&self, session: u64) -> bool {
        let is_idle =
            |mount: &Delegate| mount.units.is_empty() && mount.revocations.is_empty() && mount.backlog_since.is_none();
        self.mounts.values().any(|mount| !is_same_session(mount.session, session) && !is_idle(mount))
    }

    /// Whether the unit is with a mount, or about to come back from one.
    pub fn is_delegated(&self, unit: u64) -> bool {
        self.by_unit.contains_key(&unit)
    }

    /// Whether the unit is delegated to, or still being revoked from, a mount with a lease other than `lease`.
    pub fn is_held_by_another(&self, unit: u64, lease: u64) -> bool {
        self.by_unit.get(&unit).is_some_and(|delegated| delegated.lease != lease)
    }

    pub fn units(&self) -> Vec<u64> {
        self.by_unit.keys().copied().collect()
    }

    pub fn begin(&mut self, lease: u64, session: u64, now: Instant) {
        let (units, revocations) = Default::default();
        let mount =
            Delegate { session, units, revocations, last_revocation: 1, last_evicted: 0, backlog_since: Some(now) };
        self.mounts.insert(lease, mount);
    }

    pub fn set_session(&mut self, lease: u64, session: u64) {
        self.mounts.entry(lease).and_modify(|mount| mount.session = session);
    }

    /// The revocations that the mount has not received yet, if there are any.
    pub fn revocations(&self, lease: u64, received: u64) -> Option<Revocations> {
        let mount = self.mounts.get(&lease).filter(|mount| mount.last_revocation > received)?;
        let units = mount.revocations.range(received + 1..).map(|(_, unit)| *unit).collect();
        Some(Revocations { units, upto: mount.last_revocation })
    }

    pub fn acknowledge(&mut self, lease: u64, upto: u64) {
        let Some(mount) = self.mounts.get_mut(&lease).filter(|_| upto > 0) else { return };
        let mut is_news = mount.backlog_since.take().is_some();
        for (_, unit) in mount.revocations.extract_if(..=upto, |_, _| true) {
            self.by_unit.remove(&unit);
            is_news = true;
        }
        self.acknowledgement_count += u64::from(is_news);
    }

    /// Delegates a unit, and returns whether the mount holds it. If the mount then has more than `units_max`
    /// delegations, its other ones are revoked round-robin.
    pub fn grant(&mut self, lease: u64, unit: u64, units_max: usize, now: Instant) -> bool {
        let Some(mount) = self.mounts.get_mut(&lease) else { return false };
        if self.by_unit.contains_key(&unit) {
            return mount.units.contains(&unit);
        }
        let next = mount.units.range(mount.last_evicted..).next().or(mount.units.first()).copied();
        let evicted = next.filter(|_| mount.units.len() >= units_max);
        mount.last_evicted = evicted.unwrap_or(mount.last_evicted);
        mount.units.insert(unit);
        self.by_unit.insert(unit, Delegated { lease, revoked_at: None });
        self.revoke(evicted.as_slice(), now, |_, _| false);
        true
    }

    /// Revokes the units, except from the mounts that `is_exempt` picks by lease and session. Returns whom to wait for.
    pub fn revoke(&mut self, units: &[u64], now: Instant, is_exempt: impl Fn(u64, u64) -> bool) -> Vec<Awaited> {
        let mut latest = BTreeMap::new();
        for unit in units {
            let Some(delegated) = self.by_unit.get_mut(unit) else { continue };
            let Some(mount) = self.mounts.get_mut(&delegated.lease) else { continue };
            if is_exempt(delegated.lease, mount.session) {
                continue;
            }
            if mount.units.remove(unit) {
                mount.last_revocation += 1;
                mount.revocations.insert(mount.last_revocation, *unit);
            }
            let since = *delegated.revoked_at.get_or_insert(now);
            latest.entry(delegated.lease).and_modify(|at| *at = since.max(*at)).or_insert(since);
        }
        latest.into_iter().map(|(lease, since)| Awaited { lease, since }).collect()
    }

    /// The mounts of other sessions that may still have changes queued from before their lease.
    pub fn backlogs(&self, session: u64) -> impl Iterator<Item = Awaited> {
        let others = self.mounts.iter().filter(move |(_, mount)| !is_same_session(mount.session, session));
        others.filter_map(|(lease, mount)| Some(Awaited { lease: *lease, since: mount.backlog_since? }))
    }

    /// Forgets the mounts whose lease is gone.
    pub fn retain(&mut self, exists: impl Fn(u64) -> bool) {
        for (_, mount) in self.mounts.extract_if(.., |lease, _| !exists(*lease)) {
            mount.units.iter().chain(mount.revocations.values()).for_each(|unit| _ = self.by_unit.remove(unit));
            self.acknowledgement_count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use platform::clock::Instant;

    use super::{Awaited, Delegates};

    const START: Instant = Instant(0);
    const LEASE: u64 = 1;
    const SESSION: u64 = 3;
    const UNIT: u64 = 7;

    fn holding() -> Delegates {
        let mut delegates = Delegates::default();
        delegates.begin(LEASE, SESSION, START);
        assert_eq!([0, SESSION].map(|session| delegates.backlogs(session).count()), [1, 0]);
        delegates.acknowledge(LEASE, 1);
        assert!(delegates.grant(LEASE, UNIT, 10, START));
        delegates
    }

    #[test]
    fn late_acknowledgement_does_not_count_for_a_newer_revocation() {
        let mut delegates = holding();
        let awaited = vec![Awaited { lease: LEASE, since: START }];
        assert_eq!(delegates.revoke(&[UNIT], START, |_, _| false), awaited);
        assert!(!delegates.grant(LEASE, UNIT, 10, START));
        delegates.acknowledge(LEASE, 2);
        assert!(!delegates.has_others(0) && delegates.grant(LEASE, UNIT, 10, START));
        delegates.revoke(&[UNIT], START, |_, _| false);
        delegates.acknowledge(LEASE, 2);
        assert_eq!(delegates.revoke(&[UNIT], Instant(5), |_, _| false), awaited);
    }

    #[test]
    fn delegations_of_a_mount_are_bounded_and_end_with_its_lease() {
        let mut delegates = holding();
        (100..1000).for_each(|unit| assert!(delegates.grant(LEASE, unit, 10, START)));
        delegates.acknowledge(LEASE, u64::MAX);
        assert_eq!(delegates.units().len(), 10);
        delegates.retain(|_| false);
        assert!(delegates.units().is_empty());
    }
}
