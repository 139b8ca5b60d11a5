//! Promises of apply about snapshots, diffs and clones of buckets. `random` tries them under random work.

mod clone_model;
mod random;

use proto::bucket::{ConfigureBucket, SettingEntry, SettingKind};
use proto::bucket_snapshot::{AskDiff, CancelClone, CloneBucket, CloneRow, DifferenceKind, FillClone};
use proto::keys::table;
use proto::lock::{DefaultRetention, LockRow};
use proto::members::RaiseLevel;
use proto::meta::DeleteBucket;
use proto::outcome::{PageDone, Progress};
use proto::rows::{BucketKind, BucketRow, Pair, Versioning};
use proto::trash::{PurgePage, RestoreBucket, TrashBucket};
use proto::tree::change::{Action, Caller, Change, ChangeTree, Create, Dentry, Link, ManageTree, Remove, Rename};
use proto::tree::change::{Run, SetAttributes, SetXattr, SnapshotName, Write};
use proto::tree::errno::Errno;
use proto::tree::query::{AskEntries, Question};
use proto::version::{ObjectUpdate, TagSet, UpdateObject, VersionRef};
use tree::inode::ROOT;
use tree::mode;

use super::tenants::{TENANT, inline, put_of};
use super::*;
use crate::apply::trees::{self, inspect};
use crate::apply::{bucket_lookup, check, versions};

impl World {
    fn bucket_row(&self, bucket: BucketId) -> BucketRow {
        bucket_lookup::by_number(&Txn::new(&self.store), bucket).expect("store is sound").expect("a bucket")
    }

    fn manage(&mut self, bucket: BucketId, action: Action) -> Option<Refusal> {
        let is_tree = trees::exists(&Txn::new(&self.store), bucket).expect("store is sound");
        let body = ManageTree { bucket: bucket.0, action: Some(action) };
        self.command(1, if is_tree { Body::ManageTree(body) } else { Body::ManageFlatSnapshots(body) }).refusal()
    }

    fn take_snapshot_of(&mut self, bucket: BucketId, name: &str) {
        assert_eq!(self.manage(bucket, Action::TakeSnapshot(SnapshotName { name: name.into() })), None);
    }

    fn delete_snapshot_of(&mut self, bucket: BucketId, name: &str) {
        assert_eq!(self.manage(bucket, Action::DeleteSnapshot(SnapshotName { name: name.into() })), None);
    }

    fn clone_command(&self, source: BucketId, snapshot: Option<&str>, name: &str) -> CloneBucket {
        let generation = self.bucket_row(source).generation;
        let snapshot = snapshot.map(str::to_owned);
        CloneBucket { source: source.0, generation, snapshot, name: name.into(), settings: Vec::new() }
    }

    fn begin_clone(&mut self, source: BucketId, snapshot: Option<&str>, name: &str) -> BucketId {
        self.succeed(Body::CloneBucket(self.clone_command(source, snapshot, name))).bucket.expect("a bucket").id()
    }

    /// Returns whether more is left.
    fn fill_page(&mut self, name: &str) -> bool {
        self.succeed(Body::FillClone(FillClone { name: name.into() })).read::<Progress>().has_more
    }

    fn clone_bucket(&mut self, source: BucketId, snapshot: Option<&str>, name: &str) -> BucketId {
        let clone = self.begin_clone(source, snapshot, name);
        while self.fill_page(name) {}
        clone
    }

    fn purge_all_of(&mut self, bucket: BucketId) {
        while self.succeed(Body::PurgePage(PurgePage { bucket: bucket.0 })).read::<PageDone>().has_more {}
    }

    fn trash_and_purge(&mut self, bucket: BucketId) {
        self.succeed(Body::TrashBucket(TrashBucket { name: self.bucket_row(bucket).name, keep_ms: 0 }));
        self.purge_all_of(bucket);
    }

    fn row_count(&self, table: u8) -> usize {
        Txn::new(&self.store).scan_prefix(&[table], usize::MAX).expect("store is sound").len()
    }

    fn assert_nothing_is_left(&self) {
        let tables = [table::BLOB, table::REFERENCE, table::TREE_ROW, table::FLAT_WITH_HISTORY, table::CLONE];
        for table in tables.into_iter().chain(keys::CONTENT_TABLES).chain([table::PART, table::SETTING, table::USAGE]) {
            assert_eq!(self.row_count(table), 0, "table {table:02x}");
        }
    }

    fn object(&self, bucket: BucketId, key: &str) -> Option<ObjectRow> {
        versions::current(&Txn::new(&self.store), bucket, key).expect("store is sound").map(|found| found.row)
    }

    fn held_bytes(&self, bucket: BucketId) -> u64 {
        inspect(&self.store, bucket, 0, |tree| tree::snapshots::list(tree)).expect("a head").held_bytes
    }

    fn set_versioning(&mut self, bucket: BucketId, versioning: Versioning) {
        self.succeed(Body::ConfigureBucket(ConfigureBucket {
            bucket: bucket.0,
            versioning: versioning.into(),
            settings: Vec::new(),
        }));
    }

    /// The lines of a diff, sorted. Each page reads one entry of each index.
    fn diff_lines(&self, mut ask: AskDiff) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            let page = inspect(&self.store, ask.bucket(), 0, |tree| tree::diff::page(tree, &ask, 1)).expect("a page");
            lines.extend(page.differences.iter().map(|one| {
                let names = [&one.old_name, &one.name].map(|name| name.escape_ascii().to_string()).join(" ");
                format!("{:?} {}", one.kind(), names.trim())
            }));
            let Some(next) = page.next else { break };
            ask.cursor = next;
        }
        lines.sort();
        lines
    }

    fn change_tree(&mut self, bucket: BucketId, change: Change) -> Outcome {
        self.command(
            1,
            Body::ChangeTree(ChangeTree { bucket: bucket.0, change: Some(change), ..ChangeTree::default() }),
        )
    }

    /// Returns the inode that the change reports on.
    fn edit(&mut self, bucket: BucketId, change: Change) -> u64 {
        let outcome = self.change_tree(bucket, change);
        assert_eq!(outcome.refusal(), None);
        outcome.changed.unwrap_or_default().attributes.inode
    }
}

fn delete_of(bucket: BucketId, key: &str, version: Option<u64>) -> Body {
    Body::DeleteObject(DeleteObject { bucket: bucket.0, key: key.into(), version, ..DeleteObject::default() })
}

fn tag_of(bucket: BucketId, key: &str, row: &ObjectRow, value: u64) -> Body {
    let tags = Some(TagSet { tags: vec![Pair { name: "t".into(), value: value.to_string() }] });
    Body::UpdateObject(UpdateObject {
        target: VersionRef::of(bucket, key, row),
        update: ObjectUpdate { tags, ..ObjectUpdate::default() },
    })
}

fn since(bucket: BucketId, from: &str) -> AskDiff {
    AskDiff { bucket: bucket.0, from: from.into(), ..AskDiff::default() }
}

fn create(parent: u64, name: &str, kind: u32) -> Change {
    Change::Create(Create { at: Dentry::new(parent, name), mode: kind | 0o755, ..Create::default() })
}

fn write(inode: u64, offset: u64, body: NewBody) -> Change {
    Change::Write(Write { inode, runs: vec![Run { offset: Some(offset), body }] })
}

fn rename(from: Dentry, to: Dentry) -> Change {
    Change::Rename(Rename { from, to, ..Rename::default() })
}

#[test]
fn a_diff_of_objects_names_what_was_added_removed_written_and_tagged() {
    let mut world = World::new();
    let bucket = world.bucket();
    for key in ["same", "gone", "written", "tagged"] {
        world.succeed(put_of(bucket, key, 1));
    }
    world.take_snapshot_of(bucket, "one");
    let tagged = world.object(bucket, "tagged").expect("an object");
    for body in [
        put_of(bucket, "new", 1),
        put_of(bucket, "written", 2),
        put_of(bucket, "brief", 1),
        tag_of(bucket, "tagged", &tagged, 1),
    ] {
        world.succeed(body);
    }
    world.take_snapshot_of(bucket, "between");
    world.succeed(delete_of(bucket, "gone", None));
    world.succeed(delete_of(bucket, "brief", None));
    let expected = ["Added new", "Metadata tagged", "Modified written", "Removed gone"];
    assert_eq!(world.diff_lines(since(bucket, "one")), expected);

    world.take_snapshot_of(bucket, "two");
    world.succeed(delete_of(bucket, "same", None));
    assert_eq!(world.diff_lines(AskDiff { to: Some("two".into()), ..since(bucket, "one") }), expected);
}

#[test]
fn a_diff_by_version_passes_over_a_version_that_only_became_noncurrent() {
    let mut world = World::new();
    let bucket = world.bucket();
    world.set_versioning(bucket, Versioning::Enabled);
    let destroyed = world.succeed(put_of(bucket, "a", 1)).object.expect("an object").id();
    world.succeed(put_of(bucket, "a", 2));
    world.succeed(put_of(bucket, "b", 1));
    world.take_snapshot_of(bucket, "one");
    world.succeed(delete_of(bucket, "a", Some(destroyed)));
    world.succeed(put_of(bucket, "b", 2));
    assert_eq!(world.diff_lines(since(bucket, "one")), ["Modified b"]);
    assert_eq!(world.diff_lines(AskDiff { by_version: true, ..since(bucket, "one") }), ["Added b", "Removed a"]);
    assert_eq!(world.held_bytes(bucket), 1, "the bucket still has the old version of b");
}

#[test]
fn a_diff_of_a_tree_names_paths_and_follows_renames() {
    for level in [proto::level::EXPORTS, proto::level::BUCKET_SNAPSHOTS] {
        let mut world = World::of_level(level);
        let bucket = world.tree_of(TENANT);
        let [docs, old, _] =
            ["docs", "old", "removed"].map(|name| world.edit(bucket, create(ROOT, name, mode::DIRECTORY)));
        world.edit(bucket, create(old, "below", mode::FILE));
        let [written, linked, tagged, moved, ..] =
            ["written", "linked", "tagged", "moved", "gone", "replaced", "mover", "victim"]
                .map(|name| world.edit(bucket, create(docs, name, mode::FILE)));
        world.take_snapshot_of(bucket, "one");
        world.succeed(Body::RaiseLevel(RaiseLevel { level: proto::level::BUCKET_SNAPSHOTS }));

        let xattr = SetXattr { inode: tagged, name: "user.a".into(), value: Some("1".into()), must_exist: None };
        for change in [
            write(written, 0, inline(3)),
            Change::Link(Link { inode: linked, at: Dentry::new(ROOT, "link") }),
            Change::SetXattr(xattr),
            write(moved, 0, inline(1)),
            rename(Dentry::new(docs, "moved"), Dentry::new(old, "here")),
            rename(Dentry::new(docs, "mover"), Dentry::new(docs, "victim")),
            rename(Dentry::new(ROOT, "old"), Dentry::new(docs, "new")),
            Change::Remove(Remove { at: Dentry::new(docs, "gone"), is_directory: false }),
            Change::SetAttributes(SetAttributes { inode: docs, mode: Some(0o700), ..SetAttributes::default() }),
        ] {
            world.edit(bucket, change);
        }
        world.succeed(put_of(bucket, "docs/replaced", 4));
        assert_eq!(world.manage(bucket, Action::RemoveAll(Dentry::new(ROOT, "removed"))), None);
        let expected = [
            "Added link",
            "Metadata docs/",
            "Metadata docs/tagged",
            "Modified docs/new/here",
            "Modified docs/replaced",
            "Modified docs/written",
            "Removed docs/gone",
            "Removed docs/victim",
            "Removed removed/",
            "Renamed docs/moved docs/new/here",
            "Renamed docs/mover docs/victim",
            "Renamed old/ docs/new/",
        ];
        assert_eq!(world.diff_lines(since(bucket, "one")), expected, "a snapshot of level {level}");
    }
}

#[test]
fn a_diff_reads_its_changes_and_not_the_bucket() {
    let mut world = World::new();
    let bucket = world.bucket();
    for number in 0..300 {
        world.succeed(put_of(bucket, &number.to_string(), 1));
    }
    world.take_snapshot_of(bucket, "one");
    world.succeed(put_of(bucket, "150", 2));
    let page =
        inspect(&world.store, bucket, 0, |tree| tree::diff::page(tree, &since(bucket, "one"), 2)).expect("a page");
    assert_eq!((page.differences.len(), page.differences[0].kind(), page.next), (1, DifferenceKind::Modified, None));
}

#[test]
fn a_cursor_does_not_go_on_in_another_snapshot_of_the_same_name() {
    let mut world = World::new();
    let bucket = world.bucket();
    world.take_snapshot_of(bucket, "one");
    world.succeed(put_of(bucket, "k", 1));
    let page = |world: &World, ask: &AskDiff| inspect(&world.store, bucket, 0, |tree| tree::diff::page(tree, ask, 1));
    let cursor = page(&world, &since(bucket, "one")).expect("a page").next.expect("more");
    world.delete_snapshot_of(bucket, "one");
    world.take_snapshot_of(bucket, "one");
    assert_eq!(page(&world, &AskDiff { cursor, ..since(bucket, "one") }), Err(Errno::Stale.into()));
}

#[test]
fn what_only_a_users_snapshot_keeps_counts_against_the_quota() {
    let mut world = World::new();
    let bucket = world.bucket();
    world.limit(TENANT, 250);
    world.succeed(put_of(bucket, "a", 100));
    world.succeed(put_of(bucket, "b", 50));
    world.take_snapshot_of(bucket, "one");
    world.succeed(put_of(bucket, "a", 100));
    assert_eq!(world.charged(), 250);
    assert_eq!(world.command(1, put_of(bucket, "b", 50)).refusal(), Some(Refusal::Quota), "the old bytes would stay");
    world.limit(TENANT, 10);
    world.succeed(delete_of(bucket, "b", None));
    assert_eq!(world.charged(), 250, "a delete works above the quota, and frees nothing yet");
    let another = Action::TakeSnapshot(SnapshotName { name: "two".into() });
    assert_eq!(world.manage(bucket, another), Some(Refusal::Tree(Errno::Quota)));

    world.limit(TENANT, 1000);
    world.begin_clone(bucket, Some("one"), "clone");
    world.delete_snapshot_of(bucket, "one");
    world.tidy_tree(bucket);
    assert_eq!(world.charged(), 100, "an internal snapshot counts for nothing");
    while world.fill_page("clone") {}
    assert_eq!(world.charged(), 250);
}

#[test]
fn a_users_snapshot_keeps_no_part_and_lets_an_upload_complete() {
    let mut world = World::new();
    let bucket = world.tree_of(TENANT);
    let key = || "k".to_owned();
    world.limit(TENANT, 100);
    let create = CreateUpload { bucket: bucket.0, key: key(), ..CreateUpload::default() };
    let upload = world.succeed(Body::CreateUpload(create)).read::<UploadCreated>().id;
    world.succeed(Body::PutPart(PutPart {
        bucket: bucket.0,
        key: key(),
        upload,
        number: 1,
        body: inline(60),
        ..PutPart::default()
    }));
    world.take_snapshot_of(bucket, "one");
    let parts = vec![NamedPart { number: 1, ..NamedPart::default() }];
    world.succeed(Body::CompleteUpload(CompleteUpload {
        bucket: bucket.0,
        key: key(),
        upload,
        parts,
        ..CompleteUpload::default()
    }));
    assert_eq!((world.charged(), world.row_count(table::BLOB)), (60, 0));
}

#[test]
fn clones_that_are_being_filled_must_fit_the_quota_together() {
    for kind in [BucketKind::Flat, BucketKind::Tree] {
        let mut world = World::new();
        let bucket = if kind == BucketKind::Tree { world.tree_of(TENANT) } else { world.bucket() };
        world.succeed(put_of(bucket, "a", 100));
        world.limit(TENANT, 250);
        world.begin_clone(bucket, None, "first");
        let second = Body::CloneBucket(world.clone_command(bucket, None, "second"));
        assert_eq!(world.command(1, second).refusal(), Some(Refusal::Quota));
        world.limit(TENANT, 1);
        while world.fill_page("first") {}
        assert_eq!(world.charged(), 200, "a clone that was admitted is completed");
    }
}

#[test]
fn a_clone_holds_its_name_and_its_source_until_it_is_complete() {
    let mut world = World::new();
    let bucket = world.bucket();
    world.succeed(put_of(bucket, "a", 1));
    let other = CreateBucket { name: "other".into(), owner: TENANT.into(), ..CreateBucket::default() };
    let trashed = world.succeed(Body::CreateBucket(other.clone())).bucket.expect("a bucket").id;
    world.succeed(Body::TrashBucket(TrashBucket { name: "other".into(), keep_ms: 1000 }));
    let clone = world.begin_clone(bucket, None, "other");
    world.succeed(delete_of(bucket, "a", None));
    for (body, refusal) in [
        (put_of(clone, "b", 1), Refusal::NoBucket),
        (Body::CreateBucket(other), Refusal::BucketExists),
        (Body::RestoreBucket(RestoreBucket { bucket: trashed, ..RestoreBucket::default() }), Refusal::BucketExists),
        (Body::TrashBucket(TrashBucket { name: "bucket".into(), keep_ms: 0 }), Refusal::BucketState),
        (Body::DeleteBucket(DeleteBucket { name: "bucket".into() }), Refusal::BucketState),
    ] {
        assert_eq!(world.command(1, body).refusal(), Some(refusal));
    }
    while world.fill_page("other") {}
    assert_eq!(world.bucket_row(clone).origin(), world.bucket_row(bucket).origin());
    world.succeed(Body::DeleteBucket(DeleteBucket { name: "bucket".into() }));
    world.purge_all_of(bucket);
    assert!(world.object(clone, "a").is_some());
    assert_eq!((world.row_count(table::BLOB), check::run(&world.store).problem_count), (1, 0));
}

#[test]
fn locks_follow_a_clone_only_with_their_setting_and_do_not_keep_a_cancelled_one() {
    let mut world = World::new();
    let settings = vec![SettingEntry::new(SettingKind::ObjectLock, proto::encode(&DefaultRetention::default()))];
    let create = CreateBucket {
        name: "locked".into(),
        owner: TENANT.into(),
        settings: settings.clone(),
        ..CreateBucket::default()
    };
    let bucket = world.succeed(Body::CreateBucket(create)).bucket.expect("a bucket").id();
    let meta = MetaRow { lock: Some(LockRow { legal_hold: Some(true), ..LockRow::default() }), ..MetaRow::default() };
    let version = world
        .succeed(Body::PutObject(PutObject { meta, ..put(bucket, "k", inline(1)) }))
        .object
        .expect("an object")
        .id();
    for number in 0..300 {
        world.succeed(put_of(bucket, &format!("more{number}"), 0));
    }
    let mut begin = |name: &str| {
        let body = CloneBucket { settings: settings.clone(), ..world.clone_command(bucket, None, name) };
        world.succeed(Body::CloneBucket(body)).bucket.expect("a bucket").id
    };
    let kept = begin("kept");
    let cancelled = begin("cancelled");

    while world.fill_page("kept") {}
    assert_eq!(world.command(1, delete_of(BucketId(kept), "k", Some(version))).refusal(), Some(Refusal::Locked));
    let unlocked = world.clone_bucket(bucket, None, "unlocked");
    world.trash_and_purge(unlocked);
    assert!(world.fill_page("cancelled"));
    assert!(world.object(BucketId(cancelled), "k").is_some_and(|row| row.meta.lock.is_some()));
    world.succeed(Body::CancelClone(CancelClone { name: "cancelled".into(), bucket: cancelled }));
    world.purge_all_of(BucketId(cancelled));
    assert_eq!((world.row_count(table::OBJECT), check::run(&world.store).problem_count), (2 * 301, 0));
}

#[test]
fn an_empty_bucket_with_a_snapshot_is_not_deleted() {
    let mut world = World::new();
    let bucket = world.bucket();
    world.succeed(put_of(bucket, "a", 1));
    world.take_snapshot_of(bucket, "one");
    world.succeed(delete_of(bucket, "a", None));
    let delete = || Body::DeleteBucket(DeleteBucket { name: "bucket".into() });
    assert_eq!(world.command(1, delete()).refusal(), Some(Refusal::BucketState));
    world.delete_snapshot_of(bucket, "one");
    world.succeed(delete());
    world.purge_all_of(bucket);
    world.assert_nothing_is_left();
}

#[test]
fn internal_snapshots_use_no_inode_numbers_and_are_not_shown() {
    let mut world = World::new();
    let bucket = world.tree_of(TENANT);
    world.take_snapshot_of(bucket, "one");
    world.clone_bucket(bucket, None, "done");
    world.begin_clone(bucket, None, "pending");
    world.succeed(put_of(bucket, "file", 1));
    world.take_snapshot_of(bucket, "two");
    let ask = |question| {
        inspect(&world.store, bucket, 0, |tree| tree::operations::answer(tree, &Caller::default(), &question))
    };
    let list = |inode| {
        ask(Question::List(AskEntries { inode, after: 2, max: 10, ..AskEntries::default() })).expect("entries").entries
    };
    let snapshots = list(ask(Question::Lookup(Dentry::new(ROOT, ".snap"))).expect("it is there").attributes.inode);
    assert_eq!(snapshots.iter().map(|entry| entry.inode >> 40).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(snapshots.iter().map(|entry| list(entry.inode).len()).collect::<Vec<_>>(), [0, 1]);
}
