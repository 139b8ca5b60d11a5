//! Volumes: block devices stored in a journal of their own (Rosenblum and Ousterhout, "The Design and Implementation of
//! a Log-Structured File System", 1991).
//!
//! ```text
//! write -> record (changes merged while another is in flight) -> journal chunk, flushed -> index -> ack
//! read  -> index -> chunks
//! ```
//!
//! - [`error`], [`ids`], [`context`] and [`config`] hold the types that the other modules share.
//! - [`index`] maps bytes to chunks, a pure core.
//! - [`journal`] makes records and appends them; chunks are registered in the volume's row before the first byte goes
//!   there, so the next owner finds them.
//! - [`device`] takes client requests. [`writes`] carries changes through the [`write_queue`], so that acknowledgements
//!   and index follow the order of records.
//! - [`checkpoint`] writes the index into the journal and drops dead chunks; its state is the [`checkpointer`].
//! - [`compaction`] empties the mostly dead chunks that [`compaction_policy`] picks, by [`moves`].
//! - [`defrag`] puts scattered data in address order, for the pages in the [`defrag_queue`].
//! - [`restripe`] finds chunks that are overdue to become stripes.
//! - [`flatten`] makes a clone independent of its base snapshot.
//! - [`snapshots`] freezes the index at a moment and reads it later; [`mapped`] reads data through an index,
//!   following a [`read_plan`].
//! - [`encrypted`] encrypts writes, with the help of [`cipher`], [`range_locks`] and [`unresolved`].
//! - [`owned`] knows which volumes this process has attached.
//! - [`watch`] receives requests from other processes: snapshots, resizes, limits ([`qos`]).
//! - [`resize`] grows and shrinks a volume, whose size is in [`size_guard`].
//! - [`maintenance`] schedules checkpoints, compaction and flattening; [`idle`] does so for detached volumes.
//! - [`trash`] keeps deleted volumes for a while.
//! - [`unique`] counts what only one snapshot has.
//! - [`recover`] takes a volume over: raises its epoch, seals its chunks, loads the index and replays the journal
//!   ([`records`]).
//!
//! Invariants: everything acknowledged is durable, so a flush has nothing to do; a volume has one owner,
//! and an older one's appends are refused by sealed chunks, its chunks and checkpoints by its epoch.

mod admin;
mod checkpoint;
mod checkpointer;
mod cipher;
mod compaction;
mod compaction_policy;
mod config;
mod context;
mod convert;
mod counts;
mod defrag;
mod defrag_queue;
mod device;
mod encrypted;
mod error;
mod flatten;
mod idle;
mod ids;
pub mod index;
mod journal;
mod leaked;
mod maintenance;
mod mapped;
mod moves;
pub(crate) mod owned;
mod qos;
mod range_locks;
mod read_plan;
mod records;
mod recover;
mod resize;
mod restripe;
mod size_guard;
mod snapshots;
mod trash;
mod unique;
mod unresolved;
mod watch;
mod write_queue;
mod writes;

pub use admin::{chunks, clone, create, delete, delete_snapshot, flatten, list, named, rename, set_qos, snapshots};
pub use config::{CHUNK_LEN, MaintenanceConfig};
pub use context::VolumeContext;
pub use counts::Counts;
pub use device::Volume;
pub use error::VolumeError;
pub use idle::start_idle_maintenance;
pub use ids::{Ownership, SnapshotId};
pub use index::MappedRange;
pub use leaked::start_detach_retries;
pub use mapped::Change;
pub use owned::Owned;
pub use recover::AttachOptions;
pub use resize::resize;
pub use snapshots::{Snapshot, roll_back, take_snapshot};
pub use trash::{discard, discarded, has_trash, purge, restore};
pub use unique::unique;
