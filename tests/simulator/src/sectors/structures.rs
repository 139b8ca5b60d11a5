//! Finds the sectors of a stored structure in a stopped machine's directory, and damages one.

use std::collections::BTreeMap;

use platform::buffer::BLOCK;
use platform::fault::DiskFault;
use platform::sim::Simulation;
use proto::disk::record::{HEADER_LEN, payload_start, record_len};

use super::case::{Case, Harm, Place, SMALL_FILES, Structure};
use crate::damage::log_blocks;
use crate::draw::Draw;

const DATA: &str = "data";
const RECORD_MAGIC: &[u8] = b"BXR1";
const VOLUME_MAGIC: &[u8] = b"BXVJ";
const CHANGES_KIND: u8 = 1;
const INDEX_KIND: u8 = 3;
/// Files that hold nothing, or that a start never reads. The last stands for RocksDB, which `test_damaged_replicas.py` damages.
const IDLE_FILES: [&str; 6] = ["lock", "reserve", "ahead", "founding", ".", "state-current"];

/// What was damaged.
#[derive(Clone, Debug)]
pub(super) struct Hit {
    pub fault: DiskFault,
    /// The payload of the shard record to which the sector belongs.
    pub record_bytes: u64,
    /// No later record vouches for that record, or for that block of the Raft log.
    pub is_at_end: bool,
}

pub(super) struct Directory<'a> {
    pub simulation: &'a Simulation,
    pub machine: &'a str,
    pub path: &'a str,
}

/// A file, and the number of a block in it.
type Sector = (String, u64);

#[derive(Clone)]
struct Record {
    block: u64,
    placement: u64,
    /// Orders the records of a shard, together with `block`.
    slot_index: u32,
    payload: Vec<u8>,
}

impl Record {
    fn blocks(&self) -> std::ops::Range<u64> {
        self.block..self.block + (record_len(self.payload.len()) / BLOCK) as u64
    }
}

impl Directory<'_> {
    /// `None` if the directory has no such sector.
    pub(super) fn choose(&self, case: &Case, draw: &Draw) -> Option<Hit> {
        let shards = self.shards();
        let sectors = self.sectors_of(case.structure, &shards, draw);
        let (file, last) = sectors.last()?.clone();
        let end_of = |block| shards.iter().flatten().find(|one| one.block == block).map(|one| one.blocks().end);
        let (file, block) = match case.place {
            Place::First => sectors[0].clone(),
            Place::Last => (file, last),
            Place::Random => draw.pick(&sectors).clone(),
            Place::BehindEnd => (file.clone(), end_of(last).filter(|_| file == DATA).unwrap_or(last + 1)),
        };
        let content = self.content(&file);
        let sector = content.chunks(BLOCK).nth(block as usize)?;
        let owner = shards.iter().filter(|_| file == DATA).find_map(|shard| {
            let index = shard.iter().position(|record| record.blocks().contains(&block))?;
            Some((&shard[index], index + 1 == shard.len()))
        });
        let is_log_end = case.structure == Structure::RaftLog && sectors.last() == Some(&(file.clone(), block));
        let offset = block * BLOCK as u64;
        let fault = match case.harm {
            Harm::Unreadable => DiskFault::BadSector { file, offset },
            Harm::Zeros => DiskFault::ZeroSector { file, offset },
            Harm::FlippedBit => {
                let used = sector.iter().rposition(|byte| *byte != 0).map_or(sector.len(), |last| last + 1);
                DiskFault::RotBit { file, offset: offset + draw.below(used as u64), bit: draw.below(8) as u8 }
            }
            Harm::OtherSector => {
                let differs = |other: &[u8]| other != sector && other.iter().any(|byte| *byte != 0);
                let others = Vec::from_iter((0..).zip(content.chunks(BLOCK)).filter(|(_, other)| differs(other)));
                // A sector of the same kind is the hardest to tell from the right one.
                let alike =
                    Vec::from_iter(others.iter().copied().filter(|(_, other)| other.get(..4) == sector.get(..4)));
                let choices = if alike.is_empty() || draw.chance(0.3) { others } else { alike };
                let (from, _): (u64, _) = *choices.get(draw.below(choices.len().max(1) as u64) as usize)?;
                DiskFault::Misdirect { file, from: from * BLOCK as u64, to: offset }
            }
        };
        let record_bytes = owner.map_or(0, |(record, _)| record.payload.len() as u64);
        Some(Hit { fault, record_bytes, is_at_end: is_log_end || owner.is_some_and(|(_, is_last)| is_last) })
    }

    /// The files that belong to no [`Structure`]. A new kind of file must be added there.
    pub(super) fn unknown_files(&self) -> Vec<String> {
        let prefixes =
            [DATA, "journal-", "checkpoint-", "log-", "copy-of-"].into_iter().chain(IDLE_FILES).chain(SMALL_FILES);
        self.files().filter(|file| !prefixes.clone().any(|prefix| file.starts_with(prefix))).collect()
    }

    fn sectors_of(&self, structure: Structure, shards: &[Vec<Record>], draw: &Draw) -> Vec<Sector> {
        let is_volume = |shard: &&Vec<Record>| shard.iter().any(|record| record.payload.starts_with(VOLUME_MAGIC));
        let has_data = |shard: &&Vec<Record>| shard.iter().any(|record| !record.payload.is_empty());
        let of_blobs = Vec::from_iter(shards.iter().filter(has_data).filter(|shard| !is_volume(shard)));
        let blob = of_blobs.get(draw.below(of_blobs.len().max(1) as u64) as usize).into_iter().copied().flatten();
        let is_index = |one: &&Record| one.payload.starts_with(VOLUME_MAGIC) && one.payload.get(4) == Some(&INDEX_KIND);
        let has_changes = |shard: &&Vec<Record>| shard.iter().any(|one| one.payload.get(4) == Some(&CHANGES_KIND));
        let last_written = shards.iter().filter(is_volume).rfind(has_changes);
        let of_volume = Vec::from_iter(shards.iter().filter(is_volume));
        let any = of_volume.get(draw.below(of_volume.len().max(1) as u64) as usize).copied();
        let volume = if draw.chance(0.7) { last_written } else { any }.into_iter().flatten();
        let slot_heads = shards.iter().flat_map(|shard| shard.chunk_by(|one, next| one.slot_index == next.slot_index));
        let blocks: Vec<u64> = match structure {
            Structure::BlobShard => blob.flat_map(Record::blocks).collect(),
            Structure::BlobHeaders => blob.map(|record| record.block).collect(),
            Structure::VolumeShard => volume.flat_map(Record::blocks).collect(),
            Structure::VolumeHeaders => volume.map(|record| record.block).collect(),
            Structure::VolumeIndex => shards.iter().flatten().filter(is_index).flat_map(Record::blocks).collect(),
            Structure::SlotHeads => slot_heads.map(|records| records[0].block).collect(),
            Structure::StoreMark => vec![0],
            Structure::StoreJournal => return self.written_sectors("journal-"),
            Structure::StoreBase => return self.written_sectors("checkpoint-"),
            Structure::RaftLog => return log_blocks(self.simulation, self.machine, self.path),
            Structure::SmallFile(name) => {
                return self.files().filter(|file| file == name).map(|file| (file, 0)).collect();
            }
        };
        blocks.into_iter().map(|block| (DATA.to_owned(), block)).collect()
    }

    /// The records of each shard in the order in which they were written, and the shards likewise.
    fn shards(&self) -> Vec<Vec<Record>> {
        let data = self.content(DATA);
        let mut shards: BTreeMap<u64, Vec<Record>> = BTreeMap::new();
        for (block, header) in (0..).zip(data.chunks(BLOCK)).filter(|(_, bytes)| bytes.starts_with(RECORD_MAGIC)) {
            let field = |at: usize, len: usize| {
                header[..HEADER_LEN][at..at + len].iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
            };
            let len = field(40, 4) as usize;
            let start = block as usize * BLOCK + payload_start(len);
            let payload = data.get(start..start + len).unwrap_or_default().to_vec();
            let record = Record { block, placement: field(16, 8), slot_index: field(64, 4) as u32, payload };
            shards.entry(record.placement).or_default().push(record);
        }
        shards.values_mut().for_each(|records| records.sort_by_key(|record| (record.slot_index, record.block)));
        shards.into_values().collect()
    }

    fn written_sectors(&self, prefix: &str) -> Vec<Sector> {
        let Some(file) = self.files().filter(|file| file.starts_with(prefix)).last() else { return Vec::new() };
        let len = self.content(&file).iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        (0..len.div_ceil(BLOCK) as u64).map(|block| (file.clone(), block)).collect()
    }

    fn files(&self) -> impl Iterator<Item = String> {
        self.simulation.disk_files(self.machine, self.path).into_iter().map(|(name, _)| name)
    }

    fn content(&self, file: &str) -> Vec<u8> {
        self.simulation.file_content(self.machine, self.path, file).unwrap_or_default()
    }
}
