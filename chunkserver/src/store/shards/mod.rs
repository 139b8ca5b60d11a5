//! All shards of a store: the few that still change, in full, and the sealed ones in a compact form. No IO.
//!
//! Nothing here visits all sealed shards in one call; callers that need them all go by pages.

mod dense;
mod entries;
pub mod list_cache;
pub mod sealed;

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use proto::chunk::ShardState;
use types::ids::{ChunkId, PlacementId};

use self::dense::{DenseSet, Keyed};
use self::sealed::{ListLocation, SealedShard};
use super::shard::{Shard, ShardKey, state_of};

/// What happened to a shard that is no longer among the open ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Sealed(PlacementId),
    Deleted(PlacementId),
}

/// A read-only view of a shard, whether open or sealed.
#[derive(Clone, Copy)]
pub struct ShardView {
    pub key: ShardKey,
    pub state: ShardState,
}

#[derive(Default)]
pub struct Shards {
    /// Unsealed shards, and sealed ones that a request still works on.
    open: BTreeMap<PlacementId, Shard>,
    sealed: DenseSet<SealedShard>,
    by_chunk: DenseSet<(ChunkId, PlacementId)>,
    sealed_bytes: u64,
    /// The changes that no checkpoint includes yet, oldest first.
    changes: Vec<Change>,
    /// While a base is written: all changes since its beginning.
    changes_beside_base: Option<Vec<Change>>,
}

impl Shards {
    pub fn count(&self) -> usize {
        self.by_chunk.count()
    }

    pub fn durable_bytes(&self) -> u64 {
        self.sealed_bytes + self.open.values().map(Shard::durable_len).sum::<u64>()
    }

    pub fn view(&self, placement: PlacementId) -> Option<ShardView> {
        self.open(placement).map(view_of_open).or_else(|| self.sealed(placement).map(view_of_sealed))
    }

    pub fn open(&self, placement: PlacementId) -> Option<&Shard> {
        self.open.get(&placement)
    }

    pub fn open_mut(&mut self, placement: PlacementId) -> Option<&mut Shard> {
        self.open.get_mut(&placement)
    }

    pub fn sealed(&self, placement: PlacementId) -> Option<&SealedShard> {
        self.sealed.get(placement)
    }

    pub fn all_open(&self) -> impl Iterator<Item = &Shard> {
        self.open.values()
    }

    pub fn all_open_mut(&mut self) -> impl Iterator<Item = &mut Shard> {
        self.open.values_mut()
    }

    pub fn sealed_after(&self, after: PlacementId) -> impl Iterator<Item = &SealedShard> {
        self.sealed.starting_at(after).skip_while(move |shard| shard.key.placement == after)
    }

    /// Shards of both kinds above `after`, in order of placement.
    pub fn after(&self, after: PlacementId) -> impl Iterator<Item = ShardView> {
        let mut open = self.open.range((Excluded(after), Unbounded)).map(|(_, shard)| view_of_open(shard)).peekable();
        let mut sealed = self.sealed_after(after).map(view_of_sealed).peekable();
        std::iter::from_fn(move || {
            let next_sealed = sealed.peek().map(|shard| shard.key.placement);
            open.next_if(|shard| next_sealed.is_none_or(|other| shard.key.placement < other)).or_else(|| sealed.next())
        })
    }

    /// The shards of chunk `first` and above, in order of chunk, then placement.
    pub fn of_chunks_from(&self, first: ChunkId) -> impl Iterator<Item = ShardView> {
        let found = self.by_chunk.starting_at((first, PlacementId(0)));
        found.filter_map(|(_, placement)| self.view(*placement))
    }

    /// Adds a shard that no checkpoint has in this form, in place of any other of its placement.
    pub fn insert(&mut self, shard: Shard) {
        let placement = shard.placement;
        self.take_out(placement);
        self.by_chunk.insert((shard.chunk, placement));
        self.open.insert(placement, shard);
        self.pack_if_settled(placement);
    }

    /// Adds a sealed shard that a checkpoint has already, in place of any other of its placement.
    pub fn insert_sealed(&mut self, shard: SealedShard) {
        self.take_out(shard.key.placement);
        self.by_chunk.insert((shard.key.chunk, shard.key.placement));
        self.sealed_bytes = self.sealed_bytes.wrapping_add(shard.state().len);
        self.sealed.insert(shard);
    }

    /// Notes a deletion for the next checkpoint, also that of an unknown shard.
    pub fn delete(&mut self, placement: PlacementId) -> Option<Shard> {
        self.note(Change::Deleted(placement));
        self.take_out(placement)
    }

    /// Removes a shard without noting a change. A sealed one is returned without its records.
    pub fn take_out(&mut self, placement: PlacementId) -> Option<Shard> {
        let shard = self.open.remove(&placement).or_else(|| {
            let shard = self.sealed.remove(placement)?.unpack();
            self.sealed_bytes = self.sealed_bytes.wrapping_sub(shard.durable_len());
            Some(shard)
        })?;
        self.by_chunk.remove((shard.chunk, placement));
        Some(shard)
    }

    /// Moves a shard to the sealed ones if it will not change any more.
    pub fn pack_if_settled(&mut self, placement: PlacementId) {
        if let Some(shard) = self.open(placement).filter(|shard| shard.is_settled()) {
            self.insert_sealed(SealedShard::of(shard));
            self.note(Change::Sealed(placement));
        }
    }

    pub fn pack_all_settled(&mut self) {
        let settled = self.all_open().filter(|shard| shard.is_settled()).map(|shard| shard.placement);
        settled.collect::<Vec<_>>().into_iter().for_each(|placement| self.pack_if_settled(placement));
    }

    /// Nothing happens if the shard has been deleted.
    pub fn move_list(&mut self, placement: PlacementId, list: ListLocation) {
        if let Some(shard) = self.sealed.get_mut(placement) {
            shard.list = list;
        }
    }

    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Forgets the oldest `count` changes, once a checkpoint that includes them is durable.
    pub fn checkpointed(&mut self, count: usize) {
        self.changes = self.changes.split_off(count);
    }

    /// From now on changes are also kept for [`Shards::take_changes_beside_base`].
    pub fn begin_base(&mut self) {
        self.pack_all_settled();
        self.changes_beside_base = Some(Vec::new());
    }

    /// The changes since [`Shards::begin_base`] or the last call, which the base may or may not have.
    pub fn take_changes_beside_base(&mut self) -> Vec<Change> {
        self.changes_beside_base.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub fn finish_base(&mut self) {
        self.changes_beside_base = None;
    }

    fn note(&mut self, change: Change) {
        self.changes.push(change);
        if let Some(changes) = &mut self.changes_beside_base {
            changes.push(change);
        }
    }
}

impl Keyed for (ChunkId, PlacementId) {
    type Key = Self;

    fn key(&self) -> Self {
        *self
    }
}

impl Change {
    pub fn placement(self) -> PlacementId {
        match self {
            Change::Sealed(placement) | Change::Deleted(placement) => placement,
        }
    }
}

fn view_of_open(shard: &Shard) -> ShardView {
    ShardView { key: shard.key(), state: state_of(shard) }
}

fn view_of_sealed(shard: &SealedShard) -> ShardView {
    ShardView { key: shard.key, state: shard.state() }
}
