//! Timeouts on a simulated link of 1 MiB a second.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use platform::sim::{Link, SimOptions, Simulation};
use proto::chunk::{Append, Read};
use proto::plans::LogEndRequest;
use proto::service::{Answer, Done, Request};
use types::ids::{ClusterId, RequestId, StoreId};

use crate::budget::Budget;
use crate::call::{CallError, Handler, Reply};
use crate::peers::Peers;
use crate::server::{LOOK_AGAIN, ServerConfig, serve};

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_millis(400);
/// Its requests are never answered.
const HANGING: StoreId = StoreId(7);

struct Caller(Peers);

impl Caller {
    /// Returns whether the call was answered, and how long it took.
    async fn call(&self, store: StoreId, body: Request, len: usize) -> (bool, Duration) {
        let clock = self.0.platform().clock();
        let began = clock.now();
        let called = self.0.call("server:1", store, RequestId(1), body, vec![0; len].into(), TIMEOUT).await;
        assert!(matches!(called, Ok(_) | Err(CallError::TimedOut { .. })), "{:?}", called.err());
        (called.is_ok(), clock.now().saturating_since(began))
    }

    async fn append(&self) -> (bool, Duration) {
        self.call(StoreId(1), Request::Append(Append::default()), MIB).await
    }

    async fn read(&self, store: StoreId) -> (bool, Duration) {
        self.call(store, Request::Read(Read { len: MIB as u32, ..Read::default() }), 0).await
    }

    async fn sleep_ms(&self, ms: u64) {
        self.0.platform().clock().sleep(Duration::from_millis(ms)).await;
    }
}

fn with_caller(story: impl AsyncFnOnce(Simulation, Caller) + 'static) {
    let simulation = Simulation::new(1, SimOptions::default());
    simulation.set_faults(false);
    let server = simulation.node("server");
    let caller = Caller(Peers::new(simulation.node("caller"), ClusterId(1), b"secret".to_vec()));
    simulation.set_link("server", Link { bytes_per_s: MIB as u64, queue: Duration::from_millis(2) });
    let handler: Handler = Rc::new(|call| {
        let len = if let Request::Read(read) = call.body { read.len as usize } else { 0 };
        match call.store {
            HANGING => Box::pin(std::future::pending()),
            _ => Box::pin(std::future::ready(Reply {
                answer: Answer::Data(Done::default()),
                payload: Bytes::from(vec![0; len]),
            })),
        }
    });
    let config = ServerConfig {
        cluster: ClusterId(1),
        secret: caller.0.secret(),
        tls: None,
        incarnation: Default::default(),
        revocations: Default::default(),
        refusal_log: Default::default(),
        budget: Budget::new(100 * MIB),
        slow: Duration::MAX,
        look_again: LOOK_AGAIN,
    };
    let inside = simulation.clone();
    let run = async move {
        let listener = server.net().listen("server:1").await.unwrap();
        server.tasks().spawn(serve(server.clone(), listener, config, handler));
        story(inside, caller).await;
    };
    simulation.run(run, Duration::from_secs(600)).unwrap();
}

#[test]
fn calls_wait_for_a_full_link_in_either_direction_and_metadata_passes_them() {
    with_caller(async |_, caller| {
        let data = join(join_all((0..10).map(|_| caller.append())), join_all((0..10).map(|_| caller.read(StoreId(1)))));
        let query = async {
            caller.sleep_ms(2000).await;
            caller.call(StoreId(1), Request::LogEnd(LogEndRequest::default()), 0).await
        };
        let ((appends, reads), (is_answered, took)) = join(data, query).await;
        assert!(is_answered && took < Duration::from_millis(50), "{took:?}");
        for calls in [appends, reads] {
            assert!(calls.iter().all(|(is_answered, _)| *is_answered) && calls[9].1 > 20 * TIMEOUT, "{calls:?}");
        }
    });
}

#[test]
fn peer_that_answers_nothing_is_left_after_the_timeout() {
    with_caller(async |simulation, caller| {
        assert!(caller.append().await.0 && caller.read(StoreId(1)).await.0);
        assert_eq!(caller.read(HANGING).await, (false, TIMEOUT));
        simulation.partition("caller", "server", true);
        assert_eq!(caller.append().await, (false, TIMEOUT));
    });
}

#[test]
fn later_answers_do_not_excuse_a_store_that_hangs() {
    with_caller(async |_, caller| {
        let others = async {
            for _ in 0..20 {
                assert!(caller.read(StoreId(1)).await.0);
            }
        };
        let ((is_answered, took), ()) = join(caller.read(HANGING), others).await;
        assert!(!is_answered && took < Duration::from_secs(3), "{took:?}");
    });
}

#[test]
fn pause_of_the_caller_is_no_timeout() {
    with_caller(async |simulation, caller| {
        let driver = simulation.platform();
        let tasks = caller.0.platform().tasks().clone();
        let call = tasks.spawn(async move { caller.call(StoreId(1), Request::Append(Append::default()), 0).await });
        driver.clock().sleep(Duration::from_micros(50)).await;
        simulation.pause("caller");
        driver.clock().sleep(Duration::from_secs(3)).await;
        simulation.resume("caller");
        assert!(call.await.unwrap().0);
    });
}

#[test]
fn short_stalls_do_not_add_up_against_a_call_in_a_long_queue() {
    with_caller(async |simulation, caller| {
        let stalls = async {
            for _ in 0..8 {
                caller.sleep_ms(1000).await;
                simulation.stall_link("server", TIMEOUT / 2);
            }
        };
        let (reads, ()) = join(join_all((0..10).map(|_| caller.read(StoreId(1)))), stalls).await;
        assert!(reads.iter().all(|(is_answered, _)| *is_answered), "{reads:?}");
    });
}

#[test]
fn large_answers_that_nobody_waits_for_are_not_sent() {
    with_caller(async |simulation, caller| {
        let reads = join_all((0..50).map(|_| caller.read(StoreId(1))));
        assert!(caller.0.platform().clock().timeout(TIMEOUT, reads).await.is_err());
        assert!(caller.read(StoreId(1)).await.0);
        // The simulated kernel had taken 4 MiB already.
        assert!(simulation.traffic("server").sent_bytes < 8 * MIB as u64);
    });
}

#[test]
fn timeout_closes_a_connection_that_stands_still_after_it_has_answered_earlier_calls() {
    with_caller(async |simulation, caller| {
        let append = |timeout_s: u64| {
            let body = Request::Append(Append::default());
            caller.0.call(
                "server:1",
                StoreId(1),
                RequestId(1),
                body,
                vec![0; MIB].into(),
                Duration::from_secs(timeout_s),
            )
        };
        let stall = async {
            caller.sleep_ms(1500).await;
            simulation.stall_link("server", Duration::from_secs(10));
        };
        let (answers, ()) = join(join_all([append(2), append(2), append(60)]), stall).await;
        let errors = Vec::from_iter(answers.into_iter().map(Result::err));
        assert!(
            matches!(errors[..], [None, Some(CallError::TimedOut { .. }), Some(CallError::Unreachable { .. })]),
            "{errors:?}"
        );
    });
}
