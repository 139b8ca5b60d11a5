//! What a monitor needs of its own process. It stays on reactor 0, which has the directories and the replicas.

use std::rc::Rc;

use platform::Platform;
use platform::disk::Disk;
use proto::query::health::StoppedReplica;

use super::history_file::HistoryFile;

pub struct LocalState {
    pub(super) history: HistoryFile,
    stopped_replicas: Box<dyn Fn() -> Vec<StoppedReplica>>,
}

impl LocalState {
    /// `directories` lists where the history may be kept.
    pub fn new(
        platform: &Platform,
        directories: impl Fn() -> Vec<Disk> + 'static,
        stopped_replicas: impl Fn() -> Vec<StoppedReplica> + 'static,
    ) -> Rc<LocalState> {
        let history = HistoryFile::new(platform, directories);
        Rc::new(LocalState { history, stopped_replicas: Box::new(stopped_replicas) })
    }

    /// The replicas of this process that have stopped.
    pub(super) fn stopped_replicas(&self) -> Vec<StoppedReplica> {
        (self.stopped_replicas)()
    }
}
