//! Moves queued blobs to a remote, fetches others back, and deletes what no blob needs there.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::blob::remote::RemotePiece;
use crypto::data_key::DataKey;
use futures_util::future::try_join4;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::class;
use proto::outcome::{Outcome, Progress, Registered};
use proto::remote::change::RemoteChange;
use proto::remote::query::RemoteQuestion;
use proto::remote::tiering::{BATCH_MAX, ChangeTier, FillBlob, FreedName, FreedNames, TierChange, TierEntry, TierView};
use proto::remote_place::RemotePlace;
use proto::site::change::Nothing;
use tokio::sync::Semaphore;
use types::ids::Partition;

use super::pieces::Pieces;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::remote::store::Remote;
use crate::remote_metadata::RemoteMetadata;

const PERIOD: Duration = Duration::from_secs(1);
const PAUSE_AFTER_PROBLEM: Duration = Duration::from_secs(5);
const BLOBS_AT_ONCE: usize = 16;
/// Of one blob.
const PIECES_AT_ONCE: usize = 4;
/// The pieces in memory, in MiB for each direction. While it is encrypted, a piece takes twice that.
const MEMORY_MIB: usize = 96;

struct Mover<'a> {
    site: &'a SiteContext,
    meta: &'a RemoteMetadata,
    pieces: Pieces,
    /// For moves and for fetches, so that a restore does not wait for moves.
    memory: [Semaphore; 2],
    /// The same: why a blob of the last round has stayed in its queue.
    problems: [RefCell<String>; 2],
}

/// Runs until it is dropped. The remote is listed once in `inventory_period`, for what late requests have left.
pub(crate) async fn run(
    site: Rc<SiteContext>,
    meta: RemoteMetadata,
    store: Rc<Remote>,
    key: DataKey,
    inventory_period: Duration,
) {
    loop {
        let Err(error) = Box::pin(work(&site, &meta, &store, &key, inventory_period)).await;
        tracing::debug!(remote = store.name, %error, "tiering begins anew");
        site.clock().sleep(PAUSE_AFTER_PROBLEM).await;
    }
}

async fn work(
    site: &SiteContext,
    meta: &RemoteMetadata,
    store: &Rc<Remote>,
    key: &DataKey,
    inventory_period: Duration,
) -> Result<Infallible> {
    let pieces = Pieces::new(Rc::clone(store), key.clone(), site.cluster());
    let mover = Mover {
        site,
        meta,
        pieces,
        memory: [(); 2].map(|()| Semaphore::new(MEMORY_MIB)),
        problems: Default::default(),
    };
    mover.give_up_attempts().await?;
    let moves = mover.drain(RemoteQuestion::Moves(Nothing {}), 0, async |entry| mover.move_blob(entry).await);
    let fetches = mover.drain(RemoteQuestion::Fetches(Nothing {}), 1, async |entry| mover.fetch_blob(entry).await);
    Ok(try_join4(moves, fetches, mover.maintain(), mover.clean(inventory_period)).await?.0)
}

/// With the cluster clock.
async fn view(meta: &RemoteMetadata) -> Result<(TierView, u64)> {
    let view = *meta.ask(RemoteQuestion::Tier(Nothing {})).await?;
    Ok((view.tier.ok_or(SiteError::Outdated)?, view.clock_ms))
}

impl Mover<'_> {
    /// Goes round a queue. A blob that fails stays in it, and holds no other up.
    async fn drain(
        &self,
        queue: RemoteQuestion,
        side: usize,
        carry: impl AsyncFn(TierEntry) -> Result<()>,
    ) -> Result<Infallible> {
        loop {
            let (mut next, mut has_failed) = (Some(Bytes::new()), false);
            let mut failures_in_a_row = 0;
            while let Some(cursor) = next {
                let page = *self.meta.page(queue.clone(), cursor).await?;
                let mut results =
                    stream::iter(page.tier_entries).map(|entry| carry(entry)).buffer_unordered(BLOBS_AT_ONCE);
                while let Some(result) = results.next().await {
                    failures_in_a_row = if result.is_ok() { 0 } else { failures_in_a_row + 1 };
                    match result {
                        Ok(()) => {}
                        Err(error @ SiteError::Outdated) => return Err(error),
                        Err(error) => (has_failed, *self.problems[side].borrow_mut()) = (true, error.to_string()),
                    }
                    // Each failed move leaves a name to delete.
                    if failures_in_a_row > BLOBS_AT_ONCE {
                        self.site.clock().sleep(PAUSE_AFTER_PROBLEM).await;
                    }
                }
                next = page.next;
            }
            if !has_failed {
                self.problems[side].take();
            } else if matches!(queue, RemoteQuestion::Moves(_)) {
                self.give_up_attempts().await?;
            }
            self.site.clock().sleep(if has_failed { PAUSE_AFTER_PROBLEM } else { PERIOD }).await;
        }
    }

    /// Those of an earlier worker, or whose command got no answer. None may be under way.
    async fn give_up_attempts(&self) -> Result<()> {
        while self.change(TierChange::GiveUp(0)).await?.read::<Progress>().has_more {}
        Ok(())
    }

    async fn move_blob(&self, entry: TierEntry) -> Result<()> {
        let name = self.change(TierChange::BeginMove(entry)).await?.read::<Registered>().id;
        if name == 0 {
            return Ok(());
        }
        let place = RemotePlace { name, ..entry.place };
        let put = async |index: u64| {
            let (piece, blobs) = (RemotePiece { place, index }, self.site.objects.blobs());
            let _memory = self.memory[0].acquire_many(mib_of(piece)).await;
            self.pieces.put(piece, blobs.read_blob(partition_of(entry), entry.blob, piece.range()).await?).await
        };
        let sent =
            stream::iter(0..place.piece_count()).map(put).buffer_unordered(PIECES_AT_ONCE).try_collect::<()>().await;
        let Err(error) = async {
            sent?;
            self.change(TierChange::CommitMove(name)).await
        }
        .await
        else {
            return Ok(());
        };
        self.change(TierChange::GiveUp(name)).await?;
        let is_gone = self.site.objects.blobs().reader().blob(partition_of(entry), entry.blob).await?.is_none();
        if is_gone { Ok(()) } else { Err(error) }
    }

    async fn fetch_blob(&self, entry: TierEntry) -> Result<()> {
        let objects = &self.site.objects;
        let blob = objects.blobs().reader().blob(partition_of(entry), entry.blob).await?;
        // The chunks must not be released before the command is applied.
        let (mut body, mut _pins) = (None, Vec::new());
        if let Some(place) = blob
            .filter(|blob| blob.extents.is_empty())
            .and_then(|blob| blob.remote)
            .filter(|place| place.remote == self.meta.remote)
        {
            let class = class::NAMES.get(place.class as usize).copied().unwrap_or("");
            let mut writer = objects.writer_in(partition_of(entry), &objects.cluster().await?, class);
            writer.forbid_inline();
            for piece in (0..place.piece_count()).map(|index| RemotePiece { place, index }) {
                let _memory = self.memory[1].acquire_many(mib_of(piece)).await;
                writer.write(self.pieces.read(place, piece.range()).await?).await?;
            }
            let (written, pins) = writer.finish().await?;
            (body, _pins) = (Some(written), pins);
        }
        self.change(TierChange::Fill(FillBlob { entry, body })).await.map(drop)
    }

    async fn maintain(&self) -> Result<Infallible> {
        loop {
            let (clock, began) = (self.site.clock(), self.site.clock().now());
            let (tier, _) = view(self.meta).await?;
            let problem = self.problems.iter().map(|problem| problem.borrow().clone()).max().unwrap_or_default();
            if problem.is_empty() != tier.row.problem.is_empty() {
                self.change(TierChange::NoteProblem(problem)).await?;
            }
            if tier.needs_maintenance {
                self.change(TierChange::Maintain(Nothing {})).await?;
            }
            // Half of the time is left to clients.
            clock.sleep(if tier.needs_maintenance { clock.now().saturating_since(began) } else { PERIOD }).await;
        }
    }

    /// A remote that is down holds this up, but not the other loops.
    async fn clean(&self, inventory_period: Duration) -> Result<Infallible> {
        loop {
            match self.clean_once(inventory_period).await {
                Ok(true) => {}
                Ok(false) => self.site.clock().sleep(PERIOD).await,
                Err(error @ SiteError::Outdated) => return Err(error),
                Err(error) => {
                    tracing::debug!(remote = self.pieces.store.name, %error, "freed blobs stay in the remote for now");
                    self.site.clock().sleep(PAUSE_AFTER_PROBLEM).await;
                }
            }
        }
    }

    /// Returns whether it has deleted something.
    async fn clean_once(&self, inventory_period: Duration) -> Result<bool> {
        let (tier, clock_ms) = view(self.meta).await?;
        let is_over = tier.is_empty && tier.classes.is_empty();
        if is_over || clock_ms >= tier.row.inventory_clock_ms + inventory_period.as_millis() as u64 {
            let free = async |listed: Vec<FreedName>| {
                for names in listed.chunks(BATCH_MAX) {
                    self.change(TierChange::FreeUnknown(FreedNames { names: names.to_vec() })).await?;
                }
                Ok(())
            };
            self.pieces.list(free).await?;
            self.change(TierChange::NoteInventory(Nothing {})).await?;
        }
        let mut names = self.meta.ask(RemoteQuestion::Freed(Nothing {})).await?.freed;
        names.truncate(BATCH_MAX);
        if names.is_empty() {
            return if is_over { self.change(TierChange::End(Nothing {})).await.map(|_| false) } else { Ok(false) };
        }
        stream::iter(&names)
            .map(|name| self.pieces.delete(*name))
            .buffer_unordered(BLOBS_AT_ONCE)
            .try_collect::<()>()
            .await?;
        self.change(TierChange::NoteDeleted(FreedNames { names })).await.map(|_| true)
    }

    async fn change(&self, change: TierChange) -> Result<Box<Outcome>> {
        self.meta.change(RemoteChange::Tier(ChangeTier { change: Some(change) })).await
    }
}

fn partition_of(entry: TierEntry) -> Partition {
    Partition(entry.partition as u16)
}

fn mib_of(piece: RemotePiece) -> u32 {
    (piece.range().end - piece.range().start).div_ceil(1 << 20) as u32
}
