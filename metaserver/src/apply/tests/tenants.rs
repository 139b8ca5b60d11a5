//! Promises of apply about accounts: one quota over all services, and the sealing key.

use proto::account::{AccountRow, ChangeAccount, EntityEntry};
use proto::bucket::{Quota, SetQuota, UsageRow};
use proto::level;
use proto::members::RaiseLevel;
use proto::outcome::Progress;
use proto::rows::BucketKind;
use proto::sealing::{CreateSealingKey, ResealSecrets, ResealedRow, SealingRow};
use proto::trash::{GiveUpVolume, PurgeBucket, PurgePage, TrashBucket, TrashVolume};
use proto::tree::change::{Action, MaintainTree, ManageTree, SnapshotName};
use proto::tree::errno::Errno;
use proto::volume::{
    CloneVolume, CreateVolume, DeleteSnapshot, DeleteVolume, Held, NoteHeldBytes, RenameVolume, ResizeVolume,
    SweepVolume, TakeSnapshot,
};
use types::checksum::crc64;

use super::*;

/// The owner of [`World::bucket`].
pub(super) const TENANT: &str = "u";

impl World {
    pub(super) fn limit(&mut self, account: &str, bytes: u64) {
        let quota = Quota { bytes, ..Quota::default() };
        self.succeed(Body::SetQuota(SetQuota { bucket: 0, account: account.into(), quota }));
    }

    /// What the tenant's quota is compared with. A recount must agree.
    pub(super) fn charged(&self) -> u64 {
        assert_eq!(crate::apply::check::run(&self.store).problems, Vec::<String>::new());
        self.stored::<UsageRow>(&keys::account_usage(TENANT)).limited_usage().bytes
    }

    pub(super) fn stored<R: crate::apply::txn::Row>(&self, key: &[u8]) -> R {
        Txn::new(&self.store).get(key).expect("store is sound").expect("a row")
    }

    pub(super) fn succeed(&mut self, body: Body) -> Outcome {
        let outcome = self.command(1, body);
        assert_eq!(outcome.refusal(), None, "{}", outcome.text());
        outcome
    }

    pub(super) fn tree_of(&mut self, owner: &str) -> BucketId {
        let kind = BucketKind::Tree.into();
        let create = CreateBucket { name: "tree".into(), owner: owner.into(), kind, ..CreateBucket::default() };
        self.succeed(Body::CreateBucket(create)).bucket.expect("a bucket").id()
    }

    pub(super) fn tidy_tree(&mut self, bucket: BucketId) {
        while self.succeed(Body::MaintainTree(MaintainTree { bucket: bucket.0 })).read::<Progress>().has_more {}
    }
}

pub(super) fn inline(len: usize) -> NewBody {
    NewBody { inline: vec![1; len].into(), size: len as u64, ..NewBody::default() }
}

pub(super) fn put_of(bucket: BucketId, key: &str, len: usize) -> Body {
    Body::PutObject(put(bucket, key, inline(len)))
}

pub(super) fn volume_of(name: &str, size: u64) -> Body {
    Body::CreateVolume(CreateVolume {
        name: name.into(),
        size,
        redundancy: Redundancy::Copies(2).into(),
        encryption: None,
        ..Default::default()
    })
}

pub(super) fn snapshot_of(name: &str, snapshot: &str) -> Body {
    Body::TakeSnapshot(TakeSnapshot { name: name.into(), snapshot: snapshot.into(), epoch: 0, sequence: 0, request: 0 })
}

fn manage(bucket: BucketId, action: fn(SnapshotName) -> Action, name: &str) -> Body {
    Body::ManageTree(ManageTree { bucket: bucket.0, action: Some(action(SnapshotName { name: name.into() })) })
}

#[test]
fn one_quota_covers_objects_files_and_volumes() {
    let mut world = World::new();
    let flat = world.bucket();
    let tree = world.tree_of(TENANT);
    world.succeed(put_of(tree, "before", 100));
    world.limit(TENANT, 1000);
    world.succeed(put_of(flat, "object", 300));
    world.succeed(volume_of("u/disk", 600));
    assert_eq!(world.charged(), 1000);
    let grow = Body::ResizeVolume(ResizeVolume { name: "u/disk".into(), size: 601, epoch: 0 });
    for body in [put_of(flat, "more", 1), volume_of("u/more", 1), grow] {
        assert_eq!(world.command(1, body).refusal(), Some(Refusal::Quota));
    }
    assert_eq!(world.command(1, put_of(tree, "more", 1)).refusal(), Some(Refusal::Tree(Errno::Quota)));
    world.succeed(put_of(tree, "before", 40));
    world.succeed(volume_of("of-root", 5000));
    assert_eq!(world.charged(), 940);
}

#[test]
fn the_trash_counts_until_it_is_purged() {
    let mut world = World::new();
    let bucket = world.tree_of(TENANT);
    world.limit(TENANT, 1000);
    world.succeed(put_of(bucket, "file", 100));
    let volume = world.succeed(volume_of("u/disk", 600)).volume.expect("a volume").id;
    world.succeed(Body::TrashVolume(TrashVolume { name: "u/disk".into(), keep_ms: 1000, ..Default::default() }));
    world.succeed(Body::TrashBucket(TrashBucket { name: "tree".into(), keep_ms: 1000 }));
    assert_eq!(world.charged(), 700);
    world.succeed(Body::GiveUpVolume(GiveUpVolume { volume, only_if_due: false }));
    assert_eq!(world.charged(), 100);
    world.succeed(Body::PurgeBucket(PurgeBucket { bucket: bucket.0 }));
    world.succeed(Body::PurgePage(PurgePage { bucket: bucket.0 }));
    assert_eq!(world.charged(), 0);
}

#[test]
fn a_volume_that_changes_its_account_must_fit_there() {
    let mut world = World::new();
    let rename = |name: &str, to: &str| Body::RenameVolume(RenameVolume { name: name.into(), to: to.into() });
    world.succeed(volume_of("disk", 600));
    world.limit(TENANT, 599);
    assert_eq!(world.command(1, rename("disk", "u/disk")).refusal(), Some(Refusal::Quota));
    world.limit(TENANT, 600);
    world.succeed(rename("disk", "u/disk"));
    world.limit(TENANT, 1);
    world.succeed(rename("u/disk", "u/renamed"));
    assert_eq!(world.charged(), 600);
    world.succeed(rename("u/renamed", "disk"));
    assert_eq!(world.charged(), 0);
}

#[test]
fn a_deleted_file_counts_for_as_long_as_a_snapshot_holds_it() {
    let mut world = World::new();
    let bucket = world.tree_of(TENANT);
    world.limit(TENANT, 1000);
    world.succeed(put_of(bucket, "file", 600));
    world.succeed(manage(bucket, Action::TakeSnapshot, "one"));
    world.succeed(Body::DeleteObject(DeleteObject { bucket: bucket.0, key: "file".into(), ..DeleteObject::default() }));
    assert_eq!(world.charged(), 600, "before the purge");
    world.tidy_tree(bucket);
    assert_eq!(world.charged(), 600);
    world.limit(TENANT, 599);
    let refused = world.command(1, manage(bucket, Action::TakeSnapshot, "two"));
    assert_eq!(refused.refusal(), Some(Refusal::Tree(Errno::Quota)));
    world.succeed(manage(bucket, Action::DeleteSnapshot, "one"));
    world.tidy_tree(bucket);
    assert_eq!(world.charged(), 0);
}

#[test]
fn snapshots_of_a_volume_can_pass_the_quota_and_then_get_no_successor() {
    let mut world = World::new();
    world.limit(TENANT, 1000);
    let volume = world.succeed(volume_of("u/disk", 1000)).volume.expect("a volume").id;
    world.succeed(snapshot_of("u/disk", "one"));
    let held = Held { bytes: 300, successor: 1 };
    world.succeed(Body::NoteHeldBytes(NoteHeldBytes { volume, snapshot: 1, held }));
    assert_eq!(world.charged(), 1300);
    assert_eq!(world.command(1, snapshot_of("u/disk", "two")).refusal(), Some(Refusal::Quota));
    world.succeed(Body::DeleteSnapshot(DeleteSnapshot {
        name: "u/disk".into(),
        snapshot: "one".into(),
        ..Default::default()
    }));
    assert_eq!(world.charged(), 1000);
    world.succeed(snapshot_of("u/disk", "two"));
}

#[test]
fn a_deleted_snapshot_counts_until_its_last_clone_is_gone() {
    for is_in_trash in [false, true] {
        let mut world = World::new();
        world.limit(TENANT, 1000);
        let volume = world.succeed(volume_of("u/disk", 400)).volume.expect("a volume").id;
        world.succeed(snapshot_of("u/disk", "one"));
        let from = "u/disk".into();
        let snapshot = "one".into();
        let name = "u/clone".into();
        let clone = world.succeed(Body::CloneVolume(CloneVolume {
            from,
            snapshot,
            name,
            size: 0,
            redundancy: None,
            ..Default::default()
        }));
        world.succeed(Body::DeleteSnapshot(DeleteSnapshot {
            name: "u/disk".into(),
            snapshot: "one".into(),
            ..Default::default()
        }));
        let held = Held { bytes: 300, successor: 1 };
        world.succeed(Body::NoteHeldBytes(NoteHeldBytes { volume, snapshot: 1, held }));
        if is_in_trash {
            world.succeed(Body::TrashVolume(TrashVolume {
                name: "u/disk".into(),
                keep_ms: 1000,
                ..Default::default()
            }));
        }
        assert_eq!(world.charged(), 1100);
        world.succeed(Body::DeleteVolume(DeleteVolume { name: "u/clone".into() }));
        world.succeed(Body::SweepVolume(SweepVolume { volume: clone.volume.expect("a volume").id }));
        assert_eq!(world.charged(), 400);
    }
}

#[test]
fn the_upgrade_adds_trees_to_the_quotas_of_tenants_and_not_to_that_of_root() {
    for (owner, other_bytes) in [(TENANT, Some(100)), ("root", None)] {
        let mut world = World::of_level(level::TENANTS - 1);
        let bucket = world.tree_of(owner);
        world.limit(owner, 10);
        world.succeed(put_of(bucket, "file", 100));
        assert_eq!(world.command(1, volume_of("u/disk", 1)).refusal(), Some(Refusal::Malformed));
        world.succeed(Body::RaiseLevel(RaiseLevel { level: level::TENANTS }));
        assert_eq!(world.stored::<UsageRow>(&keys::account_usage(owner)).other_bytes, other_bytes);
    }
}

#[test]
fn the_first_sealing_key_stays_and_old_tokens_get_36_hours_only_after_an_upgrade() {
    let mut upgraded = World::of_level(level::TENANTS - 1);
    upgraded.succeed(Body::RaiseLevel(RaiseLevel { level: level::TENANTS }));
    for (mut world, end_ms) in [(upgraded, 9 + 36 * 3_600_000), (World::new(), 0)] {
        for key in [1, 2] {
            world.succeed(Body::CreateSealingKey(CreateSealingKey { wrapped_key: vec![key] }));
        }
        let row: SealingRow = world.stored(&keys::sealing());
        assert_eq!((row.old_tokens_end_ms(), row.wrapped_key), (end_ms, vec![1]));
    }
}

#[test]
fn resealing_replaces_only_the_row_that_was_read() {
    let mut world = World::new();
    let entities = vec![EntityEntry { name: "user/ann".into(), document: "old".into() }];
    world.succeed(Body::ChangeAccount(ChangeAccount { account: 5, entities, ..ChangeAccount::default() }));
    let key = keys::entity(5, "user/ann");
    for (read, value) in [("old", "new"), ("old", "stale")] {
        let rows = vec![ResealedRow { key: key.clone(), value: value.into(), replaces: crc64(read.as_bytes()) }];
        world.succeed(Body::ResealSecrets(ResealSecrets { rows, ..ResealSecrets::default() }));
    }
    assert_eq!(world.store.get(&key).expect("store is sound").as_deref(), Some(&b"new"[..]));
    assert_eq!(world.stored::<AccountRow>(&keys::account(5)).generation, 2);
}
