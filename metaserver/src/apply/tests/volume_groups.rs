//! Promises of apply about the members of groups, beside renames, the trash and an upgrade.

use std::collections::{BTreeMap, BTreeSet};

use proto::keys::table;
use proto::level;
use proto::members::RaiseLevel;
use proto::snapshot_request::GROUP_MAX;
use proto::trash::{RestoreVolume, TrashedVolumeRow};
use proto::volume::{RenameVolume, VolumeRow};
use types::volume::account_of;

use super::indexes::{Draw, group_of, trash_volume};
use super::tenants::volume_of;
use super::*;

const SEEDS: u64 = 6;
const STEPS: usize = 400;

impl World {
    fn volume_rows(&self) -> Vec<VolumeRow> {
        Txn::new(&self.store).table(table::VOLUME).expect("store is sound")
    }

    fn group_of_volume(&self, name: &str) -> String {
        self.stored::<VolumeRow>(&keys::volume(name)).group
    }
}

/// Whether the command can change which volumes there are, or their groups.
fn concerns_groups(body: &Body) -> bool {
    matches!(
        body,
        Body::CreateVolume(_)
            | Body::RenameVolume(_)
            | Body::TrashVolume(_)
            | Body::RestoreVolume(_)
            | Body::GiveUpVolume(_)
            | Body::DeleteVolume(_)
            | Body::TakeSnapshot(_)
            | Body::CloneVolume(_)
            | Body::SetVolumeGroup(_)
    )
}

#[test]
fn a_group_has_the_volumes_of_its_account_that_were_put_in_it() {
    let mut reached = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut world = World::new();
        let mut draw = Draw::new(seed);
        // The group of each volume's number, also while the volume is in the trash.
        let mut model: BTreeMap<u64, String> = BTreeMap::new();
        for step in 0..STEPS {
            let body =
                std::iter::repeat_with(|| draw.command(&world)).find(concerns_groups).expect("the draws do not end");
            let outcome = world.command(1, body.clone());
            draw.note(&outcome);
            let rows = world.volume_rows();
            match (&body, outcome.refusal()) {
                (Body::SetVolumeGroup(set), None) => {
                    let trash: Vec<TrashedVolumeRow> =
                        Txn::new(&world.store).table(table::TRASHED_VOLUME).expect("sound");
                    let had_trashed = trash.iter().any(|row| model.get(&row.volume.id) == Some(&set.group));
                    reached.extend(had_trashed.then_some("a member in the trash loses its group"));
                    model.retain(|_, group| *group != set.group);
                    let members = rows.iter().filter(|row| set.volumes.contains(&row.name));
                    model.extend(members.map(|row| (row.id, set.group.clone())));
                }
                (Body::RestoreVolume(restore), None) => {
                    reached.extend(model.contains_key(&restore.volume).then_some("a member is restored"));
                }
                _ => {}
            }
            for row in rows {
                if model.get(&row.id).is_some_and(|group| account_of(group) != account_of(&row.name)) {
                    assert!(matches!(body, Body::RenameVolume(_) | Body::RestoreVolume(_)), "seed {seed}: {body:?}");
                    reached.insert("a member changes its account");
                    model.remove(&row.id);
                }
                let wanted = model.get(&row.id).map_or("", String::as_str);
                assert_eq!(row.group, wanted, "seed {seed}, step {step}, volume {}: {body:?}", row.name);
            }
            assert_eq!(world.problems(), Vec::<String>::new(), "seed {seed}, step {step}: {body:?}");
        }
    }
    assert_eq!(reached.len(), 3, "{reached:?}");
}

/// The volume went to the trash before the upgrade, so it still names a group that was made anew since.
#[test]
fn a_restored_volume_does_not_overfill_its_group() {
    for (count, wanted) in [(GROUP_MAX - 1, "g"), (GROUP_MAX, "")] {
        let mut world = World::of_level(level::GROUPS_OF_ONE_ACCOUNT - 1);
        let volume = world.succeed(volume_of("old", 100)).volume.expect("a volume").id;
        world.succeed(group_of("g", &["old"]));
        world.succeed(trash_volume("old"));
        let names: Vec<String> = (0..count).map(|number| format!("v{number}")).collect();
        for name in &names {
            world.succeed(volume_of(name, 100));
        }
        world.succeed(group_of("g", &names.iter().map(String::as_str).collect::<Vec<_>>()));
        world.succeed(Body::RaiseLevel(RaiseLevel { level: level::GROUPS_OF_ONE_ACCOUNT }));
        world.succeed(Body::RestoreVolume(RestoreVolume { volume, name: String::new() }));
        assert_eq!(world.group_of_volume("old"), wanted);
    }
}

#[test]
fn the_upgrade_takes_volumes_out_of_the_groups_of_other_accounts() {
    let mut world = World::of_level(level::GROUPS_OF_ONE_ACCOUNT - 1);
    world.succeed(volume_of("u/stays", 100));
    world.succeed(volume_of("u/given", 100));
    world.succeed(group_of("u/g", &["u/stays", "u/given"]));
    world.succeed(Body::RenameVolume(RenameVolume { name: "u/given".into(), to: "uu/given".into() }));
    assert_eq!(world.group_of_volume("uu/given"), "u/g", "older replicas keep it");
    world.succeed(Body::RaiseLevel(RaiseLevel { level: level::GROUPS_OF_ONE_ACCOUNT }));
    assert_eq!([world.group_of_volume("u/stays"), world.group_of_volume("uu/given")], ["u/g", ""]);
    assert_eq!(world.problems(), Vec::<String>::new());
}
