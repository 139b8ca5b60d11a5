//! What leader, executors and monitors agree on about space: how much still fits, what compaction writes,
//! and where the stored bytes are.

use std::collections::BTreeMap;

use prost::Message;
use types::redundancy::Redundancy;

use crate::rows::{ChunkRow, SPACE_MIN};

/// A compaction that moves at least this many stripes writes stripes, and pads the last one.
const PADDED_STRIPES_MIN: u64 = 16;
/// A chunk with fewer bytes is neither compacted nor compressed, because there is hardly anything to win.
pub const REWRITTEN_LEN_MIN: u64 = 256 << 10;

/// The redundancy in which a compaction writes `len` live bytes of this chunk, if they are enough for stripes.
pub fn compaction_stripes(row: &ChunkRow, len: u64) -> Option<Redundancy> {
    let last = row.target_redundancy.and_then(|target| target.policy()).or(row.redundancy.policy())?;
    let stripe = row.cell_size.saturating_mul(last.needed() as u64);
    (matches!(last, Redundancy::Erasure { .. }) && len / PADDED_STRIPES_MIN >= stripe).then_some(last)
}

/// The bytes that a disk has for some purpose.
#[derive(Clone, Copy)]
pub struct DiskRoom<'a> {
    /// See [`crate::query::DiskEntry::place`].
    pub place: (u64, u64),
    pub domain: &'a str,
    /// Bytes of the file system, which its other directories report too.
    pub shared_bytes: u64,
    /// Bytes that are allocated to this directory.
    pub own_bytes: u64,
}

impl DiskRoom<'_> {
    /// The part of it for which chunks are still granted.
    pub fn for_grants(self) -> Self {
        let lacking = SPACE_MIN.saturating_sub(self.shared_bytes);
        let shared_bytes = self.shared_bytes.saturating_sub(SPACE_MIN);
        DiskRoom { shared_bytes, own_bytes: self.own_bytes.saturating_sub(lacking), ..self }
    }
}

/// The room of each disk, if the directories of a file system divide it equally.
pub fn shares(disks: &[DiskRoom<'_>]) -> Vec<u64> {
    let mut directories: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    disks.iter().for_each(|disk| *directories.entry(disk.place).or_default() += 1);
    disks.iter().map(|disk| disk.own_bytes.saturating_add(disk.shared_bytes / directories[&disk.place])).collect()
}

/// The room of each failure domain.
pub fn by_domain<'a>(disks: &[DiskRoom<'a>]) -> BTreeMap<&'a str, u64> {
    let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
    for (disk, share) in disks.iter().zip(shares(disks)) {
        let sum = domains.entry(disk.domain).or_default();
        *sum = sum.saturating_add(share);
    }
    domains
}

/// The logical bytes that fit on these disks. Placement spreads a chunk over zones, racks and machines wherever there are enough of
/// them, so each such level is a bound. More may fit once too few of a level's groups have room, with less safety.
pub fn fillable_on(disks: &[DiskRoom<'_>], policy: Redundancy) -> u64 {
    let domains = by_domain(disks);
    let depth = domains.keys().map(|domain| domain.matches('/').count()).max().unwrap_or(0);
    let at_level = |level: usize| {
        let mut groups: BTreeMap<&str, u64> = BTreeMap::new();
        for (domain, room) in &domains {
            let end = domain.match_indices('/').nth(level).map_or(domain.len(), |(at, _)| at);
            let sum = groups.entry(&domain[..end]).or_default();
            *sum = sum.saturating_add(*room);
        }
        fillable(groups.into_values(), policy)
    };
    (0..=depth).map(at_level).filter(|bytes| *bytes > 0).min().unwrap_or(0)
}

/// The logical bytes that fit into failure domains with these `rooms`.
///
/// It follows placement: a chunk is spread over all domains that have room, as evenly as can be, and the shards that remain go to
/// the domains with the most room. When a domain is full the others go on, until one would hold more shards than may be lost.
pub fn fillable(rooms: impl IntoIterator<Item = u64>, policy: Redundancy) -> u64 {
    let shards = policy.shards() as u64;
    let mut rooms: Vec<u64> = rooms.into_iter().filter(|room| *room > 0).collect();
    let mut shard_bytes = 0u64;
    while rooms.len() * policy.parity().max(1) >= policy.shards() {
        let each = shards / rooms.len() as u64;
        let further = shards % rooms.len() as u64;
        // What the domains can give to the further shards above a `level`, while each shard grows by `len`.
        let give = |room: u64, len: u64, level: u64| (room - each * len).saturating_sub(level).min(len);
        let suffice = |len: u64, level: u64| {
            let given: u128 = rooms.iter().map(|room| u128::from(give(*room, len, level))).sum();
            given >= u128::from(further) * u128::from(len)
        };
        let len_max = rooms.iter().min().and_then(|least| least.checked_div(each)).unwrap_or(u64::MAX / shards);
        let len = largest(len_max, |len| suffice(len, 0));
        let level = largest(rooms.iter().copied().max().unwrap_or(0), |level| suffice(len, level));
        shard_bytes = shard_bytes.saturating_add(len);
        let count = rooms.len();
        rooms = rooms.iter().map(|room| room - each * len - give(*room, len, level)).collect();
        // Rounding leaves a few bytes in a domain that is full.
        rooms.retain(|room| *room > shards * count as u64);
        if rooms.len() == count {
            break;
        }
    }
    shard_bytes.saturating_mul(policy.needed() as u64)
}

/// The largest number up to `most` that `fits`. All smaller ones must fit too.
fn largest(most: u64, fits: impl Fn(u64) -> bool) -> u64 {
    let mut range = 0..=most;
    while range.start() < range.end() {
        let middle = range.end() - (range.end() - range.start()) / 2;
        range = if fits(middle) { middle..=*range.end() } else { *range.start()..=middle - 1 };
    }
    *range.start()
}

/// The size of some data at three stages.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DataSize {
    /// As it was written.
    #[prost(uint64, tag = "1")]
    pub logical: u64,
    /// After compression.
    #[prost(uint64, tag = "2")]
    pub stored: u64,
    /// With its redundancy.
    #[prost(uint64, tag = "3")]
    pub raw: u64,
}

impl DataSize {
    /// The size of a sealed chunk. Of an open one, it is the part that is committed.
    pub fn of(row: &ChunkRow) -> DataSize {
        let logical = row.logical_len().max(row.committed_len);
        let stored = row.frames.map_or(logical, |frames| frames.stored_len);
        DataSize { logical, stored, raw: row.shard_len().saturating_mul(row.shards.len() as u64) }
    }

    /// The part that holds so many of its logical bytes, at most all of it.
    pub fn part(self, logical: u64) -> DataSize {
        let logical = logical.min(self.logical);
        let scale = |bytes: u64| (u128::from(bytes) * u128::from(logical) / u128::from(self.logical.max(1))) as u64;
        DataSize { logical, stored: scale(self.stored), raw: scale(self.raw) }
    }

    pub fn plus(self, other: DataSize) -> DataSize {
        self.combined(other, u64::saturating_add)
    }

    pub fn minus(self, other: DataSize) -> DataSize {
        self.combined(other, u64::saturating_sub)
    }

    fn combined(self, other: DataSize, combine: fn(u64, u64) -> u64) -> DataSize {
        DataSize {
            logical: combine(self.logical, other.logical),
            stored: combine(self.stored, other.stored),
            raw: combine(self.raw, other.raw),
        }
    }
}

/// What the chunks hold. Sizes without a type are raw bytes, unless they say otherwise.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SpaceView {
    #[prost(message, required, tag = "1")]
    pub live: DataSize,
    /// The part of `live` in chunks that are still open.
    #[prost(uint64, tag = "2")]
    pub live_in_open_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub snapshot_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub trash_bytes: u64,
    /// Bytes of sealed chunks that nothing refers to.
    #[prost(uint64, tag = "5")]
    pub dead_bytes: u64,
    /// The dead bytes that `bixi reclaim` would compact away.
    #[prost(uint64, tag = "6")]
    pub reclaimable_bytes: u64,
    /// By how much the compressed chunks would be larger without compression.
    #[prost(uint64, tag = "7")]
    pub saved_bytes: u64,
    /// The logical bytes of sealed chunks that compression has not tried yet.
    #[prost(uint64, tag = "8")]
    pub untried_bytes: u64,
    /// The first few processes with a session that cannot read compressed chunks.
    #[prost(string, repeated, tag = "9")]
    pub older_programs: Vec<String>,
}

/// What a node has measured of a store's directory and its file system.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DirectorySpace {
    /// This field and the next two are the columns of `df`.
    #[prost(uint64, tag = "1")]
    pub total_bytes: u64,
    #[prost(uint64, tag = "2")]
    pub occupied_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub available_bytes: u64,
    /// What the data files take.
    #[prost(uint64, tag = "4")]
    pub data_bytes: u64,
    /// The part of that in free slots.
    #[prost(uint64, tag = "5")]
    pub free_slot_bytes: u64,
    /// The part of that in shards which are not sealed.
    #[prost(uint64, tag = "6")]
    pub open_bytes: u64,
    /// What the file of the reserve takes.
    #[prost(uint64, tag = "7")]
    pub reserve_file_bytes: u64,
    /// The whole reserve, which new data leaves free.
    #[prost(uint64, tag = "8")]
    pub reserve_bytes: u64,
    /// What all other files of the directory take.
    #[prost(uint64, tag = "9")]
    pub metadata_bytes: u64,
}

/// Starts to free all that can be freed, or asks how far that is. It goes on for as long as it is asked about.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskReclaim {
    /// A random number that names this run.
    #[prost(uint64, tag = "1")]
    pub id: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReclaimView {
    #[prost(bool, tag = "1")]
    pub is_done: bool,
    /// The chunks that are still to be rewritten. Any that are left when it is done have failed.
    #[prost(uint64, tag = "2")]
    pub chunks_left: u64,
    /// The raw bytes that their jobs write.
    #[prost(uint64, tag = "3")]
    pub bytes_left: u64,
    /// Further chunks, whose live bytes fit nowhere.
    #[prost(uint64, tag = "4")]
    pub chunks_without_room: u64,
    /// By how many raw bytes the chunks that existed at the start, and their copies, have shrunk.
    #[prost(uint64, tag = "5")]
    pub freed_bytes: u64,
}

/// Asks whether the owner of a volume may now copy the live bytes out of a chunk. If so, their room is promised to it for a while.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AskToCompact {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    /// 0 says that the copying has ended.
    #[prost(uint64, tag = "2")]
    pub live_bytes: u64,
    /// The owner sends [`NoteExpanded`]. Older programs do not.
    #[prost(bool, tag = "3")]
    pub notes_expansion: bool,
}

/// The owner of a volume has copied bytes of a compressed chunk into this one. See [`ChunkRow::is_expanded`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NoteExpanded {
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
}

#[cfg(test)]
mod tests {
    use super::{DataSize, DiskRoom, Redundancy, by_domain, fillable};

    const EC: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };
    const GB: u64 = 1_000_000_000;

    fn in_gb(rooms: &[u64], policy: Redundancy) -> u64 {
        (fillable(rooms.iter().map(|room| room * GB), policy) + GB / 2) / GB
    }

    #[test]
    fn equal_domains_are_filled_whole() {
        assert_eq!([3, 4, 6, 7, 50].map(|count| in_gb(&vec![60; count], EC)), [120, 160, 240, 280, 2000]);
        assert_eq!([1, 2].map(|count| in_gb(&vec![60; count], EC)), [0, 0]);
        assert_eq!([in_gb(&[7], Redundancy::Copies(1)), in_gb(&[], Redundancy::Copies(1))], [7, 0]);
    }

    #[test]
    fn a_large_domain_takes_one_shard_of_each_chunk_while_the_others_have_room() {
        assert_eq!(in_gb(&[100, 100, 100, 900], Redundancy::Copies(3)), 150);
        assert_eq!(in_gb(&[100, 900], Redundancy::Copies(2)), 100);
        // When the small domain is full, the other two share three copies.
        assert_eq!(in_gb(&[100, 400, 400], Redundancy::Copies(3)), 300);
        assert_eq!(in_gb(&[100, 400, 400], EC), 200);
        assert!(fillable([u64::MAX; 9], EC) > 0);
    }

    #[test]
    fn directories_of_one_file_system_count_its_room_once() {
        let disk = |place, domain| DiskRoom { place: (place, 0), domain, shared_bytes: 90, own_bytes: 1 };
        let rooms = by_domain(&[disk(1, "a"), disk(1, "a"), disk(1, "b"), disk(2, "b")]);
        assert_eq!(Vec::from_iter(rooms), [("a", 62), ("b", 122)]);
    }

    #[test]
    fn a_part_keeps_the_ratios_and_is_never_more_than_the_whole() {
        let whole = DataSize { logical: 100, stored: 40, raw: 60 };
        assert_eq!([whole.part(25), whole.part(900)], [DataSize { logical: 25, stored: 10, raw: 15 }, whole]);
        assert_eq!(DataSize::default().part(9), DataSize::default());
    }
}
