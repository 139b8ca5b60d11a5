//! Decides the length of a seal from the answers to its fences. Pure.
//!
//! Every shard acknowledges every append, so each true length is an upper bound on what was acknowledged. The question is which
//! lengths are true. One that a store has in memory is. One that it has read from its disk at a start may be too short, if the
//! disk has lost writes or the machine was restored from an image; it counts only together with a second machine's. The
//! simulator's model `every_seal` checks this against any one disk or machine that goes back.

use proto::chunk::ShardState;
use types::redundancy::Redundancy;

/// How a store knows the length of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// It has run since the last append, or since before the shard was granted.
    Memory,
    /// It has read the length at its start, and has seen no sign of damage.
    Disk,
    /// It has never heard of the shard, which was granted before its start.
    Unknown,
    /// The shard has lost its tail, or may have.
    Cut,
}

impl Source {
    pub fn of(state: &ShardState) -> Source {
        match state {
            ShardState { is_never_written: true, .. } | ShardState { cut: false, from_disk: false, .. } => {
                Source::Memory
            }
            ShardState { cut: false, .. } => Source::Disk,
            ShardState { len: 0, from_disk: false, .. } => Source::Unknown,
            _ => Source::Cut,
        }
    }
}

/// What a fenced shard answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FenceReply {
    pub placement: u64,
    pub len: u64,
    pub source: Source,
    /// Shards with the same number can go back in time together: those of one machine, or those of one disk if the whole chunk
    /// is on one machine.
    pub domain: u64,
}

/// When a client is told that the bytes of a chunk are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmed {
    /// When the append is acknowledged, as for a volume. Only the shards know how far that has come.
    ByAppend,
    /// When a command names them, as for objects and files. Apply refuses a seal below such a command, and such a command
    /// beyond a seal, so a length that is too short only fails a request.
    ByCommit,
}

/// What may be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Shard bytes.
    pub len: u64,
    /// Placements that hold them.
    pub keep: Vec<u64>,
    /// No further answer could save an acknowledged append. Otherwise the length rests on the word of a disk.
    pub is_proven: bool,
}

/// Decides the seal of a chunk of `policy`. `unanswered` counts the shards that gave no answer and whose disks are not
/// declared lost. Returns `None` if more answers are needed.
pub fn decide(policy: Redundancy, confirmed: Confirmed, answers: &[FenceReply], unanswered: usize) -> Option<Decision> {
    if !policy.seal_is_safe(policy.shards(), answers.len()) {
        return None;
    }
    let at = |len: u64, is_proven: bool| {
        let keep = answers.iter().filter(|answer| answer.len >= len).map(|answer| answer.placement).collect();
        Decision { len, keep, is_proven: is_proven || unanswered == 0 }
    };
    let needed = policy.needed();
    let readable = *longest_first(answers, |_| true).get(needed - 1)?;
    let whole = longest_first(answers, |source| matches!(source, Source::Memory | Source::Disk));
    let in_memory = longest_first(answers, |source| source == Source::Memory).pop();
    let bound = in_memory.into_iter().chain(witnessed(confirmed, answers)).min().filter(|bound| *bound <= readable);
    let shortest_whole = whole.last().copied().filter(|_| whole.len() >= needed);
    match (bound, shortest_whole) {
        (_, Some(len)) if confirmed == Confirmed::ByCommit && bound.and(in_memory).is_none() => {
            Some(at(len, bound == Some(len)))
        }
        (Some(bound), _) => {
            // A greater length that still leaves a shard to spare is safe against two disks that have gone back.
            let with_spare = whole.get(needed).copied().unwrap_or(0).min(in_memory.unwrap_or(u64::MAX));
            Some(at(bound.max(with_spare), true))
        }
        (None, _) => {
            // A volume would otherwise never be served again because of a chunk that was granted ahead.
            let is_undamaged = shortest_whole.is_some() || confirmed == Confirmed::ByAppend && seems_unwritten(answers);
            (is_undamaged || unanswered == 0).then(|| at(readable, false))
        }
    }
}

/// The length to which a sealed chunk may be shortened, from the answers of all shards that it has left. A volume's
/// metadata does not say what was acknowledged, so the answers must prove that nothing longer was.
pub fn readable_len(policy: Redundancy, confirmed: Confirmed, answers: &[FenceReply]) -> Option<u64> {
    let readable = *longest_first(answers, |_| true).get(policy.needed() - 1)?;
    let is_proven = || decide(policy, confirmed, answers, 1).is_some_and(|decision| decision.is_proven);
    (confirmed == Confirmed::ByCommit || is_proven()).then_some(readable)
}

fn seems_unwritten(answers: &[FenceReply]) -> bool {
    answers.iter().all(|answer| answer.source == Source::Unknown)
}

fn longest_first(answers: &[FenceReply], counts: impl Fn(Source) -> bool) -> Vec<u64> {
    let mut lens: Vec<u64> = answers.iter().filter(|answer| counts(answer.source)).map(|answer| answer.len).collect();
    lens.sort_unstable_by(|a, b| b.cmp(a));
    lens
}

/// The shortest length that two domains do not exceed, of which one has seen no damage.
fn witnessed(confirmed: Confirmed, answers: &[FenceReply]) -> Option<u64> {
    let is_unwritten = seems_unwritten(answers);
    let are_apart = |one: &FenceReply, other: &FenceReply| match confirmed {
        Confirmed::ByCommit if is_unwritten => one.placement != other.placement,
        _ => one.domain != other.domain,
    };
    let undamaged = answers.iter().filter(|answer| answer.source == Source::Disk || is_unwritten);
    let pairs = undamaged.flat_map(|one| answers.iter().map(move |other| (one, other)));
    pairs.filter(|(one, other)| are_apart(one, other)).map(|(one, other)| one.len.max(other.len)).min()
}

#[cfg(test)]
mod tests {
    use super::Confirmed::{ByAppend, ByCommit};
    use super::Source::{Cut, Disk, Memory, Unknown};
    use super::{Confirmed, Decision, FenceReply, Redundancy, Source, decide, readable_len};

    const COPIES: Redundancy = Redundancy::Copies(3);
    const STRIPES: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };

    fn replies(answers: &[(u64, Source)]) -> Vec<FenceReply> {
        let reply = |(placement, &(len, source))| FenceReply { placement, len, source, domain: placement };
        (1..).zip(answers).map(reply).collect()
    }

    /// The shards that are not listed do not answer.
    fn seal(policy: Redundancy, confirmed: Confirmed, answers: &[(u64, Source)]) -> Option<Decision> {
        decide(policy, confirmed, &replies(answers), policy.shards() - answers.len())
    }

    fn proven(len: u64, keep: &[u64]) -> Decision {
        Decision { len, keep: keep.to_vec(), is_proven: true }
    }

    fn believed(len: u64, keep: &[u64]) -> Decision {
        Decision { is_proven: false, ..proven(len, keep) }
    }

    #[test]
    fn shortest_length_in_memory_is_proven_if_enough_shards_hold_it() {
        for confirmed in [ByAppend, ByCommit] {
            assert_eq!(seal(COPIES, confirmed, &[(10, Memory), (8, Memory)]), Some(proven(8, &[1, 2])));
            assert_eq!(seal(COPIES, confirmed, &[(10, Memory)]), Some(proven(10, &[1])));
            assert_eq!(seal(COPIES, confirmed, &[(5, Cut), (9, Memory)]), Some(proven(9, &[2])));
            assert_eq!(seal(STRIPES, confirmed, &[(8, Memory); 3]), None);
            let one_remembers = [(8, Memory), (8, Disk), (9, Disk), (8, Cut)];
            assert_eq!(seal(STRIPES, confirmed, &one_remembers), Some(proven(8, &[1, 2, 3, 4])));
        }
    }

    #[test]
    fn cut_shards_do_not_decide_before_all_have_answered() {
        for confirmed in [ByAppend, ByCommit] {
            assert_eq!(seal(COPIES, confirmed, &[(5, Cut), (5, Cut)]), None);
            assert_eq!(decide(COPIES, confirmed, &replies(&[(5, Cut), (5, Cut)]), 0), Some(proven(5, &[1, 2])));
            assert_eq!(seal(COPIES, confirmed, &[(5, Cut), (9, Cut), (7, Cut)]), Some(proven(9, &[2])));
        }
    }

    #[test]
    fn shard_that_its_disk_forgot_does_not_shorten_the_chunk() {
        for confirmed in [ByAppend, ByCommit] {
            assert_eq!(seal(COPIES, confirmed, &[(10, Memory), (5, Disk)]), Some(proven(10, &[1])));
            assert_eq!(seal(COPIES, confirmed, &[(5, Disk), (9, Memory), (9, Memory)]), Some(proven(9, &[2, 3])));
            // Two machines agree that the last append was never acknowledged, so no shard is dropped without need.
            assert_eq!(seal(COPIES, confirmed, &[(5, Disk), (5, Disk), (9, Memory)]), Some(proven(5, &[1, 2, 3])));
        }
    }

    #[test]
    fn volume_is_shortened_only_on_proof_that_its_end_was_never_acknowledged() {
        let shortened =
            |policy, confirmed, answers: &[(u64, Source)]| readable_len(policy, confirmed, &replies(answers));
        assert_eq!(shortened(COPIES, ByAppend, &[(5, Disk), (7, Disk)]), Some(7));
        assert_eq!(shortened(COPIES, ByAppend, &[(5, Memory)]), Some(5));
        for unproven in [&[(5, Disk)][..], &[(5, Cut), (5, Cut)], &[(0, Unknown)], &[]] {
            assert_eq!(shortened(COPIES, ByAppend, unproven), None, "{unproven:?}");
        }
        assert_eq!(shortened(COPIES, ByCommit, &[(5, Cut)]), Some(5));
        let stripes = [(9, Memory), (9, Memory), (9, Memory), (5, Disk), (5, Disk)];
        assert_eq!(shortened(STRIPES, ByAppend, &stripes), Some(5));
        assert_eq!(shortened(STRIPES, ByCommit, &stripes[..3]), None);
    }

    #[test]
    fn two_disks_of_one_machine_are_one_witness() {
        let mut answers = replies(&[(5, Disk), (5, Disk), (9, Memory)]);
        answers[1].domain = answers[0].domain;
        assert_eq!(decide(COPIES, ByAppend, &answers, 0), Some(proven(9, &[3])));
        assert_eq!(decide(COPIES, ByAppend, &answers[..2], 1), Some(believed(5, &[1, 2])));
    }

    #[test]
    fn short_shard_of_a_volume_is_outvoted_after_a_restart_of_all() {
        let restarted =
            |confirmed, lens: &[u64]| seal(COPIES, confirmed, &Vec::from_iter(lens.iter().map(|len| (*len, Disk))));
        assert_eq!(restarted(ByAppend, &[5, 9, 9]), Some(proven(9, &[2, 3])));
        assert_eq!(restarted(ByAppend, &[10, 5, 9]), Some(proven(9, &[1, 3])));
        assert_eq!(restarted(ByAppend, &[9, 9, 10]), Some(proven(9, &[1, 2, 3])));
        assert_eq!(restarted(ByAppend, &[5, 9]), Some(proven(9, &[2])));
        assert_eq!(restarted(ByAppend, &[5]), Some(believed(5, &[1])));
        assert_eq!(restarted(ByCommit, &[5, 9, 9]), Some(proven(5, &[1, 2, 3])));
    }

    #[test]
    fn unwritten_chunk_is_sealed_without_the_node_that_died() {
        for confirmed in [ByAppend, ByCommit] {
            assert_eq!(seal(COPIES, confirmed, &[(0, Unknown); 2]), Some(proven(0, &[1, 2])));
            assert_eq!(seal(STRIPES, confirmed, &[(0, Unknown); 4]), Some(proven(0, &[1, 2, 3, 4])));
            assert_eq!(seal(STRIPES, confirmed, &[(0, Unknown); 3]), None);
            assert_eq!(seal(COPIES, confirmed, &[(0, Memory)]), Some(proven(0, &[1])));
            assert_eq!(seal(COPIES, confirmed, &[(0, Unknown), (0, Cut)]), None);
            assert_eq!(seal(COPIES, confirmed, &[(0, Unknown), (9, Cut)]), None);
        }
        // A single "unknown" could come from a store that has lost the shard's first record.
        assert_eq!(seal(COPIES, ByCommit, &[(0, Unknown)]), None);
        assert_eq!(seal(COPIES, ByAppend, &[(0, Unknown)]), Some(believed(0, &[1])));
    }
}
