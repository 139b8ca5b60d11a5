//! `bixi-state`: writes the state store as a replica does, and checks what a power cut has left of it.
//!
//! ```text
//! bixi-state write DIR SEED BATCHES   prints `flushed N` once batches 1 to N are durable
//! bixi-state check DIR SEED           prints `holds N`; ends with 1 unless what is there is exactly batches 1 to N
//! ```
//!
//! Every batch is derived from the seed and its number, and stores that number, like a replica's applied index. So the
//! check knows which batches must be there, and that no other is there in part.

#![allow(clippy::disallowed_methods, reason = "a program of the tests: it has arguments and standard output")]

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use metaserver::store::rocks::RocksStore;
use metaserver::store::{Batch, DiskStore, StoreFault};
use types::checksum::crc64;

/// The row that every batch writes.
const NUMBER: &[u8] = b"number";
/// Number of distinct keys; small, so that batches overwrite each other.
const KEYS: u64 = 500;
const ROWS_MAX: u64 = 20;
/// One value in so many fills a good part of a memtable, so that RocksDB flushes on its own.
const LARGE_EVERY: u64 = 200;
const LARGE: usize = 1 << 20;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The `number`th pseudo-random value of a batch.
fn draw(seed: u64, batch: u64, number: u64) -> u64 {
    let words = [seed, batch, number].map(u64::to_le_bytes);
    crc64(words.as_flattened())
}

fn batch(seed: u64, number: u64) -> Batch {
    let mut rows: Batch = vec![(NUMBER.to_vec(), Some(number.to_le_bytes().to_vec()))];
    for row in 0..1 + draw(seed, number, 0) % ROWS_MAX {
        let [key, what] = [1, 2].map(|part| draw(seed, number, row * 2 + part));
        let value = || {
            let len = if what % LARGE_EVERY == 1 { LARGE } else { (what % 300) as usize };
            number.to_le_bytes().into_iter().chain(what.to_le_bytes()).cycle().take(len).collect()
        };
        rows.push((format!("key-{}", key % KEYS).into_bytes(), (what % 5 > 0).then(value)));
    }
    rows
}

fn apply(rows: &mut Rows, batch: Batch) {
    for (key, value) in batch {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
}

fn write(dir: &Path, seed: u64, batches: u64) -> Result<(), StoreFault> {
    let store = RocksStore::open(dir)?;
    let mut rows = Rows::new();
    for number in 1..=batches {
        let batch = batch(seed, number);
        store.write(&batch)?;
        apply(&mut rows, batch);
        match draw(seed, number, u64::MAX) % 100 {
            // As when a snapshot is installed.
            0 => store.replace(&[rows.clone().into_iter().collect()])?,
            1..=5 => store.flusher()()?,
            _ => continue,
        }
        say(&format!("flushed {number}"))?;
    }
    Ok(())
}

fn check(dir: &Path, seed: u64) -> Result<(), StoreFault> {
    let store = RocksStore::open(dir)?;
    let mut found = Rows::new();
    store.scan(&[], None, &mut |key, value| {
        found.insert(key.to_vec(), value.to_vec());
        true
    })?;
    let number = found.get(NUMBER).and_then(|value| value.as_slice().try_into().ok()).map_or(0, u64::from_le_bytes);
    let mut rows = Rows::new();
    (1..=number).for_each(|number| apply(&mut rows, batch(seed, number)));
    if rows != found {
        let differs = rows.iter().find(|(key, value)| found.get(*key) != Some(value)).map(|(key, _)| key);
        let differs = differs.or_else(|| found.keys().find(|key| !rows.contains_key(*key)));
        let key = String::from_utf8_lossy(differs.map_or(&[], Vec::as_slice)).into_owned();
        return Err(StoreFault(format!(
            "it says that it holds batches 1 to {number}, but {key} is not as they leave it"
        )));
    }
    say(&format!("holds {number}"))
}

fn say(text: &str) -> Result<(), StoreFault> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).map_err(|error| StoreFault(error.to_string()))
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let number = |text: &str| text.parse::<u64>().map_err(|error| StoreFault(format!("{text}: {error}")));
    let done = match words[..] {
        ["write", dir, seed, batches] => number(seed).and_then(|seed| write(Path::new(dir), seed, number(batches)?)),
        ["check", dir, seed] => number(seed).and_then(|seed| check(Path::new(dir), seed)),
        _ => {
            eprintln!("usage: bixi-state write DIR SEED BATCHES | check DIR SEED");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(fault) => {
            eprintln!("bixi-state: {fault}");
            ExitCode::FAILURE
        }
    }
}
