//! Moves blobs to a remote and back.
//!
//! Invariants:
//! - each attempt has a name of its own before its first byte is sent, and commits only while it is pending;
//! - an attempt commits only if the blob still has the range that was sent;
//! - a name is freed only when no blob and no attempt has it, and is never used again.

use platform::injected::InjectedBug;
use proto::keys::{self, Counter, table};
use proto::outcome::{Outcome, Progress, Registered};
use proto::refusal::Refusal;
use proto::remote::rows::RemoteRow;
use proto::remote::tiering::{
    BATCH_MAX, FillBlob, FreedName, FreedNames, IssuedNames, RestoreObject, SetClassRemote, TierChange, TierEntry,
    TierRow,
};
use proto::remote_place::{RemoteClass, RemotePlace, RestoredUntil};
use proto::rows::{BlobRow, ClusterRow, ObjectRow};
use proto::{class, level};
use types::ids::{BlobId, Partition, RemoteId};

use super::registry;
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::tier_rows::{self, Queue};
use crate::apply::txn::{Row, Txn};
use crate::apply::{bucket_lookup, objects, references};
use crate::store::StoreFault;

/// Rows that one command of maintenance reads of each table.
const PAGE_ROWS: usize = 500;
/// After so many blobs or extents it takes no further row of a table. One object can have 10,000 blobs.
const PAGE_WORK: usize = 4096;
/// The tables that have a row for each of a remote's blobs or names.
const BLOB_TABLES: [u8; 7] = [
    table::TIER_MOVE,
    table::TIER_FETCH,
    table::TIER_RESTORE,
    table::TIER_NAME,
    table::TIER_ATTEMPT,
    table::TIER_FREED,
    table::TIER_EXPIRY,
];

pub(super) fn set_class(txn: &mut Txn<'_>, cluster: &ClusterRow, remote: RemoteRow, body: &SetClassRemote) -> Applied {
    if !(1..class::NAMES.len()).contains(&(body.class as usize)) {
        return refuse(Refusal::Malformed, "no such class");
    }
    let before = class::remote(cluster, body.class);
    let mut cluster = cluster.clone();
    cluster.remote_classes.retain(|one| one.class != body.class);
    if !body.is_local {
        let is_replicated_to = |other: &RemoteRow| other.stream_count > 0 && other.overlaps(&remote);
        if remote.is_read_only || txn.table::<RemoteRow>(table::REMOTE)?.iter().any(is_replicated_to) {
            return refuse(
                Refusal::RemoteState,
                format!("the remote {} is read-only, or buckets replicate to it", remote.name),
            );
        }
        cluster.remote_classes.push(RemoteClass { class: body.class, remote: remote.id });
        let key = keys::remotes::of_remote(table::TIER, remote.id());
        let tier: TierRow = txn.get(&key)?.unwrap_or_default();
        let sealed_blob_key =
            if remote.sealed_blob_key.is_empty() { &body.sealed_key } else { &remote.sealed_blob_key }.clone();
        txn.put(key, &TierRow { scan: Some(vec![table::OBJECT].into()), ..tier });
        registry::save(txn, &RemoteRow { has_tier: true, sealed_blob_key, ..remote });
    }
    if let Some(left) = before.filter(|before| Some(*before) != class::remote(&cluster, body.class)) {
        tier_rows::update(txn, RemoteId(left), |tier| tier.sweep = Some(0))?;
    }
    txn.put(keys::cluster(), &cluster);
    Ok(())
}

/// Carries out S3's RestoreObject. A blob that several versions share stays local until the latest time that any of
/// them has asked for.
pub(super) fn restore_object(txn: &mut Txn<'_>, env: &Env, body: &RestoreObject) -> Applied {
    let version = objects::unchanged(txn, &body.target)?;
    let partition = keys::partition_of(body.target.bucket);
    let until =
        RestoredUntil { clock_ms: env.clock_after(body.keep_ms), unix_ms: env.now_ms.saturating_add(body.keep_ms) };
    let owner =
        bucket_lookup::by_number(txn, body.target.bucket())?.filter(|_| env.level >= level::RESTORES_BY_ACCOUNT);
    let account = owner.map_or(0, |bucket| keys::account_hash(&bucket.owner));
    for part in &version.row.body.blobs {
        let key = keys::blob(partition, BlobId(part.blob));
        let Some(mut blob) = txn.get::<BlobRow>(&key)? else { continue };
        blob.restored =
            blob.restored.filter(|other| blob.shares > 0 && other.clock_ms > until.clock_ms).or(Some(until));
        if let Some(place) = blob.remote {
            if tier_rows::is_given_up(txn, place)? {
                return refuse(Refusal::RemoteState, "the remote that held the object was given up");
            }
            let entry = TierEntry { partition: partition.0.into(), blob: part.blob, place, account: 0 };
            if blob.extents.is_empty() {
                Queue::Restore.add(txn, TierEntry { account, ..entry })?;
            } else {
                note_expiry(txn, entry, &blob);
            }
        }
        txn.put(key, &blob);
    }
    Ok(())
}

pub(super) fn change(
    txn: &mut Txn<'_>,
    env: &Env,
    cluster: &ClusterRow,
    remote: RemoteRow,
    change: &TierChange,
) -> Applied<Outcome> {
    let id = remote.id();
    let Some(tier) = txn.get::<TierRow>(&keys::remotes::of_remote(table::TIER, id))?.filter(|_| remote.has_tier) else {
        return refuse(Refusal::RemoteState, "no class lies in the remote");
    };
    let own = |entry: &TierEntry| TierEntry { place: RemotePlace { remote: id.0, ..entry.place }, ..*entry };
    Ok(match change {
        TierChange::BeginMove(entry) => begin_move(txn, cluster, own(entry))?.into(),
        TierChange::CommitMove(name) => commit_move(txn, env, cluster, id, *name)?.into(),
        TierChange::GiveUp(name) => give_up(txn, id, *name)?.into(),
        TierChange::Fill(FillBlob { entry, body }) => fill(txn, env, cluster, own(entry), body.as_ref())?.into(),
        TierChange::Maintain(_) => maintain(txn, env, cluster, id, &tier)?.into(),
        TierChange::FreeUnknown(listed) => free_unknown(txn, id, &tier, listed)?.into(),
        TierChange::NoteDeleted(deleted) => note_deleted(txn, id, deleted)?.into(),
        TierChange::NoteInventory(_) => {
            tier_rows::update(txn, id, |tier| (tier.inventory_clock_ms, tier.inventory_from) = (env.clock_ms, 0))?
                .into()
        }
        TierChange::NoteProblem(problem) => tier_rows::update(txn, id, |tier| tier.problem.clone_from(problem))?.into(),
        TierChange::End(_) => {
            if !is_empty(txn, id)? || cluster.remote_classes.iter().any(|one| one.remote() == id) {
                return refuse(Refusal::RemoteState, "the remote still has blobs or classes");
            }
            // The issued names are kept. A delayed request may still leave an object in the remote, which a later
            // inventory must recognise as this cluster's own.
            txn.put(keys::remotes::of_remote(table::TIER, id), &TierRow { issued: tier.issued, ..TierRow::default() });
            registry::save(txn, &RemoteRow { has_tier: false, ..remote });
            ().into()
        }
    })
}

/// Before a remote is removed that no blob lies in: forgets a page of what is still to be deleted there. Returns whether it had any.
pub(super) fn abandon_page(txn: &mut Txn<'_>, cluster: &ClusterRow, remote: &RemoteRow) -> Applied<bool> {
    let has_blobs = !txn.scan_prefix(&keys::remotes::of_remote(table::TIER_NAME, remote.id()), 1)?.is_empty();
    if has_blobs || cluster.remote_classes.iter().any(|one| one.remote == remote.id) {
        return refuse(
            Refusal::RemoteState,
            format!("objects lie in {}; bring them back first: bixi class set CLASS --local", remote.name),
        );
    }
    delete_page(txn, remote)
}

/// Makes the remote's classes local, and forgets a page of its blobs. Returns whether it had any. The objects stay, and reading
/// those without a local copy fails.
pub(super) fn give_up_page(txn: &mut Txn<'_>, cluster: &ClusterRow, mut remote: RemoteRow) -> Applied<bool> {
    let mut cluster = cluster.clone();
    cluster.remote_classes.retain(|one| one.remote != remote.id);
    txn.put(keys::cluster(), &cluster);
    remote.has_tier = false;
    registry::end_lease(&mut remote);
    registry::save(txn, &remote);
    delete_page(txn, &remote)
}

fn delete_page(txn: &mut Txn<'_>, remote: &RemoteRow) -> Applied<bool> {
    for table in [table::TIER].into_iter().chain(BLOB_TABLES) {
        let rows = txn.scan_prefix(&keys::remotes::of_remote(table, remote.id()), PAGE_ROWS)?;
        if !rows.is_empty() {
            rows.into_iter().for_each(|(key, _)| txn.delete(key));
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn is_empty(txn: &Txn<'_>, remote: RemoteId) -> Result<bool, StoreFault> {
    for table in BLOB_TABLES {
        if !txn.scan_prefix(&keys::remotes::of_remote(table, remote), 1)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The local copies whose time may be over, with their keys. Without a class in the remote all are looked at.
pub(crate) fn due_expiries(
    txn: &Txn<'_>,
    remote: RemoteId,
    clock_ms: u64,
    max: usize,
) -> Result<Vec<(Vec<u8>, TierEntry)>, StoreFault> {
    let has_class = txn
        .get::<ClusterRow>(&keys::cluster())?
        .unwrap_or_default()
        .remote_classes
        .iter()
        .any(|one| one.remote() == remote);
    let end = keys::remotes::of_tier(table::TIER_EXPIRY, remote, &[if has_class { clock_ms } else { u64::MAX }]);
    let rows = txn
        .scan_prefix(&keys::remotes::of_remote(table::TIER_EXPIRY, remote), max)?
        .into_iter()
        .filter(|(key, _)| *key < end);
    rows.map(|(key, value)| Ok((key, TierEntry::from_bytes(&value)?))).collect()
}

fn begin_move(txn: &mut Txn<'_>, cluster: &ClusterRow, asked: TierEntry) -> Applied<Registered> {
    let Some(entry) = txn.get::<TierEntry>(&Queue::Move.key(asked))? else { return Ok(Registered { id: 0 }) };
    // The worker uploads the range that it has read in the queue. It finds a newer one there in its next round.
    if asked.place.range() != entry.place.range() && cluster.feature_level >= level::COLD_FILES {
        return Ok(Registered { id: 0 });
    }
    if blob_to_move(txn, cluster, entry)?.is_none() {
        return Ok(Queue::Move.remove(txn, entry).map(|()| Registered { id: 0 })?);
    }
    // These numbers jump at a recovery of the metadata, so none comes twice.
    let fresh = txn.next(Partition(0), Counter::Blob)?;
    let name = if txn.injected(InjectedBug::RemoteNameOfBlob) { entry.blob } else { fresh };
    tier_rows::update(txn, entry.place.remote(), |tier| {
        match tier.issued.last_mut().filter(|names| names.incarnation == cluster.incarnation) {
            Some(names) => (names.first, names.last) = (names.first.min(name), names.last.max(name)),
            None => tier.issued.push(IssuedNames { incarnation: cluster.incarnation, first: name, last: name }),
        }
    })?;
    txn.put(
        keys::remotes::of_tier(table::TIER_ATTEMPT, entry.place.remote(), &[name]),
        &TierEntry { place: RemotePlace { name, ..entry.place }, ..entry },
    );
    Ok(Registered { id: name })
}

fn commit_move(txn: &mut Txn<'_>, env: &Env, cluster: &ClusterRow, remote: RemoteId, name: u64) -> Applied {
    let key = keys::remotes::of_tier(table::TIER_ATTEMPT, remote, &[name]);
    let Some(entry) = txn.get::<TierEntry>(&key)? else {
        return refuse(Refusal::RemoteState, "the attempt was given up");
    };
    // The blob may have got another class meanwhile.
    let Some(queued) = txn.get::<TierEntry>(&Queue::Move.key(entry))? else {
        return give_up(txn, remote, name).map(drop);
    };
    let sent = if txn.injected(InjectedBug::MoveIgnoresSplit) { queued.place } else { entry.place };
    let entry = TierEntry { place: RemotePlace { name, class: queued.place.class, ..sent }, ..queued };
    let Some(blob) = blob_to_move(txn, cluster, entry)? else { return give_up(txn, remote, name).map(drop) };
    txn.delete(key);
    Queue::Move.remove(txn, entry)?;
    txn.put(keys::remotes::of_tier(table::TIER_NAME, remote, &[name]), &entry);
    tier_rows::update_counters(txn, remote, |tier, counters| counters.add_blob(&mut tier.stored, entry.place.len))?;
    keep_or_drop_copy(txn, env, entry, BlobRow { remote: Some(entry.place), ..blob })
}

/// The blob, if it is local, no tree has split it since it got this entry, and its class still lies in this remote.
fn blob_to_move(txn: &Txn<'_>, cluster: &ClusterRow, entry: TierEntry) -> Result<Option<BlobRow>, StoreFault> {
    let is_wanted = class::remote(cluster, entry.place.class) == Some(entry.place.remote);
    Ok(txn
        .get::<BlobRow>(&blob_key(entry))?
        .filter(|blob| is_wanted && blob.remote.is_none() && blob.local_range() == Some(entry.place.range())))
}

fn give_up(txn: &mut Txn<'_>, remote: RemoteId, name: u64) -> Applied<Progress> {
    let prefix = keys::remotes::of_tier(table::TIER_ATTEMPT, remote, Some(name).filter(|name| *name != 0).as_slice());
    let attempts = txn.scan_prefix(&prefix, PAGE_ROWS)?;
    let has_more = attempts.len() == PAGE_ROWS;
    for (key, value) in attempts {
        let place = TierEntry::from_bytes(&value)?.place;
        txn.delete(key);
        tier_rows::free(txn, remote, FreedName { name: place.name, piece_count: place.piece_count() });
    }
    Ok(Progress { has_more })
}

fn fill(
    txn: &mut Txn<'_>,
    env: &Env,
    cluster: &ClusterRow,
    entry: TierEntry,
    body: Option<&proto::meta::NewBody>,
) -> Applied {
    let is_here = |place: &RemotePlace| place.remote == entry.place.remote;
    let Some((place, mut blob)) =
        txn.get::<BlobRow>(&blob_key(entry))?.and_then(|blob| Some((blob.remote.filter(is_here)?, blob)))
    else {
        return end_fetch(txn, entry);
    };
    if blob.extents.is_empty() {
        // The worker sends no body if it saw a local copy. If that copy has expired since, there is nothing to store.
        let Some(body) = body.filter(|body| body.size == place.len) else { return Ok(()) };
        references::refer_all(
            txn,
            &Env { partition: Partition(entry.partition as u16), ..*env },
            BlobId(entry.blob),
            body,
        )?;
        blob.extents.clone_from(&body.extents);
        blob.extents.iter_mut().for_each(|extent| extent.logical += place.start);
    }
    end_fetch(txn, entry)?;
    let entry = TierEntry { account: 0, ..entry };
    let wanted = class::remote(cluster, place.class);
    if wanted == Some(place.remote) {
        return keep_or_drop_copy(txn, env, TierEntry { place, ..entry }, blob);
    }
    txn.put(blob_key(entry), &BlobRow { remote: None, ..blob });
    tier_rows::release(txn, place)?;
    Ok(wanted.into_iter().try_for_each(|remote| {
        Queue::Move.add(txn, TierEntry { place: RemotePlace { remote, name: 0, ..place }, ..entry })
    })?)
}

fn end_fetch(txn: &mut Txn<'_>, entry: TierEntry) -> Applied {
    Ok([Queue::Fetch, Queue::Restore].into_iter().try_for_each(|queue| queue.remove(txn, entry))?)
}

/// Stores a blob that lies in the remote and here. It stays here only while it is restored.
fn keep_or_drop_copy(txn: &mut Txn<'_>, env: &Env, entry: TierEntry, mut blob: BlobRow) -> Applied {
    if blob.restored.is_some_and(|until| until.clock_ms > env.clock_ms) {
        note_expiry(txn, entry, &blob);
    } else {
        blob.restored = None;
        references::unrefer_all(txn, BlobId(entry.blob), &std::mem::take(&mut blob.extents))?;
    }
    txn.put(blob_key(entry), &blob);
    Ok(())
}

fn note_expiry(txn: &mut Txn<'_>, entry: TierEntry, blob: &BlobRow) {
    let clock_ms = blob.restored.map_or(0, |until| until.clock_ms);
    txn.put(
        keys::remotes::of_tier(
            table::TIER_EXPIRY,
            entry.place.remote(),
            &[clock_ms, entry.partition.into(), entry.blob],
        ),
        &entry,
    );
}

fn maintain(txn: &mut Txn<'_>, env: &Env, cluster: &ClusterRow, remote: RemoteId, tier: &TierRow) -> Applied {
    expire_copies(txn, env, cluster, remote)?;
    tier.sweep.map_or(Ok(()), |from| sweep(txn, cluster, remote, from))?;
    tier.scan.as_ref().map_or(Ok(()), |from| scan(txn, remote, from))
}

fn stays(cluster: &ClusterRow, place: RemotePlace) -> bool {
    class::remote(cluster, place.class) == Some(place.remote)
}

fn expire_copies(txn: &mut Txn<'_>, env: &Env, cluster: &ClusterRow, remote: RemoteId) -> Applied {
    let mut work = 0;
    for (key, entry) in due_expiries(txn, remote, env.clock_ms, PAGE_ROWS)? {
        if work >= PAGE_WORK {
            break;
        }
        txn.delete(key);
        let Some(blob) = txn.get::<BlobRow>(&blob_key(entry))? else { continue };
        let Some(place) = blob.remote.filter(|place| place.name == entry.place.name) else { continue };
        work += blob.extents.len();
        if stays(cluster, place) {
            keep_or_drop_copy(txn, env, entry, blob)?;
        } else {
            // The blob's class has left the remote, so it is queued to come back for good. If the class returns before
            // the sweep reaches this blob, the fetch restores the local copy's expiry.
            Queue::Fetch.add(txn, TierEntry { place, ..entry })?;
        }
    }
    Ok(())
}

/// Queues a page of the blobs whose class has left the remote.
fn sweep(txn: &mut Txn<'_>, cluster: &ClusterRow, remote: RemoteId, from: u64) -> Applied {
    let rows = txn.scan_prefix_from(
        &keys::remotes::of_remote(table::TIER_NAME, remote),
        &keys::remotes::of_tier(table::TIER_NAME, remote, &[from]),
        PAGE_ROWS,
    )?;
    let entries = rows.iter().map(|(_, value)| TierEntry::from_bytes(value)).collect::<Result<Vec<_>, _>>()?;
    entries.iter().filter(|entry| !stays(cluster, entry.place)).try_for_each(|entry| Queue::Fetch.add(txn, *entry))?;
    let next = entries.get(PAGE_ROWS - 1).map(|last| last.place.name + 1);
    Ok(tier_rows::update(txn, remote, |tier| tier.sweep = next)?)
}

/// Queues the blobs of a page of versions that do not lie where their class says.
fn scan(txn: &mut Txn<'_>, remote: RemoteId, from: &[u8]) -> Applied {
    let rows = txn.scan_prefix_from(&from[..1], from, PAGE_ROWS)?;
    let next_table = (from[0] == table::OBJECT).then(|| vec![table::OLD_VERSION]);
    let mut next = rows.get(PAGE_ROWS - 1).map(|(key, _)| keys::after(key)).or(next_table);
    let mut work = 0;
    for (key, value) in rows {
        if work >= PAGE_WORK {
            next = Some(key);
            break;
        }
        let row = ObjectRow::from_bytes(&value)?;
        work += row.body.blobs.len();
        tier_rows::place(txn, Partition(u16::from_be_bytes([key[1], key[2]])), &row)?;
    }
    Ok(tier_rows::update(txn, remote, |tier| tier.scan = next.map(Into::into))?)
}

fn free_unknown(txn: &mut Txn<'_>, remote: RemoteId, tier: &TierRow, listed: &FreedNames) -> Applied {
    let is_issued = |one: &&FreedName| tier.issued.iter().any(|names| (names.first..=names.last).contains(&one.name));
    for one in listed.names.iter().take(BATCH_MAX).filter(is_issued) {
        let has =
            |table: u8| txn.get_bytes(&keys::remotes::of_tier(table, remote, &[one.name])).map(|row| row.is_some());
        let is_pending = has(table::TIER_ATTEMPT)? && !txn.injected(InjectedBug::InventoryIgnoresAttempts);
        if !is_pending && !has(table::TIER_NAME)? {
            let known = txn
                .get::<FreedName>(&keys::remotes::of_tier(table::TIER_FREED, remote, &[one.name]))?
                .unwrap_or_default();
            tier_rows::free(txn, remote, FreedName { piece_count: one.piece_count.max(known.piece_count), ..*one });
        }
    }
    let Some(last) = listed.names.iter().take(BATCH_MAX).next_back() else { return Ok(()) };
    Ok(tier_rows::update(txn, remote, |tier| tier.inventory_from = last.name)?)
}

fn note_deleted(txn: &mut Txn<'_>, remote: RemoteId, deleted: &FreedNames) -> Applied {
    deleted
        .names
        .iter()
        .take(BATCH_MAX)
        .for_each(|one| txn.delete(keys::remotes::of_tier(table::TIER_FREED, remote, &[one.name])));
    Ok(())
}

fn blob_key(entry: TierEntry) -> Vec<u8> {
    keys::blob(Partition(entry.partition as u16), BlobId(entry.blob))
}
