//! What other reactors know of a store, for heartbeats and metrics.

use std::path::PathBuf;
use std::time::Duration;

use platform::clock::Instant;
use platform::disk::Space;
use platform::disk::activity::Activity;
use platform::meter::Meter;
use proto::chunk::ScrubState;
use proto::plans::ReserveRoom;
use types::ids::{PlacementId, StoreId};

use super::Store;

/// How long a status counts as current. Statuses are requested every second, so an older one means that the store has
/// missed a request.
const CURRENT_FOR: Duration = Duration::from_secs(2);

/// A store at one moment. The meters are live.
#[derive(Clone)]
pub struct StoreStatus {
    pub id: StoreId,
    pub path: PathBuf,
    /// See [`Store::space`].
    pub space: Space,
    /// See [`Store::is_failed`].
    pub is_failed: bool,
    /// See [`Store::rot_found`].
    pub rot_found: u64,
    /// Shards with damage that wait for their repair.
    pub damaged_shards: u64,
    /// See [`Store::free_bytes`].
    pub free_bytes: u64,
    /// The part of `space.available` in free slots.
    pub free_slot_bytes: u64,
    /// The bytes that new data leaves free.
    pub reserve_bytes: u64,
    pub reserve_room: ReserveRoom,
    /// The bytes of the shards that are not sealed.
    pub open_bytes: u64,
    pub scrub: ScrubState,
    /// See [`Store::reads`].
    pub reads: Meter,
    /// See [`Store::appends`].
    pub appends: Meter,
    /// Its last few probes have failed.
    pub fails_probes: bool,
    pub activity: Activity,
    /// See [`Store::set_placement_mark`].
    pub placement_mark: Option<PlacementId>,
    taken: Instant,
}

impl StoreStatus {
    /// False if the store's reactor hangs. Heartbeats then leave its disk out, so that the leader sees it as silent.
    pub fn is_current(&self, now: Instant) -> bool {
        now.saturating_since(self.taken) < CURRENT_FOR
    }
}

impl Store {
    pub(crate) fn status(&self) -> StoreStatus {
        StoreStatus {
            id: self.id(),
            path: self.disk().path().to_owned(),
            space: self.space(),
            is_failed: self.is_failed(),
            rot_found: self.rot_found(),
            damaged_shards: self.damaged_count() as u64,
            free_bytes: self.free_bytes(),
            free_slot_bytes: self.free_slot_bytes(),
            reserve_bytes: self.reserve_bytes(),
            reserve_room: self.reserve_room(),
            open_bytes: self.0.state.borrow().shards.all_open().map(|shard| shard.durable_len()).sum(),
            scrub: self.scrub_state(),
            reads: self.reads().clone(),
            appends: self.appends().clone(),
            fails_probes: self.fails_probes(),
            activity: self.disk().activity().clone(),
            placement_mark: self.0.placement_mark.get(),
            taken: self.platform().clock().now(),
        }
    }
}
