//! The reactors of a server, and the client stack that each of them has.
//!
//! Reactor 0 is the thread that started the process. It runs the metadata replicas, accepts connections, and sends the
//! disks' heartbeats and the health reports. With fewer than four reactors it also has the stores, the volumes, NFS, the
//! admin API and some S3 connections. From four on, the others have those; [`platform::reactor`] says which.

use std::time::Duration;

use chunkserver::service::ChunkService;
use client::meta::{MetaClient, MetaError};
use client::object::Objects;
use platform::Platform;
use platform::reactor::remote::Remote;
use platform::reactor::{Reactor, ReactorEnded};
use platform::worker::{Next, Problem, StepResult, Worker};
use rpc::call::{Handler, forward};
use rpc::peers::Peers;

use super::ChunkLayer;
use crate::NodeError;
use crate::resources::memory_release::MemoryRelease;
use crate::resources::{memory, processor};

/// The most reactors in a process. With more cores, one process for each NUMA node performs better.
const REACTORS_MAX: usize = 32;

const SESSION_PERIOD: Duration = Duration::from_secs(1);

/// The value of `--threads`.
#[derive(Clone, Copy, Debug, serde::Deserialize)]
#[serde(try_from = "usize")]
pub struct ReactorCount(usize);

impl Default for ReactorCount {
    /// One for each core that the process may use, as far as its memory allows.
    fn default() -> ReactorCount {
        ReactorCount(processor::cores().min(memory::shares().reactors).min(REACTORS_MAX))
    }
}

impl TryFrom<usize> for ReactorCount {
    type Error = String;

    fn try_from(count: usize) -> Result<ReactorCount, String> {
        (1..=REACTORS_MAX)
            .contains(&count)
            .then_some(ReactorCount(count))
            .ok_or_else(|| format!("a server has 1 to {REACTORS_MAX} threads"))
    }
}

impl std::str::FromStr for ReactorCount {
    type Err = String;

    fn from_str(text: &str) -> Result<ReactorCount, String> {
        text.trim().parse().unwrap_or(0).try_into()
    }
}

/// What one reactor needs to read and write: its own session, open chunks and connections.
#[derive(Clone)]
pub struct ClientStack {
    pub meta: MetaClient,
    pub chunks: ChunkLayer,
    pub objects: Objects,
}

/// Starts reactors 1 to `count - 1`. Fails if the system refuses to create a thread.
pub fn start_others(platform: &Platform, ReactorCount(count): ReactorCount) -> Result<Vec<Reactor>, NodeError> {
    let started: Result<_, _> = (1..count).map(|index| platform.start_reactor(&format!("reactor-{index}"))).collect();
    started.map_err(|error| NodeError::new(format!("cannot start {count} threads: {error}; lower --threads")))
}

/// Returns a handler for each of the `others`. It sends requests for stores straight to those stores, serves the reads of replicas
/// itself, and sends all other requests to `first`. Fails if the process is stopping.
pub async fn spread_handler(
    peers: &Peers,
    others: &[Reactor],
    stores: &ChunkService,
    first: &Handler,
) -> Result<Vec<Remote<Handler>>, NodeError> {
    let platform = peers.platform();
    let first = Remote::new(platform, first.clone());
    let build = others.iter().map(|reactor| {
        let stores = stores.clone();
        let first = first.clone();
        let peers = peers.share();
        platform.run_on(reactor, move |platform| {
            let rest = peers.on(platform).serving_readers(forward(platform, first));
            std::future::ready(Remote::new(platform, stores.handler(platform, rest)))
        })
    });
    Ok(futures_util::future::try_join_all(build).await?)
}

impl ClientStack {
    /// Builds a stack like this one on the reactor of each handler, which serves `address` there. The stacks share the
    /// read cache. Fails if the process is stopping.
    pub async fn spread(
        &self,
        address: &str,
        handlers: &[Remote<Handler>],
    ) -> Result<Vec<Remote<ClientStack>>, NodeError> {
        let stacks = handlers.iter().map(|handler| self.build_beside(address.to_owned(), handler.clone()));
        Ok(futures_util::future::try_join_all(stacks).await?)
    }

    async fn build_beside(
        &self,
        address: String,
        handler: Remote<Handler>,
    ) -> Result<Remote<ClientStack>, ReactorEnded> {
        let reactor = handler.reactor().clone();
        let peers = self.meta.peers().share();
        let name = self.meta.name().to_owned();
        let addresses = self.meta.addresses();
        let tenants = self.meta.tenants().clone();
        let cache = self.chunks.reader.cache().clone();
        let make_objects = self.objects.for_other_reactor();
        let first = Remote::new(self.meta.platform(), self.meta.clone());
        let build = move |platform: &Platform| {
            let meta = MetaClient::with_tenants(peers.on(platform), &name, addresses, tenants);
            meta.peers().register_local(&address, handler.at_home(platform));
            let chunks = ChunkLayer::with_cache(&meta, cache);
            let objects = make_objects(meta.clone(), chunks.writer.clone(), chunks.reader.clone());
            objects.blobs().follow_policy();
            platform.spawn_worker(SessionHeartbeat { meta: meta.clone(), first });
            platform.spawn_worker(MemoryRelease::new(&chunks.reader));
            std::future::ready(Remote::new(platform, ClientStack { meta, chunks, objects }))
        };
        self.meta.platform().run_on(&reactor, build).await
    }
}

impl From<ReactorEnded> for NodeError {
    fn from(ended: ReactorEnded) -> NodeError {
        NodeError::new(ended.to_string())
    }
}

/// Keeps a reactor's session alive, and keeps its list of replicas and the leader's advice in sync with those of
/// reactor 0.
struct SessionHeartbeat {
    meta: MetaClient,
    first: Remote<MetaClient>,
}

impl Worker for SessionHeartbeat {
    fn name(&self) -> String {
        "session".to_owned()
    }

    fn state(&self) -> String {
        format!("session {}", self.meta.session())
    }

    async fn step(&mut self) -> StepResult {
        let known = self.first.call(self.meta.platform(), async |first| (first.addresses(), first.heard()));
        match self.meta.platform().clock().timeout(SESSION_PERIOD / 2, known).await {
            Ok(Ok((addresses, heard))) => {
                self.meta.set_addresses(addresses);
                self.meta.adopt(heard);
            }
            Ok(Err(ReactorEnded)) => return Ok(Next::Done),
            Err(_) => tracing::debug!("reactor 0 does not answer"),
        }
        // A reactor has no session before its first command. The timeout lets the next step bring new addresses.
        if self.meta.session() != 0 {
            let beat = self.meta.platform().clock().timeout(SESSION_PERIOD * 4, self.meta.heartbeat(Vec::new())).await;
            let beat = beat.unwrap_or_else(|_| Err(MetaError::Unavailable("no answer in time".into())));
            beat.map_err(|error| {
                Problem::new("the heartbeat was not acknowledged", error, SESSION_PERIOD).without_backoff()
            })?;
        }
        Ok(Next::After(SESSION_PERIOD))
    }
}
