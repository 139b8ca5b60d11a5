//! Calls over loopback between processes with certificates: which are admitted, and what they may ask.

mod log;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::Platform;
use platform::tls::MutualTls;
use proto::chunk::{Append, Fence, ShardName};
use proto::roles::{Roles, member_name};
use proto::service::{Answer, Done, Request, code};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use rpc::budget::Budget;
use rpc::call::{CallError, Handler, Reply};
use rpc::peers::Peers;
use rpc::server::{LOOK_AGAIN, ServerConfig, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::ids::{ClusterId, RequestId, StoreId};

use self::log::Log;

const CLUSTER: ClusterId = ClusterId(0xabc);
const SECRET: &[u8] = b"the secret of the cluster, 32 b.";

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// The properties of a test certificate, which a test may set wrong on purpose.
struct CertificateSpec {
    roles: Roles,
    cluster: ClusterId,
    expired: bool,
}

impl Default for CertificateSpec {
    fn default() -> CertificateSpec {
        CertificateSpec { roles: Roles::GATEWAY, cluster: CLUSTER, expired: false }
    }
}

impl Authority {
    fn new(name: &str) -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Authority { issuer: Issuer::new(params, key), pem }
    }

    /// Certificate and key, PEM.
    fn issue(&self, spec: &CertificateSpec) -> (String, String) {
        let mut params = CertificateParams::new(vec![member_name(spec.cluster)]).unwrap();
        for uri in spec.roles.uris(spec.cluster) {
            params.subject_alt_names.push(SanType::URI(uri.as_str().try_into().unwrap()));
        }
        if spec.expired {
            (params.not_before, params.not_after) = (date_time_ymd(2001, 1, 1), date_time_ymd(2002, 1, 1));
        }
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// A member's side, trusting this authority.
    fn member(&self, spec: &CertificateSpec) -> MutualTls {
        let (certificate, key) = self.issue(spec);
        MutualTls::new(&member_name(spec.cluster), self.pem.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap()
    }
}

/// A chunkserver that answers everything; its address.
async fn server(platform: &Platform, tls: MutualTls) -> String {
    server_that_looks(platform, tls, LOOK_AGAIN).await
}

async fn server_that_looks(platform: &Platform, tls: MutualTls, look_again: Duration) -> String {
    let handler: Handler =
        Rc::new(|call| Box::pin(async move { Reply { answer: Answer::Data(Done::default()), payload: call.payload } }));
    server_with(platform, tls, look_again, handler).await
}

async fn server_with(platform: &Platform, tls: MutualTls, look_again: Duration, handler: Handler) -> String {
    let listener = platform.net().listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr();
    let config = ServerConfig {
        cluster: CLUSTER,
        secret: SECRET.to_vec(),
        tls: Some(tls),
        incarnation: Default::default(),
        revocations: Default::default(),
        refusal_log: Default::default(),
        budget: Budget::new(64 << 20),
        slow: Duration::from_secs(5),
        look_again,
    };
    platform.tasks().spawn(serve(platform.clone(), listener, config, handler));
    address
}

fn caller(platform: &Platform, tls: Option<MutualTls>) -> Peers {
    Peers::secured(platform.clone(), CLUSTER, SECRET.to_vec(), tls)
}

async fn ask(peers: &Peers, address: &str, body: Request, payload: Bytes) -> Result<Reply, CallError> {
    peers.call(address, StoreId(0), RequestId(7), body, payload, Duration::from_secs(5)).await
}

fn append() -> Request {
    Request::Append(Append {
        is_hole: false,
        shard: ShardName { placement: 1, chunk: 1, index: 0 },
        epoch: 1,
        offset: 0,
        reserve: false,
        background: false,
    })
}

#[test]
fn members_speak_and_payloads_arrive_whole() {
    platform::run(|platform| async move {
        let authority = Authority::new("one");
        let chunk = authority.member(&CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() });
        let address = server(&platform, chunk).await;
        let peers = caller(&platform, Some(authority.member(&CertificateSpec::default())));
        for len in [0, 1, 4096, 70_000, 1 << 20] {
            let payload = Bytes::from((0..len).map(|at| (at % 251) as u8).collect::<Vec<_>>());
            let reply = ask(&peers, &address, append(), payload.clone()).await.unwrap();
            assert!(reply.payload == payload, "{len} bytes");
        }
    });
}

#[test]
fn roles_decide_what_may_be_asked_and_who_may_answer() {
    platform::run(|platform| async move {
        let authority = Authority::new("one");
        let address =
            server(&platform, authority.member(&CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() }))
                .await;
        let gateway = caller(&platform, Some(authority.member(&CertificateSpec::default())));
        let refused = ask(&gateway, &address, Request::Fence(Fence::default()), Bytes::new()).await.unwrap_err();
        assert!(refused.is_code(code::NOT_PERMITTED), "{refused}");
        // The connection lives on.
        ask(&gateway, &address, append(), Bytes::new()).await.unwrap();
        let meta = caller(
            &platform,
            Some(authority.member(&CertificateSpec { roles: Roles::META, ..CertificateSpec::default() })),
        );
        ask(&meta, &address, Request::Fence(Fence::default()), Bytes::new()).await.unwrap();
        let nobody = caller(
            &platform,
            Some(authority.member(&CertificateSpec { roles: Roles::NONE, ..CertificateSpec::default() })),
        );
        assert!(ask(&nobody, &address, append(), Bytes::new()).await.unwrap_err().is_code(code::NOT_PERMITTED));
        // A gateway that poses as a chunkserver gets no bytes.
        let impostor = server(&platform, authority.member(&CertificateSpec::default())).await;
        let error = ask(&gateway, &impostor, append(), Bytes::from_static(b"private")).await.unwrap_err();
        assert!(error.to_string().contains("does not answer append"), "{error}");
    });
}

#[test]
fn strangers_are_refused_with_the_cause() {
    platform::run(|platform| async move {
        let authority = Authority::new("one");
        let other = Authority::new("two");
        let address =
            server(&platform, authority.member(&CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() }))
                .await;
        let of_another_cluster = {
            let spec = CertificateSpec { cluster: ClusterId(0xdef), roles: Roles::META, ..CertificateSpec::default() };
            authority.member(&spec)
        };
        let expired = authority.member(&CertificateSpec { expired: true, ..CertificateSpec::default() });
        let pretender = {
            let (certificate, key) = other.issue(&CertificateSpec::default());
            let trusted = authority.pem.as_bytes();
            let certificate = certificate.as_bytes();
            let key = key.as_bytes();
            MutualTls::new(&member_name(CLUSTER), trusted, certificate, key).unwrap()
        };
        let log = Log::start();
        for (why, tls, cause) in [
            ("no certificate", None, "corrupt message"),
            ("another authority", Some(other.member(&CertificateSpec::default())), "UnknownIssuer"),
            ("trusts ours, signed by another authority", Some(pretender), "UnknownIssuer"),
            ("another cluster", Some(of_another_cluster), "not valid for name"),
            ("expired", Some(expired), "expired"),
        ] {
            let error = ask(&caller(&platform, tls), &address, append(), Bytes::new()).await.unwrap_err();
            assert!(matches!(error, CallError::Unreachable { .. }), "{why}: {error}");
            // The end that refuses logs the reason; the server may log the peer's alert a moment later.
            let said = log.take();
            assert!(format!("{error} {said:?}").contains(cause), "{why}: {error}; {said:?}");
        }
        drop(log);
        // Members are still served.
        ask(&caller(&platform, Some(authority.member(&CertificateSpec::default()))), &address, append(), Bytes::new())
            .await
            .unwrap();
        // A member does not speak to an expired server either, and says why.
        let stale = server(
            &platform,
            authority.member(&CertificateSpec { expired: true, roles: Roles::CHUNK, ..CertificateSpec::default() }),
        );
        let stale = stale.await;
        let error = ask(
            &caller(&platform, Some(authority.member(&CertificateSpec::default()))),
            &stale,
            append(),
            Bytes::new(),
        )
        .await
        .unwrap_err();
        assert!(error.to_string().contains("expired"), "{error}");
    });
}

#[test]
fn plain_bytes_on_the_port_end_the_connection() {
    platform::run(|platform| async move {
        let authority = Authority::new("one");
        let address =
            server(&platform, authority.member(&CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() }))
                .await;
        let mut stream = platform.net().connect(&address).await.unwrap();
        stream.write_all(b"BXIF anybody there? This is not TLS at all.").await.unwrap();
        let mut answer = Vec::new();
        let read = stream.read_to_end(&mut answer);
        // The server sends at most a TLS alert, and then closes the connection.
        let _ = platform.clock().timeout(Duration::from_secs(10), read).await.expect("the connection was kept");
        assert!(answer.len() < 64, "{} bytes were answered to a stranger", answer.len());
    });
}

#[test]
fn certificates_are_exchanged_without_a_restart() {
    platform::run(|platform| async move {
        let old = Authority::new("old");
        let new = Authority::new("new");
        let chunk_wish = CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() };
        let chunk = old.member(&chunk_wish);
        let gateway = old.member(&CertificateSpec::default());
        let address = server(&platform, chunk.clone()).await;
        let peers = caller(&platform, Some(gateway.clone()));
        ask(&peers, &address, append(), Bytes::new()).await.unwrap();
        let (certificate, key) = new.issue(&chunk_wish);
        chunk.replace(new.pem.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap();
        let (certificate, key) = new.issue(&CertificateSpec::default());
        gateway.replace(new.pem.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap();
        ask(&peers, &address, append(), Bytes::new()).await.unwrap();
        // The old authority is no longer trusted, and a replacement with unusable certificates changes nothing.
        assert!(gateway.replace(b"rubbish", certificate.as_bytes(), key.as_bytes()).is_err());
        ask(&peers, &address, append(), Bytes::new()).await.unwrap();
        let left_behind = caller(&platform, Some(old.member(&CertificateSpec::default())));
        assert!(ask(&left_behind, &address, append(), Bytes::new()).await.is_err());
    });
}

#[test]
fn connection_ends_when_its_certificate_is_worth_nothing_any_more() {
    platform::run(|platform| async move {
        let old = Authority::new("old");
        let new = Authority::new("new");
        let chunk_wish = CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() };
        let chunk = old.member(&chunk_wish);
        let address = server_that_looks(&platform, chunk.clone(), Duration::ZERO).await;
        let peers = caller(&platform, Some(old.member(&CertificateSpec::default())));
        for _ in 0..3 {
            ask(&peers, &address, append(), Bytes::new()).await.unwrap();
        }
        let (certificate, key) = new.issue(&chunk_wish);
        chunk.replace(new.pem.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap();
        assert!(ask(&peers, &address, append(), Bytes::new()).await.is_err(), "it was served over the open connection");
    });
}

#[test]
fn an_answer_is_dropped_if_the_callers_authority_was_dropped_while_it_was_made() {
    platform::run(|platform| async move {
        let old = Authority::new("old");
        let new = Authority::new("new");
        let chunk_wish = CertificateSpec { roles: Roles::CHUNK, ..CertificateSpec::default() };
        let chunk = old.member(&chunk_wish);
        let (certificate, key) = new.issue(&chunk_wish);
        let own = chunk.clone();
        let handler: Handler = Rc::new(move |_| {
            own.replace(new.pem.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap();
            Box::pin(async { Reply::of(Answer::Data(Done::default())) })
        });
        let address = server_with(&platform, chunk, LOOK_AGAIN, handler).await;
        let peers = caller(&platform, Some(old.member(&CertificateSpec::default())));
        let asked = peers.call(&address, StoreId(0), RequestId(7), append(), Bytes::new(), Duration::from_secs(1));
        assert!(asked.await.is_err());
    });
}
