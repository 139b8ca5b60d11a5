//! Remotes, their jobs, the backups that count, restores, replication, and blobs that lie there.
//!
//! Invariants:
//! - only the worker with a remote's lease changes anything, since the remote itself cannot refuse a replaced one;
//! - a backup counts from its commit here, and a pack is marked here before it is deleted;
//! - a restore overwrites nothing, and its dataset gets its name only when it is complete.

pub(crate) mod chain;
mod jobs;
pub(crate) mod registry;
mod restored_rows;
mod restores;
pub(crate) mod streams;
pub(crate) mod tiering;
pub(crate) mod version_status;

use proto::outcome::{Outcome, Progress};
use proto::refusal::Refusal;
use proto::remote::change::{ChangeRemote, RemoteChange};
use proto::remote::rows::RemoteRow;
use proto::remote::tiering::ChangeTier;
use proto::rows::ClusterRow;

use super::context::{Applied, Env, refuse};
use super::txn::Txn;

pub(super) fn change(txn: &mut Txn<'_>, env: &Env, cluster: &ClusterRow, body: &ChangeRemote) -> Applied<Outcome> {
    let Some(change) = &body.change else { return refuse(Refusal::Malformed, "unknown operation") };
    if let RemoteChange::Add(row) = change {
        return registry::add(txn, row).map(Outcome::from);
    }
    if let RemoteChange::RestoreObject(restore) = change {
        return tiering::restore_object(txn, env, restore).map(Outcome::from);
    }
    let remote = registry::row(txn, body.remote())?;
    Ok(match change {
        RemoteChange::SetAccess(access) => registry::set_access(txn, remote, access)?.into(),
        RemoteChange::Remove(_)
            if streams::remove_page(txn, env, &remote)? || tiering::abandon_page(txn, cluster, &remote)? =>
        {
            Progress { has_more: true }.into()
        }
        RemoteChange::Remove(_) => {
            restores::discard(txn, env, remote.id())?;
            registry::remove_page(txn, remote)?.into()
        }
        RemoteChange::SetAddress(address) => registry::set_address(txn, remote, address)?.into(),
        RemoteChange::GiveUpColdData(_) => Progress { has_more: tiering::give_up_page(txn, cluster, remote)? }.into(),
        RemoteChange::SetPlan(plan) => registry::set_plan(txn, env, remote, plan)?.into(),
        RemoteChange::EndPlan(_) => {
            let has_more = chain::drop_page(txn, env, remote.id())?;
            jobs::cancel(txn, &remote)?;
            registry::end_plan(txn, remote, has_more).into()
        }
        RemoteChange::SetClass(class) => tiering::set_class(txn, cluster, remote, class)?.into(),
        RemoteChange::AskJob(job) => jobs::ask(txn, env, remote, job)?.into(),
        RemoteChange::Cancel(_) => jobs::cancel(txn, &remote)?.into(),
        RemoteChange::TakeLease(take) => registry::take_lease(txn, env, remote, take)?.into(),
        _ if body.lease != remote.lease.number => return refuse(Refusal::Replaced, "another worker has the remote"),
        _ => change_by_worker(txn, env, cluster, remote, change)?,
    })
}

fn change_by_worker(
    txn: &mut Txn<'_>,
    env: &Env,
    cluster: &ClusterRow,
    remote: RemoteRow,
    change: &RemoteChange,
) -> Applied<Outcome> {
    let id = remote.id();
    Ok(match change {
        RemoteChange::NoteContact(contact) => registry::note_contact(txn, env, remote, contact)?.into(),
        RemoteChange::NoteFindings(findings) => registry::note_findings(txn, env, remote, findings)?.into(),
        RemoteChange::NoteRehearsal(failure) => registry::note_rehearsal(txn, env, remote, failure)?.into(),
        RemoteChange::Mark(body) => registry::mark(txn, id, body)?.into(),
        RemoteChange::Unmark(body) => registry::unmark(txn, id, body)?.into(),
        RemoteChange::Report(report) => jobs::report(txn, env, id, report)?.into(),
        RemoteChange::EndJob(end) => jobs::end(txn, env, remote, end)?.into(),
        RemoteChange::BeginBackup(begin) => chain::begin(txn, env, &remote, begin)?.into(),
        RemoteChange::SaveCheckpoint(body) => chain::save_checkpoint(txn, id, body)?.into(),
        RemoteChange::CommitBackup(commit) => chain::commit(txn, env, id, commit)?.into(),
        RemoteChange::NoteWritten(of) => chain::note_written(txn, id, *of)?.into(),
        RemoteChange::DropSnapshots(of) => chain::drop_snapshots(txn, env, id, *of)?.into(),
        RemoteChange::DropPending(of) => chain::drop_pending(txn, env, id, *of).map(drop)?.into(),
        RemoteChange::DropChain(of) => chain::drop(txn, env, id, *of)?.into(),
        RemoteChange::BeginRestore(begin) => restores::begin(txn, env, cluster, id, begin)?.into(),
        RemoteChange::RestoreRows(page) => {
            restored_rows::write(txn, env, id, &restores::row(txn, id, page.local)?, page)?.into()
        }
        RemoteChange::FinishRestore(finish) => {
            let job = restores::finish(txn, env, cluster, id, finish)?;
            jobs::note_restored(txn, id, job, &finish.path)?.into()
        }
        RemoteChange::Tier(ChangeTier { change: Some(change) }) => tiering::change(txn, env, cluster, remote, change)?,
        RemoteChange::Replicate(body) => streams::change(txn, env, id, body)?.into(),
        RemoteChange::DiscardRestore(_) => restores::discard(txn, env, id)?.into(),
        _ => return refuse(Refusal::Malformed, "no command of a worker"),
    })
}
