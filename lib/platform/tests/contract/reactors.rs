//! The contract of reactors and their messages.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use platform::Platform;
use platform::reactor::remote::Remote;
use platform::reactor::{Reactor, ReactorEnded};
use platform::tasks::yield_now;
use tokio::sync::oneshot;

pub async fn holds(platform: Platform) {
    platform.clock().sleep(Duration::from_millis(20)).await;
    let other = platform.start_reactor("other").unwrap();
    clocks_agree_and_no_wake_up_is_lost(&platform, &other).await;
    // A reactor that never parks must find its messages too.
    other.send(|platform| {
        platform
            .tasks()
            .spawn(async {
                for _ in 0..20_000 {
                    yield_now().await
                }
            })
            .detach()
    });
    messages_keep_their_order(&platform, &other).await;
    work_outlives_its_caller(&platform, &other).await;
    value_goes_with_its_last_handle(&platform).await;
    other.end();
    assert_eq!(platform.run_on(&other, |_| async {}).await, Err(ReactorEnded));
}

async fn clocks_agree_and_no_wake_up_is_lost(platform: &Platform, other: &Reactor) {
    for _ in 0..1_000 {
        let before = platform.clock().now();
        let there = platform.run_on(other, |platform| std::future::ready(platform.clock().now())).await.unwrap();
        assert!(before <= there && there <= platform.clock().now());
    }
}

async fn messages_keep_their_order(platform: &Platform, other: &Reactor) {
    let make = |platform: &Platform| std::future::ready(Remote::new(platform, Rc::new(RefCell::new(Vec::new()))));
    let list = platform.run_on(other, make).await.unwrap();
    assert!(list.local(platform).is_none());
    for number in 0..500 {
        list.send(move |list| list.borrow_mut().push(number));
    }
    assert_eq!(list.call(platform, async |list| list.take()).await, Ok(Vec::from_iter(0..500)));
}

async fn work_outlives_its_caller(platform: &Platform, other: &Reactor) {
    let (done, is_done) = oneshot::channel();
    drop(platform.run_on(other, |_| async {
        yield_now().await;
        done.send(7)
    }));
    assert_eq!(is_done.await, Ok(7));
}

async fn value_goes_with_its_last_handle(platform: &Platform) {
    let (value, is_dropped) = oneshot::channel::<()>();
    let first = Remote::new(platform, Rc::new(value));
    let second = first.clone();
    drop(first);
    assert_eq!(second.call(platform, async |value| value.is_closed()).await, Ok(false));
    drop(second);
    assert!(is_dropped.await.is_err());
}
