//! What a mount with write-back does, in a tree of its own. It appends to new logs, which it mostly has to itself; reads, appends
//! to and locks those of others; and does random operations in a directory that no other mount enters.

use std::cell::{Cell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::file::dirty::Position;
use client::file::handle::IO_LEN_MAX;
use client::file::mount::Mount;
use client::trees::{FOR_EVER, Result, TreeClient};
use futures_util::future::{join4, join5};
use platform::clock::Instant;
use proto::tree::change::{Caller, Change, Create, Dentry, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::query::{AskInode, Question};
use proto::tree::rows::{Lock, LockKind};
use tree::inode::ROOT;
use tree::mode;

use super::actor::FileActor;
use super::refusals::{self, Refusals};
use crate::cluster::{Cluster, Running};
use crate::history::plain_tree::PlainTree;
use crate::history::write_back::{LEASE_CHECK_PERIOD, LeaseHistory, RECORD_QUEUED, Record, WriteBackHistory};
use crate::workloads::layers::Layers;
use crate::workloads::real_tree::{RealTree, Request, difference};

/// Mean pauses between bursts of appends, between visits to a log, and between bursts of random operations.
const APPEND_PAUSE: Duration = Duration::from_millis(300);
const VISIT_PAUSE: Duration = Duration::from_millis(2000);
const OPERATE_PAUSE: Duration = Duration::from_millis(700);
/// Other mounts visit the newest logs.
const RECENT_LOGS: usize = 6;
/// No query may wait this long for other mounts.
const BLOCKED_MAX: Duration = Duration::from_secs(15);

/// Mounts the tree and works in it until the cluster stops.
pub async fn run(cluster: Rc<Cluster>, layers: Layers) {
    let _running = Running::new(&cluster);
    let bucket = cluster.files.write_back.borrow().bucket;
    let mount = loop {
        let cache_bytes = *cluster.draw.pick(&[20_000, 16 << 20, 16 << 20]);
        let tree = TreeClient::new(layers.meta.clone(), bucket, FOR_EVER).with_write_back(cache_bytes);
        match Mount::start(tree, layers.objects.blobs().clone()).await {
            Ok(mount) => break mount,
            Err(_) => layers.meta.platform().clock().sleep(APPEND_PAUSE).await,
        }
    };
    mount.set_local_rescue(Rc::new(refusals::LocalDisk(Rc::clone(&cluster))));
    let number = cluster.files.write_back.borrow().mounts.len();
    cluster.files.write_back.borrow_mut().mounts.push(LeaseHistory::default());
    let writer = Writer {
        actor: FileActor { cluster: &cluster, mount },
        number,
        has_lapsed: Cell::new(false),
        refusals: Refusals::default(),
    };
    let work = join5(writer.watch_lease(), writer.append(), writer.visit(), writer.lock(), writer.operate());
    join4(work, writer.overtake(), refusals::watch(&writer.actor, number), writer.refusals.acknowledge(&writer.actor))
        .await;
    if writer.tree().discard_count() > 0 {
        cluster.situation("queue of a mount is discarded");
    }
    writer.actor.judge("unmounting", writer.actor.mount.stop().await);
    writer.history().mounts[number].has_finished = true;
}

/// Reads all logs when no mount is left.
pub(super) async fn verify_logs(actor: &FileActor<'_>) -> Result<()> {
    refusals::collect_saved(actor).await?;
    let logs = actor.cluster.files.write_back.borrow().logs.clone();
    let mut contents = BTreeMap::new();
    for log in logs {
        contents.insert(log, read(&actor.mount, log).await?.to_vec());
    }
    actor.report(actor.cluster.files.write_back.borrow().judge_end(&contents));
    Ok(())
}

struct Writer<'a> {
    actor: FileActor<'a>,
    /// The mount's index in the history.
    number: usize,
    /// Its lease has run out since it last visited a log.
    has_lapsed: Cell<bool>,
    refusals: Refusals,
}

/// A directory that only this mount knows.
struct Scratch {
    top: u64,
    plain: PlainTree,
    discard_count: u64,
}

impl Writer<'_> {
    fn tree(&self) -> &TreeClient {
        self.actor.mount.tree()
    }

    fn history(&self) -> RefMut<'_, WriteBackHistory> {
        self.actor.cluster.files.write_back.borrow_mut()
    }

    fn now(&self) -> Instant {
        self.actor.cluster.simulation.now()
    }

    fn lease(&self) -> Option<u64> {
        self.tree().cache()?.valid_lease()
    }

    async fn think(&self, mean: Duration) -> bool {
        self.actor.pause(self.actor.cluster.draw.wait(mean)).await
    }

    /// Checks a call's result. If the mount has discarded its queued changes meanwhile, the result counts as an I/O
    /// error, because the files that the call refers to may never have been created.
    fn judge(&self, what: &str, discard_count: u64, result: Result<()>) {
        self.actor.judge(what, if discard_count == self.tree().discard_count() { result } else { Err(Errno::Io) });
    }

    fn note_use(&self, log: u64) {
        self.history().uses.insert((log, self.number), self.now());
    }

    fn recent_log(&self) -> Option<u64> {
        let history = self.history();
        let recent = &history.logs[history.logs.len().saturating_sub(RECENT_LOGS)..];
        recent.get(self.actor.cluster.draw.below(recent.len() as u64) as usize).copied()
    }

    /// The log to which this mount, or another one, has last appended. It is probably delegated.
    fn busy_log(&self, is_own: bool) -> Option<u64> {
        let history = self.history();
        history.records.iter().rfind(|record| (record.mount == self.number) == is_own).map(|record| record.log)
    }

    async fn watch_lease(&self) {
        let mut last = None;
        while self.actor.pause(LEASE_CHECK_PERIOD).await {
            let lease = self.lease();
            let now = self.now();
            if lease.is_none() && last.is_some() {
                self.has_lapsed.set(true);
            }
            let own = &mut self.history().mounts[self.number];
            if std::mem::replace(&mut last, lease) != lease || lease.is_none() || !own.is_running(now) {
                own.last_lapse = now;
            }
            own.last_check = now;
        }
    }

    /// As the kernel does before it changes a name. A mount gets a delegation only for what it has cached.
    async fn look_up(&self, at: &Dentry) {
        _ = self.actor.mount.lookup(&Caller::default(), at.clone()).await;
    }

    async fn make(&self, parent: u64, kind: u32) -> Result<u64> {
        let at = Dentry::new(parent, format!("{:x}", self.actor.cluster.draw.word()));
        self.look_up(&at).await;
        Ok(self
            .actor
            .mount
            .create(&Caller::default(), Create { at, mode: kind | 0o777, ..Create::default() })
            .await?
            .inode)
    }

    /// Syncs the mount. Unlike `fsync`, it fails for every caller whose queued changes may have been discarded.
    async fn sync(&self, discard_count: u64) -> Result<()> {
        self.refusals.sync(&self.actor).await?;
        if discard_count == self.tree().discard_count() { Ok(()) } else { Err(Errno::Io) }
    }

    async fn append(&self) {
        let mut home = None;
        let mut logs = Vec::new();
        let mut chain = None;
        while self.think(APPEND_PAUSE).await {
            let discard_count = self.tree().discard_count();
            chain.take_if(|(_, since)| *since != discard_count);
            let (number, _) = *chain.get_or_insert_with(|| (self.history().new_chain(), discard_count));
            let result = if logs.len() < 2 || self.actor.cluster.draw.chance(0.2) {
                self.new_log(&mut home, &mut logs, discard_count).await
            } else {
                self.burst(&logs[logs.len() - 2..], number, discard_count).await
            };
            chain.take_if(|_| result.is_err());
            self.judge("appending with write-back", discard_count, result);
        }
    }

    /// Each log has a directory of its own, which is delegated from the start if the home directory is.
    async fn new_log(&self, home: &mut Option<u64>, logs: &mut Vec<u64>, discard_count: u64) -> Result<()> {
        let parent = match *home {
            Some(home) => home,
            None => self.make(ROOT, mode::DIRECTORY).await?,
        };
        let log = self.make(self.make(parent, mode::DIRECTORY).await?, mode::FILE).await?;
        self.sync(discard_count).await?;
        *home = Some(parent);
        logs.push(log);
        self.history().logs.push(log);
        Ok(())
    }

    async fn burst(&self, own_logs: &[u64], chain: u64, discard_count: u64) -> Result<()> {
        let draw = &self.actor.cluster.draw;
        self.touch(own_logs[0]).await?;
        for log in own_logs {
            self.actor.mount.attributes(*log).await?;
        }
        for _ in 0..draw.between(1, 5) {
            let log = self.recent_log().filter(|_| draw.chance(0.1)).unwrap_or(*draw.pick(own_logs));
            self.append_record(log, chain, discard_count).await?;
        }
        if draw.chance(0.2) {
            self.sync(discard_count).await?;
            self.history()
                .records
                .iter_mut()
                .filter(|record| record.chain == chain)
                .for_each(|record| record.is_synced = true);
        }
        Ok(())
    }

    /// Changes an inode. If that takes no virtual time, the mount has completed the change locally.
    async fn touch(&self, inode: u64) -> Result<()> {
        let began = self.now();
        let lease = self.lease();
        let set = SetAttributes { inode, mode: Some(0o666), ..SetAttributes::default() };
        self.note_use(inode);
        self.actor.mount.set_attributes(&Caller::default(), set).await?;
        if self.now() == began {
            self.actor.cluster.situation("change is completed under a delegation");
            self.actor.report(lease.is_none().then(|| "a mount has completed a change without a lease".into()));
        }
        Ok(())
    }

    async fn append_record(&self, log: u64, chain: u64, discard_count: u64) -> Result<()> {
        let (handle, _) = self.actor.mount.open(log).await?;
        if discard_count != self.tree().discard_count() {
            return Err(Errno::Io);
        }
        let number = self.history().records.len();
        let began = self.now();
        self.history().records.push(Record {
            log,
            mount: self.number,
            chain,
            began,
            closed: None,
            is_confirmed: false,
            is_synced: false,
        });
        self.note_use(log);
        let appending = async {
            handle.write(Position::End, Bytes::copy_from_slice(&(number as u64).to_be_bytes())).await?;
            let published = handle.publish().await;
            self.history().records[number].is_confirmed = published != Err(Errno::NoSpace);
            published
        };
        let result = appending.await;
        let mut history = self.history();
        if discard_count != self.tree().discard_count() {
            // The append may have come before or after the discard of the queue, so it gets a chain of its own.
            history.records[number].chain = history.new_chain();
            return Err(Errno::Io);
        }
        history.records[number].closed = result.is_ok().then(|| self.now());
        if result.is_ok() && self.now() == began {
            self.tree().meta().platform().cover(RECORD_QUEUED);
        }
        result
    }

    /// Goes for the log of a record that a silent mount has probably queued. Appending to it is a conflict, and making another
    /// name beside it is none.
    async fn overtake(&self) {
        let mut last = None;
        while self.think(OPERATE_PAUSE).await {
            let found = self.history().stranded_record(self.number, self.now()).filter(|found| Some(*found) > last);
            let Some(number) = found else { continue };
            last = found;
            let log = self.history().records[number].log;
            let discard_count = self.tree().discard_count();
            let overtaking = async {
                if self.actor.cluster.draw.chance(0.5) {
                    let chain = self.history().new_chain();
                    return self.append_record(log, chain, discard_count).await;
                }
                let parents = self.tree().ask(Question::Parents(AskInode { inode: log })).await?.parents;
                self.make(parents[0], mode::FIFO).await.map(drop)
            };
            self.judge("overtaking a silent mount", discard_count, overtaking.await);
        }
    }

    /// Visits logs at random. It also does so right after the lease has lapsed, since the leader has then probably
    /// changed while other mounts still have queued changes.
    async fn visit(&self) {
        let draw = &self.actor.cluster.draw;
        while self.think(VISIT_PAUSE / 10).await {
            let log = match draw.below(20) {
                _ if self.has_lapsed.take() => self.busy_log(false),
                0 => self.busy_log(false),
                1 => self.recent_log(),
                _ => None,
            };
            if let Some(log) = log {
                self.judge("reading a log", self.tree().discard_count(), self.verify_log(log).await);
            }
        }
    }

    async fn verify_log(&self, log: u64) -> Result<()> {
        let cluster = self.actor.cluster;
        let began = self.now();
        if cluster.draw.chance(0.5) {
            // Queries without a mount's cache, as S3 or NFS would.
            let plain = TreeClient::new(self.tree().meta().clone(), self.tree().bucket(), FOR_EVER);
            plain.ask(Question::Stat(AskInode { inode: log })).await?;
            let had_leader = self.history().mounts[self.number].has_held_since(began, self.now());
            self.actor.report(
                (had_leader && self.now() > began + BLOCKED_MAX).then(|| "a queue blocks other clients".into()),
            );
        }
        let bytes = read(&self.actor.mount, log).await?;
        // Waits long enough for the writer to notice if it has just lost its lease.
        self.actor.sleep(LEASE_CHECK_PERIOD * 3).await;
        let verdict = self.history().judge_read(log, &bytes, began, self.now(), !cluster.shape.work.loses_no_queues);
        self.actor.report(verdict);
        Ok(())
    }

    async fn lock(&self) {
        while self.think(VISIT_PAUSE).await {
            let session = self.tree().meta().session();
            let locked =
                self.history().lock_holders.iter().rfind(|(_, holder)| **holder != session).map(|(log, _)| *log);
            if let Some(log) = locked.filter(|_| self.actor.cluster.draw.chance(0.5)).or(self.busy_log(true)) {
                self.judge("locking a log", self.tree().discard_count(), self.hold_lock(log).await);
            }
        }
    }

    async fn hold_lock(&self, log: u64) -> Result<()> {
        let cluster = self.actor.cluster;
        let (handle, _) = self.actor.mount.open(log).await?;
        let session = self.tree().meta().session();
        let lock = Lock { kind: LockKind::Exclusive.into(), last: u64::MAX, ..Lock::default() };
        self.note_use(log);
        // Locks that change often are reserved even without a delegation.
        for kind in [LockKind::Shared, LockKind::Unlocked].repeat(*cluster.draw.pick(&[0, 3, 6])) {
            if handle.try_lock(Lock { kind: kind.into(), ..lock }).await.is_err() {
                break;
            }
        }
        let result = if cluster.draw.chance(0.5) {
            handle.try_lock(lock).await
        } else {
            handle.wait_for_lock(lock, &cluster.stopping).await
        };
        let is_alive = |session: u64| session != 0 && !cluster.files.shared.borrow().has_session_ended(session);
        if result.is_ok() && is_alive(session) {
            let other = self.history().lock_holders.insert(log, session).filter(|other| is_alive(*other));
            self.actor
                .report(other.map(|other| format!("sessions {other} and {session} both have the lock of log {log}")));
            self.actor.sleep(cluster.draw.millis(0, 1500)).await;
            self.history().lock_holders.retain(|locked, holder| (*locked, *holder) != (log, session));
        }
        handle.release().await;
        if matches!(result, Err(Errno::WouldBlock | Errno::Interrupted)) { Ok(()) } else { result }
    }

    async fn operate(&self) {
        let mut scratch = None;
        while self.think(OPERATE_PAUSE).await {
            let discard_count = self.tree().discard_count();
            let result = match scratch.take().filter(|own: &Scratch| own.discard_count == discard_count) {
                Some(own) => self.operate_in(own).await,
                None => self.make(ROOT, mode::DIRECTORY).await.map(|top| Scratch {
                    top,
                    plain: PlainTree::default(),
                    discard_count,
                }),
            };
            self.judge("a change with write-back", discard_count, result.map(|own| scratch = Some(own)));
        }
    }

    async fn operate_in(&self, mut own: Scratch) -> Result<Scratch> {
        let actor = &self.actor;
        let draw = &self.actor.cluster.draw;
        let report = |violation: Option<String>| {
            actor.report(violation.filter(|_| own.discard_count == self.tree().discard_count()))
        };
        for _ in 0..draw.between(1, 6) {
            let mut written = None;
            let copy = own.plain.draw_copy(draw).filter(|_| draw.chance(0.1));
            for operation in copy.map_or_else(|| actor.draw_operations(&own.plain), |copy| vec![copy]) {
                let request = actor.mount.request(own.top, &operation).await?;
                let names = match if let Request::Change(_, change) = &request { Some(&**change) } else { None } {
                    Some(Change::Create(create)) => vec![&create.at],
                    Some(Change::Remove(remove)) => vec![&remove.at],
                    Some(Change::Rename(rename)) => vec![&rename.from, &rename.to],
                    _ => Vec::new(),
                };
                for at in names {
                    self.look_up(at).await;
                }
                let expected = own.plain.apply(&operation);
                let result = actor.send(request, &mut written).await;
                tracing::debug!(directory = own.top, ?operation, ?result, "file operation with write-back");
                if let Err(errno @ (Errno::Io | Errno::NoSpace)) = result {
                    return Err(errno);
                }
                report((result != expected).then(|| format!("{operation:?} gave {result:?}, not {expected:?}")));
            }
            if let Some(handle) = written {
                handle.publish().await?;
            }
        }
        if draw.chance(0.3) {
            report(self.wrong_attributes(&own).await?);
            report(difference(&actor.mount.walk(own.top, 5).await?, &own.plain.contents()));
        }
        Ok(own)
    }

    /// Checks that apply has turned each change into exactly the attributes that the mount showed before the commit.
    async fn wrong_attributes(&self, own: &Scratch) -> Result<Option<String>> {
        let cached = |question: &Question| Some(self.tree().cache()?.answer(question)?.attributes);
        for path in own.plain.names.keys().map(String::as_str).chain([""]) {
            let question = Question::Stat(AskInode { inode: self.actor.mount.resolve(own.top, path).await? });
            let shown = cached(&question);
            let committed = self.tree().ask(question.clone()).await?.attributes;
            if shown.is_some_and(|shown| shown != committed) && shown == cached(&question) {
                return Ok(Some(format!("{path:?} was shown as {shown:?}, and is committed as {committed:?}")));
            }
        }
        Ok(None)
    }
}

async fn read(mount: &Mount, log: u64) -> Result<Bytes> {
    mount.open_for_reading(log).await?.0.read(0, IO_LEN_MAX).await
}
