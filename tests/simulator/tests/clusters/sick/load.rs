//! Clients inside a node, which time their requests. A request that fails or reads wrong bytes fails the test.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::object::api::WriteConditions;
use client::object::metadata::ObjectMeta;
use client::volume::{self, Volume};
use futures_util::future::join_all;
use platform::tasks::TaskHandle;
use simulator::content::content;
use simulator::workloads::objects::bucket_name;
use types::ids::Partition;
use types::names::ObjectKey;

use super::rig::Rig;
use super::server::Server;

const BLOCK: usize = 4096;
const LARGE: usize = 1 << 20;
/// Where no copy is local, each MiB of a chunk prefers another one. A read asks for three, so that it meets the sick copy.
const READ_OFFSETS: [u64; 3] = [0, 1 << 20, 2 << 20];
/// All clients read this object. A compaction would interleave those of two, and every second MiB can lie on one copy.
const STORED: &str = "stored";
/// A volume is read once in each of its largest records, because a compaction may store those in another order.
const RECORD: usize = 512 << 10;
const PAUSE: Duration = Duration::from_millis(300);

/// Reads ask for what was written when the load began, which is before the fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Request {
    SmallPut,
    LargePut,
    LargeGet,
    VolumeWrite,
    VolumeRead,
}

pub(super) const SMALL_REQUESTS: &[Request] = &[Request::SmallPut, Request::VolumeWrite, Request::VolumeRead];
pub(super) const ALL_REQUESTS: &[Request] =
    &[Request::SmallPut, Request::LargePut, Request::LargeGet, Request::VolumeWrite, Request::VolumeRead];

pub(super) type Latencies = BTreeMap<Request, Vec<Duration>>;

/// Only the client that has taken it sends requests.
#[derive(Clone, Default)]
struct SendLock {
    is_taken: Rc<Cell<bool>>,
}

pub(super) struct Load {
    client: Rc<Client>,
    task: TaskHandle<()>,
}

impl Load {
    /// Sends the requests in turn, about three times a second. The load ends with its machine.
    pub(super) async fn start(rig: &Rig, machine: usize, requests: &'static [Request]) -> Load {
        Load::start_with_lock(rig, machine, requests, SendLock::default()).await
    }

    /// Like [`Load::start`], but the two clients never send at the same time. Their rounds would otherwise drift through each other
    /// in some runs and not in others, and a request that waits for the other client's flush would decide the 99th percentile.
    pub(super) async fn start_two_in_turns(rig: &Rig, machines: [usize; 2], requests: &'static [Request]) -> [Load; 2] {
        let lock = SendLock::default();
        let first = Load::start_with_lock(rig, machines[0], requests, lock.clone()).await;
        [first, Load::start_with_lock(rig, machines[1], requests, lock).await]
    }

    async fn start_with_lock(rig: &Rig, machine: usize, requests: &'static [Request], lock: SendLock) -> Load {
        let client = Rc::new(rig.on(machine, Client::prepare).await);
        let task = rig.server(machine).platform().tasks().spawn(client.clone().run(requests, lock));
        Load { client, task }
    }

    pub(super) fn forget_latencies(&self) {
        self.client.latencies.take();
    }

    /// Waits for the requests that are under way, and returns all latencies, sorted.
    pub(super) async fn finish(self) -> Latencies {
        self.client.is_stopping.set(true);
        self.task.await.expect("the process lives");
        let mut latencies = self.client.latencies.take();
        latencies.values_mut().for_each(|times| times.sort());
        latencies
    }

    /// Like [`Load::finish`], and returns the longest latency.
    pub(super) async fn longest_wait(self) -> Duration {
        self.finish().await.into_values().flatten().max().expect("requests were sent")
    }
}

pub(super) async fn put(server: &Server, key: &str, bytes: Bytes) {
    let objects = &server.stack.objects;
    let bucket = match objects.bucket(&bucket_name()).await {
        Ok(bucket) => bucket,
        Err(_) => objects.create_bucket(&bucket_name(), "owner").await.expect("a bucket"),
    };
    let mut writer = objects.writer(&bucket);
    writer.write(bytes).await.expect("the body of a PUT");
    let key = ObjectKey::new(key).expect("a key");
    objects.put(&bucket, &key, writer, ObjectMeta::default(), &WriteConditions::default()).await.expect("a PUT");
}

pub(super) async fn get(server: &Server, key: &str) -> Vec<u8> {
    let objects = &server.stack.objects;
    let bucket = objects.bucket(&bucket_name()).await.expect("the bucket");
    let info = objects.head(&bucket, &ObjectKey::new(key).expect("a key")).await.expect("the object");
    let mut reader = objects.open(&info, 0..info.size);
    let mut found = Vec::new();
    while let Some(piece) = reader.next().await.expect("the body of a GET") {
        found.extend_from_slice(&piece);
    }
    found
}

async fn has_object(server: &Server, key: &str) -> bool {
    let objects = &server.stack.objects;
    let Ok(bucket) = objects.bucket(&bucket_name()).await else { return false };
    objects.head(&bucket, &ObjectKey::new(key).expect("a key")).await.is_ok()
}

struct Client {
    server: Rc<Server>,
    volume: Volume,
    bytes: Bytes,
    latencies: RefCell<Latencies>,
    is_stopping: Cell<bool>,
}

impl Client {
    async fn prepare(server: Rc<Server>) -> Client {
        let name = format!("load-{}", server.platform().random().next_u64());
        let policy = server.stack.objects.blobs().config().policy;
        volume::create(&server.stack.meta, &name, 4 << 20, policy, Partition(0), volume::VolumeOptions::default())
            .await
            .expect("a volume");
        let volume = Volume::attach(&server.volume_context(), &name, false, None).await.expect("it is free");
        let bytes = content(1, LARGE);
        for offset in READ_OFFSETS {
            volume.write(offset, bytes.clone()).await.expect("a write");
        }
        if !has_object(&server, STORED).await {
            put(&server, STORED, bytes.repeat(READ_OFFSETS.len()).into()).await;
        }
        Client { server, volume, bytes, latencies: RefCell::default(), is_stopping: Cell::new(false) }
    }

    async fn run(self: Rc<Client>, requests: &[Request], lock: SendLock) {
        let clock = self.server.platform().clock();
        while !self.is_stopping.get() {
            while lock.is_taken.replace(true) {
                clock.sleep(PAUSE / 10).await;
            }
            for request in requests {
                let began = clock.now();
                self.send(*request).await;
                let took = clock.now().saturating_since(began);
                tracing::debug!(node = self.server.stack.meta.name(), ?request, ?took, "a request is answered");
                self.latencies.borrow_mut().entry(*request).or_default().push(took);
            }
            lock.is_taken.set(false);
            clock.sleep(PAUSE).await;
        }
    }

    async fn send(&self, request: Request) {
        let block = self.bytes.slice(..BLOCK);
        match request {
            Request::SmallPut => put(&self.server, "small", self.bytes.slice(..4 * BLOCK)).await,
            Request::LargePut => put(&self.server, "large", self.bytes.clone()).await,
            Request::LargeGet => {
                let found = get(&self.server, STORED).await;
                assert!(found.chunks(LARGE).eq(READ_OFFSETS.map(|_| &self.bytes[..])));
            }
            Request::VolumeWrite => self.volume.write(BLOCK as u64, block).await.expect("a write"),
            Request::VolumeRead => {
                let offsets = (0..READ_OFFSETS.len() * LARGE).step_by(RECORD);
                let reads = join_all(offsets.clone().map(|offset| self.volume.read(offset as u64, BLOCK as u64))).await;
                for (offset, read) in offsets.zip(reads) {
                    assert!(read.expect("a read") == self.bytes[offset % LARGE..][..BLOCK]);
                }
            }
        }
    }
}
