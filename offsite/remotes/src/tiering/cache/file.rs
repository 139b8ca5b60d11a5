//! Opens the cache's file, and decides by its label whether what it holds can be used.

use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;

use platform::Platform;
use platform::buffer::{BLOCK, Buffer};
use platform::disk::{Disk, DiskError, File, Open};
use proto::disk::cold_cache::CacheLabel;
use types::ids::ClusterId;
use types::size::format_size;

pub const FILE_NAME: &str = "cold-cache";
const SIZE_MIN: u64 = 4 << 20;
/// How long the start of a node waits for the cache's disk, at each of two steps.
pub(super) const START_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct CacheConfig {
    pub dir: PathBuf,
    /// Of the file, in bytes.
    pub size: u64,
    /// The memory that the index may take.
    pub index_bytes: u64,
}

/// The cache's directory, locked and with room for the file.
pub struct CacheDirectory {
    pub(super) config: CacheConfig,
    /// Why it cannot be used, if it cannot.
    disk: Result<Disk, String>,
}

pub(super) struct CacheFile {
    /// Holds the lock.
    _disk: Disk,
    pub file: File,
    pub label: CacheLabel,
    /// The file had content, but no valid label.
    pub was_damaged: bool,
}

impl CacheDirectory {
    /// Fails only if the size could work on no disk. A disk that is missing, full, failing or hanging does not keep the node from starting.
    pub async fn open(platform: &Platform, config: CacheConfig) -> Result<CacheDirectory, String> {
        let wanted = format_size(config.size);
        if config.size < SIZE_MIN {
            return Err(format!("--cache-size is {wanted}, but a cache needs at least {}", format_size(SIZE_MIN)));
        }
        let disk = match platform.clock().timeout(START_PATIENCE, lock_and_measure(platform, &config)).await {
            Ok(Ok((disk, free))) if free >= config.size => Ok(disk),
            Ok(Ok((_, free))) => {
                let dir = config.dir.display();
                Err(format!("--cache-size is {wanted}, but only {} are free in {dir}", format_size(free)))
            }
            Ok(Err(error)) => Err(format!("--cache-dir: {}", describe(&error))),
            Err(_) => Err(format!("{} does not answer", config.dir.display())),
        };
        Ok(CacheDirectory { config, disk })
    }

    /// Moves the directory, with its lock, to the reactor that calls the result.
    pub fn for_other_reactor(self) -> impl FnOnce(&Platform) -> CacheDirectory + Send + use<> {
        let CacheDirectory { config, disk } = self;
        let shared = disk.map(|disk| disk.share());
        move |platform| CacheDirectory { config, disk: shared.map(|disk| disk.open(platform)) }
    }

    /// A file of another size, or without a label, begins empty. One of another cluster is left as it is.
    pub(super) async fn open_file(&self, cluster: ClusterId) -> Result<CacheFile, String> {
        let failed = |error: DiskError| describe(&error);
        let disk = self.disk.clone()?;
        let file = disk.open(FILE_NAME, Open::CreateOrExisting).await.map_err(failed)?;
        let first = file.read_at(0, BLOCK).await.map_err(failed)?;
        let found = CacheLabel::decode(&first).filter(|label| label.open_region < u64::MAX / 2);
        let len = file.len().await.map_err(failed)?;
        let size = self.config.size;
        let label = match found {
            Some(label) if label.cluster != cluster => {
                return Err(format!("{} belongs to another cluster", disk.path().join(FILE_NAME).display()));
            }
            Some(label) if label.size == size && len == size => label,
            _ => {
                let label = CacheLabel { cluster, size, open_region: 0 };
                file.set_len(0).await.map_err(failed)?;
                file.set_len(size).await.map_err(failed)?;
                write_label(&file, label).await.map_err(failed)?;
                file.flush().await.map_err(failed)?;
                label
            }
        };
        Ok(CacheFile { _disk: disk, file, label, was_damaged: len > 0 && found.is_none_or(|found| found.size != len) })
    }
}

pub(super) async fn write_label(file: &File, label: CacheLabel) -> Result<(), DiskError> {
    let mut bytes = Buffer::copy_of(&label.encode());
    bytes.resize(BLOCK);
    file.write_at(0, vec![bytes.freeze()]).await
}

pub(super) fn describe(error: &DiskError) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// Also returns the room for the file, which includes what it takes already.
async fn lock_and_measure(platform: &Platform, config: &CacheConfig) -> Result<(Disk, u64), DiskError> {
    let disk = platform.open_disk(&config.dir)?;
    disk.try_lock()?;
    let own = match disk.open(FILE_NAME, Open::Existing).await {
        Err(DiskError::NotFound { .. }) => 0,
        file => file?.len().await?,
    };
    let free = disk.space()?.available.saturating_add(own);
    Ok((disk, free))
}
