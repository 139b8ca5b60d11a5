//! Fills a new database on a thread of its own, because RocksDB stalls a writer that is faster than the disk.
//!
//! When the handle is dropped, the thread closes and removes the database, unless it was activated.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, mpsc};

use platform::Platform;
use rocksdb::DB;

use super::RocksStore;
use super::database::{Tuning, write};
use super::directory::{Garbage, sync_directory};
use crate::store::{NewState, Row, Staging, StagingJob, StoreFault};

pub(super) struct RocksStaging {
    store: Rc<RocksStore>,
    path: PathBuf,
    orders: mpsc::Sender<Order>,
    /// The database, once the thread has made it.
    opened: mpsc::Receiver<Arc<DB>>,
}

enum Order {
    Run(StagingJob),
    /// Ends the thread without removing the database's files.
    Keep,
}

impl RocksStaging {
    pub(super) fn begin(store: Rc<RocksStore>, platform: &Platform) -> Result<RocksStaging, StoreFault> {
        let directory = &store.directory;
        // A closed directory may belong to another store by now.
        directory.db()?;
        let (orders, ordered) = mpsc::channel();
        let (has_opened, opened) = mpsc::channel();
        let path = directory.new_path();
        let tuning = directory.tuning.clone();
        let busy = Arc::clone(&directory.busy);
        let staging = RocksStaging { store, path: path.clone(), orders, opened };
        let fill = move || {
            let mut state = NewDatabase { db: tuning.open_for_filling(&path), path, tuning };
            if let Ok(db) = &state.db {
                // The handle may be gone already.
                _ = has_opened.send(Arc::clone(db));
            }
            drop(has_opened);
            for order in ordered {
                match order {
                    Order::Run(job) => job(&mut state),
                    Order::Keep => return,
                }
            }
            Garbage { db: state.db.ok(), folders: vec![state.path], _busy: busy }.remove_when_unused();
        };
        platform.blocking_pool().start_thread("state-fill", fill).map_err(|error| StoreFault::of("stage", error))?;
        Ok(staging)
    }
}

impl Staging for RocksStaging {
    fn submit(&self, job: StagingJob) {
        // The thread lives as long as this handle.
        _ = self.orders.send(Order::Run(job));
    }

    fn activate(self: Box<Self>, platform: &Platform) -> Result<(), StoreFault> {
        let db = self.opened.try_recv().map_err(|error| StoreFault::of("activate", error))?;
        // The thread is told to keep the files before the switch, because `state-current` may name them even if the
        // switch fails.
        _ = self.orders.send(Order::Keep);
        self.store.directory.switch_to(self.path, db)?.remove_in_background(platform);
        Ok(())
    }
}

struct NewDatabase {
    /// If it could not be made, every job fails with the reason.
    db: Result<Arc<DB>, StoreFault>,
    path: PathBuf,
    tuning: Tuning,
}

impl NewState for NewDatabase {
    fn put(&mut self, rows: &[Row<'_>]) -> Result<(), StoreFault> {
        write(&*self.db.clone()?, rows.iter().map(|(key, value)| (*key, Some(*value))))
    }

    fn flush(&mut self) -> Result<(), StoreFault> {
        let db = self.db.clone()?;
        self.tuning.end_filling(&db)?;
        db.flush().map_err(|error| StoreFault::of("flush", error))?;
        // The folder's own name must be durable before `state-current` holds it.
        self.path.parent().map_or(Ok(()), sync_directory)
    }
}
