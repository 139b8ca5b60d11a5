//! Take-over: how a process becomes the owner of a volume.
//!
//! The epoch rises in Raft, so nothing that an older owner asks for is applied any more; then every chunk
//! of the journal that is open is sealed, so nothing that it appends is acknowledged any more; then the
//! index is read back and the records behind it are carried out in their order. A record that was
//! appended twice (its first chunk failed) has one sequence number and the same bytes in both places.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::try_join_all;
use platform::clock::Instant;
use platform::injected::InjectedBug;
use proto::journal::record_kind;
use proto::meta::{Body, ChunkEntry, refusal};
use proto::query::{Ask, AskChunks};
use proto::rows::ChunkState;
use proto::volume::{AttachVolume, PageRow, SnapshotRow, VolumeRow};
use types::ids::ChunkId;

use super::admin::{chunks, named, snapshot_numbered, snapshots, told};
use super::device::{Found, LEASE_OVER, Volume, VolumeError, carry_out};
use super::encrypted::{Cipher, cipher_of};
use super::index::{Index, Moment};
use super::journal::{Ended, Journal, Orders, partition_of};
use super::pace::Pace;
use super::records::{Lying, Records};
use super::snapshots::{read_root, ready};
use crate::chunk::reader::{ChunkReader, SealedChunk};
use crate::chunk::shards::Shards;
use crate::meta::{MetaClient, MetaError};

/// How long the chunks of an older owner are tried to be sealed.
const SEAL_PATIENCE: Duration = Duration::from_secs(60);
/// How long a silent owner is waited for before the volume is busy.
const OWNER_PATIENCE: Duration = Duration::from_secs(4);
/// Pages read at once.
const PAGES_AT_ONCE: usize = 32;
/// Chunks sealed at once: a shard that does not answer costs the same time for all of them.
const SEALS_AT_ONCE: usize = 128;

/// What an owner of a volume is known by. Names are given to other volumes, and each counts epochs of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tenure {
    /// The volume's number.
    pub volume: u64,
    /// Rises with every owner.
    pub epoch: u64,
}

/// How a volume is wanted.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    /// Names this process: if it owned the volume before, that was before it was started anew.
    pub owner: &'a str,
    /// Also from an owner that lives.
    pub force: bool,
    /// Only if nobody has had it since that owner.
    pub since: Option<Tenure>,
    /// Only to keep it in order, and only if it was given up: whoever wants the volume takes it away.
    pub for_maintenance: bool,
    /// How the volume is looked after.
    pub pace: Pace,
}

impl Volume {
    /// Takes a volume over. `owner` names this process: if it owned the volume before, that was before it
    /// was started anew. With `force` also from an owner that lives. With `since` only if nobody has had it since
    /// that owner, and the name is still the same volume's.
    ///
    /// # Errors
    /// There is none, its owner lives, its chunks cannot be sealed or read.
    #[boxed(?Send)]
    pub async fn attach(
        meta: &MetaClient,
        shards: &Shards,
        reader: &ChunkReader,
        name: &str,
        owner: &str,
        force: bool,
        since: Option<Tenure>,
    ) -> Result<Volume, VolumeError> {
        let claim = Claim { owner, force, since, for_maintenance: false, pace: Pace::default() };
        Volume::attach_as(meta, shards, reader, name, claim).await
    }

    /// Takes over a volume that nobody has, for a moment.
    ///
    /// # Errors
    /// `Busy` if somebody has it, this process too.
    pub(super) async fn attach_idle(
        meta: &MetaClient,
        shards: &Shards,
        reader: &ChunkReader,
        name: &str,
        owner: &str,
    ) -> Result<Volume, VolumeError> {
        if meta.owned().has(named(meta, name).await?.id) {
            return Err(VolumeError::Busy(format!("volume {name} is attached here")));
        }
        Volume::attach(meta, shards, reader, name, owner, false, None).await
    }

    /// Takes a volume over, see [`Volume::attach`].
    ///
    /// # Errors
    /// There is none, its owner lives, its chunks cannot be sealed or read.
    pub async fn attach_as(
        meta: &MetaClient,
        shards: &Shards,
        reader: &ChunkReader,
        name: &str,
        claim: Claim<'_>,
    ) -> Result<Volume, VolumeError> {
        let taken = become_owner(meta, name, &claim).await?;
        let (id, epoch) = (taken.0.id, taken.0.epoch);
        match Box::pin(recover(meta, shards, reader, claim, taken)).await {
            Err(VolumeError::Damaged(text)) => {
                // Whoever took it over meanwhile may have given back what is read here.
                let now = named(meta, name).await?;
                if (now.id, now.epoch) == (id, epoch) {
                    return Err(VolumeError::Damaged(text));
                }
                meta.platform().cover("volume is taken over while it is attached");
                Err(VolumeError::Fenced(format!("volume {name} was attached by {} meanwhile", now.owner)))
            }
            other => other,
        }
    }
}

/// Reads what the volume holds and begins to serve it. What `become_owner` answered is `taken`.
async fn recover(
    meta: &MetaClient,
    shards: &Shards,
    reader: &ChunkReader,
    claim: Claim<'_>,
    taken: (VolumeRow, VolumeRow, Instant, Option<Cipher>),
) -> Result<Volume, VolumeError> {
    let Claim { owner, pace, .. } = claim;
    let (row, before, since, cipher) = taken;
    let name = &row.name;
    let clock = meta.platform().clock().clone();
    let orders: Orders = Rc::default();
    let ended: Ended = Rc::default();
    if !row.is_maintained {
        meta.owned().note(row.id, &ended);
    }
    let mut all = chunks(meta, row.id).await?;
    // Only snapshots need those.
    all.retain(|chunk| chunk.row.dropped == 0);
    orders.borrow_mut().extend(all.iter().map(|chunk| (chunk.chunk, chunk.row.order)));
    let later: Vec<u64> =
        all.iter().filter(|chunk| chunk.row.order >= row.from_order).map(|chunk| chunk.chunk).collect();
    let sealed = seal_all(meta, &later).await?;
    let sealed_at = clock.now();
    let ends: BTreeMap<u64, SealedChunk> =
        sealed.iter().map(|entry| (entry.chunk, SealedChunk::of(&entry.row))).collect();
    reader.learn(sealed);
    meta.platform().cover("volume journal is sealed");
    let mut index = match row.base_to_read() {
        Some(base) => {
            let gone = || VolumeError::Damaged(format!("{}, of which it was cloned, is gone", base.name));
            let snapshot = snapshot_numbered(meta, base.volume, base.snapshot).await?.ok_or_else(gone)?;
            let snapshot = ready(meta, shards, reader, owner, base.volume, snapshot).await?;
            read_root(reader, &snapshot.root).await?
        }
        None => read_root(reader, &row.root).await?,
    };
    let unsaved: Vec<SnapshotRow> =
        snapshots(meta, row.id).await?.into_iter().filter(|snapshot| !snapshot.ready).collect();
    let sequence = replay(reader, &row, &later, &ends, &mut index, &unsaved).await?;
    // Whatever comes goes to chunks that this owner takes.
    let order = row.next_order;
    // Reads of an owner that cannot know yet end with its lease.
    // One of the same name may have died before it had waited for another; who had that epoch itself knows.
    // Somebody may have had it in between, who took it after it was looked up here.
    // Who only keeps it in order reads nothing for anybody, and has it from somebody who gave it up.
    let was_read = before.session != 0 && !before.is_maintained || row.epoch != before.epoch + 1;
    let was_other = was_read && claim.since.is_none() && !claim.for_maintenance;
    let waited = clock.now().saturating_since(sealed_at);
    if was_other && waited < LEASE_OVER {
        clock.sleep(LEASE_OVER - waited).await;
    }
    let journal = Journal::new(meta, shards, reader, &row, Rc::clone(&orders), Rc::clone(&ended), pace.chunk_len);
    let found = Found { since, index, sequence, order, cipher };
    let volume = Volume::new(meta.clone(), reader.clone(), journal, &row, orders, ended, found, pace);
    tracing::info!(volume = name, epoch = row.epoch, chunks = all.len(), sequence, "volume is attached");
    if !claim.for_maintenance {
        meta.platform().tasks().spawn(Volume::tend(Rc::downgrade(&volume.0))).detach();
    }
    meta.platform().tasks().spawn(Volume::watch(Rc::downgrade(&volume.0))).detach();
    Ok(volume)
}

/// Answers the volume's row now, and before, and when it was asked for, and what encrypts it: who has no key for
/// a volume does not take it from anybody.
async fn become_owner(
    meta: &MetaClient,
    name: &str,
    claim: &Claim<'_>,
) -> Result<(VolumeRow, VolumeRow, Instant, Option<Cipher>), VolumeError> {
    let Claim { owner, force, since, for_maintenance, .. } = *claim;
    let clock = meta.platform().clock();
    let deadline = if for_maintenance { clock.now() } else { clock.now() + OWNER_PATIENCE };
    loop {
        let before = named(meta, name).await?;
        if let Some(since) = since
            && since != (Tenure { volume: before.id, epoch: before.epoch })
        {
            let is_same = before.id == since.volume;
            let by =
                if is_same { format!("was attached by {} since", before.owner) } else { "is another one now".into() };
            return Err(VolumeError::Fenced(format!("volume {name} {by}")));
        }
        let cipher = cipher_of(meta, &before).await?;
        let take_over = force || before.owner == owner;
        let asked = clock.now();
        let (only_epoch, only_volume) = since.map_or((0, 0), |since| (since.epoch, since.volume));
        let body = AttachVolume {
            name: name.into(),
            owner: owner.into(),
            take_over,
            only_epoch,
            only_volume,
            for_maintenance,
        };
        match meta.command(partition_of(before.id), Body::AttachVolume(body)).await {
            Ok(outcome) => {
                let row = outcome.volume.ok_or_else(|| VolumeError::Damaged("attached to nothing".into()))?;
                // Another one of the name may have come meanwhile.
                let is_same = row.encryption == before.encryption;
                let cipher = if is_same { cipher } else { cipher_of(meta, &row).await? };
                return Ok((row, before, asked, cipher));
            }
            // Its owner may be dead: the leader knows after some seconds.
            Err(MetaError::Refused { code: refusal::VOLUME_BUSY | refusal::OTHER_BODY, text, .. }) => {
                if clock.now() >= deadline {
                    return Err(VolumeError::Busy(text));
                }
                clock.sleep(Duration::from_millis(250)).await;
            }
            Err(MetaError::SessionEnded) if clock.now() < deadline => {}
            Err(error) => return Err(told(error)),
        }
    }
}

/// Seals the chunks that are open and answers all as they are.
async fn seal_all(meta: &MetaClient, wanted: &[u64]) -> Result<Vec<ChunkEntry>, VolumeError> {
    let mut all = Vec::new();
    for some in wanted.chunks(SEALS_AT_ONCE) {
        let view = meta.query(Ask::Chunks(AskChunks { chunks: some.to_vec() })).await.map_err(told)?;
        all.extend(try_join_all(view.chunks.into_iter().map(|entry| seal(meta, entry))).await?);
    }
    Ok(all)
}

async fn seal(meta: &MetaClient, entry: ChunkEntry) -> Result<ChunkEntry, VolumeError> {
    if entry.row.state() != ChunkState::Open && entry.row.released {
        return Ok(entry);
    }
    let clock = meta.platform().clock();
    let deadline = clock.now() + SEAL_PATIENCE;
    loop {
        match meta.seal(entry.chunk, true).await {
            Ok(sealed) => return Ok(sealed),
            Err(error) if clock.now() >= deadline => {
                let chunk = ChunkId(entry.chunk);
                return Err(VolumeError::Unavailable(format!(
                    "chunk {chunk} of the journal cannot be sealed: {error}"
                )));
            }
            Err(_) => clock.sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Carries out the records behind the index, and freezes it at the moments of snapshots. Answers the last
/// sequence number.
async fn replay(
    reader: &ChunkReader,
    row: &VolumeRow,
    wanted: &[u64],
    sealed: &BTreeMap<u64, SealedChunk>,
    index: &mut Index,
    snapshots: &[SnapshotRow],
) -> Result<u64, VolumeError> {
    let mut records: BTreeMap<u64, (u64, Lying)> = BTreeMap::new();
    for chunk in wanted {
        let Some(sealed) = sealed.get(chunk).copied() else { continue };
        let mut lying = Records::new(reader, *chunk, sealed, row.id);
        while let Some(record) = lying.next().await? {
            if sealed.stripe > 1 && record.head.kind == record_kind::MOVED && record.head.sequence == 0 {
                // There is nothing else in it.
                break;
            }
            if record.head.kind != record_kind::INDEX && record.head.sequence > row.sequence {
                records.insert(record.head.sequence, (*chunk, record));
            }
        }
    }
    let mut absent: BTreeMap<u64, PageRow> = BTreeMap::new();
    for (_, record) in records.values() {
        for entry in &record.entries {
            absent.extend(index.absent(entry.start, entry.len.into()).into_iter().map(|row| (row.page, row)));
        }
    }
    let absent: Vec<PageRow> = absent.into_values().collect();
    for some in absent.chunks(PAGES_AT_ONCE) {
        let pages = try_join_all(some.iter().map(|row| async move {
            let bytes = reader.read_once(ChunkId(row.chunk), row.offset.into(), row.len.max(1).into()).await;
            let bytes = bytes.map_err(|error| VolumeError::Unavailable(error.to_string()))?;
            proto::decode(&bytes).map_err(|error| VolumeError::Damaged(error.to_string()))
        }));
        for (row, page) in some.iter().zip(pages.await?) {
            index.install(row, &page).map_err(|error| VolumeError::Damaged(error.to_string()))?;
        }
    }
    let mut sequence = row.sequence;
    let mut moments: Vec<u64> = snapshots.iter().map(|snapshot| snapshot.sequence).collect();
    moments.dedup();
    let mut moments = moments.into_iter().peekable();
    let freeze = |index: &mut Index, sequence| index.freeze(Moment { sequence, from_order: row.from_order });
    let mut records: Vec<(u64, (u64, Lying))> = records.into_iter().collect();
    if reader.platform().injected(InjectedBug::VolumeReplayDisorder) {
        records.sort_by_key(|(number, (chunk, _))| {
            (std::cmp::Reverse(wanted.iter().position(|one| one == chunk)), *number)
        });
    }
    for (number, (chunk, record)) in records {
        if reader.platform().injected(InjectedBug::VolumeFreezeLate) {
            carry_out(index, &record.entries, record.head.moved_from, chunk, record.data_at);
            sequence = number;
            continue;
        }
        while let Some(moment) = moments.next_if(|moment| *moment < number) {
            freeze(index, moment);
            reader.platform().cover("volume replay goes on behind a snapshot");
        }
        carry_out(index, &record.entries, record.head.moved_from, chunk, record.data_at);
        sequence = number;
    }
    for moment in moments {
        freeze(index, moment);
        sequence = sequence.max(moment);
    }
    Ok(sequence)
}
