//! Verdicts from made-up heartbeats. Node `n3` has the one disk 3.

use std::time::Duration;

use platform::clock::Instant;
use proto::plans::{DiskReport, Heartbeat};
use proto::rows::{DeviceClass, DiskRow};
use proto::verdict::{DiskMeasure, EchoResult, EchoTarget, Load, Measures, SickParts, Sickness};

use super::{DiskTable, Liveness, Verdicts};

const QUICK: u64 = 300;
const SLOW: u64 = 30_000;

struct Cluster {
    verdicts: Verdicts,
    table: DiskTable,
    now: Instant,
    told: Vec<Option<SickParts>>,
    /// The time of each disk; `None` if its node is down.
    disk_us: fn(u64) -> Option<u64>,
    link_us: fn(u64, u64) -> Option<u64>,
    filesystem: u64,
    /// That of each node; `None` if it is of a release that does not report it.
    load: fn(u64) -> Option<Load>,
}

impl Cluster {
    fn new(count: u64) -> Cluster {
        Cluster::with_rows(count, |_, _| {})
    }

    fn with_rows(count: u64, change: fn(u64, &mut DiskRow)) -> Cluster {
        let row = |disk: u64| {
            let mut row = DiskRow { node: format!("n{disk}"), address: disk.to_string(), ..DiskRow::default() };
            change(disk, &mut row);
            (disk, row)
        };
        let mut cluster = Cluster {
            verdicts: Verdicts::default(),
            table: DiskTable::new((0..count).map(row).collect()),
            now: Instant(0),
            told: vec![None; count as usize],
            disk_us: |_| Some(QUICK),
            link_us: |_, _| Some(QUICK),
            filesystem: 0,
            load: |_| Some(Load::default()),
        };
        assert_eq!(cluster.after(5), []);
        cluster
    }

    /// The verdicts after so many seconds, each with its nodes.
    fn after(&mut self, seconds: u64) -> Vec<(Sickness, String)> {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            (0..self.told.len() as u64).for_each(|disk| self.beat(disk));
            self.verdicts.round(&self.table, &Liveness::default(), Duration::from_secs(3), self.now);
        }
        self.verdicts.all().iter().map(|verdict| (verdict.sickness(), verdict.nodes.join(" "))).collect()
    }

    fn beat(&mut self, disk: u64) {
        let Some(time) = (self.disk_us)(disk) else { return };
        let node = format!("n{disk}");
        let echo = |target: EchoTarget| {
            let peer = target.address.parse().expect("addresses are numbers here");
            EchoResult { node: target.node, round_trip_us: (self.disk_us)(peer).and((self.link_us)(disk, peer)) }
        };
        let told = &mut self.told[disk as usize];
        let load = (self.load)(disk);
        let measure = DiskMeasure {
            disk,
            read_us: Some(QUICK),
            flush_us: Some(time),
            quickest_flush_us: Some(time),
            flush_lag_us: load.map(|load| load.lag_us),
            ..DiskMeasure::default()
        };
        let measures = Measures {
            disks: vec![measure],
            echoes: self.verdicts.next_echo_targets(&node, 64 << 10).into_iter().map(echo).collect(),
            load,
            verdicts: told.as_ref().map(|told| told.own.clone()),
        };
        let disks = vec![DiskReport { disk, filesystem: self.filesystem, ..DiskReport::default() }];
        let beat = Heartbeat { node, disks, measures: Some(Box::new(measures)), ..Heartbeat::default() };
        self.verdicts.record(&beat, &self.table, self.now);
        *told = self.verdicts.for_node(&beat.node, &self.table, self.now).or(told.take());
    }

    fn avoided_by(&self, node: usize) -> Vec<u64> {
        self.told[node].clone().unwrap_or_default().slow_disks
    }
}

const SECOND_IS_SLOW: fn(u64) -> Option<u64> = |disk| Some(if disk == 1 { SLOW } else { QUICK });

#[test]
fn slow_disk_is_named_after_three_seconds_and_each_relapse_doubles_its_probation() {
    let mut cluster = Cluster::new(3);
    for probation in [30, 60, 120] {
        cluster.disk_us = SECOND_IS_SLOW;
        assert_eq!(cluster.after(2), []);
        assert_eq!(cluster.after(1), [(Sickness::SlowDisk, "n1".into())]);
        cluster.disk_us = |_| Some(QUICK);
        assert_eq!(cluster.after(probation).len(), 1);
        assert_eq!(cluster.avoided_by(0), [1]);
        assert_eq!(cluster.after(1), []);
    }
}

#[test]
fn single_outliers_do_not_prolong_a_verdict_but_pairs_do() {
    for (outliers, verdicts) in [(1, 0), (2, 1)] {
        let mut cluster = Cluster { disk_us: SECOND_IS_SLOW, ..Cluster::new(3) };
        assert_eq!(cluster.after(3).len(), 1);
        for _ in 0..4 {
            cluster.disk_us = |_| Some(QUICK);
            cluster.after(9);
            cluster.disk_us = SECOND_IS_SLOW;
            cluster.after(outliers);
        }
        assert_eq!(cluster.after(0).len(), verdicts);
    }
}

#[test]
fn disk_is_only_slow_beside_quicker_peers_of_its_class() {
    let accepted = Cluster::with_rows(3, |disk, row| row.is_slow_by_design = disk == 1);
    let hard_disk = Cluster::with_rows(4, |disk, row| {
        row.set_detected_device(if disk == 1 { DeviceClass::Hdd } else { DeviceClass::Ssd });
    });
    let one_device = Cluster { filesystem: 7, ..Cluster::new(3) };
    for cluster in [accepted, hard_disk, one_device] {
        assert_eq!(Cluster { disk_us: SECOND_IS_SLOW, ..cluster }.after(10), []);
    }
    assert_eq!(Cluster { disk_us: |_| Some(SLOW), ..Cluster::new(3) }.after(10), []);
    let mut many = Cluster { disk_us: |disk| Some(if disk < 3 { SLOW } else { QUICK }), ..Cluster::new(8) };
    assert_eq!(many.after(10), [(Sickness::ManySlowDisks, String::new())]);
    assert!(many.avoided_by(5).is_empty());
}

#[test]
fn node_that_calls_all_others_slow_is_the_slow_one() {
    for count in [3, 4, 7, 40] {
        let link_us = |from, _| Some(if from == 1 { SLOW } else { QUICK });
        let mut cluster = Cluster { link_us, ..Cluster::new(count) };
        assert_eq!(cluster.after(8), [(Sickness::SlowMachine, "n1".into())], "{count} machines");
        cluster.link_us = |_, _| Some(QUICK);
        assert_eq!(cluster.after(45), [], "{count} machines");
    }
}

#[test]
fn cut_link_concerns_its_ends_and_a_dead_machine_cuts_none() {
    let mut cluster = Cluster { disk_us: |disk| (disk != 1).then_some(QUICK), ..Cluster::new(3) };
    assert!((0..20).all(|_| cluster.after(1).is_empty()));
    cluster.disk_us = |_| Some(QUICK);
    assert!((0..5).all(|_| cluster.after(1).is_empty()));
    cluster.link_us = |from, to| (from + to != 3).then_some(QUICK);
    assert_eq!(cluster.after(4), [(Sickness::CutLink, "n1 n2".into())]);
    assert_eq!([0, 1, 2].map(|node| cluster.avoided_by(node)), [vec![], vec![2], vec![1]]);
}

#[test]
fn links_between_zones_are_compared_with_each_other() {
    let mut cluster = Cluster::with_rows(7, |disk, row| row.domain = format!("z{}/n{disk}/d", disk / 6));
    cluster.link_us = |from, to| Some(if from / 6 == to / 6 { QUICK } else { SLOW });
    assert_eq!(cluster.after(20), []);
}

#[test]
fn new_leader_continues_the_verdicts_and_the_pause_between_transfers() {
    let mut cluster = Cluster { disk_us: SECOND_IS_SLOW, ..Cluster::new(3) };
    cluster.after(4);
    assert!(cluster.verdicts.announce_transfer(cluster.now));
    cluster.after(1);
    cluster.verdicts.begin(1);
    for _ in 0..59 {
        assert_eq!(cluster.after(1), [(Sickness::SlowDisk, "n1".into())]);
        assert_eq!(cluster.avoided_by(0), [1]);
        assert!(!cluster.verdicts.announce_transfer(cluster.now));
    }
    cluster.after(5);
    assert!(cluster.verdicts.announce_transfer(cluster.now));
}

#[test]
fn new_leader_repeats_no_verdict_on_a_disk_that_was_accepted_since() {
    let mut cluster = Cluster { disk_us: SECOND_IS_SLOW, ..Cluster::new(3) };
    assert_eq!(cluster.after(5).len(), 1);
    cluster.table = Cluster::with_rows(3, |disk, row| row.is_slow_by_design = disk == 1).table;
    cluster.verdicts.begin(2);
    cluster.beat(1);
    assert!(cluster.verdicts.all().is_empty());
}

#[test]
fn slow_link_is_called_cut_only_if_both_ends_still_run() {
    let slow_link = || {
        let mut cluster = Cluster::new(3);
        cluster.link_us = |one, other| Some(if one + other == 3 { SLOW } else { QUICK });
        assert_eq!(cluster.after(5), [(Sickness::SlowLink, "n1 n2".into())]);
        cluster
    };
    let mut killed = slow_link();
    killed.disk_us = |disk| (disk != 2).then_some(QUICK);
    for _ in 0..8 {
        assert!(killed.after(1).iter().all(|(sickness, _)| *sickness == Sickness::SlowLink));
    }
    let mut cut = slow_link();
    cut.link_us = |one, other| (one + other != 3).then_some(QUICK);
    assert_eq!(cut.after(4), [(Sickness::CutLink, "n1 n2".into())]);
}

fn lagging(lag_us: u64) -> Option<Load> {
    Some(Load { lag_us, ..Load::default() })
}

fn carrying(mbit: u64) -> Option<Load> {
    Some(Load { link_bytes_per_s: mbit * 125_000, ..Load::default() })
}

#[test]
fn quicker_echo_on_a_full_link_does_not_make_the_other_link_slow() {
    let verdicts = |link_us| Cluster { link_us, load: |_| carrying(100), ..Cluster::new(3) }.after(20).len();
    assert_eq!(verdicts(|one, other| Some(if one + other == 2 { 115_000 } else { 18_000 })), 0);
    assert_eq!(verdicts(|one, other| Some(if one + other == 2 { 115_000 } else { 1_000 })), 1);
}

#[test]
fn disk_below_20_ms_is_slow_from_2_ms_and_twenty_times_its_peers() {
    let verdicts = |disk_us| Cluster { disk_us, ..Cluster::new(3) }.after(5).len();
    assert_eq!(verdicts(|disk| Some(if disk == 1 { 2_000 } else { 20 })), 1);
    assert_eq!(verdicts(|disk| Some(if disk == 1 { 6_000 } else { 300 })), 1);
    assert_eq!(verdicts(|disk| Some(if disk == 1 { 5_900 } else { 300 })), 0);
    assert_eq!(verdicts(|disk| Some(if disk == 1 { 1_900 } else { 10 })), 0);
    let disk_us = |disk| Some(if disk == 1 { 5_000 } else { 50 });
    assert_eq!(Cluster { disk_us, load: |_| None, ..Cluster::new(3) }.after(10), [], "older nodes know no lag");
    let mut cluster = Cluster { disk_us, ..Cluster::new(3) };
    assert_eq!([4, 1, 60].map(|seconds| cluster.after(seconds).len()), [0, 1, 1]);
    cluster.disk_us = |_| Some(50);
    assert_eq!(cluster.after(32), []);
}

#[test]
fn lag_of_a_process_is_no_evidence_against_its_disks_and_links() {
    let link_us = |from, to| Some(if from == 1 || to == 1 { SLOW } else { QUICK });
    let cluster = |load| Cluster { disk_us: SECOND_IS_SLOW, link_us, load, ..Cluster::new(3) };
    assert_eq!(cluster(|node| lagging(if node == 1 { SLOW / 2 } else { 0 })).after(60), []);
    assert_eq!(cluster(|_| lagging(SLOW / 10)).after(5).len(), 2);
    let link_us = |from, to| (from + to != 3).then_some(QUICK);
    assert_eq!(Cluster { link_us, load: |_| lagging(200_000), ..Cluster::new(3) }.after(60), []);
}

#[test]
fn full_link_is_not_slow_and_a_slow_one_is_even_when_full() {
    let link_us = |from, to| Some(if from == 1 || to == 1 { 150_000 } else { 1_000 });
    let verdicts = |load| Cluster { link_us, load, ..Cluster::new(3) }.after(10);
    assert_eq!(verdicts(|node| carrying(if node == 1 { 100 } else { 50 })), []);
    let slow = [(Sickness::SlowMachine, "n1".to_owned())];
    assert_eq!(verdicts(|_| carrying(10)), slow);
    assert_eq!(verdicts(|node| carrying(if node == 1 { 10 } else { 5_000 })), slow, "its peers' other links are quick");
}

#[test]
fn excused_measures_neither_end_a_verdict_nor_prolong_it() {
    let mut cluster = Cluster { disk_us: SECOND_IS_SLOW, ..Cluster::new(3) };
    assert_eq!(cluster.after(3).len(), 1);
    cluster.load = |_| lagging(SLOW);
    assert_eq!(cluster.after(100).len(), 1);
    for _ in 0..16 {
        cluster.disk_us = SECOND_IS_SLOW;
        cluster.after(1);
        cluster.disk_us = |_| Some(QUICK);
        cluster.after(1);
    }
    assert_eq!(cluster.after(0), []);
}

#[test]
fn writer_goes_around_its_own_slow_disk_but_not_around_its_own_slow_machine() {
    let link_us = |from, _| Some(if from == 1 { SLOW } else { QUICK });
    let mut cluster = Cluster { link_us, ..Cluster::new(3) };
    let avoided = |cluster: &Cluster| ["n0", "n1"].map(|node| cluster.verdicts.slow_disks_for(node, &cluster.table));
    cluster.after(8);
    assert_eq!(avoided(&cluster), [vec![1], vec![]]);
    cluster.disk_us = SECOND_IS_SLOW;
    cluster.after(3);
    assert_eq!(avoided(&cluster), [vec![1], vec![1]]);
}

#[test]
fn machine_is_merely_busy_while_it_keeps_lagging_and_has_no_verdict() {
    let mut cluster = Cluster { load: |node| lagging(if node == 1 { 80_000 } else { 0 }), ..Cluster::new(3) };
    let is_busy_after = |cluster: &mut Cluster, seconds| {
        cluster.after(seconds);
        cluster.verdicts.is_merely_busy(1, &cluster.table.rows[&1], cluster.now)
    };
    assert_eq!([1, 1, 9].map(|seconds| is_busy_after(&mut cluster, seconds)), [false, true, true]);
    cluster.disk_us = |disk| Some(if disk == 1 { 200_000 } else { QUICK });
    assert!(!is_busy_after(&mut cluster, 3));
}

#[test]
fn one_link_of_a_machine_is_not_blamed_while_load_may_hide_that_all_are_slow() {
    let link_us = |from, to| Some(if from == 1 || to == 1 { SLOW } else { QUICK });
    assert_eq!(
        Cluster { link_us, load: |node| lagging(if node == 2 { SLOW } else { 0 }), ..Cluster::new(3) }.after(20),
        []
    );
}

#[test]
fn healthy_node_echoes_three_peers_a_second_and_is_echoed_as_often_however_many_there_are() {
    for count in [4, 10, 100] {
        let mut cluster = Cluster::new(count);
        let mut echoed = vec![0; count as usize];
        let seconds = count - 1;
        for node in (0..seconds).flat_map(|_| 0..count) {
            let targets = cluster.verdicts.next_echo_targets(&format!("n{node}"), 64 << 10);
            assert_eq!(targets.len(), 3);
            targets.iter().for_each(|target| echoed[target.address.parse::<usize>().expect("a number")] += 1);
        }
        assert_eq!(echoed, vec![3 * seconds; count as usize]);
    }
}

#[test]
fn answer_stays_small_with_thousands_of_sick_disks_and_says_that_it_is_partial() {
    let verdict = |sickness: Sickness, nodes: &[u64], disks: Vec<u64>| proto::verdict::Verdict {
        sickness: sickness.into(),
        nodes: nodes.iter().map(|node| format!("n{node}")).collect(),
        disks,
        ..Default::default()
    };
    let mut cluster = Cluster::new(3);
    assert!(cluster.told[0].as_ref().is_some_and(|told| !told.is_partial));
    let verdicts = &mut cluster.verdicts;
    verdicts.listed.extend((1..5000).map(|other| verdict(Sickness::SlowLink, &[0, other], Vec::new())));
    verdicts.listed.extend((0..5000).map(|disk| verdict(Sickness::SlowDisk, &[disk], vec![disk])));
    verdicts.silent_disks = (5000..10_000).collect();
    verdicts.unmeasured_disks = (10_000..15_000).collect();
    let told = verdicts.for_node("n0", &cluster.table, cluster.now).expect("verdicts");
    for disks in [&told.slow_disks, &told.silent_disks, &told.unmeasured_disks] {
        assert!(disks.len() == super::TOLD_DISKS_MAX && disks.is_sorted());
    }
    assert!(told.is_partial && told.own.verdicts.len() == super::TOLD_VERDICTS_MAX);
    assert_eq!(told.own.verdicts[0].disks, [0], "its own disk is never left out");
}
