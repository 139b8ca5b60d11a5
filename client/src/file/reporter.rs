//! The worker that keeps a mount's row current: which orphans it has open, and that it has flushed for a snapshot.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::tree::change::{Change, Report};
use proto::tree::errno::Errno;
use proto::tree::query::{AskInode, AskOrphans, Poll, Question};
use proto::tree::rows::MountRow;

use super::context::Context;
use super::open_files::OpenFiles;
use super::read_ahead::ReadAhead;
use super::space;
use crate::trees::Result;

const PERIOD: Duration = Duration::from_millis(500);
/// Orphans are reported this many polls late, so that an open still succeeds if the name went just after its lookup.
const POLLS_BEHIND: usize = 2;
/// The pool's free space is asked for in every this many rounds.
const SPACE_ROUNDS: u64 = 4;

pub(super) struct Reporter {
    context: Rc<Context>,
    files: Rc<OpenFiles>,
    read_ahead: Rc<ReadAhead>,
    polls: VecDeque<Poll>,
    /// The session and its row, as last committed.
    reported: (u64, MountRow),
    round_count: u64,
}

impl Reporter {
    pub fn new(context: Rc<Context>, files: Rc<OpenFiles>, read_ahead: Rc<ReadAhead>) -> Reporter {
        let polls = VecDeque::from(vec![Poll::default(); POLLS_BEHIND]);
        Reporter { context, files, read_ahead, polls, reported: Default::default(), round_count: 0 }
    }

    /// Polls and reports once. The first round of a session registers the mount.
    pub async fn round(&mut self) -> Result<()> {
        let context = &self.context;
        let tree = &self.context.tree;
        let session = tree.session().await?;
        let after = self.polls.back().map_or(0, |poll| poll.orphans_upto);
        let asked = context.platform().clock().now();
        let poll = tree.ask(Question::Poll(AskOrphans { after })).await?.poll.ok_or(Errno::Io)?;
        context.is_snapshot_pending.set(poll.snapshot_request != 0);
        self.pause_queue_if_needed();
        let flushed_request = self.reported.1.flushed_request.max(poll.snapshot_request);
        if flushed_request != self.reported.1.flushed_request {
            self.files.drain_all().await?;
            tree.wait_for_queue().await?;
        }
        self.drop_names(&poll, asked).await?;
        self.polls.push_back(poll);
        let row = MountRow { flushed_request, ..self.files.promise(self.polls.pop_front().unwrap_or_default()).await };
        if session != self.reported.0 || row != self.reported.1 {
            tree.change_in(session, Change::Report(Report { mount: Some(row.clone()) })).await?;
            self.reported = (session, row);
        }
        if self.round_count.is_multiple_of(SPACE_ROUNDS) {
            context.free_bytes.set(space::of_pool(tree, context.blobs.config().policy).await?.free_bytes);
            self.pause_queue_if_needed();
        }
        self.round_count += 1;
        Ok(())
    }

    /// Has the kernel drop the names of new orphans, so that it holds only those that are in use when they are reported.
    async fn drop_names(&self, new: &Poll, asked: Instant) -> Result<()> {
        let Some(kernel) = self.files.references.borrow().clone() else { return Ok(()) };
        kernel.drop_names(&new.orphans, asked);
        // An orphan that got a name after its poll was either linked, or found by a lookup that its deletion overtook.
        let due = self.polls.front().into_iter().flat_map(|poll| &poll.orphans);
        for &inode in due.filter(|inode| kernel.has_name(**inode)) {
            let asked = self.context.platform().clock().now();
            match self.context.tree.ask(Question::Stat(AskInode { inode })).await {
                Ok(view) if view.attributes.links == 0 => kernel.drop_names(&[inode], asked),
                Ok(_) | Err(Errno::Stale) => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok(())
    }

    fn pause_queue_if_needed(&self) {
        self.context.tree.queue().inspect(|queue| queue.set_paused(!self.context.may_buffer()));
    }
}

impl Worker for Reporter {
    fn name(&self) -> String {
        "mount-report".into()
    }

    fn state(&self) -> String {
        format!("bucket {}: {} deleted files open", self.context.tree.bucket().0, self.reported.1.open_orphans.len())
    }

    async fn step(&mut self) -> StepResult {
        self.read_ahead.expire(self.context.platform().clock().now());
        if let Err(errno) = self.round().await {
            return Err(Problem::new("the mount has not reported its open files", errno, PERIOD).without_backoff());
        }
        Ok(Next::After(PERIOD))
    }
}
