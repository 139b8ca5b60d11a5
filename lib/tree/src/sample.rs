//! A small tree in a map, with a row in every table, and the test that pins its bytes.

use std::collections::BTreeMap;

use proto::level;
use proto::meta::NewBody;
use proto::rows::{BlobRow, ExtentRow, PartBound};
use proto::tree::change::{
    Action, Caller, Change, Create, Dentry, Link, Remove, Report, Run, SetLock, SetQuota, SetXattr, SnapshotName, Write,
};
use proto::tree::rows::{Lock, LockKind, MountRow, PartsRow, Quota, Schedule};
use types::ids::BucketId;

use crate::check::{FrozenRows, VisitRow};
use crate::inode::ROOT;
use crate::rows::{KeyValue, Result, Rows};
use crate::store::Tree;
use crate::{internal_snapshots, keys, mode, operations};

/// `/d`, which has a quota.
pub const DIRECTORY: u64 = 2;
/// `/d/f` and `/g`.
pub const FILE: u64 = 3;
const SESSION: u64 = 7;
const BLOB: u64 = 9;
const NOW_MS: u64 = 1_700_000_000_123;

#[derive(Clone, Default)]
pub struct Sample {
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Of its only blob.
    pub extents: Vec<ExtentRow>,
    pub has_session_ended: bool,
    pub feature_level: u64,
}

impl Sample {
    pub fn build() -> Sample {
        Sample::of_level(level::CURRENT)
    }

    fn of_level(feature_level: u64) -> Sample {
        let mut sample = Sample { feature_level, ..Sample::default() };
        operations::format(&mut sample, NOW_MS).expect("format");
        let inodes = [
            (ROOT, "d", mode::DIRECTORY),
            (DIRECTORY, "f", mode::FILE),
            (ROOT, "s", mode::SYMLINK),
            (ROOT, "orphan", mode::FILE),
            (ROOT, "removed", mode::DIRECTORY),
            (6, "c", mode::CHARACTER_DEVICE),
        ];
        for (parent, name, kind) in inodes {
            let at = Dentry::new(parent, name);
            sample.change(Change::Create(Create {
                at,
                mode: kind | 0o750,
                device: 259,
                target: "d".into(),
                verifier: Some(5),
                masked_bits: 0,
            }));
        }
        sample.fill_file();
        sample.manage(Action::SetQuota(SetQuota { inode: DIRECTORY, quota: Quota { bytes: 1000, inodes: 10 } }));
        sample.manage(Action::RemoveAll(Dentry::new(ROOT, "removed")));
        sample.manage(Action::SetSchedule(Schedule { every_ms: 3_600_000, keep: 24 }));
        if feature_level >= level::BUCKET_SNAPSHOTS {
            sample.run(|tree| internal_snapshots::take(tree, internal_snapshots::Holder::Clone(BucketId(SESSION))));
        }
        sample.manage(Action::TakeSnapshot(SnapshotName { name: "kept".into() }));
        sample.manage(Action::TakeSnapshot(SnapshotName { name: "gone".into() }));
        sample.manage(Action::DeleteSnapshot(SnapshotName { name: "gone".into() }));
        sample.change(Change::Remove(Remove { at: Dentry::new(ROOT, "orphan"), is_directory: false }));
        let mount =
            Some(MountRow { orphans_upto: 1, open_orphans: vec![5], flushed_request: 2, ..MountRow::default() });
        sample.change(Change::Report(Report { mount }));
        sample
    }

    pub fn run<T>(&mut self, operation: impl FnOnce(&mut Tree<'_>) -> Result<T>) {
        Tree::run(self, NOW_MS, operation).expect("the operation succeeds");
    }

    fn fill_file(&mut self) {
        let inline = NewBody { size: 3, inline: "abc".into(), ..NewBody::default() };
        let stored =
            NewBody { size: 100, extents: vec![ExtentRow { len: 100, ..ExtentRow::default() }], ..NewBody::default() };
        let runs = vec![Run { offset: None, body: inline }, Run { offset: Some(10), body: stored }];
        self.change(Change::Write(Write { inode: FILE, runs }));
        self.change(Change::Link(Link { inode: FILE, at: Dentry::new(ROOT, "g") }));
        self.change(Change::SetXattr(SetXattr {
            inode: FILE,
            name: "user.a".into(),
            value: Some("b".into()),
            must_exist: None,
        }));
        let capability = Some("\x01\0\0\x02".into());
        let name = crate::security::CAPABILITY.into();
        self.change(Change::SetXattr(SetXattr { inode: FILE, name, value: capability, must_exist: None }));
        let lock = Lock { owner: 4, kind: LockKind::Exclusive.into(), first: 1, last: 2, pid: 3, ..Lock::default() };
        self.change(Change::SetLock(SetLock { inode: FILE, lock }));
        self.run(|tree| tree.put(&keys::of(keys::PARTS, &[FILE]), &PartsRow { parts: vec![PartBound::default()] }));
    }

    fn change(&mut self, change: Change) {
        let caller = Caller { uid: 10, gid: 20, is_checked: true, ..Caller::default() };
        self.run(|tree| operations::change(tree, SESSION, &caller, &change));
    }

    fn manage(&mut self, action: Action) {
        self.run(|tree| operations::manage(tree, &action));
    }
}

impl Rows for Sample {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, prefix: &[u8], from: &[u8], max: usize) -> Result<Vec<KeyValue>> {
        let rows = self.rows.range(from.to_vec()..).filter(|(key, _)| key.starts_with(prefix));
        Ok(rows.take(max).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.rows.insert(key.to_vec(), value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }

    fn feature_level(&self) -> u64 {
        self.feature_level
    }

    fn is_session_alive(&self, _: u64) -> Result<bool> {
        Ok(!self.has_session_ended)
    }

    fn create_blob(&mut self, body: &NewBody) -> Result<u64> {
        self.extents = body.extents.clone();
        Ok(BLOB)
    }

    fn blob(&self, _: u64) -> Result<BlobRow> {
        Ok(BlobRow { extents: self.extents.clone(), ..BlobRow::default() })
    }

    fn split_blob(&mut self, _: u64, _: u64) -> Result<(u64, u64)> {
        unreachable!("nothing is overwritten")
    }

    fn share_blob(&mut self, _: u64) -> Result<()> {
        unreachable!("nothing is copied")
    }

    fn release_blob(&mut self, _: u64) -> Result<()> {
        self.extents.clear();
        Ok(())
    }
}

impl FrozenRows for Sample {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Rows::get(self, key)
    }

    fn scan(&self, prefix: &[u8], visit: &mut VisitRow<'_>) -> Result<()> {
        Rows::scan(self, prefix, prefix, usize::MAX)?.iter().try_for_each(|(key, value)| visit(key, value))
    }

    fn is_session_alive(&self, session: u64) -> Result<bool> {
        Rows::is_session_alive(self, session)
    }

    fn blob(&self, blob: u64) -> Result<BlobRow> {
        Rows::blob(self, blob)
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the golden bytes are a file, which UPDATE=1 writes")]
fn golden_bytes_of_tree_rows() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    for (feature_level, path) in
        [(level::EXPORTS, "src/sample.hex"), (level::BUCKET_SNAPSHOTS, "src/sample-indexed.hex")]
    {
        let rows = Sample::of_level(feature_level).rows;
        let found: String = rows.iter().map(|(key, value)| format!("{} {}\n", hex(key), hex(value))).collect();
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, &found).expect("write");
        }
        assert_eq!(found, std::fs::read_to_string(path).expect("read"));
    }
}
