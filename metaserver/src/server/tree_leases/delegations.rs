//! Granting write delegations, and revoking them before another client reads or changes their units.
//!
//! The rules and their reasons are in `docs/decisions/delegations.md`.

use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::tree::change::Change;
use proto::tree::delegation::{AcknowledgeRevocations, ApplyQueued, AskDelegation};
use proto::tree::lease::{LEASE_AT_LEADER, Units};
use types::ids::BucketId;

use super::delegates::{Awaited, is_same_session};
use super::{TreeLeases, TreeState, WAIT_STEP};
use crate::consensus::replica::ReplicaError;

/// A mount that still renews its lease is waited for this long, so that a stuck queue does not block readers for ever. A change
/// goes on to wait for the row of the delegation.
const REVOCATION_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a new leader waits for mounts with write-back to find it. Their call to the old one may take three seconds to fail.
const OLD_MOUNTS_WAIT: Duration = Duration::from_secs(4);
/// The largest number of delegations that one mount may hold.
const DELEGATIONS_MAX: usize = 10_000;

/// The term and the count of acknowledgements just before a read of the state. They show afterwards whether the read
/// may have missed delegated changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadStart {
    term: u64,
    acknowledgement_count: u64,
}

impl TreeLeases {
    /// Delegates a unit if the mount caches it and no other client uses it. The caller has passed a read barrier.
    pub fn delegate(&self, bucket: BucketId, AskDelegation { lease, unit }: AskDelegation) -> bool {
        let now = self.now();
        let units_max = self.units_max().min(DELEGATIONS_MAX);
        let TreeState { holders, delegates, under_way, .. } = &mut *self.tree(bucket);
        self.old_leases_end() <= now
            && holders.is_only_holder(lease, unit)
            && !under_way.is_changed_by_another(unit, lease)
            && delegates.grant(lease, unit, units_max, now)
    }

    /// Before queued changes are proposed: the directories that they make are cached by their sender, and delegated to it.
    pub fn adopt(&self, queued: &ApplyQueued, lease: u64) {
        let now = self.now();
        let units_max = self.units_max();
        let TreeState { holders, delegates, .. } = &mut *self.tree(queued.bucket());
        for one in &queued.changes {
            if matches!(&one.change, Some(Change::Create(create)) if tree::mode::is_directory(create.mode))
                && !delegates.is_delegated(one.new_inode)
            {
                holders.adopt(lease, one.new_inode, units_max);
                delegates.grant(lease, one.new_inode, units_max.min(DELEGATIONS_MAX), now);
            }
        }
    }

    pub fn acknowledge_revocations(&self, bucket: BucketId, ack: AcknowledgeRevocations) {
        let mut tree = self.tree(bucket);
        tree.delegates.acknowledge(ack.lease, ack.upto);
        tree.acknowledged.notify_waiters();
    }

    /// Whether a mount of another session may have completed changes that are not committed.
    pub fn may_have_queues(&self, bucket: BucketId, session: u64) -> bool {
        self.old_mounts_end(bucket, session).is_some() || self.tree(bucket).delegates.has_others(session)
    }

    pub fn start_read(&self, bucket: BucketId) -> ReadStart {
        ReadStart {
            term: self.replica.term(),
            acknowledgement_count: self.tree(bucket).delegates.acknowledgement_count(),
        }
    }

    /// Whether a read of these units has seen all that mounts of other sessions have completed. If not, this returns when they have
    /// committed it, and the caller reads again.
    pub async fn confirm_read(
        &self,
        bucket: BucketId,
        session: u64,
        units: &[u64],
        start: ReadStart,
    ) -> Result<bool, ReplicaError> {
        if units.is_empty() {
            return Ok(true);
        }
        let has_waited =
            self.wait_for_mounts(bucket, start.term, || self.revoke_for_reader(bucket, session, units)).await?;
        Ok(!has_waited && self.start_read(bucket) == start)
    }

    /// Returns when mounts of other sessions have committed all that they have completed.
    pub async fn revoke_all(&self, bucket: BucketId, session: u64) -> Result<(), ReplicaError> {
        // Revokes twice, because the committed queues may create new directories, which are delegated to their mounts
        // in turn.
        for _ in 0..2 {
            let units = self.tree(bucket).delegates.units();
            self.wait_for_mounts(bucket, self.replica.term(), || self.revoke_for_reader(bucket, session, &units))
                .await?;
        }
        Ok(())
    }

    /// Revokes all delegations, and waits for none.
    pub fn end_delegations(&self, bucket: BucketId) {
        let units = self.tree(bucket).delegates.units();
        self.revoke(bucket, &units, |_, _| false);
    }

    /// Returns when no mount but the sender of a change, which is under way, has queued changes of its units.
    pub(super) async fn revoke_for_change(&self, units: &Units, sender: u64, term: u64) -> Result<(), ReplicaError> {
        let revoke = || {
            if units.is_whole_tree && !self.tree(units.bucket()).holders.has_only(sender) {
                let all = self.tree(units.bucket()).delegates.units();
                return self.revoke(units.bucket(), &all, |lease, _| lease == sender);
            }
            self.revoke(units.bucket(), &units.units, |lease, _| lease == sender)
        };
        self.wait_for_mounts(units.bucket(), term, revoke).await.map(drop)
    }

    /// Waits while `awaited_until` returns a time in the future. Returns whether it had to wait.
    async fn wait_for_mounts(
        &self,
        bucket: BucketId,
        term: u64,
        awaited_until: impl Fn() -> Option<Instant>,
    ) -> Result<bool, ReplicaError> {
        let mut has_waited = false;
        while let Some(until) = awaited_until().filter(|until| self.now() < *until) {
            self.check_leads(term)?;
            let acknowledged = Rc::clone(&self.tree(bucket).acknowledged);
            _ = self
                .platform
                .clock()
                .timeout(until.saturating_since(self.now()).min(WAIT_STEP), acknowledged.notified())
                .await;
            has_waited = true;
        }
        // After waiting, the term is checked again, because this table does not know the delegations of another term.
        if has_waited { self.check_leads(term).map(|()| true) } else { Ok(false) }
    }

    fn revoke_for_reader(&self, bucket: BucketId, session: u64, units: &[u64]) -> Option<Instant> {
        let revoked_until = self.revoke(bucket, units, |_, holder| is_same_session(holder, session));
        if self.platform.injected(InjectedBug::OldQueuesIgnored) {
            return revoked_until;
        }
        let old_mounts_end = self.old_mounts_end(bucket, session);
        let tree = self.tree(bucket);
        let backlogs = tree.delegates.backlogs(session).filter_map(|mount| self.awaited_until(&tree, mount));
        backlogs.max().max(revoked_until).max(old_mounts_end)
    }

    /// Returns until when the holders are waited for, unless they renew their leases or acknowledge.
    fn revoke(&self, bucket: BucketId, units: &[u64], is_exempt: impl Fn(u64, u64) -> bool) -> Option<Instant> {
        let mut tree = self.tree(bucket);
        let awaited = tree.delegates.revoke(units, self.now(), is_exempt);
        awaited.iter().for_each(|mount| tree.holders.wake(mount.lease));
        awaited.into_iter().filter_map(|mount| self.awaited_until(&tree, mount)).max()
    }

    fn awaited_until(&self, tree: &TreeState, Awaited { lease, since }: Awaited) -> Option<Instant> {
        // No renewal could arrive while this leader was paused.
        let resumed = self.pauses.get().ended;
        let expires = tree.holders.expires(lease)?.max(resumed + LEASE_AT_LEADER);
        Some(if self.platform.injected(InjectedBug::StuckQueueAwaited) {
            expires
        } else {
            expires.min((since + REVOCATION_WAIT_MAX).max(resumed + LEASE_AT_LEADER))
        })
    }

    /// Present while a new leader waits for a mount with write-back that has not asked it for a lease yet.
    fn old_mounts_end(&self, bucket: BucketId, session: u64) -> Option<Instant> {
        let end = Some(self.replica.elected_at() + OLD_MOUNTS_WAIT).filter(|end| self.now() < *end)?;
        // An error is ignored here, because the request that follows fails anyway if the tree cannot be read.
        let mounts =
            crate::apply::trees::inspect(self.replica.store(), bucket, 0, |tree| tree::mounts::writing_back(tree));
        let tree = self.tree(bucket);
        mounts.ok()?.into_iter().any(|mount| mount != session && !tree.delegates.has_session(mount)).then_some(end)
    }
}
