//! `history.json`: what a monitor remembers across restarts. Its loss costs only the history, so errors are logged.

use std::time::Duration;

use futures_util::future::join_all;
use node::directories::checked_json;
use platform::Platform;
use platform::disk::Disk;

use super::assessor::{Assessor, Memory};

const FILE: &str = "history.json";
/// How many directories get a copy of the file, so that the history survives the disk failure that it records.
const COPIES: usize = 2;
/// A hanging disk must not stop the monitor.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// Fuller disks get no copy: a write to a full disk would use up the reserve that deleting depends on.
const AVAILABLE_MIN: u64 = 16 << 20;

pub(super) struct HistoryFile {
    platform: Platform,
    directories: Box<dyn Fn() -> Vec<Disk>>,
}

impl HistoryFile {
    pub(super) fn new(platform: &Platform, directories: impl Fn() -> Vec<Disk> + 'static) -> HistoryFile {
        HistoryFile { platform: platform.clone(), directories: Box::new(directories) }
    }

    /// Continues from the newest copy that can be read.
    pub(super) async fn load(&self) -> Assessor {
        let read = async |disk: Disk| {
            let bytes = self.platform.clock().timeout(DISK_TIMEOUT, disk.read_file(FILE)).await.ok()?.ok()??;
            let decoded = self.platform.blocking_pool().run(move || checked_json::decode::<Memory>(&bytes)).await;
            decoded.inspect_err(|error| tracing::warn!(dir = %disk.path().display(), %error, "{FILE} is ignored")).ok()
        };
        let copies = join_all((self.directories)().into_iter().map(read)).await;
        Assessor::new(copies.into_iter().flatten().max_by_key(Memory::generation).unwrap_or_default())
    }

    pub(super) async fn save(&self, memory: Memory) {
        let encoded = self.platform.blocking_pool().run(move || checked_json::encode(&memory)).await;
        let bytes = encoded.expect("the history is JSON");
        let directories = (self.directories)();
        let has_room = |disk: &&Disk| disk.space().is_ok_and(|space| space.available >= AVAILABLE_MIN);
        let chosen = directories.iter().filter(has_room).take(COPIES);
        let writes = join_all(chosen.map(|disk| disk.write_file(FILE, &bytes)));
        let outcomes = self.platform.clock().timeout(DISK_TIMEOUT, writes).await.unwrap_or_default();
        for error in outcomes.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "the history was not saved");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use platform::fault::DiskFault;
    use platform::sim::{SimOptions, Simulation};

    use super::*;

    #[test]
    fn a_full_disk_keeps_its_reserve_and_another_takes_the_copy() {
        let simulation = Rc::new(Simulation::new(1, SimOptions::default()));
        simulation.set_faults(false);
        let platform = simulation.node("n");
        let faults = Rc::clone(&simulation);
        let story = async move {
            let disks = ["/a", "/b", "/c"].map(|path| platform.open_disk(path.as_ref()).unwrap());
            let [full, _, last] = disks.clone();
            full.fill_reserve(3 << 20, 0).await.unwrap();
            faults.disk_fault("n", "/a", DiskFault::RoomFor(0));
            HistoryFile::new(&platform, move || disks.to_vec()).save(Memory::default()).await;
            assert_eq!(full.reserve(), 3 << 20);
            assert!(last.read_file(FILE).await.unwrap().is_some());
        };
        simulation.run(story, Duration::from_secs(60)).unwrap();
    }
}
