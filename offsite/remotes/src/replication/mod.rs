//! S3 replication: sends the new versions of buckets to a remote, as objects (docs/decisions/replication.md).
//!
//! ```text
//! a task for each bucket (stream) -> rounds of one snapshot's diff -> the versions of a key, in order (key) -> requests (replica)
//! ```

mod history;
mod key;
mod replica;
mod stream;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::tasks::TaskHandle;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::remote::questions;
use proto::remote::replication::{StreamChange, StreamView};
use proto::site::change::Nothing;
use types::ids::BucketId;

use self::replica::Destination;
use crate::error::Result;
use crate::lease::Lease;
use crate::remote_metadata::RemoteMetadata;

const PERIOD: Duration = Duration::from_secs(1);

struct StreamTask {
    generation: u64,
    handle: TaskHandle<()>,
}

impl Drop for StreamTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// Sends the versions of all buckets that replicate to one remote. It keeps a task for each stream that has work.
pub(crate) struct Replicator {
    lease: Rc<Lease>,
    /// The first step that succeeds opens it.
    destination: Option<Rc<Destination>>,
    /// By bucket.
    tasks: BTreeMap<BucketId, StreamTask>,
}

impl Replicator {
    pub fn new(lease: &Rc<Lease>) -> Replicator {
        Replicator { lease: Rc::clone(lease), destination: None, tasks: BTreeMap::new() }
    }

    async fn destination(&mut self) -> Result<Rc<Destination>> {
        if let Some(destination) = &self.destination {
            return Ok(Rc::clone(destination));
        }
        let Lease { site, meta, times, .. } = &*self.lease;
        let store = self.lease.open(&self.lease.row()).await?;
        let destination = Destination::new(Rc::clone(site), meta.clone(), store, *times);
        Ok(Rc::clone(self.destination.insert(Rc::new(destination))))
    }
}

impl Worker for Replicator {
    fn name(&self) -> String {
        "replication".into()
    }

    fn state(&self) -> String {
        format!("remote {}: sending {} buckets", self.lease.row().name, self.tasks.len())
    }

    async fn step(&mut self) -> StepResult {
        let destination =
            self.destination().await.map_err(|error| Problem::new("the remote cannot be opened", error, PERIOD))?;
        let listed = destination.meta.ask(questions::Streams(0)).await;
        let list = listed.map_err(|error| Problem::new("the replicated buckets could not be listed", error, PERIOD))?;
        let generations = BTreeMap::from_iter(list.streams.iter().map(|one| (one.row.bucket(), one.row.generation)));
        self.tasks
            .retain(|bucket, task| !task.handle.is_finished() && generations.get(bucket) == Some(&task.generation));
        for one in list.streams.into_iter().filter(|one| stream::has_work(one, list.clock_ms)) {
            self.tasks.entry(one.row.bucket()).or_insert_with(|| start(&destination, one, list.clock_ms));
        }
        Ok(Next::After(PERIOD))
    }
}

/// Lets go of all internal snapshots, so that the next rounds scan. Returns whether any kept something.
pub(crate) async fn drop_all_snapshots(meta: &RemoteMetadata, is_remote_down: bool) -> Result<bool> {
    let mut streams = meta.ask(questions::Streams(0)).await?.streams;
    // A stream that moves on frees its snapshots by itself.
    streams.retain(|one| {
        (one.row.base != 0 || one.row.round.is_some())
            && one.has_changes
            && (is_remote_down || one.pause.is_some() || !one.row.problem.is_empty())
    });
    for one in &streams {
        meta.change_stream(&one.row, StreamChange::DropSnapshots(Nothing {})).await?;
    }
    Ok(!streams.is_empty())
}

fn start(destination: &Rc<Destination>, view: StreamView, clock_ms: u64) -> StreamTask {
    let generation = view.row.generation;
    let owned = Rc::clone(destination);
    let work = async move { Box::pin(stream::work(&owned, view, clock_ms)).await };
    StreamTask { generation, handle: destination.site.platform().tasks().spawn(work) }
}
