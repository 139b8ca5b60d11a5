//! Random work on a bucket of each kind. Diffs, clones and sweeps go on page by page between its commands, and are compared with
//! copies of the rows that were made when the snapshots were taken.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use proto::meta::AbortUpload;
use proto::rows::BlobRow;
use proto::tree::change::CopyRange;
use proto::tree::rows::{Piece, SnapshotRow};
use proto::version::CopyObject;
use tree::row_diff::{RowChange, RowDiff};
use tree::store::{Tree, decode};
use tree::{internal_snapshots, keys as own, s3_rows};
use types::checksum::crc64;
use types::ids::{BlobId, SessionId};

use super::clone_model::CloneModel;
use super::*;
use crate::apply::context::Env;
use crate::apply::tree_rows::TreeRows;

const SEEDS: u64 = 100;
const HOLDER: internal_snapshots::Holder = internal_snapshots::Holder::Clone(BucketId(7));
const STEPS: usize = 300;
const NAMES: [&str; 4] = ["a", "a\u{1}", "b", "c"];

/// The rows that snapshots see, without their ticks. A piece is a row for each of its bytes, which says where that byte is stored.
pub(super) type SeenRows = BTreeMap<Vec<u8>, Vec<u8>>;

#[test]
fn a_snapshot_and_a_diff_give_the_next_snapshot_of_a_flat_bucket_and_no_blob_leaks() {
    run_seeds(BucketKind::Flat, proto::level::CURRENT);
}

#[test]
fn a_snapshot_and_a_diff_give_the_next_snapshot_of_a_tree_and_no_blob_leaks() {
    run_seeds(BucketKind::Tree, proto::level::CURRENT);
}

#[test]
fn snapshots_from_before_the_upgrade_are_compared_and_cloned_too() {
    run_seeds(BucketKind::Tree, proto::level::EXPORTS);
}

fn run_seeds(kind: BucketKind, first_level: u64) {
    let mut compared = Compared::default();
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut trial = Trial::new(seed, kind, first_level, &mut compared);
        (0..STEPS).for_each(|step| trial.step(step));
        trial.finish();
    }
    assert!([compared.diffs, compared.scans, compared.clones].iter().all(|count| *count >= SEEDS), "{compared:?}");
    assert!(first_level < proto::level::BUCKET_COPIES || compared.withheld_rows >= SEEDS, "{compared:?}");
}

#[derive(Default, Debug)]
struct Compared {
    diffs: u64,
    scans: u64,
    clones: u64,
    withheld_rows: u64,
}

/// Rows that are being read page by page, from a diff or else from the whole snapshot.
struct Reading {
    older: Option<SnapshotRow>,
    newer: SnapshotRow,
    tables: Vec<u8>,
    cursor: Vec<u8>,
    state: SeenRows,
}

struct Trial<'a> {
    world: World,
    seed: u64,
    counter: u64,
    bucket: BucketId,
    kind: BucketKind,
    chunk: u64,
    stored_bytes: u64,
    copies: BTreeMap<String, SeenRows>,
    /// The internal snapshots. They have names only in this test.
    internal: Vec<SnapshotRow>,
    reading: Option<Reading>,
    /// The clone that is being filled, and what it must hold.
    filling: Option<(BucketRow, CloneModel)>,
    clones: Vec<BucketId>,
    uploads: Vec<(String, u64)>,
    compared: &'a mut Compared,
}

impl<'a> Trial<'a> {
    fn new(seed: u64, kind: BucketKind, level: u64, compared: &'a mut Compared) -> Trial<'a> {
        let mut world = World::of_level(level);
        let bucket = if kind == BucketKind::Tree { world.tree_of(TENANT) } else { world.bucket() };
        world.limit(TENANT, 1 << 40);
        let chunk = world.chunk();
        let copies = BTreeMap::new();
        let clones = Vec::new();
        let uploads = Vec::new();
        Trial {
            world,
            seed,
            counter: 0,
            bucket,
            kind,
            chunk,
            stored_bytes: 0,
            copies,
            internal: Vec::new(),
            reading: None,
            filling: None,
            clones,
            uploads,
            compared,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.counter += 1;
        let hash = crypto::hash::sha256([self.seed, self.counter].map(u64::to_be_bytes).as_flattened());
        crc64(&hash) % bound
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.below(all.len().max(1) as u64) as usize).cloned()
    }

    fn name(&mut self) -> &'static str {
        NAMES[self.below(NAMES.len() as u64) as usize]
    }

    fn body(&mut self) -> NewBody {
        let len = 1 + self.below(20);
        if self.below(4) == 0 {
            return NewBody {
                inline: vec![self.below(256) as u8; len as usize].into(),
                size: len,
                ..NewBody::default()
            };
        }
        self.stored_bytes += len;
        extents(self.chunk, self.stored_bytes - len, len)
    }

    fn step(&mut self, step: usize) {
        if step == STEPS / 3 && self.level() < proto::level::BUCKET_SNAPSHOTS {
            self.world.succeed(Body::RaiseLevel(RaiseLevel { level: proto::level::BUCKET_SNAPSHOTS }));
        }
        match self.below(40) {
            0..=2 => self.take_snapshot(),
            3 => self.delete_any_snapshot(),
            4..=7 => self.maintain(),
            8..=16 if step > STEPS / 3 => (0..=self.below(5)).for_each(|_| self.read_page()),
            17..=18 if step > STEPS / 3 => self.go_on_cloning(),
            19..=21 => self.change_uploads(),
            22 => self.change_settings(),
            _ if self.kind == BucketKind::Flat => self.change_objects(self.bucket),
            _ => self.change_files(self.bucket),
        }
        if step.is_multiple_of(50) {
            self.world.charged();
        }
    }

    fn finish(mut self) {
        while self.reading.is_some() {
            self.read_page();
        }
        while self.filling.is_some() {
            self.go_on_cloning();
        }
        if !self.copies.is_empty() {
            self.world.tidy_tree(self.bucket);
            self.check_index_and_held_bytes();
        }
        if self.seed.is_multiple_of(2) && !self.copies.is_empty() {
            self.all_snapshots().iter().for_each(|snapshot| self.delete_snapshot(snapshot));
            self.world.tidy_tree(self.bucket);
            let left = self
                .stored_rows(self.bucket)
                .into_keys()
                .find(|key| key[0] >= own::SNAPSHOT && !(own::OBJECT..own::SETTING).contains(&key[0]));
            assert_eq!((left, self.world.held_bytes(self.bucket)), (None, 0));
        }
        for bucket in [self.bucket].into_iter().chain(self.clones) {
            self.world.trash_and_purge(bucket);
            self.world.charged();
        }
        assert_eq!((self.world.charged(), self.world.row(self.chunk).map(|row| row.live_bytes)), (0, Some(0)));
        self.world.assert_nothing_is_left();
    }

    // The random operations. Any of their commands may be refused.

    fn change_objects(&mut self, bucket: BucketId) {
        let key = self.name();
        let body = match (self.below(8), self.world.object(bucket, key)) {
            (0, _) => delete_of(bucket, key, None),
            (1 | 2, _) => {
                let old =
                    versions::older(&Txn::new(&self.world.store), bucket, key, u64::MAX, 9).expect("store is sound");
                let ids: Vec<u64> = old
                    .into_iter()
                    .map(|old| old.row)
                    .chain(self.world.object(bucket, key))
                    .map(|row| row.id())
                    .collect();
                delete_of(bucket, key, self.pick(&ids))
            }
            (3 | 4, Some(row)) => tag_of(bucket, key, &row, self.below(3)),
            (5, Some(row)) => {
                let source = VersionRef::of(bucket, key, &row);
                let key = format!("copy{}", self.counter);
                Body::CopyObject(CopyObject { bucket: bucket.0, key, source, ..CopyObject::default() })
            }
            _ => Body::PutObject(put(bucket, key, self.body())),
        };
        self.world.command(1, body);
    }

    fn change_files(&mut self, bucket: BucketId) {
        let rows = self.stored_rows(bucket);
        let inodes: Vec<u64> = rows.keys().filter(|key| key[0] == own::INODE).map(|key| own::number(key, 0)).collect();
        let entries = rows.iter().filter(|(key, _)| key[0] == own::DENTRY && key.ends_with(b"/"));
        let directories =
            entries.map(|(_, value)| decode::<proto::tree::rows::DentryRow>(value).expect("a dentry").inode);
        let directories: Vec<u64> = directories.chain([ROOT]).collect();
        let files: Vec<u64> = inodes.into_iter().filter(|inode| !directories.contains(inode)).take(3).collect();
        let [at, to] = [(); 2].map(|()| Dentry::new(self.pick(&directories).unwrap_or(ROOT), self.name()));
        let [inode, other] = [(); 2].map(|()| self.pick(&files).unwrap_or(ROOT));
        let change = match self.below(20) {
            0..=2 => create(at.parent, self.name(), mode::FILE),
            3 => create(at.parent, self.name(), mode::DIRECTORY),
            4 => Change::Link(Link { inode, at }),
            5 => Change::Remove(Remove { at, is_directory: false }),
            6 => rename(at, to),
            7 => Change::SetAttributes(SetAttributes { inode, size: Some(self.below(40)), ..SetAttributes::default() }),
            8 => Change::SetXattr(SetXattr {
                inode,
                name: "user.a".into(),
                value: (self.below(2) == 0).then(|| "1".into()),
                must_exist: None,
            }),
            9 => Change::CopyRange(CopyRange {
                from: other,
                from_offset: self.below(20),
                to: inode,
                to_offset: self.below(20),
                len: 15,
            }),
            10 => {
                self.world.manage(bucket, Action::RemoveAll(at));
                return;
            }
            _ => write(inode, self.below(30), self.body()),
        };
        self.world.change_tree(bucket, change);
    }

    fn change_uploads(&mut self) {
        let bucket = self.bucket;
        let open = self.pick(&self.uploads.clone());
        let Some((key, upload)) = open.filter(|_| self.below(8) != 0) else {
            let key = self.name().to_owned();
            let outcome = self.world.succeed(Body::CreateUpload(CreateUpload {
                bucket: bucket.0,
                key: key.clone(),
                ..CreateUpload::default()
            }));
            return self.uploads.push((key, outcome.read::<UploadCreated>().id));
        };
        let number = 1 + self.below(2) as u32;
        let choice = self.below(6);
        let parts = vec![NamedPart { number, ..NamedPart::default() }];
        let body = match choice {
            0 => Body::AbortUpload(AbortUpload { bucket: bucket.0, key, upload }),
            1 | 2 => Body::CompleteUpload(CompleteUpload {
                bucket: bucket.0,
                key,
                upload,
                parts,
                ..CompleteUpload::default()
            }),
            _ => Body::PutPart(PutPart {
                bucket: bucket.0,
                key,
                upload,
                number,
                body: self.body(),
                ..PutPart::default()
            }),
        };
        if self.world.command(1, body).refusal().is_none() && choice < 3 {
            self.uploads.retain(|(_, open)| *open != upload);
        }
    }

    fn change_settings(&mut self) {
        let value = vec![self.below(3) as u8];
        let tags = if value == [0] {
            SettingEntry::removed(SettingKind::Tagging)
        } else {
            SettingEntry::new(SettingKind::Tagging, value)
        };
        // With this setting deletes leave tombstones.
        let settings = vec![tags, SettingEntry::new(SettingKind::Source, Vec::new())];
        let versioning = if self.kind == BucketKind::Flat { self.below(4).saturating_sub(1) as i32 } else { 0 };
        self.world.succeed(Body::ConfigureBucket(ConfigureBucket { bucket: self.bucket.0, settings, versioning }));
    }

    fn take_snapshot(&mut self) {
        let name = format!("s{}", self.counter);
        if self.below(2) == 0 && self.level() >= proto::level::BUCKET_SNAPSHOTS && !self.copies.is_empty() {
            let snapshot = self.run(|tree| internal_snapshots::take(tree, HOLDER)).expect("a head");
            self.internal.push(SnapshotRow { name: name.clone(), ..snapshot });
        } else {
            self.world.take_snapshot_of(self.bucket, &name);
        }
        self.copies.insert(name, self.state(self.bucket));
    }

    fn delete_any_snapshot(&mut self) {
        let read = self.reading.iter().flat_map(|reading| reading.older.iter().chain([&reading.newer]));
        let read: Vec<String> = read.map(|snapshot| snapshot.name.clone()).collect();
        if let Some(snapshot) = self.pick(&self.all_snapshots()).filter(|snapshot| !read.contains(&snapshot.name)) {
            self.delete_snapshot(&snapshot);
        }
    }

    fn delete_snapshot(&mut self, snapshot: &SnapshotRow) {
        match self.internal.contains(snapshot) {
            true => self.run(|tree| internal_snapshots::delete(tree, HOLDER, snapshot.tick())).expect("a head"),
            false => self.world.delete_snapshot_of(self.bucket, &snapshot.name),
        }
        self.internal.retain(|other| other != snapshot);
        self.copies.remove(&snapshot.name);
    }

    /// A very small page of background work.
    fn maintain(&mut self) {
        let budget = 1 + self.below(4) as usize;
        if self.kind == BucketKind::Tree || self.world.bucket_row(self.bucket).has_history {
            self.run(|tree| tree::operations::maintain(tree, budget)).expect("a page");
        }
    }

    /// Applies an operation for which there is no command.
    fn run<T>(&self, operation: impl FnOnce(&mut Tree<'_>) -> tree::rows::Result<T>) -> tree::rows::Result<T> {
        let env = Env { partition: Partition(1), now_ms: 9, clock_ms: 0, session: SessionId(0), level: self.level() };
        let mut txn = Txn::new(&self.world.store);
        let result = TreeRows::new(&mut txn, &env, self.bucket).run(operation)?;
        self.world.store.write(&txn.into_batch()).expect("write");
        Ok(result)
    }

    fn level(&self) -> u64 {
        self.world.stored::<ClusterRow>(&keys::cluster()).feature_level
    }

    // The comparisons.

    fn read_page(&mut self) {
        let Some(mut reading) = self.reading.take().or_else(|| self.begin_reading()) else { return };
        let budget = 1 + self.below(6) as usize;
        let next = inspect(&self.world.store, self.bucket, 0, |tree| self.apply_page(tree, &mut reading, budget));
        if let Some(cursor) = next.expect("a page") {
            self.reading = Some(Reading { cursor, ..reading });
            return;
        }
        let mut expected = self.copies[&reading.newer.name].clone();
        expected.retain(|key, _| reading.tables.contains(&key[0]));
        if reading.older.is_none() {
            expected = CloneModel::new(expected, false).into_rows();
        }
        assert_eq!(reading.state, expected);
        *if reading.older.is_some() { &mut self.compared.diffs } else { &mut self.compared.scans } += 1;
    }

    fn begin_reading(&mut self) -> Option<Reading> {
        let snapshots = self.all_snapshots();
        let newer = self.pick(&snapshots)?;
        let other = self.pick(&snapshots)?;
        let older = Some(other).filter(|older| older.tick < newer.tick);
        let is_compared = |table: &u8| match &older {
            Some(older) if !older.is_indexed => *table <= own::PARTS,
            Some(older) if self.internal.contains(older) && self.internal.contains(&newer) => true,
            _ => !own::is_of_uploads(*table),
        };
        let tables: Vec<u8> = (0..=u8::MAX).filter(is_compared).collect();
        let mut state = older.as_ref().map(|older| self.copies[&older.name].clone()).unwrap_or_default();
        state.retain(|key, _| tables.contains(&key[0]));
        Some(Reading { older, newer, tables, cursor: Vec::new(), state })
    }

    fn apply_page(&self, tree: &Tree<'_>, reading: &mut Reading, budget: usize) -> tree::rows::Result<Option<Vec<u8>>> {
        let Reading { older, newer, tables, cursor, state } = reading;
        let Some(older) = older else {
            let read =
                if self.kind == BucketKind::Tree { tree::clone::page_of_files } else { tree::clone::page_of_objects };
            let page = read(tree, newer.tick(), cursor, budget)?;
            let versions =
                page.versions.into_iter().map(|(key, row)| (key, s3_rows::from_stored(&proto::encode(&row))));
            for (key, value) in page.rows.into_iter().chain(versions).filter(|(key, _)| key[0] != own::HEAD) {
                self.expand(&key, &value).into_iter().for_each(|(key, row)| assert_eq!(state.insert(key, row), None));
            }
            return Ok(page.next);
        };
        RowDiff { tree, older, newer_tick: newer.tick(), tables }.page(cursor, budget, &mut |change| {
            let RowChange { key, before, after } = change;
            for (key, row) in before.iter().flat_map(|before| self.expand(&key, before)) {
                assert_eq!(state.remove(&key), Some(row), "{key:02x?}");
            }
            for (key, row) in after.iter().flat_map(|after| self.expand(&key, after)) {
                assert_eq!(state.insert(key, row), None);
            }
            Ok(if key.len() % 3 == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
    }

    fn go_on_cloning(&mut self) {
        let Some((row, mut model)) = self.filling.take() else {
            let name = format!("clone{}", self.counter);
            let snapshot = self.pick(&self.snapshots()).filter(|_| self.below(3) != 0);
            let expected = snapshot
                .as_ref()
                .map_or_else(|| self.state(self.bucket), |snapshot| self.copies[&snapshot.name].clone());
            self.world.begin_clone(self.bucket, snapshot.as_ref().map(|snapshot| snapshot.name.as_str()), &name);
            let row: CloneRow = self.world.stored(&keys::clone(&name));
            self.filling = Some((row.bucket, CloneModel::new(expected, row.withholds)));
            return;
        };
        if self.below(20) == 0 {
            self.world.succeed(Body::CancelClone(CancelClone { name: row.name, bucket: row.id }));
            return self.world.purge_all_of(BucketId(row.id));
        }
        let has_more = self.world.fill_page(&row.name);
        let found = self.content(row.id());
        self.compared.withheld_rows += model.note_page(&found, &self.content(self.bucket));
        if has_more {
            self.filling = Some((row, model));
            return;
        }
        assert_eq!(found, model.into_rows());
        self.compared.clones += 1;
        self.clones.push(row.id());
        for _ in 0..5 {
            if self.kind == BucketKind::Flat { self.change_objects(row.id()) } else { self.change_files(row.id()) }
        }
    }

    /// Once all is swept: the index names only rows that exist, and held bytes are those that only snapshots have.
    fn check_index_and_held_bytes(&self) {
        let rows = self.stored_rows(self.bucket);
        let oldest = self.all_snapshots().iter().filter(|one| one.is_indexed).map(|one| one.tick).min();
        let since = |value: &[u8]| u32::from_be_bytes(value[..4].try_into().expect("a tick"));
        let versions = rows.iter().filter_map(|(key, value)| match key[0] {
            own::OLD_BY_TICK => Some((since(value), own::name(key, 1))),
            table => own::is_seen_by_snapshots(table).then(|| (since(value), &key[..])),
        });
        let wanted: BTreeSet<_> = versions.filter(|(since, _)| oldest.is_some_and(|oldest| *since > oldest)).collect();
        let entries = rows.keys().filter(|key| key[0] == own::WRITTEN_BY_TICK);
        assert_eq!(entries.map(|key| (own::number(key, 0) as u32, own::name(key, 1))).collect::<BTreeSet<_>>(), wanted);
        if self.kind == BucketKind::Flat {
            let kept: BTreeMap<_, _> = self.snapshots().iter().flat_map(|one| sizes(&self.copies[&one.name])).collect();
            let live = sizes(&self.state(self.bucket));
            let only_kept = kept.iter().filter(|(name, _)| !live.contains_key(*name)).map(|(_, size)| size);
            assert_eq!(self.world.held_bytes(self.bucket), only_kept.sum::<u64>());
        }
    }

    fn all_snapshots(&self) -> Vec<SnapshotRow> {
        [self.snapshots(), self.internal.clone()].concat()
    }

    /// The users' snapshots of the bucket.
    fn snapshots(&self) -> Vec<SnapshotRow> {
        inspect(&self.world.store, self.bucket, 0, |tree| tree::snapshots::list(tree)).unwrap_or_default().snapshots
    }

    /// All rows of a bucket as they are stored now, each with its tick.
    fn stored_rows(&self, bucket: BucketId) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let scan =
            |prefix: Vec<u8>| Txn::new(&self.world.store).scan_prefix(&prefix, usize::MAX).expect("store is sound");
        let tables = keys::CONTENT_TABLES.into_iter().chain([table::TOMBSTONE]);
        let parts = scan(vec![table::PART]).into_iter().filter(|_| bucket == self.bucket);
        let of_s3 = tables.flat_map(|table| scan(keys::content(table, bucket, ""))).chain(parts);
        let of_s3 = of_s3.map(|(place, stored)| (s3_rows::key_of(&place), s3_rows::from_stored(&stored)));
        let of_tree = scan(keys::tree_row(bucket, &[])).into_iter();
        of_tree.map(|(key, value)| (key[keys::TREE_PREFIX_LEN..].to_vec(), value)).chain(of_s3).collect()
    }

    fn content(&self, bucket: BucketId) -> SeenRows {
        let seen = self
            .stored_rows(bucket)
            .into_iter()
            .filter(|(key, _)| own::is_seen_by_snapshots(key[0]) && key[0] != own::SETTING);
        seen.flat_map(|(key, value)| self.expand(&key, &value)).collect()
    }

    /// The content with the settings.
    fn state(&self, bucket: BucketId) -> SeenRows {
        let mut state = self.content(bucket);
        let row = self.world.bucket_row(bucket);
        for entry in crate::apply::settings::all(&Txn::new(&self.world.store), &row).expect("store is sound") {
            state.insert(vec![own::SETTING, entry.kind as u8], entry.value.unwrap_or_default().to_vec());
        }
        state.extend((row.versioning != 0).then(|| (vec![own::SETTING, 0xff], vec![row.versioning as u8])));
        state
    }

    fn expand(&self, key: &[u8], value: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        match key[0] {
            own::PIECE => {}
            // An orphan's count of bytes in snapshots differs in a clone, so it is not compared.
            own::ORPHAN => {
                return vec![(
                    key.to_vec(),
                    decode::<proto::tree::rows::OrphanRow>(value).expect("an orphan").inode.to_be_bytes().into(),
                )];
            }
            _ => return vec![(key.to_vec(), value[4..].to_vec())],
        }
        let piece: Piece = decode(value).expect("a piece");
        let stored_at = |index: u64| {
            let blob: BlobRow = self.world.stored(&keys::blob(Partition(1), BlobId(piece.blob)));
            let logical = piece.blob_offset + index;
            blob.extents
                .iter()
                .find_map(|extent| extent.slice(logical..logical + 1))
                .expect("the blob has the byte")
                .offset
        };
        let byte = |index: u64| {
            if piece.blob == 0 { vec![piece.inline[index as usize]] } else { stored_at(index).to_be_bytes().into() }
        };
        (0..piece.len)
            .map(|index| (own::of(own::PIECE, &[own::number(key, 0), piece.start + index]), byte(index)))
            .collect()
    }
}

/// The size of each version, by its key, its id and its bytes.
fn sizes(state: &SeenRows) -> BTreeMap<(Vec<u8>, u64, u64), u64> {
    let size = |(key, row): (&Vec<u8>, &Vec<u8>)| match key[0] {
        own::OBJECT | own::OLD_VERSION => {
            let row = proto::decode::<ObjectRow>(row).ok()?;
            let place = s3_rows::place_of(BucketId(0), key)?;
            Some(((keys::object_key_of(&place)?.into_bytes(), row.id(), row.body.first_blob()), row.size))
        }
        _ => None,
    };
    state.iter().filter_map(size).collect()
}
