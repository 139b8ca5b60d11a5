//! The clients: signed requests over loopback, each connection one request at a time.

use bytes::Bytes;
use futures_util::future::join_all;
use platform::clock::Instant;
use platform::tls::ClientTls;
use s3_client::connection::{Connection, RequestBody};
use s3_client::signer::{Signer, UNSIGNED_PAYLOAD, Unsigned};

use super::server::{BUCKET, Endpoint};

/// Objects that are read; together they fit into the cache.
const OBJECTS: u64 = 32;

#[derive(Clone, Copy)]
pub struct Workload {
    pub title: &'static str,
    /// The number of connections of all reactors together.
    pub connections: usize,
    method: &'static str,
    len_bytes: usize,
    is_tls: bool,
}

pub const WORKLOADS: [Workload; 5] = [
    Workload { title: "GET 4 KiB from the cache", connections: 32, method: "GET", len_bytes: 4 << 10, is_tls: false },
    Workload { title: "GET 1 MiB from the cache", connections: 8, method: "GET", len_bytes: 1 << 20, is_tls: false },
    Workload { title: "the same over TLS", connections: 8, method: "GET", len_bytes: 1 << 20, is_tls: true },
    Workload { title: "PUT 1 MiB, hashed and coded", connections: 8, method: "PUT", len_bytes: 1 << 20, is_tls: false },
    Workload { title: "the same over TLS", connections: 8, method: "PUT", len_bytes: 1 << 20, is_tls: true },
];

struct Client {
    endpoint: Endpoint,
    connection: Connection,
    signer: Signer,
}

impl Workload {
    /// Stores the objects that it reads or replaces.
    pub async fn prepare(self, endpoint: &Endpoint) {
        let mut client = Client::connect(endpoint, false).await;
        let body = self.body(endpoint);
        for number in 0..OBJECTS {
            client.request("PUT", number, body.clone()).await;
        }
    }

    /// Returns how many requests were answered.
    pub async fn run(self, endpoint: Endpoint, connections: usize, end: Instant) -> u64 {
        let body = if self.method == "PUT" { self.body(&endpoint) } else { Bytes::new() };
        let tasks = (0..connections).map(|_| {
            let endpoint = endpoint.clone();
            let body = body.clone();
            endpoint.platform.clone().tasks().spawn(async move {
                let mut client = Client::connect(&endpoint, self.is_tls).await;
                let mut requests = 0;
                while endpoint.platform.clock().now() < end {
                    client.request(self.method, endpoint.platform.random().below(OBJECTS), body.clone()).await;
                    requests += 1;
                }
                requests
            })
        });
        join_all(tasks).await.into_iter().map(|requests| requests.expect("it is not cancelled")).sum()
    }

    fn body(self, endpoint: &Endpoint) -> Bytes {
        let mut body = vec![0; self.len_bytes];
        endpoint.platform.random().fill(&mut body);
        body.into()
    }
}

impl Client {
    async fn connect(endpoint: &Endpoint, is_tls: bool) -> Client {
        let address = if is_tls { &endpoint.https } else { &endpoint.http };
        let tls = is_tls.then(|| ClientTls::with_roots_pem(endpoint.certificate.as_bytes()).expect("it is ours"));
        let connection =
            Connection::open(&endpoint.platform, address, tls.as_ref()).await.expect("the gateway listens");
        let signer = Signer::new(endpoint.credentials.clone(), "us-east-1", address);
        Client { endpoint: endpoint.clone(), connection, signer }
    }

    async fn request(&mut self, method: &str, number: u64, body: Bytes) {
        let path = format!("/{BUCKET}/{number}");
        let request = Unsigned { method, path: &path, query: &[], headers: &[], payload_hash: UNSIGNED_PAYLOAD };
        let headers = self.signer.sign(&request, self.endpoint.platform.clock().unix_ms());
        let sent = self.connection.send(method, &path, &headers, RequestBody::Whole(body));
        let mut response = sent.await.expect("a response");
        assert!(response.status.is_success(), "{method} {path}: {}", response.status);
        while response.next().await.expect("the whole body").is_some() {}
    }
}
