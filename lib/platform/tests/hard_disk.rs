//! The timing of a simulated hard disk, in virtual time.

use std::path::Path;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use platform::Platform;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{File, Open};
use platform::fault::DiskFault;
use platform::sim::{HardDisk, SimOptions, Simulation};

const NODE: &str = "node";
const HARD: &str = "/hard";
const MIB: usize = 1 << 20;
const HOUR: Duration = Duration::from_secs(3600);

fn simulation() -> Simulation {
    let simulation = Simulation::new(1, SimOptions::default());
    simulation.make_hard_disk(NODE, HARD, HardDisk::default());
    simulation
}

async fn open(node: &Platform, disk: &str) -> File {
    node.open_disk(Path::new(disk)).unwrap().open("data", Open::CreateOrExisting).await.unwrap()
}

/// The seconds that `work` takes on a file of `disk`, in a new process.
fn seconds(simulation: &Simulation, disk: &'static str, work: impl AsyncFnOnce(&File) + 'static) -> f64 {
    let node = simulation.node(NODE);
    let timed = async move {
        let file = open(&node, disk).await;
        let began = node.clock().now();
        work(&file).await;
        node.clock().now().saturating_since(began).as_secs_f64()
    };
    simulation.run(timed, HOUR).unwrap()
}

async fn read_600_blocks_at_once(file: &File) {
    for read in join_all((0..600).map(|number| file.read_at(number * MIB as u64, BLOCK))).await {
        read.unwrap();
    }
}

#[test]
fn random_reads_come_at_150_a_second_however_deep_the_queue_is() {
    let in_turn = seconds(&simulation(), HARD, async |file| {
        for number in 0..600 {
            file.read_at(number * MIB as u64, BLOCK).await.unwrap();
        }
    });
    let at_once = seconds(&simulation(), HARD, read_600_blocks_at_once);
    assert!((3.8..4.2).contains(&in_turn), "{in_turn}");
    assert!((3.8..4.2).contains(&at_once), "{at_once}");
}

#[test]
fn sequential_transfers_seek_once() {
    let taken = seconds(&simulation(), HARD, async |file| {
        for number in 0..100 {
            file.write_at(number * MIB as u64, vec![Buffer::zeros(MIB)]).await.unwrap();
        }
    });
    let transfer = (100 * MIB) as f64 / 200e6;
    assert!((transfer + 0.003..transfer + 0.010).contains(&taken), "{taken}");
}

#[test]
fn a_flush_takes_the_arm_away_from_the_file() {
    let taken = seconds(&simulation(), HARD, async |file| {
        for number in 0..300 {
            file.write_at(number * BLOCK as u64, vec![Buffer::zeros(BLOCK)]).await.unwrap();
            file.flush().await.unwrap();
        }
    });
    assert!((3.8..4.2).contains(&taken), "{taken}");
}

#[test]
fn other_disks_of_the_node_stay_fast() {
    assert!(seconds(&simulation(), "/flash", read_600_blocks_at_once) < 0.001);
}

#[test]
fn a_slow_hard_disk_is_slow_for_the_whole_queue() {
    let simulation = simulation();
    simulation.disk_fault(NODE, HARD, DiskFault::SlowBy(10));
    let taken = seconds(&simulation, HARD, read_600_blocks_at_once);
    assert!((38.0..42.0).contains(&taken), "{taken}");
}

#[test]
fn a_crash_empties_the_queue_and_keeps_the_timing() {
    let simulation = simulation();
    let node = simulation.node(NODE);
    let flood = async move { read_600_blocks_at_once(&open(&node, HARD).await).await };
    simulation.run(flood, Duration::from_millis(100)).expect_err("the reads take four seconds");
    let taken = seconds(&simulation, HARD, async |file| drop(file.read_at(0, BLOCK).await.unwrap()));
    assert!((0.003..0.011).contains(&taken), "{taken}");
}

#[test]
fn queue_hardly_raises_the_measures_and_is_not_taken_for_a_hang() {
    let simulation = simulation();
    let node = simulation.node(NODE);
    let story = async move {
        let disk = node.open_disk(Path::new(HARD)).unwrap();
        let file = disk.open("data", Open::CreateOrExisting).await.unwrap();
        let flush_behind_the_reads = async {
            node.clock().sleep(Duration::from_millis(10)).await;
            file.flush().await.unwrap();
        };
        let stall_after_three_seconds = async {
            node.clock().sleep(Duration::from_secs(3)).await;
            disk.activity().stalled_for(node.clock().now())
        };
        let ((), (), stall) =
            join3(read_600_blocks_at_once(&file), flush_behind_the_reads, stall_after_three_seconds).await;
        (stall, disk.activity().take_period())
    };
    let (stall, period) = simulation.run(story, HOUR).unwrap();
    assert!(stall < Duration::from_millis(20), "{stall:?}");
    assert!(period.flushes.quickest > Some(Duration::from_secs(3)), "{period:?}");
    assert!((6..8).contains(&period.reads.time_per_operation().unwrap().as_millis()), "{period:?}");
    // The last operation of a queue that drains has ever fewer others to share its wait with.
    assert!(period.flushes.time_per_operation() < Some(Duration::from_millis(60)), "{period:?}");
}
