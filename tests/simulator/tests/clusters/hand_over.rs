//! Which of three nodes owns a volume when one is slow, or when its hosts have different paths.

use std::rc::Rc;
use std::time::Duration;

use client::volume;
use simulator::hosts::multipath::Host;
use simulator::hosts::site::{NODES, Site, VOLUME};

use crate::forwarding::{with_nodes, write_for};

#[test]
fn a_slow_machine_hands_its_volume_over_once_and_takes_it_back_only_as_the_last_path() {
    for seed in 0..4 {
        with_nodes(seed, async move |site| {
            let host = host_at_a(&site, &NODES).await;
            let epoch = async || volume::named(&site.meta, VOLUME).await.expect("its row").epoch;
            let before = epoch().await;
            site.set_slow(&["a"]);
            let waited = longest_wait(&site, &host, 15).await;
            assert!(waited < Duration::from_secs(2), "seed {seed}: {waited:?}");
            assert_eq!(epoch().await, before + 1);
            for _ in ["b", "c"] {
                let owner = site.owner().await;
                assert_ne!(owner, "a");
                site.cluster.simulation.kill(&owner);
                assert!(longest_wait(&site, &host, 10).await < Duration::from_secs(6));
            }
            assert_eq!((site.owner().await, epoch().await), ("a".to_owned(), before + 3));
        });
    }
}

#[test]
fn a_slow_machine_keeps_a_volume_for_a_client_without_a_healthy_path() {
    for other in ["NBD at the owner", "NVMe at the owner", "NVMe at slow nodes"] {
        with_nodes(1, async move |site| {
            let host = host_at_a(&site, &NODES).await;
            let mut _guest = None;
            match other {
                "NBD at the owner" => _guest = Some(site.connect("a").await),
                "NVMe at the owner" => Host::connect_to(&site, &["a"]).await.write(1, 1).await,
                _ => Host::connect_to(&site, &["a", "b"]).await.write(1, 1).await,
            }
            site.set_slow(&["b"]);
            site.sleep(Duration::from_secs(3)).await;
            site.set_slow(&["a", "b"]);
            longest_wait(&site, &host, 10).await;
            assert_eq!(site.owner().await, "a", "{other}");
        });
    }
}

#[test]
fn forwarded_guests_follow_a_volume_from_a_slow_machine_and_do_not_pull_it_back() {
    for has_host in [false, true] {
        with_nodes(2, async move |site| {
            let first = site.connect("a").await;
            let mut guests = [site.connect("b").await, site.connect("c").await];
            if has_host {
                Host::connect(&site).await.write(0, 1).await;
            }
            drop(first);
            site.set_slow(&["a"]);
            write_for(&site, &mut guests[0], 8).await;
            write_for(&site, &mut guests[1], 1).await;
            let mut at_slow = site.connect("a").await;
            drop(guests);
            write_for(&site, &mut at_slow, 8).await;
            assert_ne!(site.owner().await, "a");
        });
    }
}

#[test]
fn both_hosts_of_a_volume_go_on_at_the_node_that_they_have_in_common() {
    for (seed, common) in (0..).zip(["b", "c", "b", "c"]) {
        with_nodes(seed, async move |site| {
            let first = host_at_a(&site, &NODES).await;
            let second = host_at_a(&site, &["a", common]).await;
            site.cluster.simulation.kill("a");
            assert!(longest_wait(&site, &second, 1).await < Duration::from_secs(6));
            assert_eq!(first.read(0).await, second.read(0).await);
            assert_eq!(site.owner().await, common);
        });
    }
}

/// A host whose volume node `a` owns, and whose paths the leader knows.
async fn host_at_a(site: &Rc<Site>, nodes: &[&str]) -> Rc<Host> {
    let _guest = site.connect("a").await;
    let host = Host::connect_to(site, nodes).await;
    longest_wait(site, &host, 3).await;
    host
}

/// Counts up in a block for some seconds.
async fn longest_wait(site: &Site, host: &Host, seconds: u64) -> Duration {
    let clock = site.driver.clock();
    let end = clock.now() + Duration::from_secs(seconds);
    let mut longest = Duration::ZERO;
    let mut written = None;
    while clock.now() < end {
        let began = clock.now();
        let read = host.read(0).await;
        assert_eq!(read, written.unwrap_or(read));
        host.write(0, *written.insert(read + 1)).await;
        longest = longest.max(clock.now().saturating_since(began));
        site.sleep(Duration::from_millis(20)).await;
    }
    longest
}
