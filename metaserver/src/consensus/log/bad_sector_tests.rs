//! A sector that answers EIO is a damaged sector.

use std::path::Path;

use platform::buffer::BLOCK;
use platform::disk::Disk;
use platform::fault::DiskFault;
use platform::sim::Simulation;
use proto::disk::log_sector::FIRST_STAMPED;

use super::segments::name;
use super::tests::{config, story};
use super::{LogConfig, LogEntry, LogError, LogWriter, Recovered, Tail};

const ENTRIES: u64 = 6;

/// A log whose first segment has one entry in each block, and two blocks of zeros behind them.
struct Written<'a> {
    sim: &'a Simulation,
    segment: u64,
}

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry { index, term, kind: 0, data: vec![7; 100] }
}

impl Written<'_> {
    async fn new(sim: &Simulation, segment: u64) -> Written<'_> {
        sim.wipe_disk("n", "/d");
        let written = Written { sim, segment };
        let (mut log, _) = written.open().await.expect("open");
        for index in 1..=ENTRIES {
            log.append(None, None, &[entry(index, 1)]).await.expect("append");
        }
        log.file.write_durable_at(log.position, vec![platform::buffer::Buffer::zeros(2 * BLOCK)]).await.expect("zeros");
        written
    }

    fn disk(&self) -> Disk {
        self.sim.node("n").open_disk(Path::new("/d")).expect("disk")
    }

    async fn open(&self) -> Result<(LogWriter, Recovered), LogError> {
        LogWriter::open(self.disk(), LogConfig { first_segment: self.segment, ..config(1 << 20) }).await
    }

    fn spoil(&self, segment: u64, block: u64) {
        self.sim.disk_fault("n", "/d", DiskFault::BadSector { file: name(segment), offset: block * BLOCK as u64 });
    }
}

#[test]
fn unreadable_sector_is_rot_in_the_middle_and_costs_nothing_behind_the_end() {
    story(|sim| async move {
        for segment in [1, FIRST_STAMPED] {
            for block in 1..ENTRIES + 2 {
                let written = Written::new(&sim, segment).await;
                written.spoil(segment, block);
                match written.open().await {
                    Err(LogError::Rot { file, offset, .. }) => {
                        assert!(block < ENTRIES - 1 && file.ends_with(name(segment)) && offset == block * BLOCK as u64);
                    }
                    Err(error) => panic!("block {block}: {error}"),
                    Ok((_, found)) => {
                        assert!(block >= ENTRIES - 1 && found.entries.len() as u64 == block.min(ENTRIES));
                        assert_eq!(found.tail == Tail::Bad, block <= ENTRIES, "only there can a write have been");
                    }
                }
            }
        }
    });
}

#[test]
fn segment_of_one_unreadable_block_is_damage_unless_the_whole_disk_fails() {
    story(|sim| async move {
        let written = Written::new(&sim, 1).await;
        written.open().await.expect("open").0.append(None, None, &[entry(ENTRIES + 1, 1)]).await.expect("append");
        written.spoil(2, 0);
        let (_, found) = written.open().await.expect("open");
        assert_eq!((found.tail, found.entries.len() as u64), (Tail::Bad, ENTRIES));
        sim.disk_fault("n", "/d", DiskFault::ReadFails);
        assert!(matches!(written.open().await, Err(LogError::Disk(_))));
    });
}

#[test]
fn sector_that_was_given_up_is_overwritten_so_that_its_records_never_come_back() {
    story(|sim| async move {
        let written = Written::new(&sim, 1).await;
        written.spoil(1, ENTRIES - 1);
        let (mut log, _) = written.open().await.expect("open");
        log.overwrite_unreadable().await.expect("written");
        log.append(None, None, &[entry(ENTRIES, 2)]).await.expect("append");
        written.disk().read_file(&name(1)).await.expect("it can be read again");
        let (_, found) = written.open().await.expect("open");
        assert_eq!((found.tail, found.entries.last()), (Tail::Whole, Some(&entry(ENTRIES, 2))));
    });
}
