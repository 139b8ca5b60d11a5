//! Searches for the injected bugs. For each bug it reports how many seeds with targeted faults it takes until a checker
//! finds it, and how often ordinary seeds find it.

#![allow(clippy::disallowed_methods, reason = "it runs seeds on threads")]

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use platform::injected::InjectedBug;

use crate::checkers::Checker;
use crate::seed::{self, Options};

/// The seeds that each bug gets.
#[derive(Clone, Copy)]
pub struct Search {
    pub first_seed: u64,
    /// Seeds with aimed faults; the search ends at the first one that finds the bug.
    pub seeds_max: u64,
    /// Ordinary seeds, all of which run.
    pub unaimed_seeds: u64,
}

/// The seed that has last found each bug. A change of the product can make it miss, so it is only the first one to try.
#[derive(Default, Debug, PartialEq, Eq)]
pub struct PinnedSeeds(BTreeMap<InjectedBug, u64>);

impl PinnedSeeds {
    pub fn of(&self, bug: InjectedBug) -> Option<u64> {
        self.0.get(&bug).copied()
    }
}

impl FromStr for PinnedSeeds {
    type Err = String;

    fn from_str(text: &str) -> Result<PinnedSeeds, String> {
        let read = |line: &str| {
            let (name, seed) = line.split_once(' ')?;
            Some((*InjectedBug::ALL.iter().find(|bug| bug.name() == name)?, seed.trim().parse().ok()?))
        };
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let seeds = lines.map(|line| read(line).ok_or_else(|| format!("{line:?} is not an injected bug with a seed")));
        seeds.collect::<Result<_, _>>().map(PinnedSeeds)
    }
}

impl fmt::Display for PinnedSeeds {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "# The seed that has last found each injected bug. Written by `make sim-mutants`.")?;
        self.0.iter().try_for_each(|(bug, seed)| writeln!(out, "{} {seed}", bug.name()))
    }
}

/// The result of the search for all bugs.
pub struct HuntResult {
    pub report: String,
    pub seeds: PinnedSeeds,
    /// Each bug was found by a seed that passes without it.
    pub is_good: bool,
}

/// The result of the search for one bug.
struct Hunt {
    bug: InjectedBug,
    found: Option<Finding>,
    /// How many of the ordinary seeds failed.
    unaimed_count: usize,
}

/// The first seed with aimed faults that failed.
struct Finding {
    seed: u64,
    tried_count: usize,
    checker: Checker,
    passes_without_bug: bool,
}

/// Searches for every bug, on `jobs` threads.
pub fn hunt_all(bugs: &[InjectedBug], search: Search, pinned: &PinnedSeeds, jobs: usize) -> HuntResult {
    let hunts: Mutex<Vec<Hunt>> = Mutex::default();
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                while let Some(&bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let found = find(bug, search, pinned.of(bug));
                    let hunt = Hunt { bug, found, unaimed_count: count_unaimed(bug, search) };
                    println!("{}: {}", bug.name(), verdict(&hunt, search));
                    hunts.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(hunt);
                }
            });
        }
    });
    let mut hunts = hunts.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    hunts.sort_by_key(|hunt| hunt.bug);
    let is_good = hunts.iter().all(|hunt| hunt.found.as_ref().is_some_and(|found| found.passes_without_bug));
    let seeds = PinnedSeeds(hunts.iter().filter_map(|hunt| Some((hunt.bug, hunt.found.as_ref()?.seed))).collect());
    HuntResult { report: report(&hunts, search), seeds, is_good }
}

fn find(bug: InjectedBug, search: Search, pinned: Option<u64>) -> Option<Finding> {
    let seeds = pinned.into_iter().chain(search.first_seed..search.first_seed.saturating_add(search.seeds_max));
    seeds.zip(1..).find_map(|(seed, tried_count)| {
        let checker = seed::run(seed, &Options::injected(bug)).violations.first()?.checker;
        let without_bug = Options { injected: Vec::new(), ..Options::injected(bug) };
        let passes_without_bug = seed::run(seed, &without_bug).violations.is_empty();
        Some(Finding { seed, tried_count, checker, passes_without_bug })
    })
}

fn count_unaimed(bug: InjectedBug, search: Search) -> usize {
    let seeds = search.first_seed..search.first_seed.saturating_add(search.unaimed_seeds);
    seeds.filter(|seed| !seed::run(*seed, &Options::unaimed(bug)).violations.is_empty()).count()
}

fn verdict(hunt: &Hunt, search: Search) -> String {
    match &hunt.found {
        Some(Finding { seed, checker, passes_without_bug: true, .. }) => format!("found by {checker:?} in seed {seed}"),
        Some(Finding { seed, .. }) => {
            format!("FAILS WITHOUT IT TOO; replay it with: make seed SEED={seed} ARGS='--profile {}'", hunt.bug.name())
        }
        None => format!("not found in {} seeds from {}", search.seeds_max, search.first_seed),
    }
}

const INTRODUCTION: &str = "\
# Injected bugs

Bugs that the simulator injects on purpose, to show that its checkers find them. Written by `make sim-mutants`;
each switch belongs to the simulated machine (`platform::injected`) and is off on a real one.

- **Aimed seeds** have the faults that uncover the bug (`tests/simulator/src/uncover.rs`, `seals`). The column says how many it took to find
  the bug. The seed that finds it must pass without it.
- **Ordinary seeds** have the workload that runs the bug's code, and the faults of any other seed. The column says how many of them
  found the bug, which shows how soon `make sim` would find a mistake of that kind that is not known yet.
  `make sim ARGS='--injected BUG --unaimed'` counts over more seeds.

| bug | what is wrong | found by | aimed seeds | ordinary seeds |
|---|---|---|---|---|
";

fn row(hunt: &Hunt, search: Search) -> String {
    let aimed = match &hunt.found {
        Some(found) => {
            let note = if found.passes_without_bug { "" } else { " (fails without it too)" };
            format!("{:?}{note} | {}", found.checker, found.tried_count)
        }
        None => format!("**not found** | {} without success", search.seeds_max),
    };
    let unaimed = match search.unaimed_seeds {
        0 => "not run".to_owned(),
        seeds => format!("{} of {seeds}", hunt.unaimed_count),
    };
    format!("| `{}` | {} | {aimed} | {unaimed} |\n", hunt.bug.name(), hunt.bug.about())
}

fn report(hunts: &[Hunt], search: Search) -> String {
    let Search { seeds_max, unaimed_seeds, .. } = search;
    let mut out = String::from(INTRODUCTION);
    out.extend(hunts.iter().map(|hunt| row(hunt, search)));
    let found = hunts.iter().filter(|hunt| hunt.found.is_some()).count();
    let _ = writeln!(out, "\n{found} of {} are found, each within {seeds_max} aimed seeds.", hunts.len());
    if unaimed_seeds > 0 {
        let found = hunts.iter().filter(|hunt| hunt.unaimed_count > 0).count();
        let _ = writeln!(out, "{found} are also found within {unaimed_seeds} ordinary seeds.");
    }
    out.push_str("\n## Checkers\n\nWhich injected bugs each checker was the first to find:\n\n");
    for checker in Checker::ALL {
        let by: Vec<String> = hunts
            .iter()
            .filter(|hunt| hunt.found.as_ref().is_some_and(|found| found.checker == checker))
            .map(|hunt| format!("`{}`", hunt.bug.name()))
            .collect();
        let by = if by.is_empty() { "none; see its tests".to_owned() } else { by.join(", ") };
        let _ = writeln!(out, "- {checker:?}: {by}");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_that_needs_no_fault_is_found_by_aimed_and_by_ordinary_seeds() {
        let search = Search { first_seed: 3, seeds_max: 1, unaimed_seeds: 1 };
        let HuntResult { report, is_good, .. } =
            hunt_all(&[InjectedBug::ApplyLooksAtClock], search, &PinnedSeeds::default(), 1);
        assert!(is_good && report.contains("| 1 | 1 of 1 |"), "{report}");
    }

    #[test]
    fn a_pinned_seed_is_tried_first_and_is_read_as_it_was_written() {
        let pinned = PinnedSeeds([(InjectedBug::ApplyLooksAtClock, 3)].into());
        let search = Search { first_seed: 9, seeds_max: 1, unaimed_seeds: 0 };
        let found = hunt_all(&[InjectedBug::ApplyLooksAtClock], search, &pinned, 1).seeds;
        assert_eq!(found.to_string().parse(), Ok(pinned));
        assert!("no-such-bug 1".parse::<PinnedSeeds>().is_err());
    }

    #[test]
    fn every_injected_bug_has_a_pinned_seed() {
        let pinned: PinnedSeeds = include_str!("../injected-seeds.txt").parse().expect("it is well formed");
        assert_eq!(Vec::from_iter(pinned.0.into_keys()), InjectedBug::ALL);
    }
}
