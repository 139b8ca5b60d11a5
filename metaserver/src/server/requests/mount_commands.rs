//! The commands of mounts that other clients may be waiting for: those that change locks, and those that end delegations.

use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use proto::tree::change::{Change, SetLock};
use proto::tree::rows::{Lock, LockKind};
use types::ids::SessionId;

use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// Proposes a mount's command in its turn, and wakes the clients that have waited for it.
pub(super) async fn propose(context: &Context, command: Box<Command>) -> Result<Box<Outcome>, MetaServerError> {
    let Some(Body::ChangeTree(body)) = &command.body else { return context.propose(command).await };
    let bucket = body.bucket();
    let session = command.session;
    let unlock = Lock { session, ..Lock::default() };
    let set = match &body.change {
        Some(Change::SetLock(set)) => SetLock { lock: Lock { session: body.lock_holder(session), ..set.lock }, ..*set },
        Some(Change::ReserveLocks(reserve)) => SetLock {
            inode: reserve.inode,
            lock: Lock {
                kind: LockKind::Exclusive.into(),
                is_reservation: true,
                is_recallable: reserve.is_recallable,
                ..unlock
            },
        },
        Some(Change::ReturnLocks(returned)) => SetLock { inode: returned.inode, lock: unlock },
        Some(Change::HoldDelegations(named) | Change::ReturnDelegations(named)) => {
            let units = named.units.clone();
            let outcome = context.propose(command).await?;
            context.tree_leases.note_rows_changed(bucket, session, &units);
            return Ok(outcome);
        }
        _ => return context.propose(command).await,
    };
    let returns_locks = matches!(body.change, Some(Change::ReturnLocks(_)));
    if !context.replica.has_read() {
        // A new leader may not have applied a reservation yet.
        context.replica.read_barrier().await?;
    }
    context.lock_queues.yield_to_waiters(bucket, set).await;
    let _permit = context.lock_queues.recalls.make_way_for(bucket, set).await;
    let outcome = context.propose(command).await?;
    if outcome.refusal().is_none() {
        context.lock_queues.note_change(bucket, set);
        if returns_locks {
            context.lock_queues.recalls.note_returned(bucket, SessionId(session), set.inode);
        }
    }
    Ok(outcome)
}
