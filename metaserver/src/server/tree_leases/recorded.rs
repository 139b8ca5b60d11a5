//! Holds a change back while the row of a delegation says that another mount may have queued changes in its units.
//!
//! The recall of the lease asks that mount to commit them and to delete the row. A mount that is cut off does so when it is back.
//! It is waited for until its session ends, and at most for as long as a silent session lives.

use std::rc::Rc;
use std::time::Duration;

use platform::injected::InjectedBug;
use proto::service::{class, code};
use proto::tree::mounts::{MountInfo, MountState};
use tree::rows::TreeError;
use tree::store::Tree;
use types::ids::BucketId;

use super::{ChangeGuard, TreeLeases, TreeState, WAIT_STEP};
use crate::server::error::MetaServerError;

/// One attempt of a client's command waits this long, which is less than the client waits for its answer.
const ATTEMPT_WAIT: Duration = Duration::from_millis(1500);
/// The time of a recall is forgotten after this long. Its row has then ended with its session, unless the mount is still stuck.
pub(super) const RECALL_REMEMBERED: Duration = Duration::from_secs(3600);

impl TreeLeases {
    /// Whether rows may delegate a unit of the tree to another session.
    pub fn has_rows_beside(&self, bucket: BucketId, session: u64) -> Result<bool, MetaServerError> {
        self.read(bucket, |tree| tree::delegations::exist_beside(tree, session))
    }

    /// Returns when no other session holds one of the recalled units. It fails after a moment, and the client tries again. The
    /// leader's own commands, which have no session, fail at once, so that they hold up no work on other trees.
    pub async fn wait_for_rows(
        &self,
        guard: &ChangeGuard,
        session: u64,
        patience: Duration,
    ) -> Result<(), MetaServerError> {
        let bucket = guard.units.bucket();
        let deadline = self.now() + if session == 0 { Duration::ZERO } else { ATTEMPT_WAIT };
        while let Some(holder) = self.awaited_holder(bucket, &guard.units.units, session, patience)? {
            guard.check()?;
            if self.now() >= deadline {
                let text =
                    format!("mount {holder} has not committed its changes in this directory; see bixi fs mounts");
                return Err(MetaServerError::new(class::RETRY, code::DELEGATED, text));
            }
            let acknowledged = Rc::clone(&self.tree(bucket).acknowledged);
            _ = self.platform.clock().timeout(WAIT_STEP, acknowledged.notified()).await;
        }
        Ok(())
    }

    /// A session has written or deleted the rows of these units, so earlier recalls of them are over.
    pub fn note_rows_changed(&self, bucket: BucketId, session: u64, units: &[u64]) {
        let mut tree = self.tree(bucket);
        units.iter().for_each(|unit| _ = tree.rows_recalled_at.remove(&(session, *unit)));
        tree.acknowledged.notify_waiters();
    }

    /// Asks all mounts of other sessions to commit what they have completed, and returns those that may not have done so.
    pub async fn flush_mounts(&self, bucket: BucketId, session: u64) -> Result<Vec<MountInfo>, MetaServerError> {
        self.end_delegations(bucket);
        let asked = self.now();
        self.revoke_all(bucket, session).await?;
        let mut mounts = self.read(bucket, |tree| tree::mounts::all(tree))?;
        let tree = self.tree(bucket);
        mounts.retain(|mount| match mount.state() {
            MountState::Live => mount.delegation_count > 0 && !tree.delegates.has_answered(mount.session, asked),
            MountState::Silent => true,
            MountState::Evicted => false,
        });
        Ok(mounts)
    }

    fn awaited_holder(
        &self,
        bucket: BucketId,
        units: &[u64],
        session: u64,
        patience: Duration,
    ) -> Result<Option<u64>, MetaServerError> {
        if units.is_empty()
            || self.platform.injected(InjectedBug::DelegationEndsWithLease)
            || !self.has_rows_beside(bucket, session)?
        {
            return Ok(None);
        }
        let holders: Vec<Option<u64>> =
            self.read(bucket, |tree| units.iter().map(|unit| tree::delegations::holder(tree, *unit)).collect())?;
        let now = self.now();
        let pauses = self.pauses.get();
        let TreeState { delegates, rows_recalled_at, .. } = &mut *self.tree(bucket);
        let mut awaited = None;
        for (unit, holder) in units.iter().zip(holders) {
            let Some(holder) = holder.filter(|holder| *holder != session) else { continue };
            let waited =
                delegates.revoked_at(*unit).map_or(Duration::ZERO, |at| now.saturating_since(at.max(pauses.ended)));
            let since = *rows_recalled_at.entry((holder, *unit)).or_insert(pauses.running.saturating_sub(waited));
            if pauses.running < since + patience {
                awaited = Some(holder);
            }
        }
        Ok(awaited)
    }

    /// A tree that is gone has no rows. Apply refuses the command that names it.
    fn read<T: Default>(
        &self,
        bucket: BucketId,
        read: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>,
    ) -> Result<T, MetaServerError> {
        match crate::apply::trees::inspect(self.replica.store(), bucket, 0, read) {
            Err(TreeError::Errno(_)) => Ok(T::default()),
            found => Ok(found?),
        }
    }
}
