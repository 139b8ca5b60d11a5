//! Fixed layouts of what lies on disks: the files of a chunkserver, the Raft log and its backup, the journal of a volume, and
//! the cache of cold data.

pub mod backup_frame;
pub mod checkpoint;
pub mod cold_cache;
pub mod identity;
pub mod journal;
pub mod log_record;
pub mod log_sector;
pub mod packed;
pub mod record;
pub mod store_files;
pub mod store_journal;
pub mod vote_state;
