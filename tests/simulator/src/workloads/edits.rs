//! All clients rename and append to the same few objects, in a flat bucket or, in odd seeds, in a tree.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::error::ObjectError;
use client::object::Objects;
use client::object::api::{BucketInfo, ListQuery, ObjectInfo, WriteConditions};
use client::object::edits::Renaming;
use client::object::metadata::ObjectMeta;
use client::object::versions::Deletion;
use platform::clock::Instant;
use proto::rows::BucketKind;
use types::checksum::{crc64, crc64_after};
use types::names::{BucketName, ObjectKey};

use super::layers::Layers;
use crate::checkers::Checker;
use crate::cluster::{Cluster, Running};
use crate::content::{content, etag};
use crate::history::edits::{Edit, KEYS, RecordedEdit};
use crate::inspect;

const THINK: Duration = Duration::from_millis(80);
const SEARCH_STEPS_MAX: u64 = 2_000_000;

type Result<T = ()> = std::result::Result<T, ObjectError>;

struct Editor<'a> {
    cluster: &'a Cluster,
    objects: &'a Objects,
    bucket: BucketInfo,
}

pub async fn create(cluster: &Cluster, layers: &Layers) -> Result {
    let kind = if cluster.shape.seed % 2 == 1 { BucketKind::Tree } else { BucketKind::Flat };
    layers.objects.create_bucket_of_kind(&bucket_name(), "owner", kind).await.map(drop)
}

/// Sends one request after the other until the cluster says stop.
pub async fn run(cluster: Rc<Cluster>, layers: Layers) {
    let _running = Running::new(&cluster);
    while !cluster.stopping.get() {
        cluster.counts.operations.update(|count| count + 1);
        match async { Editor::open(&cluster, &layers).await?.step().await }.await {
            // An object may be replaced while its bytes are read.
            Ok(()) | Err(ObjectError::Unavailable(_) | ObjectError::SlowDown(_) | ObjectError::NoSuchKey) => {}
            Err(error @ ObjectError::NoSpace(_)) => cluster.check_no_space_error("a client that appends", &error),
            Err(error) => cluster.violated(Checker::Answers, format!("a rename or an append failed: {error}")),
        }
        layers.meta.platform().clock().sleep(cluster.draw.wait(THINK)).await;
    }
}

/// Reads what is left, judges the history, and deletes the bucket, which fails if its counts are wrong.
pub async fn finish(cluster: &Cluster, layers: &Layers) -> Result {
    let editor = Editor::open(cluster, layers).await?;
    for key in 0..KEYS.len() {
        if editor.head(key).await?.is_some() {
            editor.read(key).await?;
        }
        layers.objects.delete(&editor.bucket, &object_key(key), &Deletion::default()).await?;
    }
    if let Err(why) = cluster.edits.borrow().check(SEARCH_STEPS_MAX) {
        cluster.violated(Checker::Histories, format!("renames and appends: {why}"));
    }
    if let Some(what) = cluster.leader().and_then(|leader| inspect::references(&leader).pop()) {
        cluster.violated(Checker::References, what);
    }
    layers.objects.delete_bucket(&bucket_name()).await
}

impl<'a> Editor<'a> {
    async fn open(cluster: &'a Cluster, layers: &'a Layers) -> Result<Editor<'a>> {
        Ok(Editor { cluster, objects: &layers.objects, bucket: layers.objects.bucket(&bucket_name()).await? })
    }

    async fn step(&self) -> Result {
        let draw = &self.cluster.draw;
        let key = draw.below(KEYS.len() as u64) as usize;
        let found = self.head(key).await?;
        // Other clients get their chance to change the object.
        self.objects.meta().platform().clock().sleep(draw.wait(THINK)).await;
        match (draw.below(10), &found) {
            (0, _) => self.write(key, None).await,
            (1..=4, Some(object)) => self.write(key, Some(object)).await,
            (5..=7, Some(object)) => self.rename(key, object).await,
            (8, Some(_)) => self.read(key).await,
            _ => self.list().await,
        }
    }

    /// Appends to `object`, or else puts a new one.
    async fn write(&self, key: usize, object: Option<&ObjectInfo>) -> Result {
        let draw = &self.cluster.draw;
        let seen = object.map_or(0, |object| object.size);
        let mut size = seen + draw.between(1, *draw.pick(&[500, 30_000]));
        while self.checksum_of(size).is_some() {
            size += 1;
        }
        let bytes = content(size, (size - seen) as usize);
        let checksum = crc64_after(self.checksum_of(seen).unwrap_or(crc64(&[])), &bytes);
        self.cluster.edits.borrow_mut().checksums.insert(size, checksum);
        let mut writer = self.objects.writer(&self.bucket);
        writer.write(bytes).await?;
        let Some(object) = object else {
            let meta = ObjectMeta { etag: etag(size), ..ObjectMeta::default() };
            let name = object_key(key);
            return self
                .record(
                    Edit::Put { key, size },
                    self.objects.put(&self.bucket, &name, writer, meta, &Default::default()),
                )
                .await;
        };
        let no_checksums = BTreeMap::new();
        self.record(
            Edit::Append { key, seen, size },
            self.objects.append(&self.bucket, object, writer, etag(size), &no_checksums),
        )
        .await
    }

    async fn rename(&self, from: usize, object: &ObjectInfo) -> Result {
        let to = (from + 1 + self.cluster.draw.below(KEYS.len() as u64 - 1) as usize) % KEYS.len();
        let needs_free_key = self.cluster.draw.chance(0.6);
        let terms = Renaming {
            conditions: WriteConditions { absent: needs_free_key, ..Default::default() },
            ..Renaming::default()
        };
        let edit = Edit::Rename { from, to, seen: object.size, needs_free_key };
        self.record(edit, self.objects.rename(&self.bucket, object, &object_key(to), terms)).await
    }

    async fn head(&self, key: usize) -> Result<Option<ObjectInfo>> {
        let start = self.now();
        let found = self.objects.head_to_edit(&self.bucket, &object_key(key)).await?;
        self.note(Edit::Read { key, seen: found.as_ref().map_or(0, |object| object.size) }, start, Some(self.now()));
        Ok(found)
    }

    async fn list(&self) -> Result {
        let start = self.now();
        let page = self.objects.list(&self.bucket, &ListQuery { max_keys: 100, ..ListQuery::default() }).await?;
        let seen = KEYS.map(|key| page.objects.iter().find(|row| row.key == key).map_or(0, |row| row.size));
        self.note(Edit::List { seen }, start, Some(self.now()));
        Ok(())
    }

    /// Like a GET, it has a lookup of its own. That of an edit does not list the object's blobs.
    async fn read(&self, key: usize) -> Result {
        let object = self.objects.head(&self.bucket, &object_key(key)).await?;
        let mut reader = self.objects.open(&object, 0..object.size);
        let mut checksum = crc64(&[]);
        while let Some(piece) = reader.next().await? {
            checksum = crc64_after(checksum, &piece);
        }
        if self.checksum_of(object.size) != Some(checksum) {
            self.cluster
                .violated(Checker::Bytes, format!("{} has {} bytes that were never sent so", object.key, object.size));
        }
        Ok(())
    }

    async fn record(&self, edit: Edit, request: impl Future<Output = Result<ObjectInfo>>) -> Result {
        let start = self.now();
        let index = self.note(edit, start, None);
        let answered = match request.await {
            Ok(_) => Some(RecordedEdit { edit, start, end: Some(self.now()) }),
            Err(ObjectError::Replaced | ObjectError::PreconditionFailed) => None,
            Err(error) => return Err(error),
        };
        self.cluster.edits.borrow_mut().edits[index] = answered;
        Ok(())
    }

    /// Returns its place in the history.
    fn note(&self, edit: Edit, start: Instant, end: Option<Instant>) -> usize {
        let edits = &mut self.cluster.edits.borrow_mut().edits;
        edits.push(Some(RecordedEdit { edit, start, end }));
        edits.len() - 1
    }

    fn checksum_of(&self, size: u64) -> Option<u64> {
        self.cluster.edits.borrow().checksums.get(&size).copied()
    }

    fn now(&self) -> Instant {
        self.cluster.simulation.now()
    }
}

fn bucket_name() -> BucketName {
    BucketName::new("edits").expect("the name is ours")
}

fn object_key(index: usize) -> ObjectKey {
    ObjectKey::new(KEYS[index]).expect("the name is ours")
}
