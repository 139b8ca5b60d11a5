//! Routes requests to the stores of one process, each on its reactor, and maps their errors to failures.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures_util::future::join_all;
use platform::Platform;
use platform::clock::Instant;
use platform::disk::{Disk, DiskError};
use platform::reactor::remote::Remote;
use platform::shared::Shared;
use proto::chunk::{ShardList, ShardName};
use proto::service::{Answer, Done, Failure, Request, class, code};
use rpc::call::{Call, Handler, Reply};
use rpc::request::within;
use types::ids::{ChunkId, Epoch, PlacementId, ShardIndex, StoreId};

use crate::store::config::StoreConfig;
use crate::store::shard::ShardKey;
use crate::store::status::StoreStatus;
use crate::store::{Store, StoreError};

/// Shards listed in one answer.
const LIST_MAX: usize = 1000;
/// A reactor that hangs delays the status of the stores on other reactors by this much.
const STATUS_TIMEOUT: Duration = Duration::from_millis(250);
/// A store that has read nothing for this long while it is opened is no longer reported as starting.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The stores of a process; a failed one does not stop the others. All reactors share the table.
#[derive(Clone, Default)]
pub struct ChunkService(Shared<StoreTable>);

#[derive(Default)]
struct StoreTable {
    served: BTreeMap<StoreId, ServedStore>,
    starting: BTreeMap<StoreId, StartingStore>,
}

struct ServedStore {
    store: Remote<Store>,
    status: StoreStatus,
}

/// A store that is being opened.
struct StartingStore {
    last_progress: Instant,
    /// The directory's feature level, if it was raised meanwhile.
    raised_level: Option<u64>,
}

impl ChunkService {
    /// Starts serving a store, which stays on the reactor that opened it.
    pub fn add(&self, store: Store) {
        let id = store.id();
        store.platform().watch_lag();
        let remote = Remote::new(store.platform(), store.clone());
        let served = ServedStore { status: store.status(), store: remote };
        let mut table = self.0.lock();
        table.served.insert(id, served);
        if let Some(level) = table.starting.remove(&id).and_then(|starting| starting.raised_level) {
            store.raise_level(level);
        }
    }

    /// From now on a store counts as starting, until [`ChunkService::open`] ends. Requests are answered with
    /// "unavailable" meanwhile, never with "no such shard": a seal would take that for an empty one.
    pub fn expect(&self, id: StoreId, now: Instant) {
        self.0.lock().starting.insert(id, StartingStore { last_progress: now, raised_level: None });
    }

    /// Opens an expected store on the reactor of `platform`, and serves it.
    ///
    /// # Errors
    /// Those of [`Store::open`]; `Failed` if the store was retired meanwhile.
    #[boxed(?Send)]
    pub async fn open(
        &self,
        platform: &Platform,
        disk: Disk,
        id: StoreId,
        config: StoreConfig,
    ) -> Result<Store, StoreError> {
        let progress = || {
            if let Some(starting) = self.0.lock().starting.get_mut(&id) {
                starting.last_progress = platform.clock().now();
            }
        };
        let opened = Store::open_with_progress(platform.clone(), disk, id, config, &progress).await;
        let store = opened.inspect_err(|_| self.retire(id))?;
        if !self.0.lock().starting.contains_key(&id) {
            return Err(StoreError::Failed);
        }
        self.add(store.clone());
        Ok(store)
    }

    /// The stores that are being opened and have recently made progress.
    pub fn starting(&self, now: Instant) -> Vec<StoreId> {
        let table = self.0.lock();
        let advances = |store: &StartingStore| now.saturating_since(store.last_progress) < PROGRESS_TIMEOUT;
        table.starting.iter().filter(|(_, store)| advances(store)).map(|(id, _)| *id).collect()
    }

    /// See [`Store::raise_level`].
    pub fn raise_level(&self, id: StoreId, level: u64) {
        let mut table = self.0.lock();
        if let Some(starting) = table.starting.get_mut(&id) {
            starting.raised_level = Some(level);
        }
        if let Some(served) = table.served.get(&id) {
            served.store.send(move |store| store.raise_level(level));
        }
    }

    /// See [`Store::set_placement_mark`].
    pub fn set_placement_mark(&self, id: StoreId, mark: PlacementId) {
        if let Ok(store) = self.find(id) {
            store.send(move |store| store.set_placement_mark(mark));
        }
    }

    /// Has a store give its free slots back to the file system now.
    pub fn ask_to_reclaim(&self, id: StoreId) {
        if let Ok(store) = self.find(id) {
            store.send(|store| store.ask_to_reclaim());
        }
    }

    /// Has a store write, flush and read one block in the background.
    pub fn start_probe(&self, id: StoreId) {
        if let Ok(store) = self.find(id) {
            store.send(|store| store.start_probe());
        }
    }

    /// Stops serving a store, and stops its writes and workers.
    pub fn retire(&self, id: StoreId) {
        let served = {
            let mut table = self.0.lock();
            table.starting.remove(&id);
            table.served.remove(&id)
        };
        served.inspect(|served| served.store.send(|store| store.retire()));
    }

    /// Asks every store for its status. One whose reactor does not answer soon appears with its last status.
    #[boxed(?Send)]
    pub async fn statuses(&self, caller: &Platform) -> Vec<StoreStatus> {
        let stores = self.stores();
        let asks = stores.iter().map(|store| {
            let this = self.clone();
            store.call(caller, async move |store| this.note(store.status()))
        });
        _ = caller.clock().timeout(STATUS_TIMEOUT, join_all(asks)).await;
        self.last_statuses()
    }

    /// What the stores answered last.
    pub fn last_statuses(&self) -> Vec<StoreStatus> {
        self.0.lock().served.values().map(|served| served.status.clone()).collect()
    }

    /// Writes the checkpoints of all stores, so that the next start has little to read.
    #[boxed(?Send)]
    pub async fn checkpoint(&self, caller: &Platform) {
        let write = async |store: Store| {
            if let Err(error) = store.checkpoint().await {
                tracing::warn!(%error, "checkpoint at the stop failed; the next start reads more");
            }
        };
        join_all(self.stores().iter().map(|store| store.call(caller, write))).await;
    }

    /// A handler on the reactor of `platform`. It passes requests that are not for a store to `other`.
    pub fn handler(&self, platform: &Platform, other: Handler) -> Handler {
        let this = self.clone();
        let platform = platform.clone();
        Rc::new(move |call| {
            if matches!(call.body, Request::Echo(_)) {
                let reply = Reply { answer: Answer::Data(Done::default()), payload: call.payload };
                return Box::pin(std::future::ready(reply));
            }
            if !is_for_store(&call.body) {
                return other(call);
            }
            let platform = platform.clone();
            let store = this.find(call.store);
            Box::pin(async move {
                let store = match store {
                    Ok(store) => store,
                    Err(failure) => return Reply::of(Answer::Failed(failure)),
                };
                let reply = store.call(&platform, |store| within(call.request, Box::pin(serve(store, call)))).await;
                reply.unwrap_or_else(|ended| Reply::failed(class::ELSEWHERE, code::DISK, ended.to_string()))
            })
        })
    }

    fn find(&self, id: StoreId) -> Result<Remote<Store>, Failure> {
        let table = self.0.lock();
        match table.served.get(&id) {
            Some(served) => Ok(served.store.clone()),
            None if table.starting.contains_key(&id) => {
                Err(Failure::new(class::ELSEWHERE, code::DISK, format!("{id} is unavailable while it starts")))
            }
            None => Err(Failure::new(class::REFETCH, code::WRONG_TARGET, format!("{id} is not here"))),
        }
    }

    fn stores(&self) -> Vec<Remote<Store>> {
        self.0.lock().served.values().map(|served| served.store.clone()).collect()
    }

    fn note(&self, status: StoreStatus) {
        if let Some(served) = self.0.lock().served.get_mut(&status.id) {
            served.status = status;
        }
    }
}

/// The reply of a chunkserver to a request that it does not serve.
pub fn not_served() -> Reply {
    Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a chunkserver's request")
}

fn is_for_store(request: &Request) -> bool {
    matches!(
        request,
        Request::Append(_)
            | Request::Fence(_)
            | Request::Seal(_)
            | Request::Read(_)
            | Request::Admit(_)
            | Request::Delete(_)
            | Request::ListShards(_)
            | Request::Inventory(_)
            | Request::Probe(_)
    )
}

async fn serve(store: Store, call: Call) -> Reply {
    let clock = store.platform().clock();
    // Reads are dropped at the caller's deadline, so they do not pile up on a hung disk. Writes continue.
    let done = if matches!(call.body, Request::Read(_)) {
        let timed_out = |_| Ok(Reply::failed(class::ELSEWHERE, code::DISK, "the disk has not answered in time"));
        clock
            .timeout(call.deadline.saturating_since(clock.now()), carry_out(&store, call))
            .await
            .unwrap_or_else(timed_out)
    } else {
        carry_out(&store, call).await
    };
    done.unwrap_or_else(|error| Reply::of(Answer::Failed(failure(&error))))
}

fn target(name: ShardName) -> Result<ShardKey, StoreError> {
    let index = u8::try_from(name.index).map_err(|_| StoreError::BadRequest("shard index"))?;
    if name.placement == 0 || name.chunk == 0 {
        return Err(StoreError::BadRequest("no placement"));
    }
    Ok(ShardKey { chunk: ChunkId(name.chunk), placement: PlacementId(name.placement), index: ShardIndex(index) })
}

async fn carry_out(store: &Store, call: Call) -> Result<Reply, StoreError> {
    let request = call.request;
    let count = |is_background| {
        if is_background { store.count_background_request(request) } else { store.count_client_request() }
    };
    Ok(match call.body {
        Request::Append(append) => {
            let target = target(append.shard)?;
            let epoch = Epoch(append.epoch);
            let offset = append.offset;
            let payload = call.payload;
            let deadline = call.deadline;
            let len = payload.len();
            let counted = count(append.background);
            let _timer = store.appends().start(store.platform().clock());
            let appended = if append.is_hole {
                Box::pin(store.append_hole(target, epoch, offset, len, request, deadline)).await
            } else if append.reserve {
                Box::pin(store.append_from_reserve(target, epoch, offset, payload, request, deadline)).await
            } else {
                Box::pin(store.append(target, epoch, offset, payload, request, deadline)).await
            };
            Reply::of(Answer::Shard(appended.inspect(|_| counted.succeed(len))?))
        }
        Request::Fence(fence) => {
            let fenced = store.fence(target(fence.shard)?, Epoch(fence.epoch), request);
            Reply::of(Answer::Shard(Box::pin(fenced).await?))
        }
        Request::Seal(seal) => {
            let sealed = store.seal(target(seal.shard)?, Epoch(seal.epoch), seal.len, request);
            Reply::of(Answer::Shard(Box::pin(sealed).await?))
        }
        Request::Read(read) => {
            let counted = count(read.background);
            let _timer = store.reads().start(store.platform().clock());
            let payload = store.read(target(read.shard)?, read.offset, read.len as usize).await?;
            counted.succeed(payload.len());
            Reply { answer: Answer::Data(Done { busy: read.background && store.has_clients() }), payload }
        }
        Request::Admit(ask) => Reply::of(Answer::Admit(Box::pin(store.admit(request, ask)).await)),
        Request::Delete(delete) => {
            let placements: Vec<PlacementId> = delete.placements.into_iter().map(PlacementId).collect();
            Box::pin(store.delete(&placements)).await?;
            Reply { answer: Answer::Done(Done::default()), payload: Bytes::new() }
        }
        Request::ListShards(list) => {
            let shards = store.list(PlacementId(list.after), LIST_MAX);
            let more = shards.len() == LIST_MAX;
            Reply::of(Answer::ShardList(ShardList { shards, more }))
        }
        Request::Inventory(ask) => Reply::of(Answer::InventoryPage(store.inventory(ask))),
        Request::Probe(_) => {
            Box::pin(store.probe()).await.map_err(Rc::new)?;
            Reply::of(Answer::Done(Done::default()))
        }
        _ => return Err(StoreError::BadRequest("not a request to a chunkserver")),
    })
}

fn failure(error: &StoreError) -> Failure {
    let (class, code, hint) = match error {
        StoreError::Fenced { stored } => (class::REFETCH, code::FENCED, stored.0),
        StoreError::Sealed { len } => (class::REFETCH, code::SEALED, *len),
        StoreError::WrongOffset { len } => (class::REFETCH, code::WRONG_OFFSET, *len),
        StoreError::NoShard => (class::REFETCH, code::NO_SHARD, 0),
        StoreError::Beyond { len } => (class::ELSEWHERE, code::BEYOND, *len),
        StoreError::Rot { offset, .. } => (class::ELSEWHERE, code::ROT, *offset),
        StoreError::GivenUp { offset, .. } => (class::ELSEWHERE, code::GIVEN_UP, *offset),
        StoreError::Full => (class::ELSEWHERE, code::FULL, 0),
        // Another user of the same file system took the space first, or a data file cannot grow.
        StoreError::Disk(cause) if matches!(**cause, DiskError::Full { .. } | DiskError::TooLarge { .. }) => {
            (class::ELSEWHERE, code::FULL, 0)
        }
        StoreError::Broken | StoreError::Failed | StoreError::FileMissing { .. } | StoreError::Disk(_) => {
            (class::ELSEWHERE, code::DISK, 0)
        }
        StoreError::BadRequest(_) => (class::GIVE_UP, code::BAD_REQUEST, 0),
    };
    let damage_end = match error {
        StoreError::Rot { end, .. } | StoreError::GivenUp { end, .. } => *end,
        _ => 0,
    };
    Failure { hint, damage_end, ..Failure::new(class, code, error.to_string()) }
}
