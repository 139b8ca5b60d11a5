//! A segment in a reused file tells a torn write from damage, whichever sectors of the write have arrived.

use std::path::Path;

use platform::buffer::{BLOCK, Buffer};
use platform::disk::{Disk, Open};
use platform::sim::Simulation;
use proto::disk::log_sector::{PAYLOAD, SECTOR, is_stamped};

use super::read::read_file;
use super::segments::name;
use super::tests::{config, story};
use super::{LogEntry, LogWriter, Recovered, Tail};

const SEGMENT: u64 = 4 * BLOCK as u64;
/// The sectors that the records of the last write touch. They begin in the segment's second block.
const SECTORS: usize = 10;

fn entry(index: u64, len: usize, byte: u8) -> LogEntry {
    LogEntry { index, term: 1, kind: 0, data: vec![byte; len] }
}

fn disk(sim: &Simulation) -> Disk {
    sim.node("n").open_disk(Path::new("/d")).expect("disk")
}

/// The file of a reused segment around its second write.
struct Reused {
    name: String,
    before: Vec<u8>,
    after: Vec<u8>,
    /// The entry of the first write, and the two of the second.
    entries: Vec<LogEntry>,
}

impl Reused {
    async fn write(sim: &Simulation) -> Reused {
        let disk = disk(sim);
        let (mut log, _) = LogWriter::open(disk.clone(), config(SEGMENT)).await.expect("open");
        log.allow_stamps();
        for index in 1..=4 {
            // Each of the first three fills a segment, of which the first has no stamps.
            log.append(None, None, &[entry(index, if index < 4 { 15_000 } else { 10 }, 9)]).await.expect("append");
            log.segments().trim(&sim.node("other"), index, |_, _| false).await.expect("trim");
        }
        let name = name(log.number);
        let before = read_file(&disk, &name).await.expect("read");
        assert!(is_stamped(log.number) && before[2 * BLOCK] == 9, "the file was not filled with zeros");
        let entries = vec![entry(4, 10, 9), entry(5, 2 * PAYLOAD, 1), entry(6, 7 * PAYLOAD, 0)];
        log.append(None, None, &entries[1..]).await.expect("append");
        Reused { after: read_file(&disk, &name).await.expect("read"), name, before, entries }
    }

    async fn open_as(&self, sim: &Simulation, bytes: &[u8]) -> Recovered {
        sim.crash("n");
        sim.wipe_disk("n", "/d");
        let disk = disk(sim);
        let mut buffer = Buffer::with_capacity(bytes.len());
        buffer.resize(bytes.len());
        buffer.copy_from_slice(bytes);
        let file = disk.open(&self.name, Open::CreateNew).await.expect("create");
        file.write_at(0, vec![buffer.freeze()]).await.expect("write");
        let (_, found) = LogWriter::open(disk.clone(), config(SEGMENT)).await.expect("open");
        let (_, again) = LogWriter::open(disk, config(SEGMENT)).await.expect("open");
        assert!(again.entries == found.entries, "a start has cut off what it has accepted");
        found
    }
}

#[test]
fn any_subset_of_a_writes_sectors_leaves_a_prefix_and_no_damage() {
    story(|sim| async move {
        let reused = Reused::write(&sim).await;
        for arrived in 0..1_usize << SECTORS {
            let mut bytes = reused.before.clone();
            for start in (0..SECTORS).filter(|index| arrived >> index & 1 == 1).map(|index| BLOCK + index * SECTOR) {
                bytes[start..start + SECTOR].copy_from_slice(&reused.after[start..start + SECTOR]);
            }
            let found = reused.open_as(&sim, &bytes).await;
            assert!(found.tail != Tail::Bad && reused.entries.starts_with(&found.entries), "{arrived:b}");
            assert_eq!(found.entries.len().min(2), if arrived & 0b111 == 0b111 { 2 } else { 1 }, "{arrived:b}");
        }
    });
}

#[test]
fn damage_to_any_sector_of_a_whole_write_is_never_taken_for_a_torn_one() {
    story(|sim| async move {
        let reused = Reused::write(&sim).await;
        assert_eq!(reused.open_as(&sim, &reused.after).await.entries, reused.entries);
        let damages: [fn(&mut [u8]); 3] =
            [|sector| sector[3] ^= 4, |sector| sector.fill(0xa5), |sector| sector.rotate_right(8)];
        for start in (0..SECTORS).map(|index| BLOCK + index * SECTOR) {
            for damage in damages {
                let mut bytes = reused.after.clone();
                damage(&mut bytes[start..start + SECTOR]);
                assert_eq!(reused.open_as(&sim, &bytes).await.tail, Tail::Bad, "sector at {start}");
            }
        }
    });
}
