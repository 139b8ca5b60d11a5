//! Splits stripes into data columns, computes their parity and verifies it.
//!
//! A faulty processor could produce wrong parity that goes unnoticed until a disk is lost. So a window of every append,
//! and every 64th append in full, is decoded again with the portable kernel. On a mismatch that kernel recomputes the
//! parity, and the event is counted and logged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use erasure::Coder;
use erasure::kernel::Kernel;
use platform::Platform;
use platform::buffer::Buffer;
use platform::injected::InjectedBug;
use types::redundancy::Redundancy;

use super::layout::gather;
use super::pieces::{joined, len_of};

/// Bytes of a column that are verified.
const WINDOW: usize = 4096;
/// One in this many appends is verified in full.
const WHOLE_EVERY: u64 = 64;

/// Computes parity. One for each process.
#[derive(Default)]
pub struct Parity {
    coders: RefCell<BTreeMap<(u8, u8), (Coder, Coder)>>,
    appends: Cell<u64>,
    wrong: Cell<u64>,
}

impl Parity {
    /// Splits `pieces` into the bytes of each shard, including parity, in order of shard index. Together they must be whole
    /// stripes of a policy with parity.
    pub fn columns(&self, platform: &Platform, policy: Redundancy, cell: usize, pieces: &[Bytes]) -> Vec<Bytes> {
        let Redundancy::Erasure { data: k, parity: m } = policy else {
            return vec![joined(pieces); policy.shards()];
        };
        let (coder, plain) = self.coders(k, m);
        let k = usize::from(k);
        let m = usize::from(m);
        let len = len_of(pieces) / k;
        let mut columns = Vec::from_iter((0..k + m).map(|_| Buffer::stale(len)));
        gather(cell, pieces, &mut columns[..k]);
        encode(&coder, k, &mut columns);
        let number = self.appends.get();
        self.appends.set(number + 1);
        if platform.errs() && number % 3 == 1 {
            columns[k..].iter_mut().flat_map(|column| column.iter_mut()).for_each(|byte| *byte ^= 1);
        }
        let window = if number.is_multiple_of(WHOLE_EVERY) || len <= WINDOW {
            0..len
        } else {
            let at = platform.random().below((len - WINDOW) as u64 + 1) as usize;
            at..at + WINDOW
        };
        if platform.injected(InjectedBug::ParityWrong) {
            columns[k][0] ^= 1;
        } else if !is_right(&plain, number, &columns, window) {
            self.wrong.set(self.wrong.get() + 1);
            tracing::error!("parity came out wrong: this machine's processor or memory cannot be trusted");
            encode(&plain, k, &mut columns);
        }
        columns.into_iter().map(Buffer::freeze).collect()
    }

    /// Returns the regular coder for a policy, and the portable coder, which uses no special CPU instructions.
    fn coders(&self, data: u8, parity: u8) -> (Coder, Coder) {
        let mut coders = self.coders.borrow_mut();
        let made = coders.entry((data, parity)).or_insert_with(|| {
            let k = usize::from(data);
            let m = usize::from(parity);
            match (Coder::new(k, m), Coder::with_kernel(k, m, Kernel::Portable)) {
                (Ok(coder), Ok(plain)) => (coder, plain),
                (Err(error), _) | (_, Err(error)) => {
                    unreachable!("a policy was parsed that cannot be coded: {error}")
                }
            }
        });
        made.clone()
    }

    pub fn coder(&self, data: u8, parity: u8) -> Coder {
        self.coders(data, parity).0
    }

    /// Appends whose parity came out wrong.
    pub fn wrong(&self) -> u64 {
        self.wrong.get()
    }
}

/// Computes the parity columns, those from `data` on.
fn encode(coder: &Coder, data: usize, columns: &mut [Buffer]) {
    let (sources, targets) = columns.split_at_mut(data);
    let sources: Vec<&[u8]> = sources.iter().map(|column| &column[..]).collect();
    let mut targets: Vec<&mut [u8]> = targets.iter_mut().map(|column| &mut column[..]).collect();
    if let Err(error) = coder.encode(&sources, &mut targets) {
        unreachable!("equal lengths were given: {error}");
    }
}

/// Reconstructs a window of one data column from the others and one parity column, and compares. The choice of columns
/// rotates with `number`.
fn is_right(plain: &Coder, number: u64, columns: &[Buffer], window: std::ops::Range<usize>) -> bool {
    let k = plain.data();
    let all = columns.len();
    let missing = (number % k as u64) as usize;
    // Rotate, so that every parity column gets checked.
    let turn = (number / k as u64) as usize;
    let parity = (0..all - k).map(|at| k + (at + turn) % (all - k)).take(1);
    let data = (0..k).filter(|at| *at != missing);
    let sources: Vec<(usize, &[u8])> =
        data.chain(parity).map(|at| (at, &columns[at][window.start..window.end])).collect();
    let mut back = vec![0; window.len()];
    match plain.reconstruct(&sources, &mut [(missing, &mut back[..])]) {
        Ok(()) => back[..] == columns[missing][window],
        Err(error) => unreachable!("enough columns of equal length were given: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Buffer, Coder, Kernel, encode, is_right};

    #[test]
    fn wrong_byte_in_any_column_is_seen_where_it_is_looked_at() {
        let k = 4;
        let m = 2;
        let len = 64;
        let plain = Coder::with_kernel(k, m, Kernel::Portable).expect("coder");
        let column = |at: usize| Buffer::copy_of(&(0..len).map(|byte| (byte * 7 + at * 31) as u8).collect::<Vec<u8>>());
        let mut columns: Vec<Buffer> = (0..k + m).map(column).collect();
        encode(&plain, k, &mut columns);
        for number in 0..8 {
            assert!(is_right(&plain, number, &columns, 0..len));
        }
        for at in k..k + m {
            columns[at][9] ^= 4;
            let seen = (0..8).filter(|number| !is_right(&plain, *number, &columns, 0..len)).count();
            assert_eq!(seen, 4, "each parity column is looked at every other time");
            assert!((0..8).all(|number| is_right(&plain, number, &columns, 10..len)), "nothing is wrong there");
            columns[at][9] ^= 4;
        }
    }
}
