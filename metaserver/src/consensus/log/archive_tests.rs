//! Old entries are read back from single segments, archived or not, and never wrongly.

use std::path::Path;

use platform::fault::DiskFault;
use platform::sim::Simulation;

use super::segments::ReadError;
use super::tests::{config, story};
use super::{LogEntry, LogWriter, Recovered};

/// A segment of this size holds four writes of one block each.
const SEGMENT: u64 = 16 << 10;

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry { index, term, kind: 0, data: vec![index as u8, term as u8] }
}

async fn reopen(sim: &Simulation) -> (LogWriter, Recovered) {
    sim.crash("n");
    let disk = sim.node("n").open_disk(Path::new("/d")).expect("disk");
    LogWriter::open(disk, config(SEGMENT)).await.expect("open")
}

async fn append(log: &mut LogWriter, indexes: std::ops::Range<u64>, term: u64) {
    for index in indexes {
        log.append(None, None, &[entry(index, term)]).await.expect("append");
    }
}

async fn term_of(sim: &Simulation, log: &LogWriter, index: u64) -> Result<u64, ReadError> {
    let read = log.segments().read(&sim.platform(), index, 1..u64::MAX).await?;
    let data = &read.data[(index - read.first_index) as usize];
    assert_eq!(data[0], index as u8);
    Ok(data[1].into())
}

#[test]
fn start_reads_no_archived_segment_but_can_serve_from_it() {
    story(|sim| async move {
        let (mut log, _) = reopen(&sim).await;
        append(&mut log, 1..31, 1).await;
        log.segments().trim(&sim.platform(), 20, |last_index, _| last_index >= 6).await.expect("trim");
        let (log, found) = reopen(&sim).await;
        assert_eq!(found.entries.first().map(|first| first.index), Some(21));
        assert_eq!((log.segments().archived_count(), log.segments().first_index(30)), (4, Some(5)));
        for index in 5..31 {
            assert_eq!(term_of(&sim, &log, index).await.expect("read"), 1);
        }
        assert!(matches!(term_of(&sim, &log, 4).await, Err(ReadError::Trimmed)));
    });
}

#[test]
fn overwritten_entries_are_never_served() {
    story(|sim| async move {
        let (mut log, _) = reopen(&sim).await;
        append(&mut log, 1..7, 1).await;
        // These replace entries of an earlier segment, and of their own.
        append(&mut log, 4..6, 2).await;
        append(&mut log, 6..12, 2).await;
        for _ in 0..2 {
            for index in 1..12 {
                assert_eq!(term_of(&sim, &log, index).await.expect("read"), if index < 4 { 1 } else { 2 });
            }
            log.segments().trim(&sim.platform(), 11, |_, _| true).await.expect("trim");
            log = reopen(&sim).await.0;
        }
    });
}

#[test]
fn rot_in_the_record_that_replaced_an_entry_does_not_bring_the_old_one_back() {
    story(|sim| async move {
        let (mut log, _) = reopen(&sim).await;
        append(&mut log, 1..4, 1).await;
        append(&mut log, 3..6, 2).await;
        let rot = DiskFault::RotBit { file: "log-0000000000000001".into(), offset: 3 * 4096 + 80, bit: 0 };
        sim.disk_fault("n", "/d", rot);
        assert!(matches!(term_of(&sim, &log, 3).await, Err(ReadError::Damaged { end: 4, .. })));
    });
}

#[test]
fn voided_entries_stay_void_after_a_restart() {
    story(|sim| async move {
        let (mut log, _) = reopen(&sim).await;
        append(&mut log, 1..7, 1).await;
        let (mut log, _) = reopen(&sim).await;
        log.void_entries();
        append(&mut log, 7..9, 2).await;
        assert_eq!(log.segments().first_index(8), Some(7));
        assert_eq!(reopen(&sim).await.0.segments().first_index(8), Some(7));
    });
}

#[test]
fn archive_with_a_missing_segment_reaches_back_to_the_gap_only() {
    story(|sim| async move {
        let (mut log, _) = reopen(&sim).await;
        append(&mut log, 1..31, 1).await;
        log.segments().trim(&sim.platform(), 20, |_, _| true).await.expect("trim");
        let nothing = platform::sim::DiskImage::default();
        sim.restore_files("n", "/d", &nothing, |file| file.starts_with("log-0000000000000003"));
        assert_eq!(reopen(&sim).await.0.segments().first_index(30), Some(13));
    });
}
