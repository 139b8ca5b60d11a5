//! What one mount does. Its calls have no timeout, so a command whose call has returned cannot be applied later.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::handle::{Handle, IO_LEN_MAX};
use client::file::mount::Mount;
use client::trees::{FOR_EVER, Result, TreeClient};
use futures_util::future::{join_all, join4};
use proto::tree::change::{Action, Caller, Change, RenameMode, SnapshotName};
use proto::tree::errno::Errno;
use proto::tree::query::{Question, TreeView};
use proto::tree::rows::Attributes;
use types::ids::BucketId;

use super::racer::Racer;
use super::watcher;
use crate::checkers::Checker;
use crate::cluster::{Cluster, Running};
use crate::history::files::Directory;
use crate::history::plain_tree::{Label, Operation, PlainTree};
use crate::inspect;
use crate::workloads::layers::Layers;
use crate::workloads::real_tree::{RealTree, Request, difference};

/// Mean pause of each task of a mount.
const THINK: Duration = Duration::from_millis(500);
/// Offsets and lengths go up to one of these.
const SCALES: [u64; 3] = [200, 10_000, 60_000];
/// The cache sizes to draw from: no cache, as for NFS and older releases, one that is always full, and one that holds
/// everything.
const CACHE_BYTES: [Option<usize>; 4] = [None, Some(20_000), Some(16 << 20), Some(16 << 20)];

/// Mounts the tree and works in it until the cluster stops.
pub async fn run(cluster: Rc<Cluster>, layers: Layers) {
    let _running = Running::new(&cluster);
    let actor = loop {
        match FileActor::start(&cluster, &layers).await {
            Ok(actor) => break actor,
            Err(_) => layers.meta.platform().clock().sleep(THINK).await,
        }
    };
    let turns = join_all(cluster.files.directories.iter().map(|directory| actor.take_turns(directory)));
    join4(turns, actor.append_records(), actor.race(), watcher::run(Rc::clone(&cluster), layers.meta.clone())).await;
    actor.judge("unmounting", actor.mount.stop().await);
}

pub(super) struct FileActor<'a> {
    pub cluster: &'a Cluster,
    pub mount: Mount,
}

/// A file that stays open while other turns change or unlink it.
struct OpenFile {
    handle: Handle,
    label: Label,
    /// The session in which the mount was registered before the open.
    session: u64,
}

impl<'a> FileActor<'a> {
    pub async fn start(cluster: &'a Cluster, layers: &Layers) -> Result<FileActor<'a>> {
        FileActor::start_in(cluster, layers, BucketId(cluster.files.bucket.get())).await
    }

    pub async fn start_in(cluster: &'a Cluster, layers: &Layers, bucket: BucketId) -> Result<FileActor<'a>> {
        let mut tree = TreeClient::new(layers.meta.clone(), bucket, FOR_EVER);
        if let Some(bytes) = cluster.draw.pick(&CACHE_BYTES) {
            tree = tree.with_cache(*bytes);
        }
        Ok(FileActor { cluster, mount: Mount::start(tree, layers.objects.blobs().clone()).await? })
    }

    pub fn report(&self, violation: Option<String>) {
        if let Some(what) = violation {
            self.cluster.violated(Checker::Files, what);
        }
    }

    pub async fn sleep(&self, duration: Duration) {
        self.mount.tree().meta().platform().clock().sleep(duration).await;
    }

    /// Whether no command of a crashed mount can still change the directory.
    pub fn is_quiet(&self, directory: &Directory) -> bool {
        let session = directory.crashed_session.get();
        session == 0 || self.cluster.leader().is_some_and(|leader| inspect::has_session_ended(&leader, session))
    }

    /// Reads the whole directory, which must be in one of its possible states.
    pub async fn verify(&self, directory: &Directory) -> Result<()> {
        let found = self.mount.walk(directory.inode.get(), 5).await?;
        match directory.possible.take().into_iter().find(|plain| plain.contents() == found) {
            Some(plain) => directory.confirm(plain),
            None => self.report(difference(&found, &directory.plain.borrow().contents())),
        }
        Ok(())
    }

    /// Reads the directory's snapshot, if it has one, and deletes it.
    pub async fn verify_snapshot(&self, directory: &Directory) -> Result<()> {
        let Some((name, plain)) = directory.snapshot.take() else { return Ok(()) };
        let top = self.mount.resolve(directory.inode.get(), &format!(".snap/{name}")).await?;
        let found = self.mount.walk(top, 100).await?;
        self.report(difference(&found, &plain.contents()).map(|what| format!("in snapshot {name}: {what}")));
        self.mount.tree().manage(Action::DeleteSnapshot(SnapshotName { name })).await
    }

    /// Runs the check of `bixi fsck`, which must find nothing at any time.
    pub async fn fsck(&self) -> Result<()> {
        let id = self.cluster.draw.word();
        let mut report = loop {
            if let Some(report) = self.mount.tree().check(id).await? {
                break report;
            }
        };
        self.report(report.problems.pop().map(|what| format!("fsck: {what}")));
        Ok(())
    }

    /// Pauses, and returns whether to go on.
    async fn think(&self) -> bool {
        self.pause(self.cluster.draw.wait(THINK)).await
    }

    pub async fn pause(&self, duration: Duration) -> bool {
        self.sleep(duration).await;
        !self.cluster.stopping.get() && self.cluster.violations().is_empty()
    }

    /// Counts an operation, and reports an error that no fault explains.
    pub fn judge(&self, what: &str, result: Result<()>) {
        self.cluster.counts.operations.update(|count| count + 1);
        match result {
            Ok(()) => {}
            Err(Errno::Io) => self.cluster.situation("file operation fails with EIO"),
            Err(Errno::NoSpace) => self.cluster.check_no_space_error(what, &Errno::NoSpace),
            Err(errno) => self.report(Some(format!("{what} failed: {errno}"))),
        }
    }

    async fn race(&self) {
        let mut racer = Racer::new(self.cluster, &self.mount);
        while self.pause(racer.until_next_round()).await {
            self.judge("a call in the shared directory", racer.round().await);
        }
    }

    async fn append_records(&self) {
        while self.think().await {
            self.judge("an append", self.append_record().await);
        }
    }

    async fn append_record(&self) -> Result<()> {
        let files = &self.cluster.files;
        let (handle, _) = self.mount.open(files.log.get()).await?;
        let number = files.records.borrow().len();
        files.records.borrow_mut().push(false);
        handle.write_through(Position::End, Bytes::copy_from_slice(&(number as u64).to_be_bytes())).await?;
        files.records.borrow_mut()[number] = true;
        Ok(())
    }

    async fn take_turns(&self, directory: &Directory) {
        let mut open = None;
        while self.think().await {
            if self.is_quiet(directory)
                && let Some(turn) = directory.begin_turn(self.mount.tree().meta())
            {
                self.judge("a turn", self.turn(directory, &mut open).await);
                turn.end();
            }
        }
    }

    async fn turn(&self, directory: &Directory, open: &mut Option<OpenFile>) -> Result<()> {
        if !directory.possible.borrow().is_empty() {
            self.cluster.situation("file operation has an unknown outcome");
            self.verify(directory).await?;
        }
        let draw = &self.cluster.draw;
        let plain = directory.plain.borrow().clone();
        match draw.below(30) {
            0..2 => self.verify(directory).await,
            2 => {
                self.verify_snapshot(directory).await?;
                let snapshot = self.mount.tree().take_snapshot(&format!("{:x}", draw.word())).await?;
                directory.snapshot.replace(Some((snapshot.name, plain)));
                Ok(())
            }
            8 if draw.chance(0.3) => self.fsck().await,
            3..8 => {
                if let Some(file) = open.take() {
                    self.verify_open(file, &plain).await?;
                }
                *open = self.open_some_file(directory, &plain).await?;
                Ok(())
            }
            _ => self.change(directory, plain).await,
        }
    }

    async fn is_registered(&self, session: u64) -> Result<bool> {
        Ok(self.mount.tree().status().await?.mounts.contains(&session))
    }

    async fn open_some_file(&self, directory: &Directory, plain: &PlainTree) -> Result<Option<OpenFile>> {
        let session = self.mount.tree().meta().session();
        let is_registered = self.is_registered(session).await?;
        let Some(path) = plain.draw_file(&self.cluster.draw).filter(|_| is_registered) else { return Ok(None) };
        let (handle, _) = self.mount.open(self.mount.resolve(directory.inode.get(), &path).await?).await?;
        Ok(Some(OpenFile { handle, label: plain.names[&path], session }))
    }

    /// An open file may be gone only if it has no name and the session has ended.
    async fn verify_open(&self, file: OpenFile, plain: &PlainTree) -> Result<()> {
        let is_unlinked = plain.names.values().all(|label| *label != file.label);
        let read = file.handle.read(0, IO_LEN_MAX).await;
        if is_unlinked {
            self.cluster.situation("unlinked file is read");
            if read == Err(Errno::Stale) && !self.is_registered(file.session).await? {
                return Ok(());
            }
        }
        self.report((read? != plain.files[&file.label]).then(|| format!("open file {} differs", file.label)));
        Ok(())
    }

    /// One operation, or buffered writes to a file and perhaps a rename, which must not overtake them.
    pub fn draw_operations(&self, plain: &PlainTree) -> Vec<Operation> {
        let draw = &self.cluster.draw;
        let scale = *draw.pick(&SCALES);
        let mut operations = vec![plain.draw_operation(draw, scale)];
        if let Operation::Write { path, .. } = operations[0].clone() {
            operations.extend((0..draw.below(5)).map(|_| Operation::draw_write(draw, path.clone(), scale)));
            if draw.chance(0.3) {
                operations.push(Operation::Rename { from: path, to: plain.draw_path(draw), mode: RenameMode::Replace });
            }
        }
        operations
    }

    async fn change(&self, directory: &Directory, mut plain: PlainTree) -> Result<()> {
        let mut written = None;
        let sending = async {
            for operation in self.draw_operations(&plain) {
                let request = self.mount.request(directory.inode.get(), &operation).await?;
                let expected = plain.apply(&operation);
                directory.possible.borrow_mut().push(plain.clone());
                let result = self.send(request, &mut written).await;
                tracing::debug!(directory = directory.inode.get(), ?operation, ?result, "file operation");
                if matches!(result, Err(Errno::Io | Errno::NoSpace)) {
                    return result;
                }
                self.report((result != expected).then(|| format!("{operation:?} gave {result:?}, not {expected:?}")));
            }
            Ok(())
        };
        let sent = sending.await;
        if let Some(handle) = written {
            handle.flush().await?;
        }
        sent.map(|()| directory.confirm(plain))
    }

    /// Writes go through the handle in `written`, which the caller flushes.
    pub async fn send(&self, request: Request, written: &mut Option<Handle>) -> Result<()> {
        let mount = &self.mount;
        let draw = &self.cluster.draw;
        match request {
            Request::RemoveAll(at) => mount.tree().manage(Action::RemoveAll(at)).await,
            Request::Write { inode, offset, bytes } => {
                let handle = match written {
                    Some(handle) => handle,
                    None => written.insert(mount.open(inode).await?.0),
                };
                handle.write(offset.map_or(Position::End, Position::At), bytes).await?;
                if draw.chance(0.15) {
                    // Long enough for the batch to be sent by its timer.
                    self.sleep(draw.millis(0, 700)).await;
                }
                Ok(())
            }
            Request::Change(caller, change) => match *change {
                Change::Create(create) => mount.create(&caller, create).await.map(drop),
                Change::Link(link) => mount.link(&caller, link).await.map(drop),
                Change::Remove(remove) => mount.remove(&caller, remove).await,
                Change::Rename(rename) => mount.rename(&caller, rename).await,
                Change::SetAttributes(set) => mount.set_attributes(&caller, set).await.map(drop),
                Change::Allocate(allocate) => {
                    mount.open(allocate.inode).await?.0.allocate(&Caller::default(), allocate).await
                }
                Change::CopyRange(range) => {
                    let source = mount.open(range.from).await?.0;
                    let target = mount.open(range.to).await?.0;
                    target.copy_from(&caller, &source, range).await.map(drop)
                }
                other => unreachable!("no operation becomes {other:?}"),
            },
        }
    }
}

impl RealTree for Mount {
    async fn ask(&self, question: Question) -> Result<TreeView> {
        // The cache has no totals, and its listings may lack attributes.
        if matches!(question, Question::Stat(_)) {
            return self.tree().ask(question).await;
        }
        let mut view = self.tree().ask_cached(question).await?;
        for entry in view.entries.iter_mut().filter(|entry| entry.attributes.is_none()) {
            entry.attributes = Some(self.attributes(entry.inode).await?);
        }
        Ok(view)
    }

    async fn read(&self, file: &Attributes) -> Result<Bytes> {
        self.open_for_reading(file.inode).await?.0.read(0, IO_LEN_MAX).await
    }
}
