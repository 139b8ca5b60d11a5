//! Calls to single shards.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::clock::Instant;
use proto::background::{Admit, AdmitAnswer};
use proto::chunk::{Append, Read, Seal, ShardName, ShardState};
use proto::rows::ShardRow;
use proto::service::{Answer, Failure, Request, class, code};
use proto::traffic_class::TrafficClass;
use rpc::call::CallError;
use rpc::peers::{Outbound, Peers};
use rpc::watch::Watch;
use types::ids::RequestId;

use crate::disks::DiskMap;

/// How long a store may be to blame for an append before its chunk is given up.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a read of one shard.
pub const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// How long background work stays throttled after a disk reported client traffic. Longer than its longest pause.
const BUSY: Duration = Duration::from_secs(1);

/// How a call to a shard is made.
#[derive(Clone, Copy)]
pub struct CallOptions<'a> {
    pub request: RequestId,
    pub watch: Option<&'a Watch>,
    /// In place of the request's usual one.
    pub class: Option<TrafficClass>,
    /// An append may use the store's reserved space.
    pub reserve: bool,
    /// See [`Append::is_hole`].
    pub is_hole: bool,
}

impl From<RequestId> for CallOptions<'_> {
    fn from(request: RequestId) -> Self {
        CallOptions { request, watch: None, class: None, reserve: false, is_hole: false }
    }
}

/// Calls shards by their rows. Cheap to clone.
#[derive(Clone)]
pub struct Shards {
    peers: Peers,
    disks: DiskMap,
    /// Set for background work only: when a disk last reported client traffic.
    busy: Option<Rc<Cell<Option<Instant>>>>,
}

impl Shards {
    /// Creates a caller that sends requests through `peers` to the addresses that `disks` has.
    pub fn new(peers: Peers, disks: DiskMap) -> Shards {
        Shards { peers, disks, busy: None }
    }

    /// A handle for background work: its calls are marked as such, and it tracks whether disks report client traffic.
    #[must_use]
    pub fn in_background(self) -> Shards {
        Shards { busy: Some(Rc::default()), ..self }
    }

    /// Whether a disk that background work has read from recently reported client traffic.
    pub fn is_busy(&self) -> bool {
        let now = self.peers.platform().clock().now();
        let heard = self.busy.as_ref().and_then(|busy| busy.get());
        heard.is_some_and(|heard| now.saturating_since(heard) < BUSY)
    }

    pub(crate) fn new_request(&self) -> RequestId {
        self.peers.new_request()
    }

    /// This process's view of the disks.
    pub fn disks(&self) -> &DiskMap {
        &self.disks
    }

    async fn call(
        &self,
        disk: u64,
        CallOptions { request, watch, class, .. }: CallOptions<'_>,
        body: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<rpc::call::Reply, CallError> {
        let place = self
            .disks
            .place(disk)
            .await
            .map_err(|error| CallError::Unreachable { address: format!("disk {disk}"), why: error.to_string() })?;
        let Some((address, store)) = place else {
            return Err(CallError::Refused(Failure::new(class::REFETCH, code::WRONG_TARGET, "no such disk")));
        };
        let began = self.peers.platform().clock().now();
        let class = class.unwrap_or_else(|| body.traffic_class(payload.len()));
        let called =
            self.peers.send(Outbound { address: &address, store, request, body, payload, timeout, class, watch }).await;
        let is_elsewhere = match &called {
            Err(CallError::Refused(failure)) => failure.code == code::WRONG_TARGET,
            Err(CallError::Unreachable { .. }) => true,
            _ => false,
        };
        if is_elsewhere {
            self.disks.refresh_in_background();
        }
        match &called {
            // An admission does not touch the disk, and so says nothing about it.
            Ok(reply) if matches!(reply.answer, Answer::Admit(_)) => {}
            Ok(_) => self.disks.mark_healthy(disk),
            Err(CallError::Refused(failure)) if failure.code != code::DISK && failure.code != code::FULL => {}
            Err(CallError::Refused(_) | CallError::Confused { .. }) => self.disks.mark_failed(disk),
            Err(CallError::TimedOut { .. }) if self.peers.was_link_full_at(began) => {
                self.disks.mark_timed_out_on_full_link(disk, began);
            }
            Err(CallError::TimedOut { .. } | CallError::Unreachable { .. }) => self.disks.mark_unanswered(disk, began),
        }
        called
    }

    /// Appends to one shard, and returns when the bytes are flushed there. After an error, they may or may not have been stored.
    pub async fn append(
        &self,
        chunk: u64,
        shard: ShardRow,
        epoch: u64,
        offset: u64,
        payload: Bytes,
        options: CallOptions<'_>,
    ) -> Result<ShardState, CallError> {
        let name = ShardName { placement: shard.placement, chunk, index: shard.index };
        let CallOptions { reserve, is_hole, .. } = options;
        let background = self.busy.is_some();
        let body = Request::Append(Append { shard: name, epoch, offset, reserve, background, is_hole });
        let clock = self.peers.platform().clock();
        let began = clock.now();
        let called = self.call(shard.disk, options, body, payload, APPEND_TIMEOUT).await;
        // Timeouts count too: they are the strongest sign of a slow disk.
        let has_queued = options.watch.is_some_and(Watch::has_waited_here);
        if called.is_ok() && !has_queued || matches!(called, Err(CallError::TimedOut { .. })) {
            self.disks.note_append(shard.disk, clock.now().saturating_since(began));
        }
        match called?.answer {
            Answer::Shard(state) => Ok(state),
            _ => Err(CallError::Confused { address: format!("disk {}", shard.disk) }),
        }
    }

    /// Reads checksum-verified bytes from one shard. After an error the caller should read another shard.
    pub async fn read<'a>(
        &self,
        chunk: u64,
        shard: ShardRow,
        offset: u64,
        len: u32,
        options: impl Into<CallOptions<'a>>,
    ) -> Result<Bytes, CallError> {
        let name = ShardName { placement: shard.placement, chunk, index: shard.index };
        let body = Request::Read(Read { shard: name, offset, len, background: self.busy.is_some() });
        let reply = self.call(shard.disk, options.into(), body, Bytes::new(), READ_TIMEOUT).await?;
        match reply.answer {
            Answer::Data(done) if reply.payload.len() == len as usize => {
                if let Some(busy) = self.busy.as_ref().filter(|_| done.busy) {
                    busy.set(Some(self.peers.platform().clock().now()));
                }
                Ok(reply.payload)
            }
            _ => Err(CallError::Confused { address: format!("disk {}", shard.disk) }),
        }
    }

    /// Asks a store for the turn of a piece of background work. Returns `None` if it is too old to know the request.
    pub(crate) async fn admit(
        &self,
        disk: u64,
        ask: Admit,
        request: RequestId,
    ) -> Result<Option<AdmitAnswer>, CallError> {
        match self
            .call(disk, request.into(), Request::Admit(ask), Bytes::new(), READ_TIMEOUT)
            .await
            .map(|reply| reply.answer)
        {
            Ok(Answer::Admit(answer)) => Ok(Some(answer)),
            Ok(_) => Err(CallError::Confused { address: format!("disk {disk}") }),
            Err(error) if error.is_code(code::BAD_REQUEST) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Seals a shard at its length after a repair has filled it. After an error the shard does not count as sealed yet.
    pub async fn seal(
        &self,
        chunk: u64,
        shard: ShardRow,
        epoch: u64,
        len: u64,
        request: RequestId,
    ) -> Result<ShardState, CallError> {
        let name = ShardName { placement: shard.placement, chunk, index: shard.index };
        let body = Request::Seal(Seal { shard: name, epoch, len });
        match self.call(shard.disk, request.into(), body, Bytes::new(), APPEND_TIMEOUT).await?.answer {
            Answer::Shard(state) => Ok(state),
            _ => Err(CallError::Confused { address: format!("disk {}", shard.disk) }),
        }
    }
}
