//! The timing of simulated disks that are slow or hang, of links with a rate and of processors with a quota, in virtual time.

use std::path::Path;
use std::time::Duration;

use futures_util::future::{join, join_all};
use platform::Platform;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{File, Open};
use platform::fault::DiskFault;
use platform::net::Stream;
use platform::sim::{Link, ProcessorQuota, SimOptions, Simulation};
use platform::tasks::yield_now;
use platform::traffic::Traffic;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const DISK: &str = "/disk";
const SLOW: Duration = Duration::from_millis(30);
const MEGABYTE: u64 = 1_000_000;
const LINK: Link = Link { bytes_per_s: MEGABYTE, queue: Duration::from_millis(300) };

/// Runs `work` and ends all faults after five seconds. Returns the tenths of a second that it took.
fn tenths(work: impl AsyncFnOnce(Simulation) + 'static) -> u128 {
    let simulation = Simulation::new(1, SimOptions::default());
    let own = simulation.clone();
    let cure = async move {
        own.platform().clock().sleep(Duration::from_secs(5)).await;
        own.disk_fault("a", DISK, DiskFault::Healthy);
        own.lift_limits();
    };
    simulation.platform().tasks().spawn(cure).detach();
    let began = simulation.now();
    simulation.run(work(simulation.clone()), Duration::from_secs(60)).unwrap();
    simulation.now().saturating_since(began).as_millis() / 100
}

fn tenths_on_disk(fault: DiskFault, work: impl AsyncFnOnce(&File) + 'static) -> u128 {
    tenths(async |simulation| {
        let disk = simulation.node("a").open_disk(Path::new(DISK)).unwrap();
        let file = disk.open("data", Open::CreateNew).await.unwrap();
        simulation.disk_fault("a", DISK, fault);
        work(&file).await;
    })
}

/// Starts `host`, and returns both ends of a connection to it.
async fn connect(simulation: &Simulation, from: &Platform, host: &str) -> [Stream; 2] {
    let address = format!("{host}:1");
    let listener = simulation.node(host).net().listen(&address).await.unwrap();
    let (near, far) = join(from.net().connect(&address), listener.accept()).await;
    [near.unwrap(), far.unwrap()]
}

/// Sends a megabyte from `a` to each of the hosts at once.
async fn send_to(simulation: &Simulation, hosts: &[&str]) {
    let sender = simulation.node("a");
    let send = async |host: &&str| {
        let [mut near, mut far] = connect(simulation, &sender, host).await;
        let mut bytes = vec![0; MEGABYTE as usize];
        near.write_all(&bytes).await.unwrap();
        far.read_exact(&mut bytes).await.unwrap();
    };
    join_all(hosts.iter().map(send)).await;
}

#[test]
fn slow_disk_serves_in_turn_or_in_parallel() {
    let ten_rounds_of_ten = async |file: &File| {
        for _ in 0..10 {
            join_all((0..10).map(|_| file.read_at(0, BLOCK))).await;
        }
    };
    assert_eq!(tenths_on_disk(DiskFault::SlowInTurn(SLOW), ten_rounds_of_ten), 30);
    assert_eq!(tenths_on_disk(DiskFault::SlowInParallel(SLOW), ten_rounds_of_ten), 3);
}

#[test]
fn hanging_operations_complete_when_the_disk_is_released() {
    let waits = |fault: DiskFault| {
        [
            tenths_on_disk(fault.clone(), async |file| drop(file.read_at(0, BLOCK).await.unwrap())),
            tenths_on_disk(fault.clone(), async |file| file.write_at(0, vec![Buffer::zeros(BLOCK)]).await.unwrap()),
            tenths_on_disk(fault, async |file| file.flush().await.unwrap()),
        ]
    };
    assert_eq!(waits(DiskFault::Hangs), [50, 50, 50]);
    assert_eq!(waits(DiskFault::ReadsHang), [50, 0, 0]);
    assert_eq!(waits(DiskFault::FlushesHang), [0, 0, 50]);
}

#[test]
fn rate_of_a_machine_is_shared_by_its_links() {
    let taken = tenths(async |simulation| {
        simulation.limit_machine("a", MEGABYTE);
        send_to(&simulation, &["b", "c"]).await;
    });
    assert_eq!(taken, 20);
}

#[test]
fn rate_of_a_link_leaves_the_others_alone() {
    let taken = tenths(async |simulation| {
        simulation.limit_link("b", "a", MEGABYTE);
        send_to(&simulation, &["b", "c"]).await;
    });
    assert_eq!(taken, 10);
}

#[test]
fn waiting_bytes_arrive_when_the_rate_is_lifted() {
    let taken = tenths(async |simulation| {
        simulation.limit_machine("b", 1000);
        send_to(&simulation, &["b"]).await;
    });
    assert_eq!(taken, 50);
}

#[test]
fn hosts_of_a_machine_share_its_link_which_is_never_lifted() {
    let taken = tenths(async |simulation| {
        simulation.place_beside("c", "b");
        simulation.place_beside("d", "a");
        simulation.set_link("b", Link { bytes_per_s: MEGABYTE / 4, queue: Duration::ZERO });
        send_to(&simulation, &["b", "c", "d"]).await;
        assert_eq!(simulation.traffic("d"), Traffic { sent_bytes: 2 * MEGABYTE, received_bytes: 0 });
        assert_eq!(simulation.traffic("c"), Traffic { sent_bytes: 0, received_bytes: 2 * MEGABYTE });
    });
    assert_eq!(taken, 80);
}

#[test]
fn full_link_delays_a_byte_on_another_connection_by_its_queue() {
    let taken = tenths(async |simulation| {
        simulation.set_link("a", LINK);
        let sender = simulation.node("a");
        let [mut bulk, _unread] = connect(&simulation, &sender, "b").await;
        let [mut near, mut far] = connect(&simulation, &sender, "c").await;
        bulk.write_all(&vec![0; MEGABYTE as usize]).await.unwrap();
        near.write_u8(1).await.unwrap();
        far.read_u8().await.unwrap();
    });
    assert_eq!(taken, 3);
}

#[test]
fn backlog_moves_with_the_link_and_stands_during_a_stall_or_a_partition() {
    tenths(async |simulation| {
        simulation.set_link("a", LINK);
        let [mut near, mut far] = connect(&simulation, &simulation.node("a"), "b").await;
        near.write_all(&vec![0; MEGABYTE as usize]).await.unwrap();
        let written = simulation.now();
        far.read_u8().await.unwrap();
        assert!(simulation.now() < written + Duration::from_millis(5), "the head arrives first");
        let percent_after = async |millis| {
            simulation.platform().clock().sleep(Duration::from_millis(millis)).await;
            let undelivered = near.backlog().undelivered_bytes;
            assert_eq!(undelivered + far.backlog().unread_bytes + 1, MEGABYTE);
            assert_eq!(undelivered + simulation.traffic("a").sent_bytes, MEGABYTE);
            undelivered * 100 / MEGABYTE
        };
        assert_eq!([percent_after(105).await, percent_after(10).await], [89, 88]);
        simulation.stall_link("a", Duration::from_secs(1));
        assert_eq!([percent_after(990).await, percent_after(510).await, percent_after(400).await], [88, 38, 0]);
        simulation.partition("a", "b", false);
        near.write_u8(1).await.unwrap();
        simulation.platform().clock().sleep(Duration::from_millis(500)).await;
        assert_eq!(near.backlog().undelivered_bytes, 1);
    });
}

#[test]
fn host_with_a_fifth_of_a_core_takes_five_times_the_cost_of_its_work() {
    let taken = tenths(async |simulation| {
        let ms = Duration::from_millis(1);
        simulation.set_processor_quota("a", ProcessorQuota { per_period: 20 * ms, per_poll: ms, per_byte: ms });
        let work = async {
            for _ in 0..400 {
                yield_now().await;
            }
        };
        simulation.node("a").tasks().spawn(work).await.unwrap();
    });
    assert!((19..=20).contains(&taken), "{taken}");
}
