//! A tree whose files are due for a remote at once, while they are overwritten, copied, cloned and deleted. The class leaves the
//! remote and returns, and the cache's disk rots, fails and hangs.
//!
//! No read by a mount, by S3 or by an older mount may give wrong bytes. In the end every file is cold and readable. Then all are
//! deleted, or brought back, and the remote is empty.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::error::ObjectError;
use client::file::dirty::Position;
use client::file::handle::{Handle, IO_LEN_MAX};
use client::file::mount::Mount;
use client::object::api::BucketInfo;
use client::trees::{FOR_EVER, TreeClient};
use platform::fault::DiskFault;
use proto::ask;
use proto::bucket_snapshot::CloneBucket;
use proto::lifecycle::{LifecycleAction, LifecycleRule};
use proto::rows::BucketKind;
use proto::tree::change::{Action, Allocate, Caller, CopyRange, Create, Dentry, Remove, SetAttributes, SnapshotName};
use proto::tree::errno::Errno;
use proto::tree::query::{AskMap, AskTree, Question};
use remotes::tiering::cache::file::{CacheConfig, FILE_NAME};
use tree::inode::ROOT;
use tree::mode;
use types::names::{BucketName, ObjectKey, ROOT_ACCOUNT};

use super::file_model::{FILES, FileModel, FileStep, FrozenCopy};
use super::operator::Operator;
use super::world::{BACKUPS, Phase, REMOTE_CLASS, World};
use crate::content::content;
use crate::slots::{self, Fallible};

const TREE: &str = "files";
const PAUSE: Duration = Duration::from_millis(300);
const STEP_MEAN: Duration = Duration::from_millis(400);
/// While the store is down, the writer does not wait for its reads.
const READ_PATIENCE: Duration = Duration::from_secs(2);

struct FileWork<'a> {
    operator: &'a Operator<'a>,
    model: &'a RefCell<FileModel>,
    mount: Mount,
}

pub fn cache_config() -> CacheConfig {
    CacheConfig { dir: "/cache".into(), size: 4 << 20, index_bytes: 1 << 20 }
}

pub async fn damage_cache(world: Rc<World>) {
    let run = &world.run;
    let CacheConfig { dir, size, .. } = cache_config();
    let inject = |fault| run.simulation.disk_fault(&run.machines[0].name, &dir, fault);
    // The first records are the likeliest to be there.
    let offset = || run.draw.below(size >> run.draw.below(5));
    while world.phase.get() == Phase::Faults {
        let file = FILE_NAME.to_owned();
        inject(match run.draw.below(30) {
            0 => DiskFault::Hangs,
            1 => DiskFault::ReadFails,
            2 => DiskFault::WriteFails,
            3..=5 => DiskFault::LoseNextWrite,
            6..=10 => DiskFault::Misdirect { file, from: offset() / 4096 * 4096, to: offset() / 4096 * 4096 },
            _ => DiskFault::RotBit { file, offset: offset(), bit: 0 },
        });
        run.simulation.platform().clock().sleep(run.draw.wait(Duration::from_secs(1))).await;
        inject(DiskFault::Healthy);
    }
}

/// Goes on where the last process has stopped, and returns when all is checked.
pub async fn run(operator: &Operator<'_>, model: &RefCell<FileModel>) {
    let world = operator.world;
    if world.phase.get() == Phase::SettingUp {
        if let Err(error) = set_up(operator).await {
            return operator.violated(format!("the cluster is not set up: {error}"));
        }
        world.phase.set(Phase::Faults);
    }
    let mount = repeat(operator, async || {
        let tree = TreeClient::new(operator.objects.meta().clone(), bucket(operator, TREE).await?.id, FOR_EVER);
        let tree = if world.run.draw.chance(0.5) { tree.with_cache(1 << 20) } else { tree };
        Ok(Mount::start(tree, operator.objects.blobs().clone()).await?)
    });
    let work = FileWork { operator, model, mount: mount.await };
    work.finish_step().await;
    Box::pin(work.keep_changing()).await;
    Box::pin(work.check_end()).await;
}

async fn set_up(operator: &Operator<'_>) -> Fallible<()> {
    operator.add_remote(BACKUPS).await?;
    operator.place_class(false).await?;
    let tree = operator.objects.create_bucket_of_kind(&BucketName::new(TREE)?, ROOT_ACCOUNT, BucketKind::Tree).await?;
    let current = vec![LifecycleAction { class: proto::class::number(REMOTE_CLASS), ..LifecycleAction::default() }];
    let rule = LifecycleRule { current, larger_than: Some(0), ..LifecycleRule::default() };
    slots::set_lifecycle(operator.objects, &tree, rule).await
}

async fn repeat<T>(operator: &Operator<'_>, attempt: impl AsyncFn() -> Fallible<T>) -> T {
    loop {
        match Box::pin(attempt()).await {
            Ok(result) => return result,
            Err(error) => operator.world.waits_for.replace(error.to_string()),
        };
        operator.sleep(PAUSE).await;
    }
}

async fn bucket(operator: &Operator<'_>, name: &str) -> Result<BucketInfo, ObjectError> {
    operator.objects.forget_bucket(name);
    operator.objects.bucket(&BucketName::new(name).expect("a valid name")).await
}

/// A step that is repeated may find its work done.
fn unless<T>(done: Errno, result: Result<T, Errno>) -> Fallible<()> {
    result.err().filter(|errno| *errno != done).map_or(Ok(()), |errno| Err(errno.into()))
}

impl FileWork<'_> {
    async fn keep_changing(&self) {
        let world = self.operator.world;
        let draw = &world.run.draw;
        let clock = self.mount.tree().meta().platform().clock();
        while world.phase.get() == Phase::Faults {
            let step = self.model.borrow().draw_step(draw);
            self.take(step).await;
            self.operator.sleep(draw.wait(STEP_MEAN)).await;
            // Faults explain any error of these.
            _ = clock.timeout(READ_PATIENCE, Box::pin(self.compare(draw.below(FILES as u64) as usize))).await;
            if draw.chance(0.08) {
                _ = self.operator.place_class(draw.chance(0.25)).await;
            }
        }
    }

    async fn check_end(&self) {
        let operator = self.operator;
        repeat(operator, async || operator.check_tier().await.and(self.require_all_cold().await)).await;
        repeat(operator, async || self.compare_all().await).await;
        if operator.world.run.draw.chance(0.5) {
            repeat(operator, async || self.require_no_late_requests().and(operator.check_tier().await)).await;
            repeat(operator, async || operator.bring_back().await).await;
            return repeat(operator, async || self.compare_all().await).await;
        }
        let copies = Vec::from_iter(self.model.borrow().copies.iter().map(|(copy, _)| FileStep::Discard(*copy)));
        for step in copies.into_iter().chain((0..FILES).map(|file| FileStep::Delete { file })) {
            self.take(step).await;
        }
        let is_empty = async || match operator.blobs_in_store() {
            0 => operator.check_tier().await,
            count => Err(format!("{count} blobs of deleted files are in the remote").into()),
        };
        repeat(operator, is_empty).await;
    }

    fn require_no_late_requests(&self) -> Fallible<()> {
        if self.operator.world.late_count.get() == 0 { Ok(()) } else { Err("requests are under way".into()) }
    }

    async fn take(&self, step: FileStep) {
        self.operator.world.run.log(&format!("{step:?}"));
        self.model.borrow_mut().begin(step);
        self.finish_step().await;
    }

    async fn finish_step(&self) {
        let Some(step) = self.model.borrow().open_step.clone() else { return };
        repeat(self.operator, async || self.carry_out(step.clone()).await).await;
        self.model.borrow_mut().open_step = None;
        self.operator.world.run.operations.update(|count| count + 1);
    }

    async fn carry_out(&self, step: FileStep) -> Fallible<()> {
        let root = &Caller::default();
        match step {
            FileStep::Write { file, range, value } => {
                let handle = self.open(file).await?;
                for (index, part) in content(value, range.len()).chunks(IO_LEN_MAX).enumerate() {
                    let position = Position::At((range.start + index * IO_LEN_MAX) as u64);
                    handle.write(position, Bytes::copy_from_slice(part)).await?;
                }
                handle.flush().await?;
            }
            FileStep::Punch { file, range } => {
                let handle = self.open(file).await?;
                let [offset, len] = [range.start, range.len()].map(|number| number as u64);
                let hole = Allocate { inode: handle.inode(), offset, len, punches: true, keeps_size: true };
                handle.allocate(root, hole).await?;
            }
            FileStep::Truncate { file, size } => {
                let inode = self.open(file).await?.inode();
                let set = SetAttributes { inode, size: Some(size as u64), ..SetAttributes::default() };
                self.mount.set_attributes(root, set).await?;
            }
            FileStep::Copy { from, range, file, offset } => {
                let source = self.open(from).await?;
                let target = self.open(file).await?;
                let [from_offset, to_offset, len] = [range.start, offset, range.len()].map(|number| number as u64);
                let copy = CopyRange { from: source.inode(), from_offset, to: target.inode(), to_offset, len };
                assert_eq!(target.copy_from(root, &source, copy).await?, len, "a file has few pieces");
            }
            FileStep::Delete { file } => {
                let remove = Remove { at: Dentry::new(ROOT, file.to_string()), is_directory: false };
                unless(Errno::NotFound, self.mount.remove(root, remove).await)?;
            }
            FileStep::Freeze(copy) => self.freeze(copy).await?,
            FileStep::Discard(copy) => self.discard(copy).await?,
        }
        Ok(())
    }

    /// Fails until the copy is complete.
    async fn freeze(&self, copy: FrozenCopy) -> Fallible<()> {
        let tree = self.mount.tree();
        match copy {
            FrozenCopy::Snapshot(number) => {
                unless(Errno::Exists, tree.take_snapshot(&format!("s{number}")).await)?;
                tree.resolve(format!(".snap/s{number}").as_bytes()).await?;
            }
            FrozenCopy::Clone(number) => {
                let name = format!("clone-{number}");
                if bucket(self.operator, &name).await.is_err() {
                    let BucketInfo { id, generation, .. } = bucket(self.operator, TREE).await?;
                    let clone = CloneBucket { source: id.0, generation, name, ..CloneBucket::default() };
                    self.operator.objects.begin_clone(clone).await?;
                    return Err("a clone is being filled".into());
                }
            }
        }
        Ok(())
    }

    async fn discard(&self, copy: FrozenCopy) -> Fallible<()> {
        match copy {
            FrozenCopy::Snapshot(number) => {
                let delete = Action::DeleteSnapshot(SnapshotName { name: format!("s{number}") });
                unless(Errno::NotFound, self.mount.tree().manage(delete).await)
            }
            FrozenCopy::Clone(number) => {
                let name = BucketName::new(&format!("clone-{number}"))?;
                match self.operator.objects.trash_bucket(&name, Duration::from_secs(1)).await {
                    Ok(_) | Err(ObjectError::NoSuchBucket) => Ok(()),
                    Err(error) => Err(error.into()),
                }
            }
        }
    }

    async fn open(&self, file: usize) -> Fallible<Handle> {
        let root = &Caller::default();
        let at = Dentry::new(ROOT, file.to_string());
        let found = match self.mount.lookup(root, at.clone()).await {
            Err(Errno::NotFound) => self.mount.create(root, Create { at, mode: mode::FILE, ..Create::default() }).await,
            found => found,
        };
        Ok(self.mount.open(found?.inode).await?.0)
    }

    async fn compare_all(&self) -> Fallible<()> {
        for file in 0..FILES {
            self.compare(file).await?;
        }
        let id = self.operator.world.run.draw.word();
        let report =
            repeat(self.operator, async || Ok(self.mount.tree().check(id).await?.ok_or("the check runs")?)).await;
        report.problems.into_iter().for_each(|problem| self.operator.violated(problem));
        Ok(())
    }

    async fn compare(&self, file: usize) -> Fallible<()> {
        let expected = self.model.borrow().live[file].clone();
        if !expected.is_empty() {
            self.compare_by_mounts(file, &expected).await?;
        }
        self.compare_by_s3(TREE, file.to_string(), &expected).await?;
        let copies = self.model.borrow().copies.clone();
        for (copy, contents) in copies {
            let (tree, key) = match copy {
                FrozenCopy::Snapshot(number) => (TREE.to_owned(), format!(".snap/s{number}/{file}")),
                FrozenCopy::Clone(number) => (format!("clone-{number}"), file.to_string()),
            };
            self.compare_by_s3(&tree, key, &contents[file]).await?;
        }
        Ok(())
    }

    async fn compare_by_mounts(&self, file: usize, expected: &Bytes) -> Fallible<()> {
        let handle = self.open(file).await?;
        let start = self.operator.world.run.draw.below(expected.len() as u64) as usize;
        let len = IO_LEN_MAX.min(expected.len() - start);
        self.require_equal(&handle.read(start as u64, len).await?, &expected[start..][..len], "a mount");
        // An older mount does not ask for remote spans, and does not see them in an answer.
        let question = Some(Question::Map(AskMap { inode: handle.inode(), offset: 0, len: u64::MAX }));
        let ask = AskTree { bucket: self.mount.tree().bucket().0, question, ..AskTree::default() };
        let answer = self.mount.tree().meta().query(ask::Tree(Box::new(ask))).await?;
        if let Some(mut map) = answer.tree.and_then(|view| view.map) {
            map.spans.iter_mut().for_each(|span| span.remote = None);
            self.require_equal(&self.operator.objects.blobs().read_map(0, &map).await?, expected, "an older mount");
        }
        Ok(())
    }

    async fn compare_by_s3(&self, tree: &str, key: String, expected: &[u8]) -> Fallible<()> {
        let objects = self.operator.objects;
        let info = match objects.head(&bucket(self.operator, tree).await?, &ObjectKey::new(&key)?).await {
            Err(ObjectError::NoSuchKey) if expected.is_empty() => return Ok(()),
            Err(error @ (ObjectError::NoSuchKey | ObjectError::Damaged(_))) => {
                self.operator.violated(format!("{tree}/{key} is lost: {error}"));
                return Err(error.into());
            }
            info => info?,
        };
        let mut reader = objects.open(&info, 0..info.size);
        let mut found = Vec::new();
        while let Some(piece) = reader.next().await? {
            found.extend_from_slice(&piece);
        }
        self.require_equal(&found, expected, &format!("a GET of {tree}/{key}"));
        Ok(())
    }

    fn require_equal(&self, found: &[u8], expected: &[u8], reader: &str) {
        self.operator.world.run.operations.update(|count| count + 1);
        if found != expected {
            let same = found.iter().zip(expected).take_while(|(one, other)| one == other).count();
            self.operator.violated(format!("{reader} reads other bytes after {same} of {}", expected.len()));
        }
    }

    async fn require_all_cold(&self) -> Fallible<()> {
        for file in 0..FILES {
            let ask = AskMap { inode: self.open(file).await?.inode(), offset: 0, len: u64::MAX };
            let map = self.mount.tree().ask(Question::Map(ask)).await?.map.unwrap_or_default();
            if map.spans.iter().any(|span| !span.extents.is_empty()) {
                return Err(format!("file {file} has not gone cold").into());
            }
        }
        Ok(())
    }
}
