//! Gathers what a node reports about the protection of its directories, its root key and its ports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::protection::{DirectoryReport, DirectoryUse, DiskEncryption, PortReport, ProtectionReport};

use super::root_keys::RootKeys;

/// A report waits this long for a directory to be judged. One on a disk that hangs keeps its last answer.
const JUDGING_TIME: Duration = Duration::from_millis(100);

/// A plain disk can be added below a mounted file system, so a directory is judged again after this time.
const JUDGEMENT_LIFE: Duration = Duration::from_secs(60);

/// What only the flags of a server say.
#[derive(Clone, Default)]
pub struct ServerSurface {
    /// What it writes to besides its data directories and its state directory.
    pub directories: Vec<(DirectoryUse, PathBuf)>,
    pub ports: Vec<PortReport>,
}

pub struct Protection {
    keys: RootKeys,
    surface: ServerSurface,
    judged: Rc<RefCell<BTreeMap<PathBuf, Judgement>>>,
}

#[derive(Clone, Copy, Default)]
struct Judgement {
    encryption: DiskEncryption,
    /// `None` while the next one is under way.
    due: Option<Instant>,
}

impl Protection {
    pub fn new(keys: &RootKeys, surface: ServerSurface) -> Protection {
        Protection { keys: keys.clone(), surface, judged: Rc::default() }
    }

    pub async fn report(&self) -> ProtectionReport {
        let directories = &self.keys.directories;
        let data =
            directories.data_dirs().into_iter().map(|data_dir| (DirectoryUse::Data, data_dir.disk.path().to_owned()));
        let state = directories.state_dir().map(|dir| (DirectoryUse::State, dir.path().to_owned()));
        let all = Vec::from_iter(data.chain(state).chain(self.surface.directories.iter().cloned()));
        self.judged.borrow_mut().retain(|known, _| all.iter().any(|(_, path)| path == known));
        let mut reports = Vec::new();
        for (used_for, path) in all {
            let encryption = self.encryption_of(path.clone()).await.into();
            reports.push(DirectoryReport { path: path.display().to_string(), used_for: used_for.into(), encryption });
        }
        ProtectionReport {
            directories: reports,
            requires_encrypted_disks: directories.disk_policy().is_required,
            root_key: Some(self.keys.report()),
            ports: self.surface.ports.clone(),
            ..ProtectionReport::default()
        }
    }

    async fn encryption_of(&self, path: PathBuf) -> DiskEncryption {
        let known = self.judged.borrow().get(&path).copied();
        let last = known.unwrap_or_default().encryption;
        if known.is_some_and(|known| known.due.is_none_or(|due| self.keys.meta.platform().clock().now() < due)) {
            return last;
        }
        self.judged.borrow_mut().insert(path.clone(), Judgement { encryption: last, due: None });
        let platform = self.keys.meta.platform().clone();
        let policy = self.keys.directories.disk_policy().clone();
        let judged = Rc::clone(&self.judged);
        let judging = self.keys.meta.platform().tasks().spawn(async move {
            let found = policy.judge(&platform, &path).await;
            judged
                .borrow_mut()
                .insert(path, Judgement { encryption: found, due: Some(platform.clock().now() + JUDGEMENT_LIFE) });
            found
        });
        let found = self.keys.meta.platform().clock().timeout(JUDGING_TIME, judging).await;
        found.ok().and_then(Result::ok).unwrap_or(last)
    }
}
