//! A server from the parts of `bixi server`: one metadata replica, six stores, and a gateway on each reactor.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::service::{ChunkService, not_served};
use chunkserver::store::Store;
use chunkserver::store::config::StoreConfig;
use client::blob::BlobConfig;
use client::chunk::cache::Cache;
use client::chunk::reader::ChunkReader;
use client::chunk::shards::Shards;
use client::chunk::writer::ChunkWriter;
use client::disks::DiskMap;
use client::meta::MetaClient;
use client::object::Objects;
use metaserver::consensus::replica::{CatchUpConfig, ReplicaConfig};
use metaserver::server::MetaServer;
use metaserver::store::StateStore;
use metaserver::store::rocks::RocksStore;
use platform::Platform;
use platform::reactor::Reactor;
use platform::reactor::remote::Remote;
use platform::stop::Stop;
use platform::tls::ServerTls;
use proto::operations::Body;
use proto::outcome::Registered;
use proto::plans::DiskReport;
use proto::rows::{ClusterRow, DiskRow};
use rpc::peers::Peers;
use s3_client::signer::Credentials;
use s3_gateway::config::Config;
use s3_gateway::gateway::Gateway;
use s3_gateway::server::port::PortKind;
use types::ids::{ClusterId, StoreId};
use types::names::BucketName;
use types::redundancy::Redundancy;

pub const BUCKET: &str = "bench";
const REPLICA: &str = "replica";
const STORES: &str = "stores";
const POLICY: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };
const CACHE_BYTES: usize = 256 << 20;

pub struct Server {
    /// One for each reactor.
    pub endpoints: Vec<Remote<Endpoint>>,
    platform: Platform,
    others: Vec<Reactor>,
}

/// The gateway of one reactor, for the clients on that reactor.
#[derive(Clone)]
pub struct Endpoint {
    pub platform: Platform,
    pub http: String,
    pub https: String,
    /// PEM.
    pub certificate: String,
    pub credentials: Credentials,
}

impl Server {
    pub async fn start(platform: &Platform, dir: &Path, count: usize) -> Server {
        let others: Vec<Reactor> = (1..count).map(|_| platform.start_reactor("reactor").expect("a thread")).collect();
        let reactors: Vec<&Reactor> = std::iter::once(platform.reactor()).chain(&others).collect();
        let peers = Peers::new(platform.clone(), ClusterId(1), vec![0; 32]);
        let service = ChunkService::default();
        start_replica(&peers, &dir.join("meta")).await;
        let meta = MetaClient::new(peers.clone(), "bench", vec![REPLICA.to_owned()]);
        meta.bare_command(Body::InitCluster(cluster_row())).await.expect("a new cluster");
        let mut disks = Vec::new();
        for (number, index) in (1..=POLICY.shards() as u64).zip(platform::reactor::storing(count).cycle()) {
            let reactor = reactors[index];
            disks.push(start_store(&meta, reactor, &service, &dir.join(number.to_string()), StoreId(number)).await);
        }
        report_disks(&meta, &service, &disks).await;
        let inner = meta.clone();
        let stores = service.clone();
        platform.tasks().spawn(async move {
            loop {
                report_disks(&inner, &stores, &disks).await;
                inner.platform().clock().sleep(Duration::from_secs(1)).await;
            }
        });
        let cache = Cache::new(CACHE_BYTES);
        let mut endpoints = Vec::new();
        for reactor in reactors {
            let peers = peers.share();
            let service = service.clone();
            let cache = cache.clone();
            let start = move |platform: &Platform| start_gateway(peers.on(platform), service, cache);
            endpoints.push(platform.run_on(reactor, start).await.expect("the reactor runs"));
        }
        Server { endpoints, platform: platform.clone(), others }
    }

    /// Ends the other reactors, and leaves them time to close their files.
    pub async fn stop(self) {
        self.others.iter().for_each(Reactor::end);
        self.platform.clock().sleep(Duration::from_millis(200)).await;
    }
}

fn cluster_row() -> ClusterRow {
    ClusterRow {
        cluster: 1,
        feature_level: proto::level::CURRENT,
        partitions: 1,
        redundancy: POLICY.into(),
        chunk_capacity: 128 << 20,
        cell_size: 64 << 10,
        ..ClusterRow::default()
    }
}

async fn start_replica(peers: &Peers, dir: &Path) {
    let config = ReplicaConfig {
        raft_id: 1,
        address: REPLICA.to_owned(),
        founders: BTreeMap::from([(1, REPLICA.to_owned())]),
        contacts: BTreeMap::new(),
        machines: Vec::new(),
        replaces: 0,
        founding: true,
        injected: Default::default(),
        state_damaged: None,
        store: StoreId(u64::MAX),
        level: proto::level::CURRENT,
        tick: Duration::from_millis(50),
        election_ticks: 9,
        segment_size: 16 << 20,
        flush_entries: 20_000,
        keep_entries: 1000,
        catch_up: CatchUpConfig::default(),
        hash_every: Duration::from_secs(3600),
        shared_changes: Default::default(),
    };
    let platform = peers.platform().clone();
    let disk = platform.open_disk(dir).expect("a directory");
    let state = StateStore::on_disk(RocksStore::open(dir).expect("an empty state"));
    let name = REPLICA.to_owned();
    let times = Default::default();
    let keyring = Default::default();
    let server = MetaServer::start(platform, disk, state, peers.clone(), name, config, times, keyring).await;
    let server = server.expect("a new replica");
    server.replica().campaign();
    let handler = Rc::new(move |call| -> futures_util::future::LocalBoxFuture<'static, _> {
        let server = server.clone();
        Box::pin(async move { server.handle(call).await.expect("a metaserver's request") })
    });
    peers.register_local(REPLICA, handler);
}

/// Starts a store and returns the number of its disk.
async fn start_store(meta: &MetaClient, reactor: &Reactor, service: &ChunkService, dir: &Path, id: StoreId) -> u64 {
    let disk = meta.platform().open_disk(dir).expect("a directory").share();
    let service = service.clone();
    let open = meta.platform().run_on(reactor, move |platform| {
        let disk = disk.open(platform);
        let platform = platform.clone();
        async move {
            let store = Store::open(platform, disk, id, StoreConfig::default()).await.expect("an empty store");
            store.start_maintenance();
            service.add(store);
        }
    });
    open.await.expect("the reactor runs");
    let row = DiskRow { store: id.0, domain: id.to_string(), address: STORES.to_owned(), ..DiskRow::default() };
    meta.bare_command(Body::RegisterDisk(row)).await.expect("a new disk").read::<Registered>().id
}

/// `disks` are in the order of their stores' ids.
async fn report_disks(meta: &MetaClient, service: &ChunkService, disks: &[u64]) {
    let reports = service.statuses(meta.platform()).await.into_iter().zip(disks).map(|(status, disk)| DiskReport {
        disk: *disk,
        total_bytes: status.space.total,
        available_bytes: status.space.available,
        level: proto::level::CURRENT,
        ..DiskReport::default()
    });
    meta.heartbeat(reports.collect()).await.expect("the replica leads");
}

async fn start_gateway(peers: Peers, service: ChunkService, cache: Cache) -> Remote<Endpoint> {
    let platform = peers.platform().clone();
    peers.register_local(STORES, service.handler(&platform, Rc::new(|_| Box::pin(std::future::ready(not_served())))));
    let meta = MetaClient::new(peers.clone(), "bench", vec![REPLICA.to_owned()]);
    let shards = Shards::new(peers, DiskMap::new(meta.clone()));
    let writer = ChunkWriter::new(meta.clone(), shards.clone());
    let reader = ChunkReader::with_cache(meta.clone(), shards, writer.clone(), cache);
    let objects = Objects::new(meta, writer, reader, &cluster_row(), BlobConfig::new(POLICY, 3));
    let root = objects.accounts().root_key().await.expect("a key");
    // The result is ignored: every reactor tries to create the bucket, and only the first succeeds.
    _ = objects.create_bucket(&BucketName::new(BUCKET).expect("a valid name"), &root.user).await;

    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let certificate = own.cert.pem();
    let tls =
        ServerTls::from_pem(certificate.as_bytes(), own.signing_key.serialize_pem().as_bytes()).expect("it is ours");
    let http = listen(&platform, &objects, None).await;
    let https = listen(&platform, &objects, Some(tls)).await;
    let credentials = Credentials::new(root.access_key, root.secret_key);
    Remote::new(&platform, Endpoint { platform: platform.clone(), http, https, certificate, credentials })
}

/// Serves S3 on this reactor alone, and returns the address.
async fn listen(platform: &Platform, objects: &Objects, tls: Option<ServerTls>) -> String {
    let gateway =
        Rc::new(Gateway::new(platform, objects.clone(), Config { tls, ..Config::default() }, Stop::default()));
    let listener = platform.net().listen("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr();
    platform.tasks().spawn(s3_gateway::server::accept::serve(PortKind::S3, gateway, Vec::new(), listener));
    address
}
