//! Seals at which few copies answer. Each story passes, and fails with the bugs that break its rule.

use platform::injected::InjectedBug;
use simulator::seals::{SealStory, run};

const SEEDS: u64 = 6;

#[test]
fn length_from_a_disk_does_not_end_the_wait() {
    holds(SealStory::OlderTail, &[InjectedBug::DiskIsBelieved]);
}

#[test]
fn one_disk_with_an_older_tail_does_not_shorten_a_volume() {
    holds(SealStory::OlderTailOfVolume, &[InjectedBug::OneDiskShortensSeal, InjectedBug::DiskIsBelieved]);
}

#[test]
fn forgotten_shard_beside_hanging_ones_is_not_sealed_empty() {
    holds(SealStory::Forgotten, &[InjectedBug::SickDiskCountsAsLost, InjectedBug::OldPlacementNeverWritten]);
}

#[test]
fn shard_that_was_never_written_is_sealed_at_once_and_fenced() {
    holds(SealStory::NeverWritten, &[InjectedBug::NeverWrittenNotFenced]);
}

#[test]
fn absent_copies_make_up_for_a_witness_that_has_rotted() {
    holds(SealStory::Rotten, &[InjectedBug::ShortSealDropsOthers]);
}

#[test]
fn copy_that_is_late_after_a_power_cut_makes_up_for_rot_in_all_others() {
    holds(SealStory::RottenBesideLateCopy, &[InjectedBug::ShortSealDropsOthers]);
}

#[test]
fn rot_that_is_found_at_a_start_does_not_shorten_the_chunk() {
    holds(SealStory::RottenAtStart, &[InjectedBug::ShardCutAtRot]);
}

#[test]
fn record_that_lies_in_the_place_of_another_is_not_read() {
    holds(SealStory::Misdirected, &[InjectedBug::NameNotChecked]);
}

#[test]
fn copies_that_answer_hold_the_whole_sealed_length() {
    holds(SealStory::AheadOfAnswers, &[InjectedBug::SealTakesLongest]);
}

#[test]
fn absent_copies_do_not_count_as_good() {
    holds(SealStory::Ahead, &[InjectedBug::ShortSealTrustsOthers]);
}

#[test]
fn acknowledged_records_are_repaired_when_the_only_copy_of_a_later_one_is_lost() {
    holds(SealStory::AheadAndLost, &[]);
}

#[test]
fn acknowledged_records_are_repaired_when_the_only_copy_of_a_later_one_rots() {
    holds(SealStory::AheadAndRotten, &[]);
}

#[test]
fn no_seal_waits_once_a_machine_is_back() {
    holds(SealStory::Returned, &[InjectedBug::ReturnSealsNothing]);
}

fn holds(story: SealStory, bugs: &[InjectedBug]) {
    for seed in 0..SEEDS {
        let report = run(seed, story, &[], 0);
        assert!(report.violations.is_empty(), "seed {seed}: {:#?}", report.story);
    }
    for bug in bugs {
        assert!((0..SEEDS).any(|seed| !run(seed, story, &[*bug], 0).violations.is_empty()), "{bug:?} is not found");
    }
}
