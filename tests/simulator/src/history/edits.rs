//! Renames and appends on a few keys of one bucket. A rename changes two keys, so all keys together are one state.
//!
//! No two contents have the same size, so a size names a content, also in a listing. The size 0 stands for no object.

use std::collections::{BTreeMap, BTreeSet};

use platform::clock::Instant;

use super::linear::{self, Recorded, Verdict};

pub const KEYS: [&str; 3] = ["a", "d/b", "d/e/c"];
pub type Sizes = [u64; KEYS.len()];

/// Keys are given by their index in [`KEYS`]. A request that was refused has changed nothing, and is no part of the history.
#[derive(Clone, Copy, Debug)]
pub enum Edit {
    Put { key: usize, size: u64 },
    Append { key: usize, seen: u64, size: u64 },
    Rename { from: usize, to: usize, seen: u64, needs_free_key: bool },
    Read { key: usize, seen: u64 },
    List { seen: Sizes },
}

#[derive(Clone, Copy, Debug)]
pub struct RecordedEdit {
    pub edit: Edit,
    pub start: Instant,
    /// `None` while it has no answer.
    pub end: Option<Instant>,
}

#[derive(Default)]
pub struct EditHistory {
    /// A refusal empties its place.
    pub edits: Vec<Option<RecordedEdit>>,
    /// The CRC of each content that was sent, by its size.
    pub checksums: BTreeMap<u64, u64>,
}

impl Recorded for RecordedEdit {
    type Contents = Sizes;
    const IS_OF_REGISTER: bool = false;

    fn start(&self) -> Instant {
        self.start
    }

    fn end(&self) -> Option<Instant> {
        self.end
    }

    fn step(&self, mut sizes: Sizes) -> Option<Sizes> {
        match self.edit {
            Edit::Put { key, size } => sizes[key] = size,
            Edit::Append { key, seen, size } if sizes[key] == seen => sizes[key] = size,
            Edit::Rename { from, to, seen, needs_free_key }
                if sizes[from] == seen && !(needs_free_key && sizes[to] > 0) =>
            {
                sizes[to] = std::mem::take(&mut sizes[from]);
            }
            Edit::Read { key, seen } if sizes[key] == seen => {}
            Edit::List { seen } if sizes == seen => {}
            _ => return None,
        }
        Some(sizes)
    }
}

impl EditHistory {
    /// Fails unless an order is found that explains all answers.
    pub fn check(&self, steps_max: u64) -> Result<(), String> {
        let mut edits: Vec<RecordedEdit> = self.edits.iter().flatten().copied().collect();
        let seen = edits.iter().flat_map(|recorded| match recorded.edit {
            Edit::Read { seen, .. } => vec![seen],
            Edit::List { seen } => seen.to_vec(),
            _ => Vec::new(),
        });
        let seen: BTreeSet<u64> = seen.collect();
        // An unanswered write that no read has seen may have had no effect, so the search can leave it out.
        edits.retain(|recorded| match recorded.edit {
            Edit::Put { size, .. } | Edit::Append { size, .. } => recorded.end.is_some() || seen.contains(&size),
            _ => true,
        });
        match linear::check(&edits, steps_max) {
            Verdict::Linearizable => Ok(()),
            Verdict::Impossible(at) => Err(format!("no order explains {:?}", edits[at])),
            Verdict::TooHard => Err(format!("no order of {} requests was found in {steps_max} steps", edits.len())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Edit, EditHistory, Instant, RecordedEdit};

    /// The requests overlap, and follow a PUT of one byte to the first key.
    fn is_possible(racing: &[Edit]) -> bool {
        let at = |time, edit| Some(RecordedEdit { edit, start: Instant(time), end: Some(Instant(time + 1)) });
        let edits = racing.iter().map(|edit| at(5, *edit)).chain([at(0, Edit::Put { key: 0, size: 1 })]).collect();
        EditHistory { edits, ..EditHistory::default() }.check(1000).is_ok()
    }

    #[test]
    fn two_winners_of_one_offset_and_half_a_rename_are_impossible() {
        let append = |seen, size| Edit::Append { key: 0, seen, size };
        assert!(is_possible(&[append(2, 3), append(1, 2)]) && !is_possible(&[append(1, 3), append(1, 2)]));
        let rename = Edit::Rename { from: 0, to: 1, seen: 1, needs_free_key: true };
        let listings = [[1, 0, 0], [0, 1, 0], [1, 1, 0], [0, 0, 0]];
        assert_eq!(listings.map(|seen| is_possible(&[rename, Edit::List { seen }])), [true, true, false, false]);
    }
}
