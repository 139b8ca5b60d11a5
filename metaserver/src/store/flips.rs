//! Flips one bit in each byte of a small database in turn. The store must return the rows of some flush or report
//! damage; the replica itself detects a state older than its log. Also checks that flips go unnoticed only in the bytes
//! that docs/internals/formats.md lists.

#![allow(clippy::disallowed_methods, reason = "RocksDB's files are damaged behind its back")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::rocks::RocksStore;
use super::{DiskStore, StoreFault};

/// Bytes of a table's filter, and of the last records of the manifest, on which nothing depends.
const FILTER_MAX: usize = 100;
const TORN_MAX: usize = 8;
/// The test runs on several threads, because each opening of RocksDB takes milliseconds.
const THREADS: usize = 2;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

fn rows(dir: &Path) -> Result<Rows, StoreFault> {
    let store = RocksStore::open(dir)?;
    let mut rows = Rows::new();
    store.scan(&[], None, &mut |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        true
    })?;
    for (key, value) in &rows {
        assert_eq!(store.get(key)?.as_ref(), Some(value), "get and scan differ");
    }
    Ok(rows)
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("list") {
        let path = entry.expect("entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    for file in files(from) {
        let copy = to.join(file.strip_prefix(from).expect("below"));
        fs::create_dir_all(copy.parent().expect("parent")).expect("directory");
        fs::copy(&file, copy).expect("copy");
    }
}

#[test]
fn flipped_bits_of_the_state_are_noticed_or_give_the_rows_of_a_flush() {
    let base = std::env::temp_dir().join(format!("bixi-flips-{}", std::process::id()));
    let sound = base.join("sound");
    let mut states = vec![Rows::new()];
    {
        let store = RocksStore::open(&sound).expect("open");
        for flush in 1..=3u8 {
            let mut now = states.last().expect("state").clone();
            // The long values go into blob files.
            let len_of = |row| if row == 0 { 2000 } else { 40 };
            let batch: Vec<(Vec<u8>, Option<Vec<u8>>)> =
                (0..20u8).map(|row| (vec![row % 7, flush, row], Some(vec![flush ^ row; len_of(row)]))).collect();
            now.extend(batch.iter().map(|(key, value)| (key.clone(), value.clone().expect("a value"))));
            store.write(&batch).expect("write");
            store.flusher()().expect("flush");
            states.push(now);
        }
    }
    assert_eq!(rows(&sound).expect("sound").len(), 60);
    let mut flips = Vec::new();
    for file in files(&sound) {
        let name = file.strip_prefix(&sound).expect("below").to_string_lossy().into_owned();
        // Bixi never reads these files (docs/internals/formats.md).
        let is_unread = |start: &&str| file_name(&name).starts_with(*start);
        if !["LOG", "OPTIONS", "IDENTITY"].iter().any(is_unread) {
            let len = fs::metadata(&file).expect("length").len() as usize;
            flips.extend((0..len).map(|offset| (name.clone(), offset)));
        }
    }
    let found: Vec<Vec<FlipEffect>> = std::thread::scope(|scope| {
        let threads = flips.chunks(flips.len().div_ceil(THREADS)).enumerate().map(|(thread, flips)| {
            let sound = &sound;
            let tried = base.join(format!("tried-{thread}"));
            let states = &states;
            scope.spawn(move || flips.iter().map(|(name, offset)| flip(sound, &tried, name, *offset, states)).collect())
        });
        let threads: Vec<_> = threads.collect();
        threads.into_iter().map(|thread| thread.join().expect("a flip")).collect()
    });
    let found: Vec<FlipEffect> = found.into_iter().flatten().collect();
    let count = |what: FlipEffect| found.iter().filter(|effect| **effect == what).count();
    println!(
        "{} noticed, {} give an older state, {} change nothing",
        count(FlipEffect::Noticed),
        count(FlipEffect::Older),
        count(FlipEffect::Same)
    );
    let mut silent: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for ((name, offset), _) in flips.iter().zip(&found).filter(|(_, effect)| **effect == FlipEffect::Same) {
        silent.entry(name).or_default().push(*offset);
    }
    for (name, offsets) in silent {
        let first = offsets[0];
        let last = offsets[offsets.len() - 1];
        let is_listed = match name.ends_with(".sst") {
            true => last - first + 1 == offsets.len() && offsets.len() <= FILTER_MAX,
            // The unused flags in its header.
            false if name.ends_with(".blob") => offsets == [12],
            // They are written again.
            false if ["CURRENT", "state-current"].contains(&file_name(name)) => true,
            false => file_name(name).starts_with("MANIFEST") && offsets.len() <= TORN_MAX,
        };
        assert!(
            is_listed,
            "nothing depends on these bytes of {name}, and docs/internals/formats.md does not say so: {offsets:?}"
        );
    }
    fs::remove_dir_all(&base).expect("clean up");
}

/// The last part of a path.
fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FlipEffect {
    Noticed,
    Older,
    Same,
}

fn flip(sound: &Path, tried: &Path, name: &str, offset: usize, states: &[Rows]) -> FlipEffect {
    copy(sound, tried);
    let path = tried.join(name);
    let mut bytes = fs::read(&path).expect("read");
    bytes[offset] ^= 1 << (offset % 8);
    fs::write(&path, bytes).expect("write");
    match rows(tried) {
        Err(_) => FlipEffect::Noticed,
        Ok(rows) if Some(&rows) == states.last() => FlipEffect::Same,
        Ok(rows) => {
            assert!(states.contains(&rows), "byte {offset} of {name} gives rows that never were");
            FlipEffect::Older
        }
    }
}
