//! One contract for the three ways in which a call travels.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use platform::Platform;
use proto::plans::LogEndRequest;
use proto::service::{Answer, Done, Request, class, code};
use tokio::sync::Notify;
use types::ids::{ClusterId, RequestId, StoreId};

use super::Peers;
use crate::budget::Budget;
use crate::call::{CallError, Handler, Reply};
use crate::server::{LOOK_AGAIN, ServerConfig, serve};

const PATIENCE: Duration = Duration::from_secs(60);

fn peers(platform: &Platform) -> Peers {
    Peers::new(platform.clone(), ClusterId(1), b"secret".to_vec())
}

/// Does what the payload says, and echoes it.
fn handler() -> Handler {
    let signals = Rc::new((Notify::new(), Notify::new()));
    Rc::new(move |call| {
        let signals = Rc::clone(&signals);
        Box::pin(async move {
            let (released, finished) = &*signals;
            assert_eq!((call.store, crate::request::current()), (StoreId(5), Some(RequestId(9))));
            match &call.payload[..] {
                b"refuse" => return Reply::failed(class::GIVE_UP, code::FULL, "full"),
                b"hang" => {
                    released.notified().await;
                    finished.notify_one();
                }
                b"release" => {
                    released.notify_one();
                    finished.notified().await;
                }
                _ => {}
            }
            Reply { answer: Answer::Done(Done::default()), payload: call.payload }
        })
    })
}

async fn call(peers: &Peers, address: &str, payload: &'static str, timeout: Duration) -> Result<Bytes, CallError> {
    let body = Request::LogEnd(LogEndRequest::default());
    Ok(peers.call(address, StoreId(5), RequestId(9), body, payload.into(), timeout).await?.payload)
}

async fn contract(peers: &Peers, address: &str) {
    assert_eq!(call(peers, address, "echo", PATIENCE).await.unwrap(), "echo");
    assert!(call(peers, address, "refuse", PATIENCE).await.unwrap_err().is_code(code::FULL));
    assert!(matches!(call(peers, address, "hang", Duration::from_millis(50)).await, Err(CallError::TimedOut { .. })));
    assert_eq!(
        call(peers, address, "release", PATIENCE).await.unwrap(),
        "release",
        "the abandoned call ran to its end"
    );
}

#[test]
fn function_calls_keep_the_contract() {
    platform::run(async |platform| {
        let peers = peers(&platform);
        peers.register_local("here", handler());
        contract(&peers, "here").await;
    });
}

/// Returns the address at which it listens.
async fn start_server(peers: &Peers, address: &str) -> String {
    let platform = peers.platform();
    let listener = platform.net().listen(address).await.unwrap();
    let address = listener.local_addr();
    let config = ServerConfig {
        cluster: peers.cluster(),
        secret: peers.secret(),
        tls: None,
        incarnation: Default::default(),
        revocations: Default::default(),
        refusal_log: Default::default(),
        budget: Budget::new(100),
        slow: PATIENCE,
        look_again: LOOK_AGAIN,
    };
    platform.tasks().spawn(serve(platform.clone(), listener, config, handler()));
    address
}

#[test]
fn streams_keep_the_contract() {
    platform::run(async |platform| {
        let peers = peers(&platform);
        contract(&peers, &start_server(&peers, "127.0.0.1:0").await).await;
    });
}

#[test]
fn an_administrative_call_reaches_a_peer_that_has_refused_a_moment_ago() {
    platform::run(async |platform| {
        let peers = peers(&platform);
        let address = platform.net().listen("127.0.0.1:0").await.unwrap().local_addr();
        let add_disk = async || {
            let body = Request::AddDisk(Default::default());
            peers.call(&address, StoreId(5), RequestId(9), body, "echo".into(), PATIENCE).await
        };
        assert!(matches!(add_disk().await, Err(CallError::Unreachable { .. })));
        start_server(&peers, &address).await;
        assert_eq!(add_disk().await.unwrap().payload, "echo");
    });
}

#[test]
fn messages_keep_the_contract_and_an_ended_reactor_is_unreachable() {
    platform::run(async |platform| {
        let peers = peers(&platform);
        let other = platform.start_reactor("other").unwrap();
        peers.register_local("here", handler());
        let shared = peers.share();
        let there = platform.run_on(&other, |platform| {
            let peers = shared.on(platform);
            peers.register_local("there", handler());
            async move { contract(&peers, "here").await }
        });
        there.await.unwrap();
        contract(&peers, "there").await;
        other.end();
        assert!(matches!(call(&peers, "there", "echo", PATIENCE).await, Err(CallError::Unreachable { .. })));
    });
}
