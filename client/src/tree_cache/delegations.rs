//! The write delegations that a mount holds, which ones it should ask for, and which ones it should give back.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use platform::clock::Instant;
use proto::tree::delegation::{Delegation, Revocations};

/// The most units that are tracked. Evicting one is harmless: its delegation is simply requested again.
const UNITS_MAX: NonZeroUsize = NonZeroUsize::new(10_000).unwrap();
/// The mount asks for a unit's delegation once it has changed the unit twice within this time.
const BUSY_WITHIN: Duration = Duration::from_secs(1);
/// After a revocation a unit is not asked for again for a time that doubles between these, and falls back after a quiet spell.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(32);
/// A delegation is given back when the mount has used none for the first time, or this one for the second. If the mount then
/// fails, other clients need not wait for it.
const MOUNT_IDLE: Duration = Duration::from_secs(2);
const UNIT_IDLE: Duration = Duration::from_secs(30);

struct HeldDelegation {
    delegation: Delegation,
    /// Commands up to this number may change the unit without naming it.
    after_command: u64,
    used_at: Instant,
}

#[derive(Default)]
struct History {
    last_change: Option<Instant>,
    not_before: Instant,
    backoff: Duration,
}

pub(super) struct Delegations {
    held: LruCache<u64, HeldDelegation>,
    /// The units that are not held, but whose row may still name this mount.
    released: BTreeSet<u64>,
    histories: LruCache<u64, History>,
    wanted: BTreeSet<u64>,
    /// By number, the commands under way, and the units that each may change; `None` if that is not known. They raise counters,
    /// so nothing can be decided on those units meanwhile.
    commands: BTreeMap<u64, Option<Vec<u64>>>,
    /// The numbers of the last revocation received and the last one acknowledged, under the current lease.
    pub received: u64,
    pub acknowledged: u64,
}

impl Delegations {
    pub fn new() -> Delegations {
        Delegations {
            held: LruCache::sparse(UNITS_MAX),
            histories: LruCache::sparse(UNITS_MAX),
            released: BTreeSet::new(),
            wanted: BTreeSet::new(),
            commands: BTreeMap::new(),
            received: 0,
            acknowledged: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.held.len()
    }

    pub fn holds(&self, unit: u64) -> bool {
        self.held.contains(&unit)
    }

    /// Returns the unit's delegation if a change of the unit can be decided locally at this moment.
    pub fn usable(&self, unit: u64) -> Option<Delegation> {
        let held = self.held.peek(&unit)?;
        let is_elsewhere = |(number, units): (&u64, &Option<Vec<u64>>)| {
            *number > held.after_command && units.as_ref().is_some_and(|units| !units.contains(&unit))
        };
        self.commands.iter().all(is_elsewhere).then_some(held.delegation)
    }

    pub fn add(&mut self, unit: u64, delegation: Delegation, after_command: u64, now: Instant) {
        let evicted = self.held.push(unit, HeldDelegation { delegation, after_command, used_at: now });
        self.released.extend(evicted.map(|(unit, _)| unit));
        self.released.remove(&unit);
        self.wanted.remove(&unit);
    }

    pub fn note_use(&mut self, unit: u64, now: Instant) {
        if let Some(held) = self.held.get_mut(&unit) {
            held.used_at = now;
        }
    }

    pub fn remove(&mut self, unit: u64) {
        self.released.extend(self.held.pop(&unit).map(|_| unit));
    }

    pub fn remove_all(&mut self) {
        self.released.extend(self.held.iter().map(|(unit, _)| unit));
        self.held.clear();
    }

    pub fn remove_idle(&mut self, now: Instant) {
        if self.held.peek_mru().is_some_and(|(_, held)| held.used_at + MOUNT_IDLE <= now) {
            self.remove_all();
        }
        while let Some((&unit, _)) = self.held.peek_lru().filter(|(_, held)| held.used_at + UNIT_IDLE <= now) {
            self.remove(unit);
        }
    }

    /// The mount is about to write the row of a unit that it does not hold yet.
    pub fn note_row(&mut self, unit: u64) {
        self.held.pop(&unit);
        self.released.insert(unit);
    }

    pub fn released(&self) -> impl Iterator<Item = u64> {
        self.released.iter().copied()
    }

    pub fn note_returned(&mut self, units: &[u64]) {
        units.iter().for_each(|unit| _ = self.released.remove(unit));
    }

    pub fn end_lease(&mut self) {
        self.remove_all();
        (self.received, self.acknowledged) = (0, 0);
    }

    pub fn revoke(&mut self, revocations: &Revocations, now: Instant) {
        self.received = revocations.upto;
        for unit in &revocations.units {
            self.remove(*unit);
            self.back_off(*unit, now);
        }
    }

    pub fn back_off(&mut self, unit: u64, now: Instant) {
        self.wanted.remove(&unit);
        let history = self.histories.get_or_insert_mut(unit, History::default);
        let was_quiet = now > history.not_before + history.backoff * 4;
        history.backoff = if was_quiet { BACKOFF_MIN } else { (history.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX) };
        history.not_before = now + history.backoff;
    }

    pub fn begin_command(&mut self, number: u64, units: Option<Vec<u64>>) {
        self.commands.insert(number, units);
    }

    pub fn end_command(&mut self, number: u64) {
        self.commands.remove(&number);
    }

    /// Records that a command has changed a unit. It may have moved the unit, so commands in flight up to
    /// `last_command` may affect the unit without naming it.
    pub fn note_change(&mut self, unit: u64, last_command: u64, now: Instant) {
        if let Some(held) = self.held.get_mut(&unit) {
            held.after_command = last_command;
            held.used_at = now;
            return;
        }
        let history = self.histories.get_or_insert_mut(unit, History::default);
        let is_busy = history.last_change.replace(now).is_some_and(|last| now < last + BUSY_WITHIN);
        if is_busy && now >= history.not_before && self.wanted.len() < UNITS_MAX.get() {
            self.wanted.insert(unit);
        }
    }

    pub fn has_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    pub fn take_wanted(&mut self) -> Option<u64> {
        self.wanted.pop_last()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platform::clock::Instant;
    use proto::tree::delegation::{Delegation, Revocations};

    use super::Delegations;

    const UNIT: u64 = 7;

    #[test]
    fn nothing_is_decided_while_a_command_may_change_the_unit() {
        let mut delegations = Delegations::new();
        delegations.begin_command(1, Some(vec![9]));
        delegations.add(UNIT, Delegation::default(), 1, Instant(0));
        assert!(delegations.usable(UNIT).is_none(), "the command began when the unit could still move");
        delegations.end_command(1);
        for (units, is_usable) in [(Some(vec![9]), true), (Some(vec![9, UNIT]), false), (None, false)] {
            delegations.begin_command(2, units);
            assert_eq!(delegations.usable(UNIT).is_some(), is_usable);
        }
    }

    #[test]
    fn unit_that_is_revoked_again_and_again_is_asked_for_ever_less_often() {
        let mut delegations = Delegations::new();
        let mut asked_ms = Vec::new();
        for ms in (0..10_000).step_by(100) {
            let now = Instant(0) + Duration::from_millis(ms);
            delegations.note_change(UNIT, 0, now);
            if delegations.take_wanted().is_some() {
                asked_ms.push(ms);
                delegations.revoke(&Revocations { units: vec![UNIT], upto: 2 }, now);
            }
        }
        assert_eq!(asked_ms, [100, 1100, 3100, 7100]);
    }
}
