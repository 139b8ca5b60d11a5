//! Where a chunk's logical bytes are stored in its shards. Pure.
//!
//! Copies: shard byte = logical byte. Erasure with k data columns and cells of `cell` bytes: cell number `n` of the
//! chunk is in column `n % k` at row `n / k`; parity columns hold, row by row, the Reed-Solomon parity of the data
//! columns.

use std::ops::DerefMut;

/// A run of bytes in one data column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ColumnRun {
    /// Column, from 0.
    pub column: usize,
    /// First shard byte.
    pub start: u64,
    /// One past the last shard byte.
    pub end: u64,
}

/// For every data column the smallest run that covers `start..end` of the logical bytes.
pub fn column_runs(data: usize, cell: u64, start: u64, end: u64) -> Vec<ColumnRun> {
    let mut runs: Vec<ColumnRun> = Vec::new();
    let mut at = start;
    while at < end {
        let number = at / cell;
        let column = (number % data as u64) as usize;
        let row = number / data as u64;
        let inside = at % cell;
        let upto = end.min((number + 1) * cell);
        let from = row * cell + inside;
        let to = from + (upto - at);
        match runs.iter_mut().find(|run| run.column == column) {
            Some(run) => run.end = to,
            None => runs.push(ColumnRun { column, start: from, end: to }),
        }
        at = upto;
    }
    runs
}

/// The chunk's bytes that a run of a data column holds, cell by cell.
pub fn stored_ranges(data: usize, cell: u64, run: ColumnRun) -> impl Iterator<Item = std::ops::Range<u64>> {
    (run.start / cell..run.end.div_ceil(cell)).map(move |row| {
        let base = (row * data as u64 + run.column as u64) * cell;
        base + run.start.saturating_sub(row * cell)..base + cell.min(run.end - row * cell)
    })
}

/// Copies what `run` of a column holds of `start..end` into `out` (which begins at `start`).
pub fn scatter(data: usize, cell: u64, run: ColumnRun, bytes: &[u8], start: u64, end: u64, out: &mut [u8]) {
    assert_eq!(bytes.len() as u64, run.end - run.start, "run and bytes disagree");
    let mut at = run.start;
    while at < run.end {
        let row = at / cell;
        let logical = (row * data as u64 + run.column as u64) * cell + at % cell;
        let len = (cell - at % cell).min(run.end - at);
        let from = logical.max(start);
        let to = (logical + len).min(end);
        if from < to {
            let source = (at - run.start + (from - logical)) as usize;
            let target = (from - start) as usize;
            let count = (to - from) as usize;
            out[target..target + count].copy_from_slice(&bytes[source..source + count]);
        }
        at += len;
    }
}

/// Deals the logical bytes of whole stripes, which come in `pieces` of any length, out to the data columns.
pub fn gather(cell: usize, pieces: &[impl AsRef<[u8]>], columns: &mut [impl DerefMut<Target = [u8]>]) {
    let data = columns.len();
    let mut at = 0;
    for piece in pieces {
        let mut rest = piece.as_ref();
        while !rest.is_empty() {
            let (part, behind) = rest.split_at(rest.len().min(cell - at % cell));
            let number = at / cell;
            columns[number % data][number / data * cell + at % cell..][..part.len()].copy_from_slice(part);
            at += part.len();
            rest = behind;
        }
    }
    assert!(columns.iter().all(|column| column.len() * data == at), "whole stripes only");
}

#[cfg(test)]
mod tests {
    use super::{column_runs, gather, scatter};

    #[test]
    fn gathered_columns_scatter_back_for_every_range() {
        let data = 3usize;
        let cell = 8usize;
        let logical: Vec<u8> = (0..data * cell * 4).map(|at| at as u8).collect();
        let columns_of = |piece_len: usize| {
            let mut columns = vec![vec![0; cell * 4]; data];
            gather(cell, &Vec::from_iter(logical.chunks(piece_len)), &mut columns);
            columns
        };
        let columns = columns_of(logical.len());
        assert!((1..logical.len()).all(|piece_len| columns_of(piece_len) == columns));
        for start in 0..logical.len() {
            for end in start + 1..=logical.len() {
                let mut out = vec![0xee; end - start];
                for run in column_runs(data, cell as u64, start as u64, end as u64) {
                    let bytes = &columns[run.column][run.start as usize..run.end as usize];
                    scatter(data, cell as u64, run, bytes, start as u64, end as u64, &mut out);
                }
                assert_eq!(out, &logical[start..end], "{start}..{end}");
            }
        }
    }
}
