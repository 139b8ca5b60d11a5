//! Devices of this process: a volume that it owns, and a snapshot that it reads.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::chunk::reader::ChunkReader;
use client::chunk::shards::Shards;
use client::meta::MetaClient;
use client::volume::{Change, Counts, Snapshot, SnapshotId, Tenure, Volume, VolumeError, named, snapshots};

use crate::device::{Answer, Device, Run, Since, changed, first_runs, punch, stored};

/// How long a volume is tried to be had again before its clients see an error.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

/// What is needed to attach volumes.
pub(crate) struct Means {
    pub meta: MetaClient,
    pub shards: Shards,
    pub reader: ChunkReader,
    /// Names this process to others.
    pub owner: String,
    /// The process is about to end.
    pub closing: Cell<bool>,
}

impl Means {
    async fn attach(&self, name: &str, since: Option<Tenure>) -> Result<Volume, VolumeError> {
        Volume::attach(&self.meta, &self.shards, &self.reader, name, &self.owner, false, since).await
    }

    pub(crate) async fn snapshot(&self, name: &str, snapshot: &str) -> Result<Snapshot, VolumeError> {
        Snapshot::open(&self.meta, &self.shards, &self.reader, &self.owner, name, snapshot).await
    }
}

/// Snapshots of one volume by which changes were asked, kept open; `None`: deleted.
struct Olders {
    volume: u64,
    known: RefCell<BTreeMap<u64, Option<Snapshot>>>,
}

impl Olders {
    fn of(volume: u64) -> Olders {
        Olders { volume, known: RefCell::default() }
    }

    async fn find(means: &Means, volume: u64, name: &str) -> Result<Option<u64>, VolumeError> {
        let all = snapshots(&means.meta, volume).await?;
        Ok(all.into_iter().find(|row| !row.hidden && row.name == name).map(|row| row.number))
    }

    async fn open(&self, means: &Means, name: &str, number: u64) -> Result<Option<Snapshot>, VolumeError> {
        let (Means { meta, shards, reader, owner, .. }, id) = (means, SnapshotId { volume: self.volume, number });
        let opened = Snapshot::numbered(meta, shards, reader, owner, name, id).await?;
        self.known.borrow_mut().insert(number, opened.clone());
        Ok(opened)
    }

    /// What of a range has changed since a snapshot. `compare` does so, for whole blocks and a number of index pages.
    async fn changes(
        &self,
        (means, name, number): (&Means, &str, u64),
        (start, len): (u64, u64),
        size: u64,
        most: usize,
        compare: impl AsyncFn(&Snapshot, u64, u64, usize) -> Result<Vec<Change>, VolumeError>,
    ) -> Result<Vec<Since>, VolumeError> {
        let known = self.known.borrow().get(&number).cloned();
        let older = match known {
            Some(known) => known,
            None => self.open(means, name, number).await?,
        };
        let everything = || Ok(vec![Since { len, is_changed: true }]);
        let Some(older) = older else { return everything() };
        let look = async |start, len, pages| Ok(changed(&compare(&older, start, len, pages).await?));
        match first_runs((start, len), size, most, look).await {
            Ok(runs) => Ok(runs.into_iter().map(Since::from).collect()),
            // It may have been deleted since it was opened, and its index with it.
            Err(VolumeError::Unavailable(_) | VolumeError::Damaged(_))
                if self.open(means, name, number).await?.is_none() =>
            {
                everything()
            }
            Err(error) => Err(error),
        }
    }
}

/// A volume that this process owns. When its session has ended while nobody else had the volume, it is
/// attached again, and clients only wait.
pub(crate) struct Attachment {
    means: Rc<Means>,
    name: String,
    volume: Rc<RefCell<Volume>>,
    again: Rc<tokio::sync::Mutex<()>>,
    olders: Olders,
    /// Of the times before it was attached again.
    past: Rc<Cell<Counts>>,
}

impl Attachment {
    pub(crate) async fn new(means: &Rc<Means>, name: &str) -> Result<Attachment, VolumeError> {
        let volume = means.attach(name, None).await?;
        let (means, name, olders) = (Rc::clone(means), name.to_owned(), Olders::of(volume.tenure().volume));
        let (volume, again, past) = (Rc::new(RefCell::new(volume)), Rc::default(), Rc::default());
        Ok(Attachment { means, name, volume, again, olders, past })
    }

    pub(crate) fn volume(&self) -> Volume {
        self.volume.borrow().clone()
    }

    /// What was done with it by this process.
    pub(crate) fn counts(&self) -> Counts {
        self.past.get() + self.volume.borrow().counts()
    }

    /// Why the volume is another's, if so. It is only looked up: this process wants it back when its client asks for something.
    pub(crate) async fn lost(&self) -> Option<String> {
        let volume = self.volume();
        volume.ended()?;
        let tenure = volume.tenure();
        match named(&self.means.meta, &self.name).await {
            Ok(row) if row.id != tenure.volume => Some("it was deleted, and another one has its name".to_owned()),
            Ok(row) if row.epoch > tenure.epoch && row.session != 0 && !row.is_maintained && !row.is_abandoned => {
                (self.volume().epoch() == tenure.epoch).then(|| format!("{} has taken it", row.owner))
            }
            Err(VolumeError::NotFound(text)) => Some(text),
            _ => None,
        }
    }

    /// Whether the volume is this process's, perhaps again.
    pub(crate) async fn is_alive(&self) -> bool {
        self.run(async |volume: &Volume| volume.flush()).await.is_ok()
    }

    /// Does something with the volume, again if it had to be attached again.
    async fn run<T>(&self, op: impl AsyncFn(&Volume) -> Result<T, VolumeError>) -> Result<T, VolumeError> {
        loop {
            let volume = self.volume();
            match op(&volume).await {
                Err(VolumeError::Fenced(why)) if !self.means.closing.get() => {
                    Box::pin(self.have_again(&volume, why)).await?
                }
                other => return other,
            }
        }
    }

    /// In a task of its own: a client that goes in the middle would leave an epoch behind that nobody has.
    async fn have_again(&self, volume: &Volume, why: String) -> Result<(), VolumeError> {
        let (means, name, epoch) = (Rc::clone(&self.means), self.name.clone(), volume.epoch());
        let (ours, again, past) = (Rc::clone(&self.volume), Rc::clone(&self.again), Rc::clone(&self.past));
        let task = self.means.meta.platform().tasks().spawn(async move {
            let _one = again.lock().await;
            if ours.borrow().epoch() != epoch {
                return Ok(());
            }
            let counts = ours.borrow().counts();
            attach_again(&means, &name, &ours, why).await?;
            past.set(past.get() + counts);
            Ok(())
        });
        task.await.unwrap_or_else(|_| Err(VolumeError::Unavailable("this process is stopping".into())))
    }
}

/// Puts another into the place of a volume that this process has lost.
async fn attach_again(means: &Means, name: &str, ours: &Rc<RefCell<Volume>>, why: String) -> Result<(), VolumeError> {
    let clock = means.meta.platform().clock();
    let deadline = clock.now() + PATIENCE;
    let since = ours.borrow().tenure();
    loop {
        match means.attach(name, Some(since)).await {
            // Nobody is left who wants it.
            Ok(again) if Rc::strong_count(ours) == 1 => return again.detach().await,
            Ok(again) => {
                tracing::info!(volume = name, why, "volume is attached again");
                *ours.borrow_mut() = again;
                return Ok(());
            }
            Err(error @ (VolumeError::Unavailable(_) | VolumeError::NoSpace(_))) if clock.now() < deadline => {
                tracing::debug!(volume = name, %error, "volume is not attached again yet");
                clock.sleep(PAUSE).await;
            }
            Err(error) => return Err(VolumeError::Fenced(error.to_string())),
        }
    }
}

impl Device for Attachment {
    fn size(&self) -> u64 {
        self.volume.borrow().size()
    }

    fn read(&self, start: u64, len: u64) -> Answer<'_, Bytes> {
        Box::pin(self.run(async move |volume: &Volume| volume.read(start, len).await))
    }

    fn write(&self, start: u64, data: Bytes) -> Answer<'_, ()> {
        Box::pin(self.run(async move |volume: &Volume| volume.write(start, data.clone()).await))
    }

    fn clear(&self, start: u64, len: u64) -> Answer<'_, ()> {
        Box::pin(self.run(async move |volume: &Volume| punch(volume, start, len).await))
    }

    fn flush(&self) -> Result<(), VolumeError> {
        // What was acknowledged is kept, whoever owns the volume now: who may not write hears so by a write.
        match self.volume.borrow().flush() {
            Err(VolumeError::Fenced(_)) | Ok(()) => Ok(()),
            error => error,
        }
    }

    fn status(&self, start: u64, len: u64, most: usize) -> Answer<'_, Vec<Run>> {
        let look = async |start, len, pages| {
            let pieces = self.run(async |volume: &Volume| volume.status(start, len, pages).await).await?;
            Ok(stored(&pieces))
        };
        Box::pin(async move { first_runs((start, len), self.size(), most, look).await })
    }

    fn snapshot_number<'a>(&'a self, snapshot: &'a str) -> Answer<'a, Option<u64>> {
        Box::pin(Olders::find(&self.means, self.olders.volume, snapshot))
    }

    fn changed_since(&self, snapshot: u64, start: u64, len: u64, most: usize) -> Answer<'_, Vec<Since>> {
        Box::pin(async move {
            let compare = async |older: &Snapshot, start, len, pages| {
                self.run(async |volume: &Volume| volume.changed_since(older, start, len, pages).await).await
            };
            let of = (&*self.means, self.name.as_str(), snapshot);
            self.olders.changes(of, (start, len), self.size(), most, compare).await
        })
    }
}

/// A snapshot: it can only be read, by any number of processes at once.
pub(crate) struct Frozen {
    pub means: Rc<Means>,
    pub name: String,
    pub snapshot: Snapshot,
    olders: Olders,
}

impl Frozen {
    pub(crate) async fn new(means: &Rc<Means>, name: &str, snapshot: &str) -> Result<Frozen, VolumeError> {
        let opened = means.snapshot(name, snapshot).await?;
        let olders = Olders::of(opened.id().volume);
        Ok(Frozen { means: Rc::clone(means), name: name.to_owned(), snapshot: opened, olders })
    }
}

fn read_only<'a>() -> Answer<'a, ()> {
    Box::pin(std::future::ready(Err(VolumeError::ReadOnly)))
}

impl Device for Frozen {
    fn size(&self) -> u64 {
        self.snapshot.size()
    }

    fn is_read_only(&self) -> bool {
        true
    }

    fn read(&self, start: u64, len: u64) -> Answer<'_, Bytes> {
        Box::pin(self.snapshot.read(start, len))
    }

    fn write(&self, _start: u64, _data: Bytes) -> Answer<'_, ()> {
        read_only()
    }

    fn clear(&self, _start: u64, _len: u64) -> Answer<'_, ()> {
        read_only()
    }

    fn flush(&self) -> Result<(), VolumeError> {
        Ok(())
    }

    fn status(&self, start: u64, len: u64, most: usize) -> Answer<'_, Vec<Run>> {
        let look = async |start, len, pages| Ok(stored(&self.snapshot.status(start, len, pages).await?));
        Box::pin(async move { first_runs((start, len), self.size(), most, look).await })
    }

    fn snapshot_number<'a>(&'a self, snapshot: &'a str) -> Answer<'a, Option<u64>> {
        Box::pin(async move {
            let found = Olders::find(&self.means, self.olders.volume, snapshot).await?;
            if found.is_some_and(|number| number > self.snapshot.id().number) {
                return Err(VolumeError::Refused(format!("{}@{snapshot} is the later one", self.name)));
            }
            Ok(found)
        })
    }

    fn changed_since(&self, snapshot: u64, start: u64, len: u64, most: usize) -> Answer<'_, Vec<Since>> {
        let compare = async move |older: &Snapshot, start, len, pages| {
            self.snapshot.changed_since(older, start, len, pages).await
        };
        let of = (&*self.means, self.name.as_str(), snapshot);
        Box::pin(self.olders.changes(of, (start, len), self.size(), most, compare))
    }
}
