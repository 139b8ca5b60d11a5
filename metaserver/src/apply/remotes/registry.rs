//! The row of a remote: its access, its plan, its lease and what its worker has found; and the marks on its packs.

use proto::keys::{self, table};
use proto::outcome::{Progress, Registered};
use proto::refusal::Refusal;
use proto::remote::change::RemoteAddress;
use proto::remote::change::{MARKS_MAX, NoteContact, NoteFindings, PackMarks, TakeLease};
use proto::remote::rows::Rehearsal;
use proto::remote::rows::{BackupPlan, BackupRecord, Outage, REMOTES_MAX, RemoteAccess, RemoteLease, RemoteRow};
use proto::rows::SessionRow;
use proto::site::rows::Moment;
use types::ids::{Partition, RemoteId, SessionId};

use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::Txn;
use crate::store::StoreFault;

/// Rows that one command deletes.
const PAGE_ROWS: usize = 1000;

pub(super) fn row(txn: &Txn<'_>, id: RemoteId) -> Applied<RemoteRow> {
    txn.get(&keys::remotes::of_remote(table::REMOTE, id))?
        .map_or_else(|| refuse(Refusal::NoRemote, "there is no such remote"), Ok)
}

pub(super) fn save(txn: &mut Txn<'_>, remote: &RemoteRow) {
    txn.put(keys::remotes::of_remote(table::REMOTE, remote.id()), remote);
}

/// Whether a live session holds its lease.
pub(crate) fn is_leased(txn: &Txn<'_>, remote: &RemoteRow) -> Result<bool, StoreFault> {
    let session = txn.get::<SessionRow>(&keys::session(Partition(0), SessionId(remote.lease.session)))?;
    Ok(session.is_some_and(|session| !session.ended))
}

pub(super) fn add(txn: &mut Txn<'_>, new: &RemoteRow) -> Applied {
    let all: Vec<RemoteRow> = txn.table(table::REMOTE)?;
    if let Some(other) = all.iter().find(|other| other.name == new.name || other.id == new.id || other.url == new.url) {
        return refuse(Refusal::Exists, format!("the remote {} has this name or this URL", other.name));
    }
    if all.len() >= REMOTES_MAX {
        return refuse(Refusal::RemoteState, format!("a cluster has at most {REMOTES_MAX} remotes"));
    }
    save(txn, new);
    Ok(())
}

pub(super) fn set_access(txn: &mut Txn<'_>, remote: RemoteRow, access: &RemoteAccess) -> Applied {
    save(txn, &RemoteRow { access: access.clone(), ..remote });
    Ok(())
}

/// The lease ends, so that no worker goes on writing to the old address.
pub(super) fn set_address(txn: &mut Txn<'_>, remote: RemoteRow, new: &RemoteAddress) -> Applied {
    let RemoteAddress { url, is_virtual_hosted, access } = new.clone();
    let mut remote = RemoteRow { url, is_virtual_hosted, access, outage: None, ..remote };
    let all: Vec<RemoteRow> = txn.table(table::REMOTE)?;
    let clashes = |other: &&RemoteRow| {
        let has_replicas = other.stream_count > 0 || remote.stream_count > 0;
        other.id != remote.id && (other.url == remote.url || has_replicas && other.overlaps(&remote))
    };
    if let Some(other) = all.iter().find(clashes) {
        return refuse(Refusal::Exists, format!("the remote {} lies at or within this URL", other.name));
    }
    end_lease(&mut remote);
    save(txn, &remote);
    Ok(())
}

pub(super) fn note_rehearsal(txn: &mut Txn<'_>, env: &Env, mut remote: RemoteRow, failure: &str) -> Applied {
    let now = Moment { unix_ms: env.now_ms, clock_ms: env.clock_ms };
    let succeeded = failure.is_empty().then_some(now).or(remote.record.rehearsal.and_then(|last| last.succeeded));
    remote.record.rehearsal = Some(Rehearsal { succeeded, attempt_clock_ms: env.clock_ms, failure: failure.into() });
    save(txn, &remote);
    Ok(())
}

pub(super) fn remove_page(txn: &mut Txn<'_>, mut remote: RemoteRow) -> Applied<Progress> {
    if remote.plan.is_some() {
        let name = &remote.name;
        return refuse(Refusal::RemoteState, format!("backups go to {name}; end that first: bixi backup stop {name}"));
    }
    let marks = txn.scan_prefix(&keys::remotes::of_remote(table::PACK_MARK, remote.id()), PAGE_ROWS)?;
    let has_more = marks.len() == PAGE_ROWS;
    marks.into_iter().for_each(|(key, _)| txn.delete(key));
    if has_more {
        end_lease(&mut remote);
        save(txn, &remote);
    } else {
        txn.scan_prefix(&keys::remotes::of_remote(table::REMOTE_JOB, remote.id()), usize::MAX)?
            .into_iter()
            .for_each(|(key, _)| txn.delete(key));
        txn.delete(keys::remotes::of_remote(table::REMOTE, remote.id()));
    }
    Ok(Progress { has_more })
}

pub(super) fn set_plan(txn: &mut Txn<'_>, env: &Env, mut remote: RemoteRow, plan: &BackupPlan) -> Applied {
    if remote.is_read_only {
        return refuse(Refusal::RemoteState, format!("the remote {} is read-only", remote.name));
    }
    // A replica could overwrite a file of the repository.
    if let Some(other) =
        txn.table::<RemoteRow>(table::REMOTE)?.iter().find(|other| other.stream_count > 0 && other.overlaps(&remote))
    {
        return refuse(
            Refusal::RemoteState,
            format!("buckets replicate to {}; backups need another bucket or prefix", other.name),
        );
    }
    if remote.plan.replace(plan.clone()).is_none() {
        remote.record = BackupRecord { planned_clock_ms: env.clock_ms, ..BackupRecord::default() };
    }
    save(txn, &remote);
    Ok(())
}

/// Finishes one page of ending a backup plan, and removes the plan after the last page. Each page ends the worker's
/// lease, so that it cannot take new snapshots of datasets that were already cleaned up.
pub(super) fn end_plan(txn: &mut Txn<'_>, mut remote: RemoteRow, has_more: bool) -> Progress {
    end_lease(&mut remote);
    if !has_more {
        (remote.plan, remote.record) = (None, BackupRecord::default());
    }
    save(txn, &remote);
    Progress { has_more }
}

pub(super) fn take_lease(txn: &mut Txn<'_>, env: &Env, remote: RemoteRow, take: &TakeLease) -> Applied<Registered> {
    if remote.lease.server != take.server && is_leased(txn, &remote)? {
        return refuse(Refusal::Replaced, "another worker has the remote");
    }
    let number = remote.lease.number + 1;
    save(
        txn,
        &RemoteRow { lease: RemoteLease { number, session: env.session.0, server: take.server.clone() }, ..remote },
    );
    Ok(Registered { id: number })
}

pub(super) fn note_contact(txn: &mut Txn<'_>, env: &Env, remote: RemoteRow, contact: &NoteContact) -> Applied {
    let now = Moment { unix_ms: env.now_ms, clock_ms: env.clock_ms };
    let since = remote.outage.as_ref().map_or(now, |outage| outage.since);
    let outage = (!contact.problem.is_empty()).then(|| Outage { since, problem: contact.problem.clone() });
    save(txn, &RemoteRow { outage, ..remote });
    Ok(())
}

pub(super) fn note_findings(txn: &mut Txn<'_>, env: &Env, mut remote: RemoteRow, findings: &NoteFindings) -> Applied {
    let record = &mut remote.record;
    if let Some(damage) = &findings.damage {
        record.damage.clone_from(damage);
    }
    if let Some(has_garbage) = findings.has_garbage {
        record.has_garbage = has_garbage;
        record.pruned_clock_ms = if has_garbage { record.pruned_clock_ms } else { env.clock_ms };
    }
    save(txn, &remote);
    Ok(())
}

pub(super) fn mark(txn: &mut Txn<'_>, remote: RemoteId, body: &PackMarks) -> Applied {
    require_few(body)?;
    body.marks.iter().for_each(|mark| txn.put(keys::remotes::pack_mark(remote, &mark.pack), mark));
    Ok(())
}

pub(super) fn unmark(txn: &mut Txn<'_>, remote: RemoteId, body: &PackMarks) -> Applied {
    require_few(body)?;
    body.marks.iter().for_each(|mark| txn.delete(keys::remotes::pack_mark(remote, &mark.pack)));
    Ok(())
}

fn require_few(body: &PackMarks) -> Applied {
    if body.marks.len() > MARKS_MAX { refuse(Refusal::Malformed, "too many packs") } else { Ok(()) }
}

pub(super) fn end_lease(remote: &mut RemoteRow) {
    remote.lease = RemoteLease { number: remote.lease.number + 1, ..RemoteLease::default() };
}
