//! Whole nodes in a simulation, whose replicas or small files are damaged.

mod machines;

use std::rc::Rc;

use platform::buffer::BLOCK;
use platform::fault::DiskFault;
use proto::disk::identity::Identity;
use proto::level;
use proto::meta::CreateBucket;
use proto::operations::Body;

use self::machines::{Machine, Site, story};
use crate::directories::copies::name_of_copy;

/// The four kinds of damage to the sector at `offset`. `other` is where another sector of the file is.
fn damages(file: &str, offset: u64, other: u64) -> [DiskFault; 4] {
    let file = || file.to_owned();
    [
        DiskFault::BadSector { file: file(), offset },
        DiskFault::ZeroSector { file: file(), offset },
        DiskFault::RotBit { file: file(), offset: offset + 30, bit: 0 },
        DiskFault::Misdirect { file: file(), from: other, to: offset },
    ]
}

async fn until_refilled(site: &Site, machine: &Machine, old_id: u64) {
    let is_refilled = || {
        let group = machine.storage().replicas.known();
        machine.stopped().is_empty() && group.len() == 3 && !group.contains_key(&old_id) && site.all_vote()
    };
    site.until("it is refilled", is_refilled).await;
}

#[test]
fn follower_whose_entry_reads_damaged_rows_is_refilled() {
    story(3, 1, async |site| {
        let [leader, follower, _] = site.by_role();
        let id = follower.replica().raft_id();
        let replica = follower.replica();
        site.sleep(2).await;
        follower.rot_bucket("first");
        leader.create("first").await.expect_err("it exists");
        site.until("it stops", || replica.stopped().is_some()).await;
        assert!(replica.stopped().is_some_and(|why| why.contains("damaged") && !why.contains("cannot be applied")));
        assert!(matches!(&follower.stopped()[..], [one] if one.is_damaged && one.awaits_refill && one.dir == "/d0"));
        until_refilled(&site, &follower, id).await;
        assert!(!follower.files().contains(&"state-damaged".to_owned()));
        leader.crash();
        assert!(follower.has("first").await);
    });
}

#[test]
fn leader_whose_query_reads_damaged_rows_is_refilled_also_in_a_standalone_server() {
    for (machines, dirs) in [(3, 1), (1, 3)] {
        story(machines, dirs, async |site| {
            let machine = site.leader();
            let servers = machine.storage().replicas.servers();
            let leader = servers.iter().map(|server| server.replica()).find(|one| one.is_leader()).expect("a leader");
            site.sleep(2).await;
            machine.state_of(leader).rot_rows(Some(&proto::keys::bucket("first")));
            assert!(machine.has("first").await, "the next leader answers");
            until_refilled(&site, &machine, leader.raft_id()).await;
        });
    }
}

#[test]
fn damaged_replica_serves_while_its_vote_is_needed_and_is_refilled_after_a_restart() {
    story(3, 1, async |site| {
        let [leader, follower, absent] = site.by_role();
        let id = follower.replica().raft_id();
        absent.crash();
        site.sleep(2).await;
        follower.rot_bucket("first");
        follower.replica().state_hash().expect_err("it reads all rows");
        follower.replica().store().clear(&follower.platform()).expect_err("damaged files are kept");
        site.sleep(30).await;
        leader.create("second").await.expect("two of three vote");
        assert!(matches!(&follower.stopped()[..], [one] if one.is_damaged && !one.awaits_refill));
        follower.restart().await.expect("it starts");
        assert_eq!(follower.stopped().len(), 1, "it remembers");
        absent.start().await.expect("it starts");
        until_refilled(&site, &follower, id).await;
    });
}

#[test]
fn replica_that_was_set_aside_votes_again_if_no_majority_admits_its_successor() {
    story(3, 1, async |site| {
        let [leader, follower, other] = site.by_role();
        let replica = follower.replica();
        site.sleep(2).await;
        follower.rot_bucket("first");
        replica.state_hash().expect_err("it reads all rows");
        site.until("it is set aside", || replica.stopped().is_some()).await;
        other.crash();
        site.until("it is back", || {
            follower.replica().raft_id() == replica.raft_id() && follower.replica().leader() != 0
        })
        .await;
        leader.create("second").await.expect("two of three vote");
    });
}

#[test]
fn leader_that_cannot_read_a_snapshot_leaves_the_refill_to_another_and_is_refilled_next() {
    story(3, 1, async |site| {
        let [leader, follower, _] = site.by_role();
        let id = leader.replica().raft_id();
        follower.crash();
        follower.damage(DiskFault::BadSector { file: "ballot".into(), offset: 0 });
        // Only a snapshot reads this row.
        let store = leader.replica().store().clone();
        store.write(&vec![(b"\xff".to_vec(), Some(Vec::new()))]).expect("written");
        leader.state_of(&leader.replica()).rot_rows(Some(b"\xff"));
        follower.start().await.expect("it starts");
        until_refilled(&site, &leader, id).await;
        assert!(follower.stopped().is_empty());
    });
}

#[test]
fn sole_replica_serves_its_sound_rows_and_forgets_an_error_that_has_passed() {
    story(1, 1, async |site| {
        let machine = site.leader();
        site.sleep(2).await;
        machine.rot_bucket("first");
        machine.replica().state_hash().expect_err("it reads all rows");
        site.sleep(100).await;
        assert!(matches!(&machine.stopped()[..], [one] if one.is_damaged && !one.awaits_refill));
        assert!(!machine.has("absent").await);
        machine.state_of(&machine.replica()).rot_rows(None);
        site.until("it forgets", || machine.stopped().is_empty()).await;
        machine.restart().await.expect("it starts");
        assert!(machine.stopped().is_empty());
    });
}

#[test]
fn damaged_state_of_a_sole_replica_is_recovered_from_a_whole_log_and_otherwise_only_on_demand() {
    for is_log_whole in [true, false] {
        story(1, 1, async move |site| {
            let machine = site.leader();
            for number in 0..if is_log_whole { 1 } else { 200 } {
                machine.create(&format!("new{number}")).await.expect("created");
            }
            machine.settle().await;
            machine.rot_bucket("first");
            machine.crash();
            if !is_log_whole {
                let refusal = machine.recover(false).await.expect_err("its rows are damaged").text;
                return assert!(refusal.contains("damaged") && refusal.contains("--from"), "{refusal}");
            }
            machine.recover(false).await.expect("recovered");
            machine.start().await.expect("it starts");
            assert!(machine.has("first").await && machine.has("new0").await);
        });
    }
}

#[test]
fn node_serves_although_its_replica_does_not_start_and_keeps_trying() {
    story(3, 1, async |site| {
        let [_, machine, _] = site.by_role();
        machine.refuses_to_open.set(true);
        machine.restart().await.expect("it starts");
        assert!(matches!(&machine.stopped()[..], [one] if !one.is_damaged && one.why.contains("refused")));
        assert!(machine.storage().awaited().contains("/d0 does not run"));
        assert!(machine.has("first").await);
        site.sleep(10).await;
        machine.refuses_to_open.set(false);
        site.until("it runs", || machine.stopped().is_empty() && site.all_vote()).await;
    });
}

#[test]
fn recovery_gives_up_the_entries_of_a_replica_that_does_not_run_only_on_demand() {
    for is_given_up in [false, true] {
        story(3, 1, async move |site| {
            let [lost, further, behind] = site.by_role();
            behind.crash();
            lost.create("acknowledged").await.expect("two of three vote");
            lost.crash();
            further.refuses_to_open.set(true);
            further.restart_without_a_leader().await;
            let refusal = behind.recover_without(&[&lost], false).await.expect_err("a log may reach further").text;
            assert!(
                refusal.contains("/d0") && refusal.contains("refused") && refusal.contains("--absent"),
                "{refusal}"
            );
            if is_given_up {
                return behind.recover_without(&[&lost, &further], false).await.expect("recovered");
            }
            further.refuses_to_open.set(false);
            site.sleep(90).await;
            let refusal = behind.recover_without(&[&lost], false).await.expect_err("a log reaches further").text;
            assert!(refusal.contains("stop that node and recover there"), "{refusal}");
        });
    }
}

#[test]
fn replica_is_refilled_after_each_kind_of_damage_to_its_log_or_vote_state() {
    story(3, 1, async |site| {
        let [leader, machine, _] = site.by_role();
        for round in 0..8 {
            for number in 0..4 {
                leader.create(&format!("b{round}-{number}")).await.expect("created");
            }
            site.sleep(1).await;
            let id = machine.replica().raft_id();
            machine.crash();
            let blocks = machine.log_blocks();
            let (file, offset) = &blocks[blocks.len() - 3];
            let (file, offset) = if round < 4 { (file.as_str(), *offset) } else { ("ballot", 0) };
            let other = if offset == 0 { BLOCK as u64 } else { 0 };
            machine.damage(damages(file, offset, other)[round % 4].clone());
            machine.start().await.expect("it starts");
            until_refilled(&site, &machine, id).await;
        }
    });
}

#[test]
fn sole_replica_starts_if_damage_has_cost_nothing_and_otherwise_names_a_recovery_that_works() {
    for kind in 0..4 {
        for is_settled in [true, false] {
            story(1, 1, async move |site| {
                let machine = site.leader();
                machine.settle().await;
                for name in ["kept", "hit", "later", "last"] {
                    machine.create(name).await.expect("created");
                }
                if is_settled {
                    machine.settle().await;
                }
                machine.crash();
                let (file, offset) = machine.log_block_with(b"hit");
                let other = if offset == 0 { BLOCK as u64 } else { 0 };
                machine.damage(damages(&file, offset, other)[kind].clone());
                machine.damage(damages("ballot", 0, BLOCK as u64)[kind].clone());
                if !is_settled {
                    let refusal = machine.start().await.expect_err("entries are lost").text;
                    let place = format!("/d0/{file} is damaged at byte {offset}");
                    assert!(refusal.contains(&place) && refusal.contains("bixi meta recover"), "{refusal}");
                    assert!(machine.recover(false).await.is_err_and(|error| error.text.contains("--up-to-damage")));
                    machine.recover(true).await.expect("recovered");
                }
                for _ in 0..2 {
                    machine.restart().await.expect("it starts");
                    assert!(machine.has("kept").await);
                    assert_eq!(machine.has("last").await, is_settled);
                }
            });
        }
    }
}

#[test]
fn sole_replica_drops_an_end_of_its_log_only_if_nothing_vouches_for_it() {
    story(1, 1, async |site| {
        let machine = site.leader();
        machine.crash();
        let (file, last) = machine.log_blocks().pop().expect("a block");
        machine.damage(DiskFault::BadSector { file, offset: last + BLOCK as u64 });
        machine.start().await.expect("the sector behind the end holds nothing");
        machine.create("last").await.expect("created");
        site.until("the vote state has noted the end", || machine.is_log_end_noted()).await;
        machine.crash();
        let (file, offset) = machine.log_blocks().pop().expect("a block");
        machine.damage(DiskFault::ZeroSector { file, offset });
        assert!(machine.start().await.is_err_and(|error| error.text.contains("was flushed")));
        machine.recover(true).await.expect("recovered");
        machine.start().await.expect("it starts");
        assert!(machine.has("first").await);
    });
}

#[test]
fn any_damage_to_a_small_file_of_a_nodes_only_directory_is_repaired() {
    story(3, 1, async |site| {
        let machine = Rc::clone(&site.machines[2]);
        for file in ["identity", "members", "root-key", "authority.json", "tls.json", "node.json"] {
            for file in [file.to_owned(), name_of_copy(file)] {
                for damage in damages(&file, 0, BLOCK as u64) {
                    machine.crash();
                    let sound = machine.content(&file);
                    machine.damage(damage.clone());
                    machine.start().await.unwrap_or_else(|error| panic!("{damage:?}: {error}"));
                    assert!(machine.read(&file).await == sound, "{damage:?}");
                }
            }
        }
    });
}

#[test]
fn directory_below_the_level_has_no_copies_and_is_repaired_from_other_directories_and_nodes() {
    for (dirs, files) in [(2, &["members", "root-key"][..]), (1, &["root-key", "authority.json"]), (1, &["tls.json"])] {
        story(3, dirs, async move |site| {
            let machine = Rc::clone(&site.machines[2]);
            machine.crash();
            let own = Identity::decode(&machine.content("identity")).expect("an identity");
            machine.without_copies(&Identity { feature_level: level::BOUNDED_DAMAGE - 1, ..own }).await;
            let sound = Vec::from_iter(files.iter().map(|file| machine.content(file)));
            files.iter().for_each(|file| machine.damage(DiskFault::BadSector { file: (*file).into(), offset: 0 }));
            machine.start().await.expect("it starts");
            site.sleep(5).await;
            for (file, sound) in files.iter().zip(sound) {
                assert_eq!(machine.read(file).await == sound, *file != "tls.json", "{file}");
            }
            assert!(machine.files().contains(&name_of_copy("members")), "the cluster has raised its level");
        });
    }
}

#[test]
fn command_that_no_log_record_holds_is_refused() {
    story(1, 1, async |site| {
        let machine = site.leader();
        let replica = machine.replica();
        let body = Body::CreateBucket(CreateBucket { owner: "o".repeat(9 << 20), ..CreateBucket::default() });
        let command = proto::operations::Command { body: Some(body), ..Default::default() };
        let refused = machine.run(async move { replica.propose(&command).await.map(drop) }).await;
        assert!(refused.is_err_and(|error| error.to_string().contains("at most")));
        machine.create("later").await.expect("it goes on");
    });
}
