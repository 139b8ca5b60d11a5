//! Every seal of a volume's chunk that the leader commits without giving a disk up. The decision is the code's own.
//!
//! One chunk has two records and a writer that lives on. The sealer fences any of the shards, in any order, and the others are
//! silent. Machines restart at any time. There is one fault: a record rots, or one machine comes back with older tails, noticed
//! or not. Each acknowledged record must be readable from the shards that the sealed row names.

use metaserver::server::seal::length::{Confirmed, FenceReply, Source, decide};
use proto::chunk::ShardState;
use types::redundancy::Redundancy;

use super::{SearchResult, search};

const RECORDS: u64 = 2;

/// The rule that is left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shortcut {
    None,
    /// A length from disk counts like one in memory.
    DiskIsBelieved,
    /// A seal goes on after a short wait, on the word of one machine's disks.
    OneWitness,
    /// Two disks of one machine count as two witnesses.
    DisksAreApart,
    /// A store says "never written" of a shard from before its start.
    NoMark,
    NeverWrittenIsNotFenced,
    OthersAreDropped,
    OthersCountAsGood,
    SilentCountsAsLost,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ModelShard {
    len: u64,
    /// The appends that it has acknowledged.
    taken: u64,
    has_restarted: bool,
    from_disk: bool,
    cut: bool,
    is_fenced: bool,
    rotten: Option<u64>,
    answer: Option<(u64, Source)>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ModelChunk {
    shards: Vec<ModelShard>,
    is_damaged: bool,
}

struct SealModel {
    policy: Redundancy,
    /// The machine of each shard.
    machines: &'static [u64],
    shortcut: Shortcut,
}

impl SealModel {
    fn search(&self) -> SearchResult {
        let empty = ModelChunk { shards: vec![ModelShard::default(); self.machines.len()], is_damaged: false };
        search(empty, |chunk, next| self.steps(chunk, next), |chunk| self.fault_of_seal(chunk))
    }

    fn steps(&self, chunk: &ModelChunk, next: &mut Vec<(String, ModelChunk)>) {
        for (at, shard) in chunk.shards.iter().copied().enumerate() {
            let with = |new: ModelShard| {
                let mut after = chunk.clone();
                after.shards[at] = new;
                after
            };
            if !shard.is_fenced && !shard.cut && shard.len == shard.taken && shard.len < RECORDS {
                let len = shard.len + 1;
                next.push((format!("append to {at}"), with(ModelShard { len, taken: len, from_disk: false, ..shard })));
            }
            if shard.answer.is_some() {
                continue;
            }
            next.push((format!("{at} answers"), with(self.fenced(shard))));
            next.push((format!("{at} restarts"), self.restarted(chunk, at, RECORDS, false)));
            for record in (0..shard.len).filter(|_| !chunk.is_damaged) {
                let faults = [
                    ("rots at", with(ModelShard { rotten: Some(record), ..shard })),
                    ("is cut to", self.restarted(chunk, at, record, true)),
                    ("is back at", self.restarted(chunk, at, record, false)),
                ];
                next.extend(
                    faults.map(|(what, after)| {
                        (format!("{at} {what} {record}"), ModelChunk { is_damaged: true, ..after })
                    }),
                );
            }
        }
    }

    /// Restarts the machine of a shard, whose disks keep `kept` records.
    fn restarted(&self, chunk: &ModelChunk, at: usize, kept: u64, cut: bool) -> ModelChunk {
        let mut after = chunk.clone();
        for (shard, _) in
            after.shards.iter_mut().zip(self.machines).filter(|(_, machine)| **machine == self.machines[at])
        {
            let len = shard.len.min(kept);
            *shard = ModelShard { len, cut: shard.cut || cut, has_restarted: true, from_disk: true, ..*shard };
        }
        after
    }

    fn fenced(&self, shard: ModelShard) -> ModelShard {
        let is_unknown = shard.len == 0 && !shard.cut;
        let state = ShardState {
            len: shard.len,
            cut: shard.cut || is_unknown,
            from_disk: shard.from_disk && !is_unknown && self.shortcut != Shortcut::DiskIsBelieved,
            is_never_written: shard.len == 0 && (!shard.has_restarted || self.shortcut == Shortcut::NoMark),
            ..ShardState::default()
        };
        let is_fenced = !state.is_never_written || self.shortcut != Shortcut::NeverWrittenIsNotFenced;
        ModelShard { is_fenced, answer: Some((state.len, Source::of(&state))), ..shard }
    }

    /// What is wrong if the chunk was sealed on the answers so far.
    fn fault_of_seal(&self, chunk: &ModelChunk) -> Option<String> {
        let reply = |(placement, shard): (u64, &ModelShard)| {
            let domain =
                if self.shortcut == Shortcut::DisksAreApart { placement } else { self.machines[placement as usize] };
            shard.answer.map(|(len, source)| FenceReply { placement, len, source, domain })
        };
        let answers: Vec<FenceReply> = (0..).zip(&chunk.shards).filter_map(reply).collect();
        let unanswered =
            if self.shortcut == Shortcut::SilentCountsAsLost { 0 } else { chunk.shards.len() - answers.len() };
        let decision = decide(self.policy, Confirmed::ByAppend, &answers, unanswered)
            .filter(|decision| decision.is_proven || self.shortcut == Shortcut::OneWitness)?;
        let acknowledged = chunk.shards.iter().map(|shard| shard.taken).min()?;
        if acknowledged > decision.len {
            return Some("an acknowledged record is cut off".into());
        }
        let keeps_others = decision.keep.len() <= self.policy.needed() && self.shortcut != Shortcut::OthersAreDropped;
        let named = || (0..).zip(&chunk.shards).filter(|(at, _)| keeps_others || decision.keep.contains(at));
        let holders =
            |record: u64| named().filter(|(_, shard)| shard.len > record && shard.rotten != Some(record)).count();
        if (0..acknowledged).any(|record| holders(record) < self.policy.needed()) {
            return Some("an acknowledged record cannot be read".into());
        }
        let mut good =
            named().filter(|(at, _)| decision.keep.contains(at) || self.shortcut == Shortcut::OthersCountAsGood);
        good.any(|(_, shard)| shard.taken < decision.len).then(|| "a short shard counts as good".into())
    }
}

const LAYOUTS: [(Redundancy, &[u64]); 4] = [
    (Redundancy::Copies(2), &[0, 1]),
    (Redundancy::Copies(3), &[0, 0, 1]),
    (Redundancy::Copies(3), &[0, 1, 2]),
    (Redundancy::Erasure { data: 2, parity: 1 }, &[0, 1, 2]),
];

#[test]
fn no_seal_loses_an_acknowledged_write_when_one_machine_goes_back() {
    for (policy, machines) in LAYOUTS {
        let found = SealModel { policy, machines, shortcut: Shortcut::None }.search();
        assert!(found.is_safe(), "{policy} on {machines:?}: {found:?}");
    }
}

#[test]
fn each_shortcut_in_the_seal_loses_data() {
    for shortcut in [
        Shortcut::DiskIsBelieved,
        Shortcut::OneWitness,
        Shortcut::DisksAreApart,
        Shortcut::NoMark,
        Shortcut::NeverWrittenIsNotFenced,
        Shortcut::OthersAreDropped,
        Shortcut::OthersCountAsGood,
        Shortcut::SilentCountsAsLost,
    ] {
        let fails = |(policy, machines)| SealModel { policy, machines, shortcut }.search().is_bad();
        assert!(LAYOUTS.into_iter().any(fails), "{shortcut:?}");
    }
}
