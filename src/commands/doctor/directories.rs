//! Data directories: permissions, identity files, and whether they belong together. They are read without their locks.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cli::output::shell_word;
use crypto::hash::hex_encode;
use i18n::sentence;
use node::certificates;
use node::certificates::identity_files::CREDENTIALS;
use node::directories::added::{self, DirectoryList};
use node::directories::identity::{IDENTITY, IDENTITY_FILES, MEMBERS, is_of_a_store};
use node::directories::mounts::{self, KnownMounts};
use node::directories::naming::{NODE_FILE, NodeFile};
use node::directories::root_key_file::StoredKey;
use node::directories::state_dir::StateDir;
use node::directories::{checked_json, node_secrets, root_key};
use proto::disk::identity::Identity;
use proto::disk::store_files::is_store_file;
use proto::level;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::file_systems::FileSystem;
use super::files::{self, Permissions};
use super::finding::Findings;
use super::setup::Setup;

const DOCUMENTS: [&str; 6] =
    [MEMBERS, NODE_FILE, added::FILE, certificates::FILE, certificates::AUTHORITY_FILE, node_secrets::FILE];
const SECRETS: [&str; 6] =
    [CREDENTIALS, IDENTITY, root_key::FILE, certificates::FILE, certificates::AUTHORITY_FILE, node_secrets::FILE];
const ENTRIES_MAX: usize = 10_000;
/// How far a file's time may be ahead of the clock.
const AHEAD_MAX_MS: u64 = 3_600_000;

#[derive(Serialize, Deserialize)]
pub struct Directories {
    list: Vec<Directory>,
    node: Option<NodeFile>,
    server_uid: u32,
    known_level: u64,
    /// `--root-key`, and the name of the key in it.
    given_root_key: Option<(String, Option<String>)>,
    /// The server has `--key-service` or `--key-command`.
    #[serde(default)]
    can_unwrap: bool,
}

impl Directories {
    pub fn gather(setup: &Setup) -> Directories {
        let given = &setup.server.dirs;
        let lists = given.iter().filter_map(|dir| read_document::<DirectoryList>(&dir.join(added::FILE)));
        let newest = lists.max_by_key(DirectoryList::generation).unwrap_or_default();
        let added = newest.added.iter().filter(|dir| !given.contains(dir));
        let mut mounts = KnownMounts::default();
        let state_dir = crate::server::settings::state_dir(&setup.server.dirs);
        let knowing = given.iter().map(PathBuf::as_path).chain(state_dir.as_ref().map(StateDir::path));
        knowing.filter_map(|dir| read_document(&dir.join(mounts::FILE))).for_each(|known| mounts.merge(known));
        let key_service = &setup.server.key_service;
        Directories {
            list: given.iter().chain(added).map(|dir| Directory::gather(dir, setup.uid, &mounts)).collect(),
            node: given.iter().find_map(|dir| read_document(&dir.join(NODE_FILE))),
            server_uid: setup.uid,
            known_level: level::CURRENT,
            can_unwrap: key_service.key_service.is_some() || key_service.key_command.is_some(),
            given_root_key: setup.server.root_key.as_ref().map(|path| (path.display().to_string(), key_name(path))),
        }
    }

    pub fn node(&self) -> Option<&NodeFile> {
        self.node.as_ref()
    }

    pub fn count(&self) -> usize {
        self.list.len()
    }

    /// The directories without those that fail or are not mounted, of which nothing else is said.
    pub fn usable_paths(&self) -> impl Iterator<Item = &str> {
        let is_usable =
            |dir: &&Directory| dir.disk_error.is_none() && (dir.missing_mount.is_none() || dir.holds_a_store());
        self.list.iter().filter(is_usable).map(|dir| dir.path.as_str())
    }

    pub fn hold_a_store(&self) -> bool {
        self.list.iter().any(Directory::holds_a_store)
    }

    pub fn check(&self, now_ms: u64, found: &mut Findings) {
        for (index, dir) in self.list.iter().enumerate() {
            let path = shell_word(&dir.path);
            // A directory with a disk error gets no other finding, since anything else is only a symptom of that.
            if let Some(why) = &dir.disk_error {
                found.error(sentence!("disk_failing", path = path, why = why));
                continue;
            }
            if let Some(point) = dir.missing_mount.as_ref().filter(|_| !dir.holds_a_store()) {
                found.error(sentence!("not_mounted", path = path, mount = shell_word(point)));
                continue;
            }
            dir.file_system.iter().for_each(|file_system| file_system.check(&path, found));
            match &dir.state {
                DirState::Missing if self.hold_a_store() => found.error(sentence!("dir_missing", path = path)),
                DirState::Missing => {}
                DirState::NotADirectory => found.error(sentence!("dir_is_file", path = path)),
                DirState::Unreadable(why) => found.error(sentence!("dir_unreadable", path = path, why = why)),
                DirState::Listed if dir.holds_a_store() => dir.check_store(self.known_level, now_ms, found),
                DirState::Listed => match &dir.foreign {
                    Some(name) => found.error(sentence!("dir_not_empty", path = path, name = name)),
                    None if self.hold_a_store() => found.warning(sentence!("dir_empty", path = path)),
                    None => {}
                },
            }
            dir.check_permissions(self.server_uid, found);
            dir.check_against(&self.list[..index], found);
        }
        self.check_root_key(found);
    }

    fn check_root_key(&self, found: &mut Findings) {
        let stores = self.list.iter().filter_map(|dir| dir.store.as_ref());
        let is_needed = stores.map(|store| store.level).max() >= Some(level::ENCRYPTION);
        let mut names: BTreeSet<&String> = self.list.iter().filter_map(|dir| dir.root_key.as_ref()).collect();
        match &self.given_root_key {
            Some((path, None)) if is_needed => found.error(sentence!("root_key_unusable", path = shell_word(path))),
            Some((_, name)) => names.extend(name),
            None if is_needed && names.is_empty() => found.error(sentence!("root_key_missing")),
            None if !self.can_unwrap && self.list.iter().any(|dir| dir.is_root_key_wrapped) => {
                found.error(sentence!("root_key_wrapped"));
            }
            None => {}
        }
        // A directory that missed a change of the key is brought up to date by the server.
        let kept = |name: &&String| self.list.iter().any(|dir| dir.kept_root_keys.contains(*name));
        let has_missed_change = self.given_root_key.is_none() && names.iter().all(kept);
        if names.len() > 1 && !has_missed_change && !found.has("dir_other_cluster") {
            found.error(sentence!("root_key_differs"));
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Directory {
    /// The directory's path, with symbolic links resolved.
    path: String,
    state: DirState,
    /// The permissions of the directory or, if it does not exist, of the nearest directory above it.
    permissions: Option<Permissions>,
    /// The error of its device, if it gives one.
    disk_error: Option<String>,
    /// The mount point of the file system that it had, if it lies on another now.
    missing_mount: Option<String>,
    file_system: Option<FileSystem>,
    /// The entries that Bixi makes.
    names: BTreeSet<String>,
    /// The name of one entry that Bixi has not made, if there is any.
    foreign: Option<String>,
    damaged: Vec<String>,
    /// An entry that the server's user cannot write.
    unwritable: Option<String>,
    /// A secret file that every user can read.
    exposed: Option<String>,
    store: Option<Store>,
    /// The key's name, which does not reveal it.
    root_key: Option<String>,
    #[serde(default)]
    is_root_key_wrapped: bool,
    /// The names of the keys in the files `root-key.NAME`.
    #[serde(default)]
    kept_root_keys: BTreeSet<String>,
    written_ms: u64,
}

#[derive(PartialEq, Serialize, Deserialize)]
enum DirState {
    Listed,
    Missing,
    NotADirectory,
    Unreadable(String),
}

/// The identity without the cluster's secret.
#[derive(Serialize, Deserialize)]
struct Store {
    cluster: u64,
    id: u64,
    level: u64,
}

impl Directory {
    fn gather(dir: &Path, uid: u32, mounts: &KnownMounts) -> Directory {
        let (state, entries) = list(dir);
        let is_ours = |name: &String| IDENTITY_FILES.contains(&name.as_str()) || is_of_a_store(name);
        let (names, foreign): (BTreeSet<_>, BTreeSet<_>) = entries.into_iter().partition(is_ours);
        let is_unwritable =
            |name: &&String| Permissions::of(dir.join(name)).is_some_and(|found| found.denies(uid, Permissions::WRITE));
        let identity = files::read(dir.join(IDENTITY)).ok().and_then(|bytes| Identity::decode(&bytes).ok());
        let written_s = names.iter().filter_map(|name| u64::try_from(dir.join(name).metadata().ok()?.mtime()).ok());
        let absolute = std::path::absolute(dir).unwrap_or_default();
        let missing_mount = platform::mount::mount_of(dir).and_then(|now| mounts.missing_mount(&absolute, &now));
        let kept = names.iter().chain(&foreign).filter(|name| name.starts_with(&format!("{}.", root_key::FILE)));
        Directory {
            kept_root_keys: kept.filter_map(|name| key_name(&dir.join(name))).collect(),
            disk_error: disk_error(dir, &names),
            missing_mount: missing_mount.map(|point| point.display().to_string()),
            path: dir.canonicalize().unwrap_or_else(|_| PathBuf::from(dir)).display().to_string(),
            state,
            permissions: dir.ancestors().find_map(Permissions::of),
            file_system: FileSystem::gather(dir),
            foreign: foreign.into_iter().next(),
            damaged: names.iter().filter(|name| is_damaged(dir, name)).cloned().collect(),
            unwritable: names.iter().find(is_unwritable).cloned(),
            exposed: SECRETS.into_iter().find(|name| files::is_public(&dir.join(name))).map(Into::into),
            store: identity.map(|own| Store { cluster: own.cluster.0, id: own.store.0, level: own.feature_level }),
            root_key: key_name(&dir.join(root_key::FILE)),
            is_root_key_wrapped: stored_key(&dir.join(root_key::FILE)).is_some_and(|key| key.is_wrapped()),
            written_ms: written_s.max().unwrap_or(0).saturating_mul(1000),
            names,
        }
    }

    fn holds_a_store(&self) -> bool {
        self.names.iter().any(|name| name == MEMBERS || is_of_a_store(name))
    }

    fn check_store(&self, known_level: u64, now_ms: u64, found: &mut Findings) {
        let path = shell_word(&self.path);
        let missing = [IDENTITY, MEMBERS].into_iter().filter(|name| !self.names.contains(*name));
        for name in missing.chain(self.damaged.iter().map(String::as_str)) {
            // Only the identity has no copy in the other directories.
            let code = if name == IDENTITY { "identity_damaged" } else { "file_damaged" };
            found.error(sentence!(code, path = path, name = name));
        }
        if self.names.iter().any(|name| is_store_file(name)) && !self.names.contains("data") {
            found.error(sentence!("data_missing", path = path));
        }
        if let Some(store) = self.store.as_ref().filter(|store| store.level > known_level) {
            found.error(sentence!("program_too_old", path = path, level = store.level, known = known_level));
        }
        if self.written_ms.saturating_sub(now_ms) > AHEAD_MAX_MS {
            found.warning(sentence!("clock_behind", path = path, by = (self.written_ms - now_ms) / 1000));
        }
    }

    fn check_permissions(&self, uid: u32, found: &mut Findings) {
        // If the directory is unreadable, the server's user may be unknown, and the remedy would hand the server's data
        // to the user who runs this command.
        if matches!(self.state, DirState::Unreadable(_)) {
            return;
        }
        let (path, Some(permissions)) = (shell_word(&self.path), self.permissions) else { return };
        if permissions.denies(uid, Permissions::WRITE | Permissions::ENTER) {
            found.error(sentence!("dir_not_writable", path = path, uid = uid));
        } else if let Some(name) = &self.unwritable {
            found.error(sentence!("file_not_writable", path = path, name = name, uid = uid));
        }
        if self.state == DirState::Listed && permissions.grants_all(Permissions::WRITE) {
            found.warning(sentence!("dir_open_to_all", path = path));
        }
        if let Some(name) = &self.exposed {
            found.warning(sentence!("secret_exposed", path = shell_word(&format!("{}/{name}", self.path))));
        }
    }

    fn check_against(&self, earlier: &[Directory], found: &mut Findings) {
        let about =
            |code, other: &Directory| sentence!(code, path = shell_word(&self.path), other = shell_word(&other.path));
        let device = |dir: &Directory| dir.file_system.as_ref().map(|file_system| file_system.device);
        if let Some(conflict) = earlier.iter().find_map(|other| Some(about(self.conflict_with(other)?, other))) {
            found.error(conflict);
        } else if let Some(other) = earlier.iter().find(|other| device(other) == device(self)) {
            found.note(about("fs_shared", other));
        }
    }

    fn conflict_with(&self, other: &Directory) -> Option<&'static str> {
        if Path::new(&self.path).starts_with(&other.path) || Path::new(&other.path).starts_with(&self.path) {
            return Some("dir_overlaps");
        }
        match (self.store.as_ref()?, other.store.as_ref()?) {
            (ours, theirs) if ours.cluster != theirs.cluster => Some("dir_other_cluster"),
            (ours, theirs) => (ours.id == theirs.id).then_some("dir_is_copy"),
        }
    }
}

/// Reads one of a directory's JSON files.
pub fn read_document<T: DeserializeOwned>(path: &Path) -> Option<T> {
    checked_json::decode(&files::read(path).ok()?).ok()
}

fn list(dir: &Path) -> (DirState, Vec<String>) {
    match dir.read_dir() {
        Ok(entries) => {
            let names = entries.take(ENTRIES_MAX).flatten().map(|entry| entry.file_name().display().to_string());
            (DirState::Listed, names.filter(|name| !name.starts_with('.') && name != "lost+found").collect())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => (DirState::Missing, Vec::new()),
        Err(error) if error.kind() == ErrorKind::NotADirectory => (DirState::NotADirectory, Vec::new()),
        Err(error) => (DirState::Unreadable(error.to_string()), Vec::new()),
    }
}

/// A dead disk may still list its directory from the kernel's cache, so the small files are read too.
fn disk_error(dir: &Path, names: &BTreeSet<String>) -> Option<String> {
    let of_listing = dir.read_dir().map_or_else(Some, |mut entries| entries.next()?.err());
    let small = names.iter().filter(|name| *name == IDENTITY || DOCUMENTS.contains(&name.as_str()));
    let mut errors =
        of_listing.into_iter().chain(small.filter_map(|name| files::read_from_device(dir.join(name)).err()));
    errors.find(platform::disk::is_device_error).map(|error| error.to_string())
}

fn is_damaged(dir: &Path, name: &str) -> bool {
    let is_intact: fn(&[u8]) -> bool = match name {
        IDENTITY => |bytes| Identity::decode(bytes).is_ok(),
        root_key::FILE => |bytes| StoredKey::parse(bytes).is_ok(),
        _ if DOCUMENTS.contains(&name) => |bytes| checked_json::decode::<IgnoredAny>(bytes).is_ok(),
        _ => return false,
    };
    match files::read(dir.join(name)) {
        Ok(bytes) => !is_intact(&bytes),
        Err(error) => error.kind() != ErrorKind::PermissionDenied,
    }
}

fn key_name(path: &Path) -> Option<String> {
    Some(hex_encode(&stored_key(path)?.name()))
}

fn stored_key(path: &Path) -> Option<StoredKey> {
    StoredKey::parse(&files::read(path).ok()?).ok()
}
