//! Backups that are whole, torn and damaged.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use platform::disk::Disk;
use platform::fault::DiskFault;
use platform::sim::{SimOptions, Simulation};
use proto::backup::{BackupLabel, BackupPage, BackupSnapshot, LogBatch};

use super::BackupError;
use super::directory::{BackupDirectory, hash_after};
use super::selection::Selection;
use crate::store::page::push_row;

const SNAPSHOT: &str = "snapshot-000000000000000a";
const FIRST_ENTRIES: &str = "entries-0000000000000008";
const LAST_ENTRIES: &str = "entries-000000000000000e";
const HOST: &str = "host";
const FRAME: usize = 4096;

/// A snapshot at 10 of two pages, and two files of three batches with two entries each, up to 20.
fn with_backup(story: impl AsyncFnOnce(Disk, BackupDirectory) + 'static) {
    with_backup_in(&Simulation::new(1, SimOptions::default()), story);
}

fn with_backup_in(simulation: &Simulation, story: impl AsyncFnOnce(Disk, BackupDirectory) + 'static) {
    let disk = simulation.node(HOST).open_disk(Path::new("/backup")).expect("a disk");
    let run = async move {
        let label = BackupLabel { cluster: 1, incarnation: 0, backup: 7 };
        let backup = BackupDirectory::create(&disk, label).await.expect("a label");
        assert!(backup.check().await.expect("nothing to read").is_none());
        write_snapshot(&backup, 10).await;
        for first in [8, 14] {
            let mut file = backup.begin_entries(first).await.expect("a file");
            for after_index in (first..first + 6).step_by(2) {
                let batch = LogBatch { after_index, last_index: after_index + 2, last_term: 1, commands: Vec::new() };
                file.append(&batch).await.expect("written");
            }
        }
        story(disk, backup).await;
    };
    simulation.run(run, Duration::from_secs(60)).expect("the story ends");
}

async fn write_snapshot(backup: &BackupDirectory, index: u64) {
    let mut file = backup.begin_snapshot().await.expect("a file");
    let mut hash = 0;
    file.append(&BackupSnapshot { index, term: 1, ..BackupSnapshot::default() }).await.expect("written");
    for key in [b"a", b"b"] {
        let mut rows = Vec::new();
        push_row(&mut rows, key, b"value");
        let rows = Bytes::from(rows);
        hash = hash_after(hash, &rows).expect("a page");
        file.append(&BackupPage { rows, hash, is_last: key == b"b" }).await.expect("written");
    }
    backup.finish_snapshot(file, index).await.expect("finished");
}

async fn change(disk: &Disk, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = disk.read_file(name).await.expect("read").expect("there");
    change(&mut bytes);
    disk.write_file(name, &bytes).await.expect("written");
}

/// The last index, and whether damage ends the backup there.
async fn end_of(backup: &BackupDirectory) -> (u64, bool) {
    let contents = backup.check().await.expect("a sound snapshot").expect("a snapshot");
    (contents.reach.position.index, contents.damage.is_some())
}

#[test]
fn a_torn_last_batch_ends_the_backup_and_an_earlier_one_is_damage() {
    with_backup(async |disk, backup| {
        assert_eq!(end_of(&backup).await, (20, false));
        change(&disk, LAST_ENTRIES, |bytes| bytes[2 * FRAME + 25] ^= 1).await;
        assert_eq!(end_of(&backup).await, (18, false));
        change(&disk, LAST_ENTRIES, |bytes| bytes[25] ^= 1).await;
        assert_eq!(end_of(&backup).await, (14, true));
        change(&disk, FIRST_ENTRIES, |bytes| bytes.truncate(2 * FRAME)).await;
        assert_eq!(end_of(&backup).await, (12, true));
        disk.remove(FIRST_ENTRIES).await.expect("removed");
        assert_eq!(end_of(&backup).await, (10, true));
    });
}

#[test]
fn a_snapshot_that_is_changed_cut_or_lacks_a_page_is_refused() {
    let changes: [fn(&mut Vec<u8>); 3] = [
        |bytes| bytes[FRAME + 30] ^= 1,
        |bytes| bytes.truncate(2 * FRAME),
        |bytes| drop(bytes.drain(FRAME..2 * FRAME)),
    ];
    for one in changes {
        with_backup(async move |disk, backup| {
            change(&disk, SNAPSHOT, one).await;
            assert!(matches!(backup.check().await, Err(BackupError::Damaged { .. })));
        });
    }
}

#[test]
fn a_new_snapshot_removes_only_what_it_holds() {
    with_backup(async |disk, backup| {
        write_snapshot(&backup, 15).await;
        assert_eq!(disk.list().await.expect("listed"), [LAST_ENTRIES, "label", "snapshot-000000000000000f"]);
        assert_eq!(end_of(&backup).await, (20, false));
    });
}

#[test]
fn a_selection_ends_just_before_its_index_also_within_a_batch() {
    with_backup(async |_, backup| {
        for index in 1..24 {
            let (selection, _) = Selection::of_backup(&backup, Some(index)).await.expect("read").expect("a snapshot");
            assert_eq!(selection.kept.position.index, (index - 1).clamp(10, 20));
            assert_eq!((selection.stored_index, selection.end.position.index), (10, 20));
            assert_eq!(selection.reaches_the_stop(), index <= 21);
        }
    });
}

#[test]
fn an_unreadable_sector_is_damage_like_any_other() {
    for (file, frame, end) in
        [(LAST_ENTRIES, 2, Some((18, false))), (LAST_ENTRIES, 1, Some((16, true))), (SNAPSHOT, 1, None)]
    {
        let simulation = Simulation::new(1, SimOptions::default());
        let faults = simulation.clone();
        with_backup_in(&simulation, async move |_, backup| {
            let offset = (frame * FRAME) as u64;
            faults.disk_fault(HOST, "/backup", DiskFault::BadSector { file: file.into(), offset });
            match end {
                Some(end) => assert_eq!(end_of(&backup).await, end),
                None => assert!(backup.check().await.is_err_and(|error| error.to_string().contains("at byte 4096"))),
            }
        });
    }
}
