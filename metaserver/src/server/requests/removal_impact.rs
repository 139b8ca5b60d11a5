//! What the removal of some disks and replicas would cost: lost chunks, degraded chunks, the Raft majority. Pure.

use std::collections::BTreeSet;

use proto::members::Safety;
use proto::rows::{ChunkRow, ChunkState};
use types::ids::ChunkId;

/// What removing some disks would do to the chunks.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct RemovalImpact {
    pub chunks_lost: u64,
    pub bytes_lost: u64,
    pub chunks_degraded: u64,
    pub bytes_to_repair: u64,
    /// One chunk that would be lost: its number, the shards left, and the shards needed.
    pub example: Option<(u64, usize, usize)>,
    /// The part of `chunks_lost` that is only partly readable even with all disks, because shards are damaged.
    pub chunks_damaged: u64,
    /// Chunks that are unreadable even with all disks, so the removal changes nothing.
    pub chunks_lost_already: u64,
    /// Open chunks that would be left with too few shards, and of which no byte is in use. They may be empty.
    pub unverified: Vec<UnverifiedChunk>,
    /// Unverified chunks that turned out to be empty.
    pub chunks_empty: u64,
    /// Disks that stay and hold good shards of the chunks that were counted.
    pub relied: BTreeSet<u64>,
}

/// An open chunk whose bytes, if it has any, could not be read without the leaving disks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct UnverifiedChunk {
    pub chunk: u64,
    pub left: usize,
    pub needed: usize,
    /// Committed bytes per shard, none of them referenced any more.
    pub dead: u64,
    /// Its disks that leave.
    pub leaving: Vec<u64>,
}

/// How a disk counts in the assessment.
#[derive(Clone, Copy, Default)]
pub(super) struct DiskStanding {
    /// It answers and stays.
    pub good: bool,
    /// It is to be removed.
    pub leaves: bool,
    /// It is in use or may return, whether it answers or not.
    pub in_use: bool,
}

impl RemovalImpact {
    pub(super) fn add(&mut self, chunk: u64, row: &ChunkRow, of: impl Fn(u64) -> DiskStanding) {
        // Until its writer has released it, a commit may name what is stored there already.
        let is_open = row.state() == ChunkState::Open;
        let is_needed = is_open || row.sealed_len > 0 && (row.live_bytes > 0 || !row.released);
        let leaving = || row.shards.iter().map(|shard| shard.disk).filter(|disk| of(*disk).leaves);
        let Some(policy) = row.redundancy.policy().filter(|_| is_needed && leaving().next().is_some()) else { return };
        let sound = || row.shards.iter().filter(|shard| !shard.bad);
        let mut left = 0;
        let needed = policy.needed();
        for shard in sound().filter(|shard| of(shard.disk).good) {
            left += 1;
            self.relied.insert(shard.disk);
        }
        if left < needed {
            if row.shards.iter().filter(|shard| of(shard.disk).in_use).count() < needed {
                self.chunks_lost_already += 1;
            } else if is_open && row.live_bytes == 0 {
                let dead = row.committed_len / needed as u64;
                self.unverified.push(UnverifiedChunk { chunk, left, needed, dead, leaving: leaving().collect() });
            } else {
                self.chunks_damaged += u64::from(sound().filter(|shard| of(shard.disk).in_use).count() < needed);
                self.lose(chunk, row.live_bytes, left, needed);
            }
        } else if left < policy.shards() {
            self.chunks_degraded += 1;
            self.bytes_to_repair += row.sealed_len * (policy.shards() - left) as u64;
        }
    }

    /// Whether any chunk would be left with fewer shards than it needs.
    pub(super) fn has_unreadable_chunks(&self) -> bool {
        self.chunks_lost > 0 || self.chunks_lost_already > 0 || !self.unverified.is_empty()
    }

    /// Merges in a later recount of some of the same chunks. It is not known which chunks were counted twice, so the
    /// result has the smallest losses that are consistent with both counts.
    pub(super) fn with_recount(mut self, recount: RemovalImpact) -> RemovalImpact {
        let readable = |impact: &RemovalImpact| impact.chunks_lost - impact.chunks_damaged;
        let readable = readable(&self).max(readable(&recount));
        self.chunks_damaged = self.chunks_damaged.max(recount.chunks_damaged);
        self.chunks_lost = readable + self.chunks_damaged;
        self.bytes_lost = self.bytes_lost.max(recount.bytes_lost);
        self.example = self.example.or(recount.example);
        self.unverified.retain(|open| recount.unverified.iter().all(|again| again.chunk != open.chunk));
        self.unverified.extend(recount.unverified);
        self.relied.extend(recount.relied);
        self
    }

    pub(super) fn lose(&mut self, chunk: u64, bytes: u64, left: usize, needed: usize) {
        self.chunks_lost += 1;
        self.bytes_lost += bytes;
        self.example.get_or_insert((chunk, left, needed));
    }
}

/// The Raft voters, and which replicas answer or would be removed.
#[derive(Default)]
pub(super) struct Votes {
    pub answering: BTreeSet<u64>,
    pub leaving: BTreeSet<u64>,
    pub voters: BTreeSet<u64>,
}

impl Votes {
    pub(super) fn left(&self) -> u64 {
        let stays = |id: &&u64| self.answering.contains(id) && !self.leaving.contains(id);
        self.voters.iter().filter(stays).count() as u64
    }

    pub(super) fn majority(&self) -> u64 {
        self.voters.len() as u64 / 2 + 1
    }
}

pub(super) fn judge(impact: &RemovalImpact, votes: &Votes) -> Safety {
    let left = votes.left();
    let majority = votes.majority();
    let metadata = !votes.leaving.is_disjoint(&votes.voters);
    let mut reasons = Vec::new();
    if let Some((chunk, shards, needed)) = impact.example {
        reasons.push(format!(
            "{} chunks with {} bytes could not be read any more (chunk {}: {shards} good shards would be \
             left, {needed} are needed)",
            impact.chunks_lost,
            impact.bytes_lost,
            ChunkId(chunk)
        ));
    }
    if metadata && left < majority {
        reasons.push(format!(
            "metadata would lose its majority ({left} of {} replicas would answer, {majority} are needed)",
            votes.voters.len()
        ));
    }
    let safe = reasons.is_empty();
    if safe && impact.chunks_degraded > 0 {
        let until = match impact.bytes_to_repair {
            // Open chunks are sealed first; their length is not known yet.
            0 => "they are rebuilt elsewhere".to_owned(),
            bytes => format!("{bytes} bytes are rebuilt elsewhere"),
        };
        reasons.push(format!("{} chunks would lack shards until {until}", impact.chunks_degraded));
    }
    if safe && metadata {
        reasons.push(format!("{left} of {} metadata replicas would answer", votes.voters.len()));
    }
    if safe && impact.chunks_empty > 0 {
        // New writes could still land on these disks alone.
        reasons.push("as long as nobody writes: drain them first if somebody does".to_owned());
    }
    if safe && impact.chunks_lost_already > 0 {
        reasons.push(format!("{} chunks there cannot be read, whoever leaves", impact.chunks_lost_already));
    }
    if reasons.is_empty() {
        reasons.push("no shard that is needed lies there".to_owned());
    }
    Safety {
        safe,
        reason: reasons.join("; "),
        chunks_lost: impact.chunks_lost,
        bytes_lost: impact.bytes_lost,
        chunks_degraded: impact.chunks_degraded,
        bytes_to_repair: impact.bytes_to_repair,
        replicas_left: left,
        replicas: votes.voters.len() as u64,
        majority,
        unknown: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proto::rows::{ChunkRow, ChunkState, ShardRow};
    use types::redundancy::Redundancy;

    use super::{DiskStanding, RemovalImpact, UnverifiedChunk, Votes, judge};

    fn chunk(policy: Redundancy, disks: &[u64]) -> ChunkRow {
        let shard = |(index, disk): (usize, &u64)| ShardRow { index: index as u32, disk: *disk, ..ShardRow::default() };
        ChunkRow {
            redundancy: policy.into(),
            state: ChunkState::Sealed.into(),
            sealed_len: 1000,
            live_bytes: 3000,
            shards: disks.iter().enumerate().map(shard).collect(),
            ..ChunkRow::default()
        }
    }

    /// The impact of removing `leaving` while `silent` do not answer.
    fn impact(rows: &[ChunkRow], leaving: &[u64], silent: &[u64]) -> RemovalImpact {
        let mut impact = RemovalImpact::default();
        for (number, row) in rows.iter().enumerate() {
            let of = |disk| {
                let leaves = leaving.contains(&disk);
                DiskStanding { good: !leaves && !silent.contains(&disk), leaves, in_use: true }
            };
            impact.add(number as u64 + 1, row, of);
        }
        impact
    }

    fn votes(voters: u64, answering: &[u64], leaving: &[u64]) -> Votes {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        Votes { voters: (1..=voters).collect(), answering: set(answering), leaving: set(leaving) }
    }

    const EC: Redundancy = Redundancy::Erasure { data: 4, parity: 2 };

    #[test]
    fn as_many_disks_as_parity_can_go_and_not_one_more() {
        let rows = [chunk(EC, &[1, 2, 3, 4, 5, 6]), chunk(EC, &[2, 3, 4, 5, 6, 7])];
        let all = votes(3, &[1, 2, 3], &[]);
        let two = impact(&rows, &[1, 2], &[]);
        assert_eq!((two.chunks_lost, two.chunks_degraded, two.bytes_to_repair), (0, 2, 3000));
        assert!(judge(&two, &all).safe);
        let three = impact(&rows, &[1, 2, 3], &[]);
        assert_eq!((three.chunks_lost, three.bytes_lost, three.example), (1, 3000, Some((1, 3, 4))));
        assert!(!judge(&three, &all).safe);
        // Disks that do not answer and shards that are bad count as gone.
        assert!(!judge(&impact(&rows, &[1, 2], &[6]), &all).safe);
        let mut bad = chunk(EC, &[1, 2, 3, 4, 5, 6]);
        bad.shards[3].bad = true;
        assert!(!judge(&impact(&[bad], &[1, 2], &[]), &all).safe);
    }

    #[test]
    fn what_is_lost_already_keeps_no_disk_in_the_pool() {
        let mut rotten = chunk(Redundancy::Copies(1), &[1]);
        rotten.shards[0].bad = true;
        let found = impact(&[rotten, chunk(EC, &[1, 2, 3])], &[1], &[]);
        // The intact part of a damaged copy is still readable, so its disk is not safe to remove.
        assert_eq!((found.bytes_lost, found.chunks_lost, found.chunks_damaged), (3000, 1, 1));
        assert_eq!(found.chunks_lost_already, 1);
        assert!(!judge(&found, &votes(3, &[1, 2, 3], &[])).safe);
        assert!(judge(&impact(&[chunk(EC, &[1, 2, 3])], &[1], &[]), &votes(3, &[1, 2, 3], &[])).safe);
        // A silent disk may come back, and then the chunk would need this one.
        assert_eq!(impact(&[chunk(EC, &[1, 2, 3, 4])], &[1], &[2]).chunks_lost, 1);
    }

    #[test]
    fn only_what_has_a_shard_there_and_may_hold_bytes_counts() {
        let all = votes(3, &[1, 2, 3], &[]);
        let elsewhere = chunk(Redundancy::Copies(1), &[9]);
        let empty = ChunkRow { sealed_len: 0, ..chunk(Redundancy::Copies(1), &[1]) };
        let dead = ChunkRow { live_bytes: 0, released: true, ..chunk(Redundancy::Copies(1), &[1]) };
        // Lost already, whatever is removed now.
        assert_eq!(impact(&[elsewhere, empty, dead.clone()], &[1], &[9]), RemovalImpact::default());
        assert_eq!(judge(&RemovalImpact::default(), &all).reason, "no shard that is needed lies there");
        assert_eq!(impact(&[ChunkRow { released: false, ..dead }], &[1], &[]).chunks_lost, 1, "a commit may name it");
        let open = ChunkRow { state: ChunkState::Open.into(), ..chunk(Redundancy::Copies(2), &[1, 2]) };
        assert!(judge(&impact(std::slice::from_ref(&open), &[1], &[]), &all).safe);
        assert!(!judge(&impact(std::slice::from_ref(&open), &[1, 2], &[]), &all).safe, "commits name what is there");
        let dead = impact(&[ChunkRow { live_bytes: 0, committed_len: 70, ..open }], &[1, 2], &[]);
        assert_eq!(dead.unverified, [UnverifiedChunk { chunk: 1, left: 0, needed: 1, dead: 70, leaving: vec![1, 2] }]);
    }

    #[test]
    fn metadata_keeps_its_majority_or_the_answer_is_no() {
        let none = RemovalImpact::default();
        assert!(judge(&none, &votes(3, &[1, 2, 3], &[3])).safe);
        assert!(!judge(&none, &votes(3, &[1, 2, 3], &[2, 3])).safe);
        assert!(!judge(&none, &votes(3, &[1, 2], &[2])).safe, "another one does not answer");
        assert!(judge(&none, &votes(3, &[1, 2], &[3])).safe, "the one that does not answer");
        assert!(!judge(&none, &votes(1, &[1], &[1])).safe);
        assert!(judge(&none, &votes(3, &[1], &[])).safe, "nothing of it is removed");
        assert!(judge(&none, &votes(3, &[1, 2, 3], &[9])).safe, "it does not vote");
    }
}
