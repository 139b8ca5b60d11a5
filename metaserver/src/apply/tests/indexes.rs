//! Promises of the secondary indexes: they change no outcome, and a command reads no row of another group or account.

use std::cell::Cell;
use std::collections::BTreeSet;

use proto::bucket::{Quota, SetQuota};
use proto::bucket_snapshot::{CancelClone, CloneBucket, FillClone};
use proto::encryption::{ChangeKmsKey, KmsAction};
use proto::keys::table;
use proto::level;
use proto::members::RaiseLevel;
use proto::meta::{DeleteAccessKey, DeleteBucket, PutAccessKey};
use proto::rows::{AccessKeyRow, BucketRow};
use proto::snapshot_request::SetVolumeGroup;
use proto::trash::{GiveUpVolume, PurgeBucket, PurgePage, RestoreBucket, RestoreVolume, TrashBucket, TrashVolume};
use proto::volume::{CloneVolume, DeleteVolume, Held, NoteHeldBytes, PurgeVolume, RenameVolume, VolumeRow};
use types::checksum::crc64;

use super::tenants::{TENANT, put_of, snapshot_of, volume_of};
use super::*;
use crate::apply::{check, indexes};
use crate::store::{FrozenState, StoreFault, Visit};

const SEEDS: u64 = 6;
const STEPS: u64 = 400;
const ACCOUNTS: [&str; 3] = ["u", "uu", "root"];
const VOLUMES: [&str; 5] = ["a", "u/a", "u/b", "uu/a", "uu/b"];
const GROUPS: [&str; 3] = ["g", "u/g", "u/gg"];
const NAMES: [&str; 3] = ["one", "two", "three"];

pub(super) fn group_of(group: &str, volumes: &[&str]) -> Body {
    let volumes = volumes.iter().map(|name| (*name).to_owned()).collect();
    Body::SetVolumeGroup(SetVolumeGroup { group: group.into(), volumes })
}

fn key_of(name: &str, is_root: bool, only_first_root: bool) -> Body {
    let row = AccessKeyRow { user: "u".into(), is_root, ..AccessKeyRow::default() };
    Body::PutAccessKey(PutAccessKey { access_key: name.into(), row, only_first_root })
}

fn bucket_of(name: &str, owner: &str) -> Body {
    Body::CreateBucket(CreateBucket { name: name.into(), owner: owner.into(), ..CreateBucket::default() })
}

fn clone_of(source: &BucketRow, name: &str) -> Body {
    let clone = CloneBucket { source: source.id, generation: source.generation, ..CloneBucket::default() };
    Body::CloneBucket(CloneBucket { name: name.into(), ..clone })
}

fn kms_change(name: &str, action: KmsAction, bucket: u64) -> Body {
    Body::ChangeKmsKey(ChangeKmsKey {
        name: name.into(),
        action: action.into(),
        seed: vec![7; 32],
        root: vec![1],
        bucket,
    })
}

fn quota_of(account: &str, bytes: u64) -> Body {
    Body::SetQuota(SetQuota { bucket: 0, account: account.into(), quota: Quota { bytes, ..Quota::default() } })
}

pub(super) fn trash_volume(name: &str) -> Body {
    Body::TrashVolume(TrashVolume { name: name.into(), keep_ms: 1000, ..TrashVolume::default() })
}

fn recent(numbers: &[u64]) -> Vec<u64> {
    numbers[numbers.len().saturating_sub(4)..].to_vec()
}

/// Draws commands that change the indexed tables, or read them.
pub(super) struct Draw {
    seed: u64,
    counter: u64,
    /// The numbers of all buckets and volumes so far, after one that is neither's.
    buckets: Vec<u64>,
    volumes: Vec<u64>,
}

impl Draw {
    pub(super) fn new(seed: u64) -> Draw {
        Draw { seed, counter: 0, buckets: vec![99], volumes: vec![99] }
    }

    pub(super) fn note(&mut self, outcome: &Outcome) {
        self.buckets.extend(outcome.bucket.iter().map(|row| row.id));
        self.volumes.extend(outcome.volume.iter().map(|row| row.id));
    }

    fn below(&mut self, bound: usize) -> usize {
        self.counter += 1;
        let hash = crypto::hash::sha256([self.seed, self.counter].map(u64::to_be_bytes).as_flattened());
        (crc64(&hash) % bound as u64) as usize
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn kms_command(&mut self) -> Body {
        let action = self.pick(&[KmsAction::Create, KmsAction::Use, KmsAction::Use, KmsAction::Delete]);
        kms_change(self.pick(&NAMES), action, self.pick(&recent(&self.buckets)))
    }

    pub(super) fn command(&mut self, world: &World) -> Body {
        let volume = self.pick(&recent(&self.volumes));
        let bucket = self.pick(&recent(&self.buckets));
        let volume_name = self.pick(&VOLUMES);
        let other_volume = self.pick(&VOLUMES);
        let name = self.pick(&NAMES);
        let named: Option<BucketRow> = Txn::new(&world.store).get(&keys::bucket(name)).expect("store is sound");
        match self.below(27) {
            0 | 1 => volume_of(volume_name, 100),
            2 => Body::RenameVolume(RenameVolume { name: volume_name.into(), to: other_volume.into() }),
            3 => trash_volume(volume_name),
            4 => Body::RestoreVolume(RestoreVolume { volume, name: volume_name.into() }),
            5 => Body::GiveUpVolume(GiveUpVolume { volume, only_if_due: false }),
            6 => Body::DeleteVolume(DeleteVolume { name: volume_name.into() }),
            7 => Body::PurgeVolume(PurgeVolume { volume }),
            8 => snapshot_of(volume_name, "kept"),
            9 => Body::NoteHeldBytes(NoteHeldBytes { volume, snapshot: 1, held: Held { bytes: 30, successor: 1 } }),
            10 => Body::CloneVolume(CloneVolume {
                from: volume_name.into(),
                snapshot: "kept".into(),
                name: other_volume.into(),
                ..CloneVolume::default()
            }),
            11 | 12 => group_of(self.pick(&GROUPS), &[volume_name, other_volume][..self.below(3)]),
            13 => bucket_of(name, self.pick(&ACCOUNTS)),
            14 => put_of(BucketId(bucket), name, 10),
            15 => Body::TrashBucket(TrashBucket { name: name.into(), keep_ms: 1000 }),
            16 => Body::RestoreBucket(RestoreBucket { bucket, name: name.into(), settings: Vec::new() }),
            17 => Body::PurgeBucket(PurgeBucket { bucket }),
            18 => Body::PurgePage(PurgePage { bucket }),
            19 => clone_of(&named.unwrap_or_default(), self.pick(&NAMES)),
            20 => Body::FillClone(FillClone { name: name.into() }),
            21 => Body::CancelClone(CancelClone { name: name.into(), bucket }),
            22 => key_of(name, self.below(2) == 0, self.below(3) == 0),
            23 => Body::DeleteAccessKey(DeleteAccessKey { access_key: name.into() }),
            _ => quota_of(self.pick(&ACCOUNTS), self.pick(&[0, 400, 10_000])),
        }
    }
}

impl World {
    fn rows_of(&self, table: u8) -> Vec<(Vec<u8>, Vec<u8>)> {
        Txn::new(&self.store).scan_prefix(&[table], usize::MAX).expect("store is sound")
    }

    fn rise_to(&self, level: u64) {
        assert_eq!(self.bare(Body::RaiseLevel(RaiseLevel { level })).refusal(), None);
    }

    pub(super) fn problems(&self) -> Vec<String> {
        check::run(&self.store).problems
    }
}

/// The older cluster reads whole tables, so it says what the newer one must find by its indexes.
#[test]
fn commands_have_the_same_effect_with_indexes_and_without() {
    let mut indexed_tables = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut older = World::of_level(level::SECONDARY_INDEXES - 1);
        let mut newer = World::of_level(level::SECONDARY_INDEXES - 1);
        let mut draw = Draw::new(seed);
        for step in 0..STEPS {
            let first_rise = seed * STEPS / SEEDS;
            if step == first_rise {
                assert_eq!(newer.rows_of(table::INDEX), []);
                newer.rise_to(level::SECONDARY_INDEXES);
            }
            if step == first_rise + seed * 10 {
                newer.rise_to(level::KEY_AND_CLONE_INDEXES);
            }
            // Groups have other rules at the newer level, so `volume_groups` compares them with a model.
            let body = std::iter::repeat_with(|| if step % 8 == 0 { draw.kms_command() } else { draw.command(&older) })
                .find(|body| !matches!(body, Body::SetVolumeGroup(_)))
                .expect("the draws do not end");
            let outcome = older.command(1, body.clone());
            assert_eq!(newer.command(1, body.clone()), outcome, "seed {seed}, step {step}: {body:?}");
            assert_eq!(newer.problems(), Vec::<String>::new(), "seed {seed}, step {step}: {body:?}");
            let account_rows = |world: &World| world.rows_of(table::ACCOUNT_USAGE);
            assert_eq!(account_rows(&newer), account_rows(&older), "seed {seed}, step {step}: {body:?}");
            draw.note(&outcome);
            for (entry, _) in newer.rows_of(table::INDEX) {
                // No term here has a zero, so the first one begins the two bytes that end it.
                indexed_tables.extend(entry.iter().position(|byte| *byte == 0).map(|end| entry[end + 2]));
            }
        }
        for table in (0..=u8::MAX).filter(|table| ![table::CLUSTER, table::INDEX].contains(table)) {
            assert_eq!(newer.rows_of(table), older.rows_of(table), "seed {seed}, table {table:02x}");
        }
    }
    let all = [table::TRASH, table::CLONE, table::ACCESS_KEY, table::KMS, table::DELETED_VOLUME, table::TRASHED_VOLUME];
    assert_eq!(indexed_tables, all.into());
}

/// Counts the rows that are read.
struct Counting<'a> {
    store: &'a StateStore,
    rows: Cell<usize>,
}

impl FrozenState for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.rows.set(self.rows.get() + 1);
        FrozenState::get(self.store, key)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        FrozenState::scan(self.store, start, end, &mut |key, value| {
            self.rows.set(self.rows.get() + 1);
            visit(key, value)
        })
    }
}

/// The rows that each of these commands reads, beside so many rows of another account in every indexed table.
fn rows_read(feature_level: u64, others: usize) -> Vec<usize> {
    let mut world = World::of_level(feature_level);
    for number in 0..others {
        let name = |kind: &str| format!("other/{kind}{number}");
        for kind in ["grouped", "trashed", "deleted"] {
            world.succeed(volume_of(&name(kind), 100));
        }
        world.succeed(group_of(&name("group"), &[&name("grouped")]));
        world.succeed(group_of(&name("former"), &[&name("trashed")]));
        world.succeed(trash_volume(&name("trashed")));
        world.succeed(Body::DeleteVolume(DeleteVolume { name: name("deleted") }));
        world.succeed(bucket_of("trashed", "other"));
        world.succeed(Body::TrashBucket(TrashBucket { name: "trashed".into(), keep_ms: 1000 }));
        let source = world.succeed(bucket_of(&format!("source{number}"), "other")).bucket.expect("a bucket");
        world.succeed(kms_change(&format!("key{number}"), KmsAction::Create, 0));
        world.succeed(kms_change(&format!("key{number}"), KmsAction::Use, source.id));
        world.succeed(clone_of(&source, &format!("clone{number}")));
        world.succeed(key_of(&name("key"), false, false));
    }
    world.succeed(volume_of("u/a", 100));
    world.succeed(key_of("second", true, false));
    let source = world.succeed(bucket_of("source", TENANT)).bucket.expect("a bucket");
    world.succeed(bucket_of("empty", TENANT));
    let commands = [
        (group_of("u/g", &["u/a"]), None),
        (group_of("u/g", &[]), None),
        (quota_of(TENANT, 1000), None),
        (clone_of(&source, "clone"), None),
        (Body::TrashBucket(TrashBucket { name: "source".into(), keep_ms: 1000 }), Some(Refusal::BucketState)),
        (Body::DeleteBucket(DeleteBucket { name: "empty".into() }), None),
        (key_of("first", true, true), Some(Refusal::Exists)),
        (Body::DeleteAccessKey(DeleteAccessKey { access_key: "second".into() }), Some(Refusal::Malformed)),
    ];
    let count = |(body, refusal): (Body, Option<Refusal>)| {
        let counting = Counting { store: &world.store, rows: Cell::new(0) };
        let mut txn = Txn::new(&counting);
        let command = Command { partition: 1, now_ms: 9, body: Some(body), ..Command::default() };
        assert_eq!(apply(&mut txn, &command).expect("store is sound").refusal(), refusal);
        world.store.write(&txn.into_batch()).expect("write");
        counting.rows.get()
    };
    commands.into_iter().map(count).collect()
}

#[test]
fn a_command_reads_no_more_rows_when_other_accounts_have_more() {
    assert_eq!(rows_read(level::CURRENT, 20), rows_read(level::CURRENT, 1));
    let without_indexes = |others| rows_read(level::SECONDARY_INDEXES - 1, others);
    assert!(without_indexes(20).iter().zip(without_indexes(1)).all(|(many, few)| *many > few));
}

/// A replica that knows only the older level must write the same rows.
#[test]
fn the_newer_indexes_have_no_entries_below_their_level() {
    let mut world = World::of_level(level::KEY_AND_CLONE_INDEXES - 1);
    let source = world.succeed(bucket_of("source", TENANT)).bucket.expect("a bucket");
    world.succeed(kms_change("key", KmsAction::Create, 0));
    world.succeed(kms_change("key", KmsAction::Use, source.id));
    world.succeed(clone_of(&source, "clone"));
    assert_eq!(world.rows_of(table::INDEX), [(keys::index_entry(TENANT, &keys::clone("clone")), Vec::new())]);
    world.rise_to(level::KEY_AND_CLONE_INDEXES);
    assert_eq!(world.rows_of(table::INDEX).len(), 4, "the clone by its source, and the key's use by each bucket");
}

#[test]
fn a_clone_has_used_exactly_the_kms_keys_of_its_source() {
    for feature_level in [level::KEY_AND_CLONE_INDEXES - 1, level::CURRENT] {
        let mut world = World::of_level(feature_level);
        let [source, other] =
            ["source", "other"].map(|name| world.succeed(bucket_of(name, TENANT)).bucket.expect("a bucket"));
        for (name, user) in [("a", &source), ("a.b", &other), ("b", &source), ("deleted", &source)] {
            world.succeed(kms_change(name, KmsAction::Create, 0));
            world.succeed(kms_change(name, KmsAction::Use, user.id));
        }
        // The end of a retired key leaves its uses behind.
        world.store.write(&vec![(keys::kms_key("deleted"), None)]).expect("write");
        let clone = world.succeed(clone_of(&source, "clone")).bucket.expect("a bucket").id();
        let uses = world
            .rows_of(table::KMS)
            .into_iter()
            .map(|(key, _)| key)
            .filter(|key| key.ends_with(&clone.0.to_be_bytes()));
        assert_eq!(Vec::from_iter(uses), ["a", "b"].map(|name| keys::kms_use(name, clone)));
    }
}

#[test]
fn a_lookup_sees_what_its_own_command_has_changed() {
    let mut world = World::new();
    let mut created = |name| world.succeed(volume_of(name, 100)).volume.expect("a volume");
    let [leaves, joins] = ["leaves", "joins"].map(&mut created);
    world.succeed(group_of("g", &["leaves"]));
    let mut txn = Txn::new(&world.store);
    txn.put(keys::volume("leaves"), &VolumeRow { group: String::new(), ..VolumeRow::clone(&leaves) });
    txn.put(keys::volume("joins"), &VolumeRow { group: "g".into(), ..VolumeRow::clone(&joins) });
    let members = indexes::VOLUMES_OF_GROUP.find(&txn, "g").expect("store is sound");
    assert_eq!(members.into_iter().map(|row| row.name).collect::<Vec<_>>(), ["joins"]);
    // Replicas apply different numbers of commands in one transaction, so what it holds must not change a result.
    assert_eq!(indexes::VOLUMES_OF_GROUP.find(&txn, "").expect("store is sound"), []);
}

#[test]
fn the_check_reports_missing_and_stale_entries() {
    let mut world = World::new();
    world.succeed(volume_of("a", 100));
    world.succeed(group_of("g", &["a"]));
    let entry = |group| keys::index_entry(group, &keys::volume("a"));
    world.store.write(&vec![(entry("g"), None)]).expect("write");
    assert_eq!(world.problems(), ["the secondary indexes lack 1 entries, and have 0 that fit no row"]);
    world.store.write(&vec![(entry("g"), Some(Vec::new())), (entry("other"), Some(Vec::new()))]).expect("write");
    assert_eq!(world.problems(), ["the secondary indexes lack 0 entries, and have 1 that fit no row"]);
}
