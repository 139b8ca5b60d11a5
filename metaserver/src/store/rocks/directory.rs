//! The databases in a replica's directory, and which of them is in use.
//!
//! Each lies in `DIR/state-N`. The file `DIR/state-current` names the one in force, so that replacing the whole content
//! is one atomic rename. Any other folder called `state-*` is being filled, or left over.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use platform::Platform;
use rocksdb::DB;

use super::database::Tuning;
use crate::store::StoreFault;
use crate::store::damage::DamageRecord;
use crate::store::hot::HotRows;

const POINTER: &str = "state-current";
const PREFIX: &str = "state-";
/// How often it is checked whether other threads have finished with a database.
const CLOSE_POLL: Duration = Duration::from_millis(10);

pub(super) struct StateDirectory {
    dir: PathBuf,
    pub(super) tuning: Tuning,
    /// The database in use; `None` once it is closed.
    db: RefCell<Option<Arc<DB>>>,
    /// Cached rows of that database.
    pub(super) hot: RefCell<HotRows>,
    /// What was found in that database.
    pub(super) damage: RefCell<DamageRecord>,
    /// The folders that are removed when another state takes over: that of the database in use, and that of a damaged
    /// database beside which it was opened.
    in_use: RefCell<Vec<PathBuf>>,
    /// The other folders that were there at the opening.
    leftovers: RefCell<Vec<PathBuf>>,
    /// The highest N so far. None is used twice, since its folder may still be being removed.
    last_number: Cell<u64>,
    /// Every background task that works on the files holds a clone of this until it has finished.
    pub(super) busy: Arc<()>,
}

impl StateDirectory {
    /// Opens the state in force, making it if there is none.
    pub(super) fn open(dir: &Path, tuning: Tuning) -> Result<StateDirectory, StoreFault> {
        fs::create_dir_all(dir).map_err(|error| StoreFault::of("create directory", error))?;
        let path = match state_in_force(dir)? {
            Some(path) => path,
            None => {
                let first = dir.join("state-1");
                point_to(dir, &first)?;
                first
            }
        };
        let db = tuning.open(&path)?;
        StateDirectory::of(dir, tuning, db, vec![path])
    }

    /// Opens an empty state, and leaves the one in force as it is.
    pub(super) fn open_beside(dir: &Path, tuning: Tuning) -> Result<StateDirectory, StoreFault> {
        let path = dir.join("state-beside");
        if path.exists() {
            fs::remove_dir_all(&path).map_err(|error| StoreFault::of("remove what was left over", error))?;
        }
        let db = tuning.open(&path)?;
        // With a damaged `state-current`, any folder may be the one in force.
        let mut kept = match named_state(dir) {
            Ok(Some(named)) if named.is_dir() => vec![named],
            _ => numbered_folders(dir)?,
        };
        kept.push(path);
        StateDirectory::of(dir, tuning, db, kept)
    }

    fn of(dir: &Path, tuning: Tuning, db: Arc<DB>, in_use: Vec<PathBuf>) -> Result<StateDirectory, StoreFault> {
        let mut folders = state_folders(dir).map_err(|error| StoreFault::of("list directory", error))?;
        let last_number = folders.iter().chain(&in_use).filter_map(|path| number_of(path)).max().unwrap_or(0);
        folders.retain(|path| !in_use.contains(path));
        Ok(StateDirectory {
            dir: dir.to_owned(),
            tuning,
            db: RefCell::new(Some(db)),
            hot: RefCell::default(),
            damage: RefCell::default(),
            in_use: RefCell::new(in_use),
            leftovers: RefCell::new(folders),
            last_number: Cell::new(last_number.into()),
            busy: Arc::default(),
        })
    }

    pub(super) fn db(&self) -> Result<Arc<DB>, StoreFault> {
        self.db.borrow().clone().ok_or_else(|| StoreFault("closed".into()))
    }

    /// A folder that does not exist yet.
    pub(super) fn new_path(&self) -> PathBuf {
        self.last_number.set(self.last_number.get() + 1);
        self.dir.join(format!("{PREFIX}{}", self.last_number.get()))
    }

    /// Puts the flushed database at `path` in force. Returns what it replaces.
    pub(super) fn switch_to(&self, path: PathBuf, db: Arc<DB>) -> Result<Garbage, StoreFault> {
        // A closed directory may belong to another store by now.
        self.db()?;
        point_to(&self.dir, &path)?;
        self.hot.take();
        self.damage.take();
        let db = self.db.replace(Some(db));
        let folders = self.in_use.replace(vec![path]);
        Ok(Garbage { db, folders, _busy: Arc::clone(&self.busy) })
    }

    pub(super) fn remove_leftovers(&self, platform: &Platform) {
        let folders = self.leftovers.take();
        if !folders.is_empty() && self.db().is_ok() {
            Garbage { db: None, folders, _busy: Arc::clone(&self.busy) }.remove_in_background(platform);
        }
    }

    /// Begins to close the database. Returns whether nothing uses the files any more.
    pub(super) fn close(&self, platform: &Platform) -> bool {
        if let Some(db) = self.db.take() {
            let inner = platform.clone();
            let busy = Arc::clone(&self.busy);
            platform.tasks().spawn(async move {
                // A flush, a compaction or a long read may still use it. Once it is unwrapped, no other reactor can begin a read.
                let mut shared = db;
                let db = loop {
                    match Arc::try_unwrap(shared) {
                        Ok(db) => break db,
                        Err(in_use) => shared = in_use,
                    }
                    inner.clock().sleep(CLOSE_POLL).await;
                };
                // Closing may flush memtables, so it runs in the blocking pool.
                inner.blocking_pool().run(move || drop(db)).await;
                drop(busy);
            });
        }
        self.hot.take();
        Arc::strong_count(&self.busy) == 1
    }
}

/// States that are not in force. Failing to remove them costs space only, until the next start.
pub(super) struct Garbage {
    /// The database in one of the folders, if it is open.
    pub(super) db: Option<Arc<DB>>,
    pub(super) folders: Vec<PathBuf>,
    pub(super) _busy: Arc<()>,
}

impl Garbage {
    pub(super) fn remove_in_background(self, platform: &Platform) {
        if let Err(error) = platform.blocking_pool().start_thread("state-remove", move || self.remove_when_unused()) {
            tracing::warn!(%error, "an old state stays on the disk until the next start");
        }
    }

    /// Blocks until other threads have finished with the database, then removes the folders.
    pub(super) fn remove_when_unused(mut self) {
        while let Some(in_use) = self.db.take().and_then(|db| Arc::try_unwrap(db).err()) {
            self.db = Some(in_use);
            std::thread::sleep(CLOSE_POLL);
        }
        self.remove();
    }

    pub(super) fn remove(self) {
        drop(self.db);
        for folder in &self.folders {
            match fs::remove_dir_all(folder) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    tracing::warn!(%error, dir = %folder.display(), "old state directory could not be removed");
                }
                _ => {}
            }
        }
    }
}

/// Like [`named_state`], but it writes a damaged `state-current` again if there is only one folder that it can have named.
fn state_in_force(dir: &Path) -> Result<Option<PathBuf>, StoreFault> {
    let fault = match named_state(dir) {
        Ok(Some(named)) if !named.is_dir() => StoreFault(format!("{POINTER} names {}, which is gone", named.display())),
        Err(fault) => fault,
        sound => return sound,
    };
    match &numbered_folders(dir)?[..] {
        // The folder is made after the file.
        [] => Ok(None),
        [only] => {
            tracing::warn!(%fault, state = %only.display(), "{POINTER} is written again");
            point_to(dir, only).map(|()| Some(only.clone()))
        }
        _ => Err(fault),
    }
}

/// The folder that `state-current` names; `None` if there is no such file.
fn named_state(dir: &Path) -> Result<Option<PathBuf>, StoreFault> {
    let pointer = dir.join(POINTER);
    match fs::read_to_string(&pointer) {
        Ok(name) if name.starts_with(PREFIX) && !name.contains('/') => Ok(Some(dir.join(name))),
        Ok(name) => Err(StoreFault(format!("{} names {name:?}", pointer.display()))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StoreFault::of(&format!("read {}", pointer.display()), error)),
    }
}

fn number_of(folder: &Path) -> Option<u32> {
    folder.file_name()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()
}

fn numbered_folders(dir: &Path) -> Result<Vec<PathBuf>, StoreFault> {
    let mut folders = state_folders(dir).map_err(|error| StoreFault::of("list directory", error))?;
    folders.retain(|folder| number_of(folder).is_some());
    Ok(folders)
}

fn state_folders(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) && entry.file_type()?.is_dir() {
            folders.push(entry.path());
        }
    }
    Ok(folders)
}

fn point_to(dir: &Path, state: &Path) -> Result<(), StoreFault> {
    let failed = |error| StoreFault::of("write state-current", error);
    let temporary = dir.join("state-current.tmp");
    let mut file = fs::File::create(&temporary).map_err(failed)?;
    file.write_all(state.file_name().unwrap_or_default().as_encoded_bytes()).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    fs::rename(&temporary, dir.join(POINTER)).map_err(failed)?;
    sync_directory(dir)
}

pub(super) fn sync_directory(dir: &Path) -> Result<(), StoreFault> {
    fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| StoreFault::of("sync directory", error))
}
