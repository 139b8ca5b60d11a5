//! The timing of simulated disks that are slow or hang, and of links with a rate, in virtual time.

use std::path::Path;
use std::time::Duration;

use futures_util::future::{join, join_all};
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{File, Open};
use platform::fault::DiskFault;
use platform::sim::{SimOptions, Simulation};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const DISK: &str = "/disk";
const SLOW: Duration = Duration::from_millis(30);
const MEGABYTE: u64 = 1_000_000;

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

/// Sends a megabyte from `a` to each of the hosts at once.
async fn send_to(simulation: &Simulation, hosts: &[&str]) {
    let sender = simulation.node("a");
    let send = async |host: &&str| {
        let address = format!("{host}:1");
        let listener = simulation.node(host).net().listen(&address).await.unwrap();
        let (near, far) = join(sender.net().connect(&address), listener.accept()).await;
        let mut bytes = vec![0; MEGABYTE as usize];
        near.unwrap().write_all(&bytes).await.unwrap();
        far.unwrap().read_exact(&mut bytes).await.unwrap();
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
