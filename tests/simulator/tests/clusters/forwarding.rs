//! One volume, served through three nodes: by NBD, which they forward to its owner, and by NVMe/TCP. The storage below them meets no faults.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use client::volume;
use simulator::hosts::multipath::Host;
use simulator::hosts::nbd_guest::{Guest, WRITE};
use simulator::hosts::site::{NODES, Site, VOLUME, registry};
use simulator::shape::Shape;

const ESHUTDOWN: &str = "error 108";
const SEEDS: u64 = 30;

#[test]
fn a_volume_follows_its_guest_to_another_node() {
    with_nodes(1, async |site| {
        let mut source = site.connect("a").await;
        let mut target = site.connect("b").await;
        source.write(0, 1).await.expect("a write at the owner");
        assert_eq!(target.read(0).await.expect("a forwarded read"), 1);
        write_for(&site, &mut target, 10).await;
        assert_eq!(site.owner().await, "a", "its own client keeps it");

        drop(source);

        write_for(&site, &mut target, 10).await;
        assert_eq!(site.owner().await, "b");
    });
}

#[test]
fn forwarded_clients_see_only_a_delay_when_the_owner_goes() {
    for (seed, how) in ["stops", "dies", "is paused", "restarts"].into_iter().enumerate() {
        with_nodes(seed as u64, async move |site| {
            let _first = site.connect("a").await;
            let mut guests = [site.connect("b").await, site.connect("b").await, site.connect("c").await];
            guests[0].write(0, 1).await.expect("a write");
            let began = site.driver.clock().now();
            match how {
                "stops" => site.stop("a").await,
                "is paused" => site.cluster.simulation.pause("a"),
                _ => site.cluster.simulation.kill("a"),
            }
            if how == "restarts" {
                site.start("a").await;
                drop(site.connect("a").await);
            }
            for (before, guest) in (1..).zip(&mut guests) {
                assert_eq!(guest.read(0).await.expect(how), before);
                guest.write(0, before + 1).await.expect(how);
            }
            let took = site.driver.clock().now().saturating_since(began);
            assert!(took < Duration::from_secs(if how == "stops" { 2 } else { 6 }), "{how}: {took:?}");
        });
    }
}

#[test]
fn the_guest_of_a_stalled_owner_follows_the_volume_unless_a_new_client_has_come() {
    for has_new_client in [false, true] {
        with_nodes(5, async move |site| {
            let mut guest = site.connect("a").await;
            let _idle = site.connect("b").await;
            site.cluster.simulation.pause("a");
            site.sleep(Duration::from_secs(8)).await;
            assert_eq!(site.owner().await, "b");
            if has_new_client {
                drop(site.connect("c").await);
            }
            site.cluster.simulation.resume("a");
            let written = guest.write(0, 1).await.map_err(|error| error.to_string());
            assert_eq!(written, if has_new_client { Err(ESHUTDOWN.to_owned()) } else { Ok(()) });
        });
    }
}

#[test]
fn an_idle_guest_that_cannot_go_on_is_hung_up_on() {
    with_nodes(6, async |site| {
        let _first = site.connect("a").await;
        let mut guest = site.connect("b").await;
        site.cluster.simulation.pause("b");
        drop(site.connect("a").await);
        site.cluster.simulation.resume("b");
        assert_eq!(guest.reply().await.expect_err("it is closed").kind(), io::ErrorKind::UnexpectedEof);
    });
}

#[test]
fn a_forwarded_guest_goes_on_while_the_guest_of_a_stopped_owner_reconnects_elsewhere() {
    for seed in 0..8 {
        with_nodes(seed, async move |site| {
            let _first = site.connect("a").await;
            let mut guest = site.connect("b").await;
            site.begin_to_stop("a");
            site.sleep(Duration::from_millis(40 + 15 * seed)).await;
            let _moved = site.connect("c").await;
            guest.write(0, 1).await.expect("a write");
        });
    }
}

#[test]
fn a_write_in_a_stalled_node_does_not_land_after_its_guest_has_moved_on() {
    for owner_dies in [false, true] {
        with_nodes(2, async move |site| {
            let _first = site.connect("a").await;
            let mut guest = site.connect("b").await;
            site.cluster.simulation.pause("b");
            guest.send(WRITE, 0, 1).await.expect("the socket takes it");
            let mut moved = site.connect("a").await;
            moved.write(0, 2).await.expect("a write");
            if owner_dies {
                site.cluster.simulation.kill("a");
                site.sleep(Duration::from_secs(5)).await;
            }

            site.cluster.simulation.resume("b");

            assert_eq!(guest.reply().await.expect_err("it is hung up on").kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(site.connect("b").await.read(0).await.expect("a read"), 2);
        });
    }
}

#[test]
fn a_detach_by_force_fences_forwarded_clients() {
    with_nodes(3, async |site| {
        let _first = site.connect("a").await;
        let mut guest = site.connect("b").await;
        guest.write(0, 1).await.expect("a write");
        registry(&site.cluster, &site.driver, "operator").take_away(VOLUME).await.expect("it is detached");
        assert_eq!(guest.write(0, 2).await.expect_err("it is fenced").to_string(), ESHUTDOWN);
        assert_eq!(site.connect("c").await.read(0).await.expect("a read"), 1);
    });
}

#[test]
fn a_dead_node_does_not_keep_a_volume_attached() {
    with_nodes(4, async |site| {
        let first = site.connect("a").await;
        let _guest = site.connect("b").await;
        site.cluster.simulation.kill("b");
        drop(first);
        site.sleep(Duration::from_secs(15)).await;
        assert!(!volume::named(&site.meta, VOLUME).await.expect("its row").has_owner());
    });
}

#[test]
fn guests_that_move_between_failing_nodes_read_what_they_last_wrote() {
    for seed in 0..SEEDS {
        with_nodes(seed, async move |site| {
            let is_over = Rc::new(Cell::new(false));
            let guests = [0, 1, 2].map(|block| site.driver.tasks().spawn(roam(site.clone(), block, is_over.clone())));
            for _ in 0..8 {
                site.sleep(site.draw.millis(0, 6000)).await;
                site.suffer_fault().await;
            }
            site.sleep(Duration::from_secs(20)).await;
            is_over.set(true);
            for guest in guests {
                assert_eq!(guest.await.expect("the task").map(|writes| writes > 10), Ok(true), "seed {seed}");
            }
        });
    }
}

#[test]
fn the_guests_of_other_exports_go_on_when_a_stalled_owner_is_fenced() {
    with_nodes(7, async |site| {
        let (deleted, name) = site.export().await;
        let (_, other_name) = site.export().await;
        let mut guest = Guest::open(&site.driver, "a", &name).await.expect("its export");
        let mut other = Guest::open(&site.driver, "b", &other_name).await.expect("its export");
        guest.write(0, 1).await.expect("a write");
        site.cluster.simulation.pause("a");
        guest.send(WRITE, 0, 2).await.expect("the socket takes it");

        site.delete(deleted).await;

        site.cluster.simulation.resume("a");
        assert!(guest.reply().await.is_err());
        assert_eq!(other.read(0).await.expect("a read"), 1);
    });
}

#[test]
fn an_nvme_host_goes_on_at_another_node_within_seconds() {
    for (seed, (how, seconds)) in (0..).zip([("stops", 2), ("dies", 6), ("is paused", 10)]) {
        with_nodes(seed, async move |site| {
            let host = Host::connect(&site).await;
            host.write(0, 1).await;
            site.sleep(Duration::from_secs(3)).await;
            let owner = site.owner().await;
            let began = site.driver.clock().now();
            match how {
                "stops" => site.stop(&owner).await,
                "dies" => site.cluster.simulation.kill(&owner),
                _ => site.cluster.simulation.pause(&owner),
            }
            assert_eq!(host.read(0).await, 1);
            let took = site.driver.clock().now().saturating_since(began);
            assert!(took < Duration::from_secs(seconds) && site.owner().await != owner, "{how}: {took:?}");
        });
    }
}

/// A guest that counts up in one block. Without an answer it goes to any node and repeats its request, as behind a load
/// balancer. Returns how far it has counted.
async fn roam(site: Rc<Site>, block: u64, is_over: Rc<Cell<bool>>) -> Result<u64, String> {
    let mut written = 0;
    let mut connection = None;
    let mut must_write = true;
    while !is_over.get() {
        let step = async {
            let guest = match &mut connection {
                Some(guest) => guest,
                None => connection.insert(Guest::open(&site.driver, site.draw.pick::<&str>(&NODES), VOLUME).await?),
            };
            if must_write {
                guest.write(block, written + 1).await?;
                (written, must_write) = (written + 1, false);
            }
            guest.read(block).await
        };
        match site.driver.clock().timeout(site.draw.millis(500, 8000), step).await {
            Ok(Ok(read)) if read != written => return Err(format!("block {block} holds {read} after {written}")),
            Ok(Ok(_)) if site.draw.chance(0.98) => must_write = site.draw.chance(0.5),
            _ => connection = None,
        }
        site.sleep(site.draw.millis(0, 300)).await;
    }
    Ok(written)
}

pub async fn write_for(site: &Site, guest: &mut Guest, seconds: u64) {
    for count in 0..seconds * 20 {
        guest.write(1, count).await.expect("a write");
        assert_eq!(guest.read(1).await.expect("a read"), count);
        site.sleep(Duration::from_millis(50)).await;
    }
}

pub fn with_nodes(seed: u64, story: impl AsyncFnOnce(Rc<Site>) + 'static) {
    let mut shape = Shape::draw(0, &[], None, 0);
    (shape.level, shape.older) = (proto::level::CURRENT, Vec::new());
    crate::story::run(seed, shape, Duration::from_secs(900), async move |cluster| {
        story(Site::found(cluster, seed).await).await
    });
}
