//! Runs moves of an executor on another reactor, so that their checksums, TLS and erasure coding are not bound to one core.
//!
//! The executor keeps the leases and the memory budget, and alone talks to the leader about them. A runner sends it the progress of
//! each move. The executor's steps never wait for a runner, so one that hangs holds up only its own moves.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use platform::reactor::remote::Remote;
use proto::damage::OnLoss;
use proto::meta::FinishMove;
use proto::rows::{ChunkRow, MoveRow};

use super::pieces::{Pacing, Pieces};
use super::window::Window;
use super::{JobOutcome, StartedJob, execute_move};
use crate::chunk::parity::Parity;
use crate::chunk::shards::Shards;
use crate::meta::MetaClient;

/// Well below the second in which the executor reports to the leader.
const PROGRESS_PERIOD: Duration = Duration::from_millis(250);
/// The windows of all runners add up on one link, which may be slow.
const PIECES_MIN: usize = 1;

/// What moves need on one reactor. Cheap to clone.
#[derive(Clone)]
pub struct Runner {
    meta: MetaClient,
    pacing: Rc<Pacing>,
    parity: Rc<Parity>,
}

impl Runner {
    /// A runner on the reactor of `meta`.
    pub fn start(meta: &MetaClient, shards: Shards) -> Remote<Runner> {
        let pacing = Pacing::new(meta.peers().clone(), shards.in_background(), Window::at_least(PIECES_MIN));
        Remote::new(meta.platform(), Runner { meta: meta.clone(), pacing: Rc::new(pacing), parity: Rc::default() })
    }
}

/// The runners of an executor.
pub(super) struct Runners(Vec<Remote<Runner>>);

impl Runners {
    pub(super) fn new(runners: Vec<Remote<Runner>>) -> Runners {
        Runners(runners)
    }

    pub(super) fn get(&self, index: usize) -> Remote<Runner> {
        self.0[index].clone()
    }

    /// Where the next move runs, given where each of the `running` jobs does. None is the executor's own reactor.
    pub(super) fn least_busy(&self, running: impl Iterator<Item = Option<usize>> + Clone) -> Option<usize> {
        least_busy(self.0.len(), &running)
    }

    pub(super) fn set_repair_share(&self, share: Option<u32>) {
        for runner in &self.0 {
            runner.send(move |runner| runner.pacing.repair_share.set(share));
        }
    }
}

/// Carries out the move of `job` on the reactor of `runner`, and keeps the job's progress up to date.
pub(super) async fn execute_on(
    runner: &Remote<Runner>,
    job: &Rc<StartedJob>,
    row: &ChunkRow,
    pending: &MoveRow,
    on_loss: OnLoss,
) -> JobOutcome {
    let Pieces { chunk, rank, frees_room, hurries_from, .. } = job.pieces;
    let aborted = FinishMove { chunk: chunk.0, id: pending.id, ..FinishMove::default() };
    let platform = job.pieces.platform();
    let started = Remote::new(platform, Rc::clone(job));
    let row = row.clone();
    let pending = pending.clone();
    let run = async move |Runner { meta, pacing, parity }: Runner| {
        let pieces = Pieces {
            pacing,
            chunk,
            rank,
            frees_room,
            hurries_from,
            steps: Cell::default(),
            yields_to_clients: Cell::default(),
        };
        let mut moving = pin!(execute_move(&meta, &pieces, &parity, &row, &pending, on_loss));
        loop {
            let ended = meta.platform().clock().timeout(PROGRESS_PERIOD, moving.as_mut()).await;
            send_progress(&pieces, &started);
            if let Ok(outcome) = ended {
                return outcome;
            }
        }
    };
    runner.call(platform, run).await.unwrap_or(JobOutcome::Move(aborted))
}

fn send_progress(pieces: &Pieces, job: &Remote<Rc<StartedJob>>) {
    let steps = pieces.steps.get();
    let yields_to_clients = pieces.yields_to_clients.get();
    let has_paused = pieces.pacing.has_paused.take();
    job.send(move |job| {
        job.pieces.steps.set(steps);
        job.pieces.yields_to_clients.set(yields_to_clients);
        job.pieces.pacing.has_paused.update(|earlier| earlier || has_paused);
    });
}

fn least_busy(runner_count: usize, running: &(impl Iterator<Item = Option<usize>> + Clone)) -> Option<usize> {
    let places = std::iter::once(None).chain((0..runner_count).map(Some));
    places.min_by_key(|place| running.clone().filter(|other| other == place).count()).flatten()
}

#[cfg(test)]
mod tests {
    use super::least_busy;

    #[test]
    fn move_goes_to_the_reactor_with_the_fewest_jobs() {
        let next = |runner_count, running: &[Option<usize>]| least_busy(runner_count, &running.iter().copied());
        assert_eq!(next(0, &[None, None]), None);
        assert_eq!(next(2, &[]), None);
        assert_eq!(next(2, &[None]), Some(0));
        assert_eq!(next(2, &[None, Some(0), None]), Some(1));
        assert_eq!(next(2, &[Some(0), Some(1)]), None);
    }
}
