//! The stages of `bixi reclaim`. It runs no jobs itself: it lowers the planner's thresholds, and watches what the scan finds. Pure.
//!
//! First the chunks that exist are released and compacted. Then the chunks which that has written are released too, and all are
//! striped and compressed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use platform::clock::Instant;
use proto::space::ReclaimView;

use super::freeing::FreeingWork;
use crate::server::placement::planner::space::Reclaimed;

/// A run ends when it has not been asked about for this long.
const UNASKED_LIFE: Duration = Duration::from_secs(60);
/// A stage ends when it has had no work for this long. By then the last shards are deleted, and their room is reported.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// A stage is given up when its work has not changed for this long.
const STALLED_AFTER: Duration = Duration::from_secs(180);
/// How long a stage waits for writers to release their chunks. The session of one that has died ends within it.
const RELEASE_WAIT: Duration = Duration::from_secs(45);
/// So many commands can share a run.
const IDS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Reclaim(Option<Run>);

struct Run {
    ids: VecDeque<u64>,
    chunks: Arc<Reclaimed>,
    is_last_stage: bool,
    stage_began: Instant,
    asked: Instant,
    changed: Instant,
    had_work: Instant,
    /// The raw bytes of all chunks at the first count.
    raw_bytes_before: Option<u64>,
    view: ReclaimView,
}

impl Reclaim {
    /// The chunks that the run covers, if there is one.
    pub(crate) fn chunks(&self, now: Instant) -> Option<Arc<Reclaimed>> {
        let run = self.0.as_ref().filter(|run| !run.view.is_done && now < run.asked + UNASKED_LIFE)?;
        Some(Arc::clone(&run.chunks))
    }

    pub(crate) fn knows(&self, id: u64) -> bool {
        self.0.as_ref().is_some_and(|run| run.ids.contains(&id))
    }

    /// Begins anew with all chunks up to `last_chunks`. The commands that wait for an earlier run wait for this one.
    pub(crate) fn begin(&mut self, id: u64, last_chunks: Vec<u64>, now: Instant) {
        let mut ids = self.0.take().map(|run| run.ids).unwrap_or_default();
        ids.push_front(id);
        ids.truncate(IDS_MAX);
        self.0 = Some(Run {
            ids,
            chunks: Arc::new(Reclaimed { compacted: last_chunks.clone(), finished: last_chunks }),
            is_last_stage: false,
            stage_began: now,
            asked: now,
            changed: now,
            had_work: now,
            raw_bytes_before: None,
            view: ReclaimView::default(),
        });
    }

    /// Keeps the present stage from ending, because of work that the scan does not count.
    pub(crate) fn note_progress(&mut self, now: Instant) {
        if let Some(run) = &mut self.0 {
            run.changed = now;
        }
    }

    /// Takes what a pass of the scan that began at `counted` has found. `last_chunks` is called when the next stage begins.
    pub(crate) fn advance<E>(
        &mut self,
        found: Option<(Instant, FreeingWork)>,
        last_chunks: impl FnOnce() -> Result<Vec<u64>, E>,
        now: Instant,
    ) -> Result<ReclaimView, E> {
        let Some(run) = &mut self.0 else { return Ok(ReclaimView::default()) };
        run.asked = now;
        let found = found.filter(|(counted, _)| *counted > run.stage_began && !run.view.is_done);
        let Some((counted, work)) = found else { return Ok(run.view) };
        let unreleased = if counted < run.stage_began + RELEASE_WAIT { work.unreleased } else { 0 };
        let view = ReclaimView {
            is_done: false,
            chunks_left: work.chunks + unreleased,
            bytes_left: work.bytes,
            chunks_without_room: work.chunks_without_room,
            freed_bytes: run.raw_bytes_before.get_or_insert(work.raw_bytes).saturating_sub(work.raw_bytes),
        };
        // A job that fails again and again changes the other figures each time.
        if view.chunks_left + view.chunks_without_room != run.view.chunks_left + run.view.chunks_without_room {
            run.changed = now;
        }
        if view.chunks_left + run.view.chunks_left > 0 {
            run.had_work = now;
        }
        run.view = view;
        let is_settled = counted >= run.changed.max(run.had_work) + SETTLED_AFTER;
        if is_settled || counted >= run.changed + STALLED_AFTER {
            run.view.is_done = run.is_last_stage || view.chunks_left > 0;
            run.chunks = Arc::new(Reclaimed { compacted: run.chunks.compacted.clone(), finished: last_chunks()? });
            run.is_last_stage = true;
            run.stage_began = now;
            run.changed = now;
        }
        Ok(run.view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn step(reclaim: &mut Reclaim, second: u64, work: FreeingWork) -> ReclaimView {
        reclaim.advance(Some((at(second), work)), || Ok::<_, ()>(vec![20]), at(second)).expect("no error")
    }

    #[test]
    fn run_covers_the_chunks_of_its_own_compactions_and_then_ends() {
        let mut reclaim = Reclaim::default();
        reclaim.begin(7, vec![10], at(0));
        let idle = FreeingWork { raw_bytes: 60, ..FreeingWork::default() };
        assert_eq!(step(&mut reclaim, 1, FreeingWork { chunks: 2, raw_bytes: 100, ..idle }).chunks_left, 2);
        let covers_copies = |reclaim: &Reclaim, second| reclaim.chunks(at(second)).map(|chunks| chunks.finishes(20));
        assert!(!step(&mut reclaim, 9, idle).is_done && covers_copies(&reclaim, 9) == Some(false));
        assert!(!step(&mut reclaim, 12, idle).is_done && covers_copies(&reclaim, 12) == Some(true));
        assert_eq!(covers_copies(&reclaim, 72), None, "it is not asked about any more");
        assert_eq!(
            step(&mut reclaim, 15, idle),
            ReclaimView { is_done: true, freed_bytes: 40, ..ReclaimView::default() }
        );
        assert_eq!(covers_copies(&reclaim, 15), None);
    }

    #[test]
    fn run_waits_while_the_blobs_of_a_large_deletion_are_released() {
        let mut reclaim = Reclaim::default();
        reclaim.begin(7, vec![10], at(0));
        let ends = (1..400).find(|second| {
            if *second <= 300 {
                reclaim.note_progress(at(*second));
            }
            step(&mut reclaim, *second, FreeingWork::default()).is_done
        });
        assert_eq!(ends, Some(306));
    }

    #[test]
    fn run_whose_jobs_keep_failing_ends_and_says_what_is_left() {
        let mut reclaim = Reclaim::default();
        reclaim.begin(7, vec![10], at(0));
        let stuck = FreeingWork { chunks: 1, ..FreeingWork::default() };
        let ends =
            (1..400).find(|second| step(&mut reclaim, *second, FreeingWork { bytes: second % 2, ..stuck }).is_done);
        assert_eq!((ends, step(&mut reclaim, 400, stuck).chunks_left), (Some(181), 1));
    }
}
