//! Keeps records that rotation has taken out of the log, by account, so that a flood of requests erases only its sender's history.
//!
//! | name in `older/` | content |
//! |---|---|
//! | `audit-<20 digits>.jsonl` | a file of the log that waits to be divided |
//! | `<account>/audit-<20 digits>.jsonl` | the account's lines of that file, unchanged; `-` holds those without an account |
//!
//! When the directory is full, the account with the most bytes loses its oldest file. Dividing a file again after a crash writes the
//! same files again.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use platform::Platform;
use platform::worker::{Next, Problem, StepResult, Worker};
use serde::Deserialize;

use super::files::{lines, segment_path, segments};

const DIRECTORY: &str = "older";
const WITHOUT_ACCOUNT: &str = "-";
/// A file takes at least a block of its file system.
const BLOCK_BYTES: u64 = 4096;
/// With more waiting files than this, the log's writer divides them itself, so that they cannot fill the disk.
const WAITING_MAX: usize = 2;
const PERIOD: Duration = Duration::from_secs(1);

/// The directory. The log's writer and the worker share it, and all its calls block.
pub(super) struct OlderRecords {
    log_dir: PathBuf,
    dir: PathBuf,
    bytes_max: u64,
    /// `None` until the directory has been read, and after an error. It is locked while files are divided.
    kept: Mutex<Option<KeptFiles>>,
}

/// The bytes of each account's files, by their numbers.
#[derive(Default)]
struct KeptFiles(BTreeMap<String, BTreeMap<u64, u64>>);

/// The worker that divides the retired files, so that requests need not wait for that.
pub(super) struct DivideOlder {
    pub platform: Platform,
    pub older: Arc<OlderRecords>,
}

impl Worker for DivideOlder {
    fn name(&self) -> String {
        "audit-older".to_owned()
    }

    fn state(&self) -> String {
        format!("keeps up to {} bytes of older records", self.older.bytes_max)
    }

    async fn step(&mut self) -> StepResult {
        let older = Arc::clone(&self.older);
        let divided = self.platform.blocking_pool().run(move || older.divide_waiting()).await;
        let named = |error| format!("{}: {error}", self.older.dir.display());
        divided.map_err(|error| Problem::new("older audit records are not kept", named(error), PERIOD))?;
        Ok(Next::After(PERIOD))
    }
}

impl OlderRecords {
    pub fn new(log_dir: &Path, bytes_max: u64) -> OlderRecords {
        OlderRecords { log_dir: log_dir.to_owned(), dir: log_dir.join(DIRECTORY), bytes_max, kept: Mutex::default() }
    }

    /// Takes a file out of the log. If it cannot be kept it is deleted, because the log must go on.
    pub fn retire(&self, first: u64) -> io::Result<()> {
        let path = segment_path(&self.log_dir, first);
        if self.bytes_max >= BLOCK_BYTES {
            match self.make_room().and_then(|()| std::fs::rename(&path, segment_path(&self.dir, first))) {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%error, dir = %self.dir.display(), "older audit records are not kept"),
            }
        }
        std::fs::remove_file(path)
    }

    fn make_room(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        if segments(&self.dir)?.len() < WAITING_MAX { Ok(()) } else { self.divide_waiting() }
    }

    fn divide_waiting(&self) -> io::Result<()> {
        let dir = &self.dir;
        let mut known = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        if !dir.try_exists()? {
            *known = None;
            return Ok(());
        }
        let mut kept = known.take().map_or_else(|| KeptFiles::read(dir, self.bytes_max), Ok)?;
        for first in segments(dir)? {
            let path = segment_path(dir, first);
            for (account, text) in lines_by_account(&path)? {
                write_durably(&dir.join(&account), first, &text)?;
                kept.note(account, first, text.len() as u64);
            }
            File::open(dir)?.sync_all()?;
            std::fs::remove_file(path)?;
            kept.shrink_to(dir, self.bytes_max)?;
        }
        *known = Some(kept);
        Ok(())
    }
}

impl KeptFiles {
    /// Deletes what is beyond the limit, which may have been lowered.
    fn read(dir: &Path, bytes_max: u64) -> io::Result<KeptFiles> {
        let mut kept = KeptFiles::default();
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let Some(account) = path.file_name().and_then(|name| name.to_str()).filter(|_| path.is_dir()) else {
                continue;
            };
            for first in segments(&path)? {
                kept.note(account.to_owned(), first, segment_path(&path, first).symlink_metadata()?.len());
            }
        }
        kept.shrink_to(dir, bytes_max).map(|()| kept)
    }

    fn note(&mut self, account: String, first: u64, len: u64) {
        self.0.entry(account).or_default().insert(first, len.next_multiple_of(BLOCK_BYTES));
    }

    fn shrink_to(&mut self, dir: &Path, bytes_max: u64) -> io::Result<()> {
        let mut accounts =
            Vec::from_iter(self.0.iter_mut().map(|(name, files)| (files.values().sum::<u64>(), name, files)));
        let mut total: u64 = accounts.iter().map(|(bytes, ..)| bytes).sum();
        while total > bytes_max
            && let Some((bytes, account, files)) = accounts.iter_mut().max_by_key(|(bytes, ..)| *bytes)
            && let Some((first, len)) = files.pop_first()
        {
            *bytes -= len;
            total -= len;
            match std::fs::remove_file(segment_path(&dir.join(account), first)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

fn lines_by_account(path: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    #[derive(Deserialize)]
    struct Sender {
        account: String,
    }
    let mut texts = BTreeMap::<String, Vec<u8>>::new();
    for line in lines(File::open(path)?) {
        let line = line?;
        let account = serde_json::from_slice(&line).map_or_else(|_| String::new(), |Sender { account }| account);
        texts.entry(directory_name(&account)).or_default().extend(line);
    }
    Ok(texts)
}

/// An account's name is text that a person has chosen, so all but letters and digits is written as in a URL.
fn directory_name(account: &str) -> String {
    let escape = |(index, byte): (usize, u8)| match byte {
        b'-' | b'_' | b'.' | b'@' if index > 0 => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    // So many escaped bytes still fit into the name of a file.
    let name: String = account.bytes().take(85).enumerate().map(escape).collect();
    if name.is_empty() { WITHOUT_ACCOUNT.to_owned() } else { name }
}

fn write_durably(dir: &Path, first: u64, text: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(segment_path(dir, first))?;
    file.write_all(text)?;
    file.sync_data()?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::directory_name;

    #[test]
    fn no_name_of_an_account_leaves_the_directory_or_passes_for_strangers() {
        let names = ["anna.b@example.org", "..", "a/../b", "-", "", "ü"].map(directory_name);
        assert_eq!(names, ["anna.b@example.org", "%2E.", "a%2F..%2Fb", "%2D", "-", "%C3%BC"]);
    }
}
