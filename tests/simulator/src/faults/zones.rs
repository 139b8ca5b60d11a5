//! Losing a whole zone of three: a third of the chunkservers and a metaserver at once.
//!
//! Placement spreads each chunk over the zones, so everything stays readable and writes go on. That is checked during
//! the outage, not only in the end: reads within seconds, writes within ten.

use std::rc::Rc;
use std::time::Duration;

use client::error::ObjectError;
use client::object::api::WriteConditions;

use super::{CALM, Faults};
use crate::checkers::Checker;
use crate::history::objects::Ask;
use crate::layout::{Node, ZONES};
use crate::nodes::chunk;
use crate::workloads::objects::{Actor, bucket_name};

/// The deadline for reading an existing object.
const READ: Duration = Duration::from_secs(5);
/// The deadline for storing a new object.
const WRITE: Duration = Duration::from_secs(10);
/// The worker number of the requests made during the outage.
const WITNESS: u32 = u32::MAX - 1;

impl Faults {
    /// Cuts the power of a zone at a calm moment, if every chunk can spare it. It comes back as it was, or with empty
    /// chunk disks.
    pub(super) async fn lose_zone(self: &Rc<Faults>) {
        if !self.on.get() || self.calm.replace(true) {
            return;
        }
        self.quiet();
        self.wait(CALM).await;
        let zone = self.below(ZONES);
        let chunks: Vec<usize> = (0..self.chunkservers()).filter(|index| index % ZONES == zone).collect();
        // A replica whose flush has failed just before the calm may not have been restarted yet.
        let has_stopped_replica = self.cluster.metas().iter().flatten().any(|meta| meta.replica().stopped().is_some());
        if self.on.get() && self.damaged.get().is_none() && !has_stopped_replica && self.can_spare(&chunks) {
            self.lose(zone, &chunks).await;
        }
        if self.on.get() {
            self.calm.set(false);
            self.simulation().set_faults(true);
        }
    }

    async fn lose(self: &Rc<Faults>, zone: usize, chunks: &[usize]) {
        let nodes = || chunks.iter().map(|index| Node::Chunk(*index)).chain([Node::Meta(zone)]);
        let for_good = self.cluster.draw.chance(0.5);
        let names: Vec<String> = nodes().map(|node| node.name()).collect();
        self.cluster.fault("zone is lost", &format!("{} are gone, for good: {for_good}", names.join(", ")));
        nodes().for_each(|node| self.cluster.crash(node));
        self.serves_on().await;
        if for_good && self.on.get() {
            for node in chunks.iter().map(|index| Node::Chunk(*index)) {
                // The end of an earlier fault may have started it, and a running process would keep its files.
                if self.cluster.is_up(node) {
                    self.cluster.crash(node);
                }
                self.simulation().wipe_disk(&node.name(), chunk::DIR);
            }
        }
        // If the faults have ended meanwhile, the nodes are already back.
        nodes().filter(|node| !self.cluster.is_up(*node)).for_each(|node| self.cluster.boot(node));
        self.wait(CALM).await;
    }

    /// Checks that a read and a write succeed within their deadlines.
    async fn serves_on(&self) {
        let platform = self.simulation().platform();
        let actor = Actor { cluster: self.cluster.clone(), platform, objects: self.objects.clone(), worker: WITNESS };
        let read = async || {
            let bucket = actor.objects.bucket(&bucket_name()).await?;
            actor.get(&bucket, 0).await.map(|_| ())
        };
        let write = async || {
            let bucket = actor.objects.bucket(&bucket_name()).await?;
            actor.put(&bucket, 0, WriteConditions::default(), |value| Ask::Put { value }).await
        };
        self.within(READ, "read", read).await;
        self.within(WRITE, "written", write).await;
    }

    /// Tries until it works; too late is a violation, unless the faults have ended meanwhile.
    async fn within(&self, limit: Duration, what: &str, ask: impl AsyncFn() -> Result<(), ObjectError>) {
        let clock = self.simulation().platform().clock().clone();
        let began = clock.now();
        let outcome = loop {
            match ask().await {
                Err(ObjectError::Unavailable(_) | ObjectError::SlowDown(_)) if clock.now() < began + limit => {
                    self.wait(Duration::from_millis(50)).await;
                }
                outcome => break outcome,
            }
        };
        let took = clock.now().saturating_since(began);
        if self.on.get() && (outcome.is_err() || took > limit) {
            let why = outcome.err().map(|error| format!(": {error}")).unwrap_or_default();
            let text = format!("without a zone nothing could be {what} for {:.1} s{why}", took.as_secs_f64());
            self.cluster.violated(Checker::Service, text);
        }
    }
}
