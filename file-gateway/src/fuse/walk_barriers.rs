//! Keeps path walks out of a directory in which the kernel has outdated names that cannot be expired yet.
//!
//! Expiring a name needs its directory's lock, which a request may hold while it waits for another mount. But the kernel checks
//! a directory's permissions before it uses a name in it. So the mount takes the directory's attributes back, which never blocks,
//! and delays the next request for them until the names are gone.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use platform::Platform;
use platform::stop::Stop;

use super::process::{Process, SystemCall};

/// The directories of some outdated names.
#[derive(Default)]
pub(super) struct OutdatedNames {
    directories: BTreeSet<u64>,
    /// Those in which a walk could continue through such a name, since it is not that of a regular file.
    with_passages: BTreeSet<u64>,
}

impl OutdatedNames {
    pub fn add(&mut self, directory: u64, mode: u32) {
        self.directories.insert(directory);
        self.with_passages.extend((!tree::mode::is_file(mode)).then_some(directory));
    }

    pub fn directories(&self) -> impl Iterator<Item = u64> {
        self.directories.iter().copied()
    }
}

struct Barrier {
    names: OutdatedNames,
    lifted: Stop,
}

#[derive(Default)]
pub(super) struct WalkBarriers(RefCell<Vec<Rc<Barrier>>>);

impl WalkBarriers {
    /// Delays walks until `lifted` begins. The caller sees to it that the kernel keeps no attributes of the directories.
    pub fn raise(&self, names: OutdatedNames, lifted: Stop) {
        self.0.borrow_mut().push(Rc::new(Barrier { names, lifted }));
    }

    /// To be awaited before the reply to `getattr`.
    pub async fn pass(&self, platform: &Platform, process: Process, inode: u64) {
        self.0.borrow_mut().retain(|barrier| !barrier.lifted.is_begun());
        let is_in_the_way = |barrier: &&Rc<Barrier>| barrier.names.directories.contains(&inode);
        let barriers: Vec<_> = self.0.borrow().iter().filter(is_in_the_way).cloned().collect();
        if barriers.is_empty() {
            return;
        }
        // A call that changes a name may hold the lock that the expiry waits for. The tree resolves that name itself.
        let changes_name = process.system_call(platform).await.is_some_and(SystemCall::changes_name);
        for barrier in barriers {
            if !changes_name || barrier.names.with_passages.contains(&inode) {
                barrier.lifted.begun().await;
            }
        }
    }
}
