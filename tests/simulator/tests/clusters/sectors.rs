//! One damaged sector in each kind of stored structure, at each place and in each way. `simulator::sectors` says what must hold.

use simulator::sectors::case::{Case, ONE_COPY, PoolShape, STRIPED, THREE_COPIES};
use simulator::sectors::{self, LOSS_MARK, MARK};

/// Runs every `step`th case, and returns how many have cost bytes.
fn run_cases(pool: PoolShape, step: usize) -> usize {
    simulator::clock::start_log(tracing_subscriber::EnvFilter::from_default_env());
    let cases = (0..).zip(Case::all(pool)).step_by(step);
    let reports = Vec::from_iter(cases.map(|(seed, case)| sectors::run(case, seed, 0)));
    let failed = reports.iter().filter(|report| !report.violations.is_empty());
    let failed = Vec::from_iter(failed.map(|one| format!("{} {}: {}", one.seed, one.summary, one.violations[0].what)));
    assert!(failed.is_empty(), "{} of {} cases fail:\n{}", failed.len(), reports.len(), failed.join("\n"));
    let count = |mark: &str| reports.iter().filter(|report| report.reached.contains_key(mark)).count();
    assert!(count(MARK) * 2 > reports.len(), "only {} of {} sectors exist", count(MARK), reports.len());
    count(LOSS_MARK)
}

#[test]
fn damaged_sector_of_the_only_copy_costs_only_its_record() {
    assert!(run_cases(ONE_COPY, 23) > 0);
}

#[test]
fn loss_of_what_a_compaction_has_written_last_is_reported() {
    for seed in [20108, 21203, 22149] {
        let report = sectors::run_seed(seed, 0);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.story);
    }
}

#[test]
fn damaged_sector_with_redundancy_costs_nothing() {
    assert_eq!(run_cases(THREE_COPIES, 131) + run_cases(STRIPED, 149), 0);
}

#[test]
fn every_damaged_sector_of_the_only_copy_costs_only_its_record() {
    assert!(run_cases(ONE_COPY, 1) > 0);
}

#[test]
fn every_damaged_sector_of_three_copies_costs_nothing() {
    assert_eq!(run_cases(THREE_COPIES, 1), 0);
}

#[test]
fn every_damaged_sector_of_stripes_costs_nothing() {
    assert_eq!(run_cases(STRIPED, 1), 0);
}

#[test]
fn a_thousand_power_cuts_with_one_copy_need_no_operator() {
    for seed in 0..50 {
        let report = sectors::power_cuts::run(seed, 20);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.story);
    }
}
