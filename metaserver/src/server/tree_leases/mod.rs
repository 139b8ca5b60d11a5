//! The leader's side of read leases: what mounts may cache of trees, and its recall before a change. Write delegations are
//! granted and revoked along with a lease.
//!
//! Apart from the rows of delegations, all of it is in memory and belongs to one term. A new leader knows no lease, so it changes no unit until those of the old one
//! have expired. The rules and their reasons are in `docs/decisions/leases.md`.

mod delegates;
mod delegations;
mod holders;
mod pauses;
mod recorded;
mod under_way;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::tree::delegation::{AcknowledgeRevocations, WriteBackState};
use proto::tree::lease::{AcknowledgeRecalls, LEASE_AT_LEADER, RenewLease, Renewal, UnitFacts, Units};
use tokio::sync::Notify;
use types::ids::BucketId;

use self::delegates::Delegates;
use self::holders::Holders;
use self::pauses::Pauses;
use self::recorded::RECALL_REMEMBERED;
use self::under_way::UnderWay;
use crate::consensus::replica::{Replica, ReplicaError};

/// How long a renewal waits for recalls.
const RENEWAL_WAIT: Duration = Duration::from_millis(200);
/// A wait for a delegation looks again after this long, since nothing announces the end of a session or of a pause.
const WAIT_STEP: Duration = Duration::from_millis(250);
/// Units that one mount may hold, and all mounts of all trees together. Each costs the leader about 50 bytes.
const UNITS_OF_MOUNT_MAX: usize = 100_000;
const UNITS_MAX: usize = 2_000_000;

pub(crate) struct TreeLeases {
    platform: Platform,
    replica: Replica,
    table: RefCell<Table>,
    pauses: Cell<Pauses>,
}

#[derive(Default)]
struct Table {
    term: u64,
    last_lease: u32,
    /// The number of leases on all trees. Leases that have ended count until the next [`TreeLeases::forget_expired`].
    lease_count: usize,
    trees: BTreeMap<BucketId, TreeState>,
}

#[derive(Default)]
struct TreeState {
    holders: Holders,
    delegates: Delegates,
    under_way: UnderWay,
    acknowledged: Rc<Notify>,
    /// By session and unit, the value of [`Pauses::running`] when the row of a delegation was first in the way of a change.
    rows_recalled_at: BTreeMap<(u64, u64), Duration>,
}

/// While it exists, no mount but the sender of a change is given these units.
pub(crate) struct ChangeGuard {
    leases: Rc<TreeLeases>,
    term: u64,
    units: Units,
    sender: u64,
}

/// A read whose result a mount wants to cache. It begins after the read barrier and before the state is read.
pub(crate) struct CachedRead<'a> {
    leases: &'a TreeLeases,
    term: u64,
    bucket: BucketId,
    lease: u64,
    ticket: u64,
}

impl TreeLeases {
    pub fn new(platform: Platform, replica: Replica) -> TreeLeases {
        TreeLeases { platform, replica, table: RefCell::default(), pauses: Cell::default() }
    }

    /// Renews a lease, or begins another if it is unknown, and waits a moment for recalls. The caller has passed a read barrier.
    pub async fn renew(
        &self,
        bucket: BucketId,
        RenewLease { lease, received, write_back }: RenewLease,
    ) -> Result<Renewal, ReplicaError> {
        let term = self.replica.term();
        self.check_leads(term)?;
        if self.platform.injected(InjectedBug::RecallNumberIgnored) {
            self.acknowledge(bucket, AcknowledgeRecalls { lease, after: 0, upto: u64::MAX });
        }
        let renewed = self.tree(bucket).holders.renew(lease, received, self.now());
        let units_max = self.units_max();
        self.tree(bucket).holders.shed(lease, units_max);
        if let Some(state) = write_back {
            self.tree(bucket).delegates.set_session(lease, state.session);
            self.acknowledge_revocations(bucket, AcknowledgeRevocations { lease, upto: state.acknowledged });
        }
        let renewal = || {
            let tree = self.tree(bucket);
            let revocations = write_back.and_then(|state| tree.delegates.revocations(lease, state.received));
            tree.holders.renewal(lease, received).map(|renewal| Renewal { revocations, ..renewal })
        };
        if let Some(recalled) = renewed
            && renewal().is_some_and(|renewal| renewal.recalled_units.is_empty() && renewal.revocations.is_none())
        {
            _ = self.platform.clock().timeout(RENEWAL_WAIT, recalled.notified()).await;
        }
        // Lease numbers contain the term, so this replica may issue one only if it still leads in that term.
        self.check_leads(term)?;
        let renewal = renewal().unwrap_or_else(|| self.begin(bucket, write_back));
        Ok(Renewal { now_ms: self.platform.clock().unix_ms(), ..renewal })
    }

    pub fn acknowledge(&self, bucket: BucketId, ack: AcknowledgeRecalls) {
        let mut tree = self.tree(bucket);
        tree.holders.acknowledge(ack.lease, ack.after.saturating_add(1)..=ack.upto);
        tree.acknowledged.notify_waiters();
    }

    pub fn end(&self, bucket: BucketId, lease: u64) {
        let mut tree = self.tree(bucket);
        tree.holders.end(lease);
        tree.delegates.retain(|other| other != lease);
        tree.acknowledged.notify_waiters();
    }

    pub fn begin_read(&self, bucket: BucketId, lease: u64) -> CachedRead<'_> {
        let ticket = self.tree(bucket).under_way.begin_read(lease);
        CachedRead { leases: self, term: self.replica.term(), bucket, lease, ticket }
    }

    /// Whether a change by this sender has no mount to wait for, whatever it touches.
    pub fn is_unshared(&self, bucket: BucketId, sender: u64) -> bool {
        self.old_leases_end() <= self.now() && self.tree(bucket).holders.has_only(sender)
    }

    /// Takes units from all mounts but the sender, and returns when none can use them any more.
    pub async fn recall(self: &Rc<Self>, units: Units, sender: u64) -> Result<ChangeGuard, ReplicaError> {
        self.tree(units.bucket()).under_way.begin_change(&units, sender);
        let guard = ChangeGuard { leases: Rc::clone(self), term: self.replica.term(), units, sender };
        self.revoke_for_change(&guard.units, sender, guard.term).await?;
        let acknowledged = {
            let units = &guard.units;
            let mut tree = self.tree(guard.units.bucket());
            if units.is_whole_tree {
                tree.holders.revoke_all(sender);
            }
            units.units.iter().for_each(|unit| tree.holders.recall(*unit, sender));
            Rc::clone(&tree.acknowledged)
        };
        loop {
            guard.check()?;
            let cached_until = self.tree(guard.units.bucket()).holders.cached_until(&guard.units.units, sender);
            let cached_until = cached_until.filter(|_| !self.platform.injected(InjectedBug::RecallNotAwaited));
            let old_leases_end = self.old_leases_end();
            let wait =
                cached_until.map_or(old_leases_end, |until| until.max(old_leases_end)).saturating_since(self.now());
            if wait.is_zero() {
                return Ok(guard);
            }
            _ = self.platform.clock().timeout(wait, acknowledged.notified()).await;
        }
    }

    /// Frees what mounts that are gone have held.
    pub fn forget_expired(&self) {
        let now = self.now();
        let pauses = self.pauses.get();
        let mut table = self.table();
        table.trees.retain(|_, tree| {
            tree.holders.forget_expired(if now < pauses.ended + LEASE_AT_LEADER { pauses.began } else { now });
            tree.rows_recalled_at.retain(|_, since| pauses.running < *since + RECALL_REMEMBERED);
            tree.delegates.retain(|lease| tree.holders.expires(lease).is_some());
            !tree.holders.is_empty() || !tree.under_way.is_empty() || !tree.rows_recalled_at.is_empty()
        });
        table.lease_count = table.trees.values().map(|tree| tree.holders.lease_count()).sum();
    }

    fn begin(&self, bucket: BucketId, write_back: Option<WriteBackState>) -> Renewal {
        let mut table = self.table();
        table.last_lease = table.last_lease.wrapping_add(1);
        table.lease_count += 1;
        let lease = table.term << 32 | u64::from(table.last_lease);
        let tree = table.trees.entry(bucket).or_default();
        tree.holders.begin(lease, self.now());
        if let Some(state) = write_back {
            tree.delegates.begin(lease, state.session, self.now());
        }
        Renewal { lease, revocations: tree.delegates.revocations(lease, 0), ..Renewal::default() }
    }

    /// The largest number of units that one mount may cache at present.
    fn units_max(&self) -> usize {
        UNITS_OF_MOUNT_MAX.min(UNITS_MAX / self.table().lease_count.max(1))
    }

    fn check_leads(&self, term: u64) -> Result<(), ReplicaError> {
        let replica = &self.replica;
        if replica.is_leader() && replica.term() == term {
            Ok(())
        } else {
            Err(ReplicaError::NotLeader(replica.leader()))
        }
    }

    fn old_leases_end(&self) -> Instant {
        let is_ignored = self.platform.injected(InjectedBug::OldLeasesIgnored);
        self.replica.elected_at() + if is_ignored { Duration::ZERO } else { LEASE_AT_LEADER }
    }

    fn now(&self) -> Instant {
        let now = self.platform.clock().now();
        self.pauses.update(|pauses| pauses.after_reading(now));
        now
    }

    fn table(&self) -> RefMut<'_, Table> {
        let mut table = self.table.borrow_mut();
        if table.term != self.replica.term() {
            *table = Table { term: self.replica.term(), ..Table::default() };
        }
        table
    }

    fn tree(&self, bucket: BucketId) -> RefMut<'_, TreeState> {
        RefMut::map(self.table(), |table| table.trees.entry(bucket).or_default())
    }
}

impl ChangeGuard {
    /// Fails unless this replica still leads in the term of the recall.
    pub fn check(&self) -> Result<(), ReplicaError> {
        self.leases.check_leads(self.term)
    }
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        if self.leases.replica.term() == self.term {
            self.leases.tree(self.units.bucket()).under_way.end_change(&self.units, self.sender);
        }
    }
}

impl CachedRead<'_> {
    /// Records that the mount holds these units, and takes out those that it must not cache.
    pub fn grant(self, facts: &mut Vec<UnitFacts>) {
        let leases = self.leases;
        let units_max = leases.units_max();
        let ignores_changes = leases.platform.injected(InjectedBug::CachedDuringChange);
        let TreeState { holders, delegates, under_way, .. } = &mut *leases.tree(self.bucket);
        // Only a lease of the current term is granted anything, so a read ticket from another term does no harm.
        facts.retain(|facts| {
            self.lease >> 32 == self.term
                && (under_way.is_undisturbed(self.ticket, facts.unit) || ignores_changes)
                && !delegates.is_held_by_another(facts.unit, self.lease)
                && holders.grant(self.lease, facts.unit, units_max)
        });
    }
}

impl Drop for CachedRead<'_> {
    fn drop(&mut self) {
        if self.leases.replica.term() == self.term {
            self.leases.tree(self.bucket).under_way.end_read(self.ticket);
        }
    }
}
