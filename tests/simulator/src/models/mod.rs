//! Small models of the protocols whose rules are not obvious, searched exhaustively: every order of
//! events within small bounds. Each module holds the rule as it is and the plausible alternatives to it
//! that lose data, so that the search is seen to find what it looks for.
//!
//! Where the code has the decision as a plain function (`seal::length::decide`, `Redundancy::seal_is_safe`) the
//! model calls that one. Too large to be searched are [`index`], [`tree`] and [`versions`], which are run from seeds.

#[cfg(test)]
mod every_seal;
#[cfg(test)]
mod exactly_once;
pub mod index;
#[cfg(test)]
mod moves;
#[cfg(test)]
mod nfs_opens;
#[cfg(test)]
mod nfs_sessions;
#[cfg(test)]
mod outages;
#[cfg(test)]
mod reclaim;
#[cfg(test)]
mod returning_disk;
#[cfg(test)]
mod seal;
#[cfg(test)]
mod seal_law;
mod state_machine;
#[cfg(test)]
mod striped_journal;
#[cfg(test)]
mod take_over;
#[cfg(test)]
mod torn_or_rot;
pub mod tree;
pub mod versions;

#[cfg(test)]
use std::collections::{BTreeMap, VecDeque};

#[cfg(test)]
#[derive(Debug, PartialEq, Eq)]
enum SearchResult {
    /// No state is bad; how many there are.
    Safe(usize),
    /// The shortest way to a bad state, and what is bad there.
    Bad(Vec<String>, String),
}

#[cfg(test)]
impl SearchResult {
    fn is_safe(&self) -> bool {
        matches!(self, SearchResult::Safe(_))
    }

    fn is_bad(&self) -> bool {
        !self.is_safe()
    }
}

/// Searches breadth first from `initial`. `step` lists the successors of a state, and `bad` reports a violation.
#[cfg(test)]
fn search<S: Ord + Clone>(
    initial: S,
    step: impl Fn(&S, &mut Vec<(String, S)>),
    bad: impl Fn(&S) -> Option<String>,
) -> SearchResult {
    let mut seen: BTreeMap<S, usize> = BTreeMap::from([(initial.clone(), 0)]);
    let mut states: Vec<(usize, String)> = vec![(0, String::new())];
    let mut open: VecDeque<(usize, S)> = VecDeque::from([(0, initial)]);
    let mut next = Vec::new();
    while let Some((at, state)) = open.pop_front() {
        if let Some(what) = bad(&state) {
            let mut way = Vec::new();
            let mut from = at;
            while from != 0 {
                way.push(states[from].1.clone());
                from = states[from].0;
            }
            way.reverse();
            return SearchResult::Bad(way, what);
        }
        step(&state, &mut next);
        for (label, after) in next.drain(..) {
            if !seen.contains_key(&after) {
                seen.insert(after.clone(), states.len());
                open.push_back((states.len(), after));
                states.push((at, label));
            }
        }
    }
    SearchResult::Safe(states.len())
}
