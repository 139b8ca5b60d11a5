//! Moves queued blobs to a remote, and fetches others back.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::blob::remote::RemotePiece;
use futures_util::future::{LocalBoxFuture, try_join, try_join4};
use futures_util::{StreamExt, TryStreamExt, stream};
use mirror::context::SiteContext;
use platform::fair_budget::{FairBudget, Holder};
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::class;
use proto::outcome::{Progress, Registered};
use proto::question::Question;
use proto::remote::questions::{self, RemoteQuestion, TierEntryPage};
use proto::remote::tiering::{FillBlob, TierChange, TierEntry};
use proto::remote_place::RemotePlace;
use proto::site::change::Nothing;
use tokio::sync::Semaphore;
use types::ids::Partition;

use super::cleaning::Cleaner;
use super::pieces::Pieces;
use super::rounds::Round;
use super::{PAUSE_AFTER_PROBLEM, PERIOD, restoring};
use crate::error::Result;
use crate::lease::Lease;
use crate::remote_metadata::RemoteMetadata;

/// The most pieces of one blob that are transferred at once.
const PIECES_AT_ONCE: usize = 4;
/// The pieces in memory, in MiB for each direction. While it is encrypted, a piece takes twice that.
const MEMORY_MIB: usize = 96;
/// An account that fetches so much takes this many times what it leaves to others.
const FETCH_FACTOR: usize = 3;

struct Mover<'a> {
    site: &'a SiteContext,
    meta: &'a RemoteMetadata,
    pieces: &'a Pieces,
    /// One for each direction, so that a restore does not wait for moves.
    move_memory: Semaphore,
    /// Each account that restores has a share, and so has all that comes back for good.
    fetch_memory: FairBudget,
}

/// A step has succeeded if the transfers have run for this long.
const STEP_TIME: Duration = Duration::from_secs(60);

/// Moves blobs to one remote and back, and deletes there what is no longer needed.
pub(crate) struct Tiering {
    lease: Rc<Lease>,
    /// The transfers run until one of them fails, over many steps.
    running: Option<Transfers>,
}

type Transfers = LocalBoxFuture<'static, Result<Infallible>>;

impl Tiering {
    pub fn new(lease: &Rc<Lease>) -> Tiering {
        Tiering { lease: Rc::clone(lease), running: None }
    }
}

impl Worker for Tiering {
    fn name(&self) -> String {
        "tiering".into()
    }

    fn state(&self) -> String {
        format!("remote {}", self.lease.row().name)
    }

    async fn step(&mut self) -> StepResult {
        let transfers = self.running.get_or_insert_with(|| Box::pin(work(Rc::clone(&self.lease))));
        let Ok(Err(error)) = self.lease.site.clock().timeout(STEP_TIME, transfers).await else { return Ok(Next::Now) };
        self.running = None;
        Err(Problem::new("the transfers have stopped", error, PAUSE_AFTER_PROBLEM))
    }
}

async fn work(lease: Rc<Lease>) -> Result<Infallible> {
    let Lease { site, secrets, meta, times, .. } = &*lease;
    let row = lease.row();
    let pieces =
        Pieces::new(lease.open(&row).await?, secrets.open_data_key(&row.sealed_blob_key).await?, site.cluster());
    let move_memory = Semaphore::new(MEMORY_MIB);
    let fetch_memory = FairBudget::with_factor(MEMORY_MIB / FETCH_FACTOR * (FETCH_FACTOR + 1), FETCH_FACTOR);
    let mover = Mover { site, meta, pieces: &pieces, move_memory, fetch_memory };
    let cleaner = Cleaner::new(site, meta, &pieces);
    let problems: [RefCell<String>; 3] = Default::default();
    let [moves, fetches, restores] = &problems;
    let problem = || problems.iter().map(|problem| problem.borrow().clone()).chain(cleaner.problem()).max();
    mover.give_up_attempts().await?;
    let transfers = try_join4(
        mover.drain(questions::Moves, moves, async |entry| mover.move_blob(entry).await),
        mover.drain(questions::Fetches, fetches, async |entry| mover.fetch_blob(entry).await),
        restoring::run(site.clock(), meta, restores, async |entry| mover.fetch_blob(entry).await),
        mover.maintain(|| problem().unwrap_or_default()),
    );
    let Err(error) = try_join(transfers, cleaner.run(times.inventory)).await;
    Err(error)
}

impl Mover<'_> {
    /// Goes round a queue. A blob that fails stays in it, and holds no other up.
    async fn drain(
        &self,
        queue: impl Question<RemoteQuestion, Answer = TierEntryPage>,
        problem: &RefCell<String>,
        carry: impl AsyncFn(TierEntry) -> Result<()>,
    ) -> Result<Infallible> {
        loop {
            let mut next = Some(Bytes::new());
            let mut round = Round::new(self.site.clock(), problem);
            while let Some(cursor) = next {
                let page = self.meta.page(queue.clone(), cursor).await?;
                round.carry(page.tier_entries, &carry).await?;
                next = page.next;
            }
            let has_failed = round.has_failed;
            if !has_failed {
                problem.take();
            } else if matches!(queue.clone().into(), RemoteQuestion::Moves(_)) {
                self.give_up_attempts().await?;
            }
            self.site.clock().sleep(if has_failed { PAUSE_AFTER_PROBLEM } else { PERIOD }).await;
        }
    }

    /// Abandons all pending attempts to upload blobs to the remote: those of an earlier worker, and those whose command
    /// got no answer. Call it only while no upload is running, because it would abandon that one too.
    async fn give_up_attempts(&self) -> Result<()> {
        while self.meta.change_tier(TierChange::GiveUp(0)).await?.read::<Progress>().has_more {}
        Ok(())
    }

    async fn move_blob(&self, entry: TierEntry) -> Result<()> {
        let name = self.meta.change_tier(TierChange::BeginMove(entry)).await?.read::<Registered>().id;
        if name == 0 {
            return Ok(());
        }
        let place = RemotePlace { name, ..entry.place };
        let put = async |index: u64| {
            let piece = RemotePiece { place, index };
            let blobs = self.site.objects.blobs();
            let _memory = self.move_memory.acquire_many(mib_of(piece)).await;
            let logical = place.start + piece.range().start..place.start + piece.range().end;
            self.pieces.put(piece, blobs.read_blob(partition_of(entry), entry.blob, logical).await?).await
        };
        let sent =
            stream::iter(0..place.piece_count()).map(put).buffer_unordered(PIECES_AT_ONCE).try_collect::<()>().await;
        let Err(error) = async {
            sent?;
            self.meta.change_tier(TierChange::CommitMove(name)).await
        }
        .await
        else {
            return Ok(());
        };
        self.meta.change_tier(TierChange::GiveUp(name)).await?;
        let blob = self.site.objects.blobs().reader().blob(partition_of(entry), entry.blob).await?;
        let is_gone_or_split = blob.and_then(|blob| blob.local_range()) != Some(place.range());
        if is_gone_or_split { Ok(()) } else { Err(error) }
    }

    async fn fetch_blob(&self, entry: TierEntry) -> Result<()> {
        let objects = &self.site.objects;
        let blob = objects.blobs().reader().blob(partition_of(entry), entry.blob).await?;
        // The chunks must not be released before the command is applied.
        let mut body = None;
        let mut _pins = Vec::new();
        if let Some(place) = blob.and_then(|blob| blob.cold_place()).filter(|place| place.remote() == self.meta.remote)
        {
            let class = class::NAMES.get(place.class as usize).copied().unwrap_or("");
            let mut writer = objects.writer_in(partition_of(entry), &objects.cluster().await?, class);
            writer.forbid_inline();
            for piece in (0..place.piece_count()).map(|index| RemotePiece { place, index }) {
                let _memory = self.fetch_memory.take(Holder::Tenant(entry.account), mib_of(piece) as usize).await;
                writer.write(self.pieces.read(piece, piece.range()).await?).await?;
            }
            let (written, pins) = writer.finish().await?;
            (body, _pins) = (Some(written), pins);
        }
        self.meta.change_tier(TierChange::Fill(FillBlob { entry, body })).await.map(drop)
    }

    async fn maintain(&self, problem: impl Fn() -> String) -> Result<Infallible> {
        loop {
            let clock = self.site.clock();
            let began = self.site.clock().now();
            let (tier, _) = self.meta.tier().await?;
            let problem = problem();
            if problem.is_empty() != tier.row.problem.is_empty() {
                self.meta.change_tier(TierChange::NoteProblem(problem)).await?;
            }
            if tier.needs_maintenance {
                self.meta.change_tier(TierChange::Maintain(Nothing {})).await?;
            }
            // If maintenance is left, pause for as long as the last step took, which leaves half of the time to
            // clients.
            clock.sleep(if tier.needs_maintenance { clock.now().saturating_since(began) } else { PERIOD }).await;
        }
    }
}

fn partition_of(entry: TierEntry) -> Partition {
    Partition(entry.partition as u16)
}

fn mib_of(piece: RemotePiece) -> u32 {
    (piece.range().end - piece.range().start).div_ceil(1 << 20) as u32
}
