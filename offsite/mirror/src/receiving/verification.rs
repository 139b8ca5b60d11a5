//! Compares what a standby holds with what the primary does, at a snapshot that both keep meanwhile. Each reads all its bytes.

use std::collections::VecDeque;
use std::time::Duration;

use client::volume::StoredBytes;
use futures_util::future::try_join;
use proto::site::change::{SiteChange, Verify};
use proto::site::link::{ContentHash, HashPage, HashRequest, PeerQuestion};
use proto::site::rows::{DatasetKind, DatasetRow, Position, SnapshotName, Verification};
use types::ids::DatasetId;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Link;
use crate::reading::{bytes, hashes};

/// Differences that are listed. The others are counted.
const LISTED_MAX: usize = 100;
const SAVE_PERIOD: Duration = Duration::from_secs(5);

/// Runs the verification that is due, or goes on with it.
pub(crate) async fn run(context: &SiteContext, link: &Link, id: DatasetId) -> Result<()> {
    let dataset = context.meta.dataset(id).await?;
    let row = &dataset.view.row;
    let mut state = dataset.view.row.verification.clone();
    if state.snapshot == 0 {
        let Verification { asked_ms, wants_repair, ended_ms, ended_count, .. } = state;
        state = Verification {
            asked_ms,
            wants_repair,
            ended_ms,
            ended_count,
            snapshot: row.newest,
            ..Verification::default()
        };
        save(context, id, &state).await?;
    }
    let name = dataset.snapshot_at(state.snapshot).ok_or(SiteError::Outdated)?.name;
    let volume = match row.kind() {
        DatasetKind::Volume => Some(bytes::open_volume(context, row.volume(), state.snapshot).await?),
        _ => None,
    };
    match (Comparison { context, link, row, name, volume }).run(&mut state).await {
        Ok(()) => {
            state.ended_ms = context.clock().unix_ms().max(state.asked_ms);
            state.ended_count += 1;
            state.is_repairing = state.wants_repair && state.difference_count > 0;
        }
        // The snapshot is gone, so the verification starts again at the newest one.
        Err(SiteError::SnapshotGone) => {}
        Err(error) => return Err(error),
    }
    save(context, id, &Verification { snapshot: 0, ..state }).await
}

async fn save(context: &SiteContext, dataset: DatasetId, state: &Verification) -> Result<()> {
    context
        .meta
        .change(SiteChange::Verify(Verify { dataset: dataset.0, wants_repair: false, progress: Some(state.clone()) }))
        .await
        .map(drop)
}

struct Comparison<'a> {
    context: &'a SiteContext,
    link: &'a Link,
    row: &'a DatasetRow,
    name: SnapshotName,
    volume: Option<StoredBytes>,
}

impl Comparison<'_> {
    async fn run(&self, state: &mut Verification) -> Result<()> {
        let clock = self.context.clock();
        let snapshot = state.snapshot;
        let [mut own, mut theirs] =
            [(); 2].map(|()| HashQueue { hashes: VecDeque::new(), next: Some(state.position.clone()) });
        let mut saved = clock.now();
        loop {
            try_join(
                own.refill(async |from| self.own(snapshot, from).await),
                theirs.refill(async |from| self.theirs(from).await),
            )
            .await?;
            compare(&mut own, &mut theirs, state);
            let Some(position) = own.position().into_iter().chain(theirs.position()).min() else { return Ok(()) };
            if clock.now() >= saved + SAVE_PERIOD {
                (state.position, saved) = (position.clone(), clock.now());
                save(self.context, self.row.id(), state).await?;
            }
        }
    }

    async fn own(&self, snapshot: u64, from: Position) -> Result<HashPage> {
        match &self.volume {
            Some(volume) => hashes::of_volume(volume, from.offset).await,
            None => hashes::of_bucket(self.context, self.row, snapshot, &from).await,
        }
    }

    async fn theirs(&self, from: Position) -> Result<HashPage> {
        let request = HashRequest { dataset: self.row.id, snapshot: self.name, from: from.clone() };
        let page = self.link.ask(PeerQuestion::Hashes(request)).await?.hashes;
        page.filter(|page| page.next.as_ref().is_none_or(|next| *next > from)).ok_or_else(SiteError::malformed_answer)
    }
}

/// The hashes of one site that are not compared yet.
struct HashQueue {
    hashes: VecDeque<ContentHash>,
    next: Option<Position>,
}

impl HashQueue {
    async fn refill(&mut self, read: impl AsyncFnOnce(Position) -> Result<HashPage>) -> Result<()> {
        if let Some(from) = self.next.take_if(|_| self.hashes.is_empty()) {
            let page = read(from).await?;
            (self.hashes, self.next) = (page.hashes.into(), page.next);
        }
        Ok(())
    }

    /// The position of the next hash, before which nothing is left to compare; `None` when all hashes are consumed.
    fn position(&self) -> Option<&Position> {
        self.hashes.front().map(|hash| &hash.position).or(self.next.as_ref())
    }
}

/// Compares as far as both are known.
fn compare(own: &mut HashQueue, theirs: &mut HashQueue, state: &mut Verification) {
    loop {
        let Some(first) = own.position().into_iter().chain(theirs.position()).min().cloned() else { return };
        if [&*own, &*theirs].iter().any(|queue| queue.hashes.is_empty() && queue.position() == Some(&first)) {
            return;
        }
        let [here, there] =
            [&mut *own, &mut *theirs].map(|queue| queue.hashes.pop_front_if(|hash| hash.position == first));
        state.compared_bytes += here.as_ref().map_or(0, |hash| hash.len);
        let is_equal = here.zip(there).is_some_and(|(here, there)| !here.hash.is_empty() && here.hash == there.hash);
        let is_counted = !first.key.is_empty() && state.differences.last().is_some_and(|last| last.key == first.key);
        if !is_equal && !is_counted {
            state.difference_count += 1;
            state.differences.extend((state.differences.len() < LISTED_MAX).then_some(first));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ContentHash, HashQueue, Position, Verification, compare};

    fn queue(hashes: &[(u64, &'static str)], next: Option<u64>) -> HashQueue {
        let at = |offset| Position { offset, ..Position::default() };
        let hashes =
            hashes.iter().map(|(offset, hash)| ContentHash { position: at(*offset), hash: (*hash).into(), len: 1 });
        HashQueue { hashes: hashes.collect(), next: next.map(at) }
    }

    #[test]
    fn other_missing_surplus_and_unreadable_blocks_differ_and_unknown_ones_wait() {
        let mut own = queue(&[(1, "a"), (2, "b"), (4, "d"), (5, ""), (7, "g")], None);
        let mut theirs = queue(&[(1, "a"), (2, "x"), (3, "c"), (5, "")], Some(6));
        let mut state = Verification::default();
        compare(&mut own, &mut theirs, &mut state);
        assert_eq!(state.differences.iter().map(|position| position.offset).collect::<Vec<_>>(), [2, 3, 4, 5]);
        assert_eq!((state.difference_count, own.hashes.len()), (4, 1));
    }
}
