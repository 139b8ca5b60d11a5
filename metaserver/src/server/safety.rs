//! Whether disks and nodes can be removed at once, now: counted from the placements of all chunks
//! and from the replicas that answer. The counting is pure; what it leaves out is not safe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use proto::chunk::Inventory;
use proto::keys;
use proto::level;
use proto::members::{AskSafety, DrainDisks, RemoveDisk, Safety, SetRedundancy};
use proto::plans::{JoinReplica, MetaState, MetaStateRequest};
use proto::rows::{ChunkRow, ChunkState, DiskRow, DiskState};
use proto::service::{Answer, Request, class, code};
use types::ids::{ChunkId, StoreId};
use types::redundancy::Redundancy;

use super::group::BEING_REPLACED;
use super::placement::{self, Candidate};
use super::{MetaServer, Trouble};
use crate::apply::txn::prost_free::Row;
use crate::consensus::replica::ReplicaError;

/// How long a replica may take to say that it lives, and all disks together for what they hold of open chunks.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Open chunks that disks are asked for at once.
const ASKED_AT_ONCE: usize = 16;
/// Disks that are asked at once whether they answer.
const DISKS_AT_ONCE: usize = 64;

/// What removing some disks would do to the chunks.
#[derive(Default, PartialEq, Eq, Debug)]
struct Toll {
    chunks_lost: u64,
    bytes_lost: u64,
    chunks_degraded: u64,
    bytes_to_repair: u64,
    /// A chunk that would be lost: how many shards it would have of those it needs.
    example: Option<(u64, usize, usize)>,
    /// Of `chunks_lost` those that cannot be read as a whole even if all disks answer: damaged shards have a part of them.
    chunks_damaged: u64,
    /// Chunks of which nothing is left that could be read, even if all disks answer: whoever leaves changes nothing.
    chunks_lost_already: u64,
    /// Open chunks that would be left with too few shards, and of which no byte is in use. They may be empty.
    in_doubt: Vec<InDoubt>,
    /// Those that were found to be.
    chunks_empty: u64,
    /// Disks that stay and hold good shards of the chunks that were counted.
    relied: BTreeSet<u64>,
}

/// An open chunk that only disks that leave may have bytes of.
#[derive(PartialEq, Eq, Debug)]
struct InDoubt {
    chunk: u64,
    left: usize,
    needed: usize,
    /// Bytes of each shard that commits have named, all of them dead.
    dead: u64,
    /// Its disks that leave.
    leaving: Vec<u64>,
}

/// What a disk means for a count.
struct Standing {
    /// It answers and stays.
    good: bool,
    /// It is to be removed.
    leaves: bool,
    /// It is in use, whether it answers or not.
    in_use: bool,
}

impl Toll {
    /// Counts a chunk.
    fn add(&mut self, chunk: u64, row: &ChunkRow, of: impl Fn(u64) -> Standing) {
        // Until its writer has released it, a commit may name what is stored there already.
        let is_open = row.state() == ChunkState::Open;
        let is_needed = is_open || row.sealed_len > 0 && (row.live_bytes > 0 || !row.released);
        let leaving: Vec<u64> = row.shards.iter().map(|at| at.disk).filter(|disk| of(*disk).leaves).collect();
        let Some(policy) = row.redundancy.policy().filter(|_| is_needed && !leaving.is_empty()) else { return };
        let sound = || row.shards.iter().filter(|shard| !shard.bad).map(|shard| of(shard.disk));
        let (left, needed) = (sound().filter(|disk| disk.good).count(), policy.needed());
        let stays = row.shards.iter().filter(|shard| !shard.bad && of(shard.disk).good);
        self.relied.extend(stays.map(|shard| shard.disk));
        if left < needed {
            if row.shards.iter().filter(|shard| of(shard.disk).in_use).count() < needed {
                self.chunks_lost_already += 1;
            } else if is_open && row.live_bytes == 0 {
                let dead = row.committed_len / needed as u64;
                self.in_doubt.push(InDoubt { chunk, left, needed, dead, leaving });
            } else {
                self.chunks_damaged += u64::from(sound().filter(|disk| disk.in_use).count() < needed);
                self.lose(chunk, row.live_bytes, left, needed);
            }
        } else if left < policy.shards() {
            self.chunks_degraded += 1;
            self.bytes_to_repair += row.sealed_len * (policy.shards() - left) as u64;
        }
    }

    fn lose(&mut self, chunk: u64, bytes: u64, left: usize, needed: usize) {
        self.chunks_lost += 1;
        self.bytes_lost += bytes;
        self.example.get_or_insert((chunk, left, needed));
    }
}

/// Replicas that vote: those that answer, those that would go, and how many there are.
#[derive(Default)]
struct Votes {
    answering: BTreeSet<u64>,
    leaving: BTreeSet<u64>,
    voters: BTreeSet<u64>,
}

impl Votes {
    fn left(&self) -> u64 {
        let stays = |id: &&u64| self.answering.contains(id) && !self.leaving.contains(id);
        self.voters.iter().filter(stays).count() as u64
    }

    fn majority(&self) -> u64 {
        self.voters.len() as u64 / 2 + 1
    }
}

fn judge(toll: &Toll, votes: &Votes) -> Safety {
    let (left, majority) = (votes.left(), votes.majority());
    let metadata = !votes.leaving.is_disjoint(&votes.voters);
    let mut reasons = Vec::new();
    if let Some((chunk, shards, needed)) = toll.example {
        reasons.push(format!(
            "{} chunks with {} bytes could not be read any more (chunk {}: {shards} good shards would be left, {needed} are needed)",
            toll.chunks_lost,
            toll.bytes_lost,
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
    if safe && toll.chunks_degraded > 0 {
        let until = match toll.bytes_to_repair {
            // What is open is sealed first, and nobody knows yet how long it is.
            0 => "they are rebuilt elsewhere".to_owned(),
            bytes => format!("{bytes} bytes are rebuilt elsewhere"),
        };
        reasons.push(format!("{} chunks would lack shards until {until}", toll.chunks_degraded));
    }
    if safe && metadata {
        reasons.push(format!("{left} of {} metadata replicas would answer", votes.voters.len()));
    }
    if safe && toll.chunks_empty > 0 {
        // What is written from now on may lie there alone.
        reasons.push("as long as nobody writes: drain them first if somebody does".to_owned());
    }
    if safe && toll.chunks_lost_already > 0 {
        reasons.push(format!("{} chunks there cannot be read, whoever leaves", toll.chunks_lost_already));
    }
    if reasons.is_empty() {
        reasons.push("no shard that is needed lies there".to_owned());
    }
    Safety {
        safe,
        reason: reasons.join("; "),
        chunks_lost: toll.chunks_lost,
        bytes_lost: toll.bytes_lost,
        chunks_degraded: toll.chunks_degraded,
        bytes_to_repair: toll.bytes_to_repair,
        replicas_left: left,
        replicas: votes.voters.len() as u64,
        majority,
        unknown: String::new(),
    }
}

impl MetaServer {
    /// Answers `bixi safe-to-remove`.
    pub(super) async fn safety(&self, ask: AskSafety) -> Result<Safety, Trouble> {
        let replicas = self.ask_replicas().await;
        // They were asked for a while: as of now again.
        self.0.replica.read_barrier().await?;
        self.has_heard()?;
        let disks = self.disks()?;
        let unknown = |name: String| Ok(Safety { unknown: name, ..Safety::default() });
        let mut leaving: BTreeSet<u64> = ask.disks.iter().copied().collect();
        if let Some(disk) = leaving.iter().find(|disk| !disks.contains_key(disk)) {
            return unknown(format!("disk {disk}"));
        }
        let members = self.0.replica.members();
        let mut votes = Votes { voters: self.0.replica.voters().into_iter().collect(), ..Votes::default() };
        for node in &ask.nodes {
            let own = disks.iter().filter(|(_, row)| row.node == *node && !row.removed).map(|(disk, _)| *disk);
            let before = leaving.len() + votes.leaving.len();
            let named = |id: &&u64| {
                let state = replicas.get(id).and_then(Option::as_ref);
                state.is_some_and(|state| state.name == *node) || members.get(id) == Some(node)
            };
            let own_replicas: Vec<u64> = members.keys().filter(named).copied().collect();
            // One whose disks were removed is a node still.
            let found = disks.values().any(|row| row.node == *node) || !own_replicas.is_empty();
            leaving.extend(own);
            votes.leaving.extend(own_replicas);
            if !found && before == leaving.len() + votes.leaving.len() {
                return unknown(format!("node {node}"));
            }
        }
        let beside =
            |address: &str| leaving.iter().any(|disk| disks.get(disk).is_some_and(|row| row.replica == address));
        votes.leaving.extend(members.iter().filter(|(_, address)| beside(address)).map(|(id, _)| *id));
        let takes_part = |state: &Option<MetaState>| state.as_ref().is_some_and(|state| !state.in_doubt);
        votes.answering = replicas.iter().filter(|(_, state)| takes_part(state)).map(|(id, _)| *id).collect();
        let mut toll = self.toll(&leaving, &BTreeSet::new())?;
        let silent = self.silent_among(&disks, &toll.relied).await;
        if !silent.is_empty() {
            toll = self.toll(&leaving, &silent)?;
        }
        self.clear_doubts(&disks, &mut toll).await;
        Ok(judge(&toll, &votes))
    }

    /// Those of the disks that do not answer now: one that died a moment ago is not missed by its heartbeats yet.
    async fn silent_among(&self, disks: &BTreeMap<u64, DiskRow>, asked: &BTreeSet<u64>) -> BTreeSet<u64> {
        let clock = self.0.platform.clock();
        let asked = stream::iter(asked.iter().copied()).map(|disk| async move {
            let ask = self.ask_census(disks, disk, Inventory { after: u64::MAX - 1, upto: u64::MAX });
            (disk, matches!(clock.timeout(ASK_TIMEOUT, ask).await, Ok(Ok(_))))
        });
        let answers: Vec<(u64, bool)> = asked.buffer_unordered(DISKS_AT_ONCE).collect().await;
        answers.into_iter().filter(|(_, answers)| !answers).map(|(disk, _)| disk).collect()
    }

    /// Asks the disks that leave for what they hold of open chunks: one that holds nothing takes nothing along. Who does
    /// not say so is taken to hold something.
    async fn clear_doubts(&self, disks: &BTreeMap<u64, DiskRow>, toll: &mut Toll) {
        let clock = self.0.platform.clock();
        let deadline = clock.now() + ASK_TIMEOUT;
        let holds = |chunk: u64, dead: u64, disk: u64| async move {
            let ask = self.ask_census(disks, disk, Inventory { after: chunk - 1, upto: chunk });
            match clock.timeout(deadline.saturating_since(clock.now()), ask).await {
                Ok(Ok(page)) => page.shards.iter().any(|held| held.len > dead),
                _ => true,
            }
        };
        let doubts = std::mem::take(&mut toll.in_doubt);
        let asked = stream::iter(doubts).map(|doubt| async move {
            let answers = doubt.leaving.iter().map(|disk| holds(doubt.chunk, doubt.dead, *disk));
            (futures_util::future::join_all(answers).await.contains(&true), doubt)
        });
        let asked: Vec<(bool, InDoubt)> = asked.buffered(ASKED_AT_ONCE).collect().await;
        for (is_held, doubt) in asked {
            if is_held {
                toll.lose(doubt.chunk, 0, doubt.left, doubt.needed);
            } else {
                toll.chunks_empty += 1;
            }
        }
    }

    /// What it would do to the chunks if disks left now. Those that are `silent` do not count, whenever they were heard.
    fn toll(&self, leaving: &BTreeSet<u64>, silent: &BTreeSet<u64>) -> Result<Toll, Trouble> {
        let (now, disks) = (self.0.platform.clock().now(), self.disks()?);
        let liveness = self.0.liveness.borrow();
        let of = |disk: u64| {
            let in_use = disks.get(&disk).is_some_and(|row| row.state() == DiskState::In);
            let heard = liveness.disk(disk, now, self.0.times.disk_silent).is_some_and(|heard| !heard.failed);
            let leaves = leaving.contains(&disk);
            Standing { good: in_use && heard && !leaves && !silent.contains(&disk), leaves, in_use }
        };
        let mut toll = Toll::default();
        let (prefix, mut fault) = ([keys::table::CHUNK], None);
        self.0.replica.store().scan(&prefix, keys::after_prefix(&prefix).as_deref(), &mut |key, value| {
            match ChunkRow::from_bytes(value) {
                Ok(row) => toll.add(keys::last_u64(key).unwrap_or(0), &row, of),
                Err(error) => fault = Some(error),
            }
            fault.is_none()
        })?;
        if let Some(fault) = fault {
            return Err(fault.into());
        }
        Ok(toll)
    }

    /// What every member of the group says of itself; none that does not answer.
    pub(super) async fn ask_replicas(&self) -> BTreeMap<u64, Option<MetaState>> {
        let asks = self.0.replica.members().into_iter().map(|(id, address)| async move {
            if id == self.0.replica.raft_id() {
                return (id, self.meta_state().ok());
            }
            let ask = Request::MetaState(MetaStateRequest {});
            let request = self.0.peers.new_request();
            let call = self.0.peers.call(&address, StoreId(0), request, ask, Bytes::new(), ASK_TIMEOUT);
            match call.await.map(|reply| reply.answer) {
                // Another one may listen at its address by now.
                Ok(Answer::MetaState(state)) if state.raft_id == id => (id, Some(state)),
                _ => (id, None),
            }
        });
        futures_util::future::join_all(asks).await.into_iter().collect()
    }

    /// In whose place a replica joins. It may name one that left long ago, because it does not know who
    /// came after; then the one that does not answer is meant, or the group would grow.
    pub(super) async fn in_place_of(&self, ask: &JoinReplica) -> u64 {
        let group = self.0.replica.group();
        let is_known = group.contains_key(&ask.replaces) || group.values().any(|address| *address == ask.address);
        let voters = self.0.replica.voters();
        if ask.replaces == 0 || is_known || voters.len() < 3 {
            return ask.replaces;
        }
        let replicas = self.ask_replicas().await;
        let silent = |id: &u64| replicas.get(id).is_some_and(Option::is_none);
        voters.into_iter().find(silent).unwrap_or(ask.replaces)
    }

    /// Who judges by which disks answer must have had the time to hear them: a leader begins with none.
    fn has_heard(&self) -> Result<(), Trouble> {
        if !self.0.replica.is_leader() {
            return Err(ReplicaError::NotLeader(self.0.replica.leader()).into());
        }
        let now = self.0.platform.clock().now();
        let mut liveness = self.0.liveness.borrow_mut();
        liveness.begin(self.0.replica.term(), now);
        let leads = liveness.leading.map_or(Duration::ZERO, |(_, since)| now.saturating_since(since));
        let in_use = |row: &DiskRow| row.state() == DiskState::In && !row.removed;
        let silent = |disk: u64| liveness.disk(disk, now, self.0.times.disk_silent).is_none();
        let unheard = self.disks()?.iter().any(|(disk, row)| in_use(row) && silent(*disk));
        if unheard && leads < self.0.times.disk_silent {
            let text = "the metadata has a new leader, which has not heard all disks yet";
            return Err(Trouble::new(class::RETRY, code::OTHER, text));
        }
        Ok(())
    }

    /// Everybody must know a feature level before it is raised: who does not would be shut out.
    pub(super) async fn can_raise(&self, wanted: u64) -> Result<(), Trouble> {
        let conflict = |text: String| Err(Trouble::new(class::GIVE_UP, code::CONFLICT, text));
        if wanted > self.0.known_level {
            return conflict(format!("this version knows feature levels up to {}", self.0.known_level));
        }
        for (id, state) in self.ask_replicas().await {
            let known = state.as_ref().map(|state| state.level.max(level::FIRST));
            if known.is_none_or(|known| known < wanted) {
                let name = state.map_or_else(|| format!("{id:x}"), |state| state.name);
                return conflict(format!("metaserver replica {name} is silent or of an older version"));
            }
        }
        self.has_heard()?;
        let now = self.0.platform.clock().now();
        let liveness = self.0.liveness.borrow();
        for (disk, row) in self.disks()?.iter().filter(|(_, row)| row.state() == DiskState::In) {
            let heard = liveness.disk(*disk, now, self.0.times.disk_silent);
            if heard.is_none_or(|heard| heard.level.max(level::FIRST) < wanted) {
                return conflict(format!("disk {disk} of {} is silent or of an older version", row.node));
            }
        }
        Ok(())
    }

    /// The disks must be enough for a redundancy.
    pub(super) async fn can_have(&self, body: &SetRedundancy) -> Result<(), Trouble> {
        let Some(policy) = body.redundancy.policy() else { return Ok(()) };
        self.has_heard()?;
        let disks = self.candidates(&[])?;
        // Stripes may have two shards on a disk and survive the loss of it; a second copy there is of no use.
        let copies = if let Redundancy::Copies(copies) = policy { usize::from(copies) } else { 0 };
        if copies > disks.len() || placement::plan(policy, &disks).is_none() {
            let text =
                format!("the {} disks that can be written now are too few for {policy}; add some first", disks.len());
            return Err(Trouble::new(class::GIVE_UP, code::CONFLICT, text));
        }
        Ok(())
    }

    /// Draining must leave disks to write on.
    pub(super) fn can_drain(&self, body: &DrainDisks) -> Result<(), Trouble> {
        let Some(policy) = self.cluster()?.redundancy.policy() else { return Ok(()) };
        self.has_heard()?;
        if !body.draining {
            return Ok(());
        }
        // Those that answer now; and all of them, for who is silent comes back, and drained disks stay drained.
        let now = (self.candidates(&[])?, self.candidates(&body.disks)?);
        let later = (self.whoever_stays(&[])?, self.whoever_stays(&body.disks)?);
        for (before, left) in [now, later] {
            if placement::plan(policy, &before).is_some() && placement::plan(policy, &left).is_none() {
                let text =
                    format!("the {} disks that would be left are too few for {policy}; add one first", left.len());
                return Err(Trouble::new(class::GIVE_UP, code::CONFLICT, text));
            }
        }
        Ok(())
    }

    /// A disk that answers is not lost: what only it holds must not be given up by a wrong number.
    fn can_spare_shards(&self, disk: u64) -> Result<(), Trouble> {
        self.has_heard()?;
        let now = self.0.platform.clock().now();
        let is_in = self.disks()?.get(&disk).is_some_and(|row| row.state() == DiskState::In);
        let answers = {
            let liveness = self.0.liveness.borrow();
            liveness.disk(disk, now, self.0.times.disk_silent).is_some_and(|heard| !heard.failed)
        };
        if !is_in || !answers {
            return Ok(());
        }
        // An open chunk that is empty now may be written to, and be named by a commit, before the disk is gone.
        let toll = self.toll(&BTreeSet::from([disk]), &BTreeSet::new())?;
        let given_up = toll.chunks_lost - toll.chunks_damaged + toll.in_doubt.len() as u64;
        if given_up == 0 {
            return Ok(());
        }
        let text = format!(
            "disk {disk} answers, and {given_up} chunks could not be read without it: bixi disk drain {disk} moves them"
        );
        Err(Trouble::new(class::GIVE_UP, code::CONFLICT, text))
    }

    /// The replica of the metadata in a disk's directory stops with the disk: the others must be enough without it.
    /// One removal is judged and carried out at a time.
    pub(super) async fn can_remove(&self, body: &RemoveDisk) -> Result<(), Trouble> {
        self.can_spare_replica(body).await?;
        if body.lost { self.can_spare_shards(body.disk) } else { Ok(()) }
    }

    async fn can_spare_replica(&self, body: &RemoveDisk) -> Result<(), Trouble> {
        let replicas = self.ask_replicas().await;
        // They were asked for a while: as of now again.
        self.0.replica.read_barrier().await?;
        let disks = self.disks()?;
        let Some(row) = disks.get(&body.disk).filter(|row| !row.replica.is_empty()) else { return Ok(()) };
        let group = self.0.replica.group();
        let voters: BTreeSet<u64> = self.0.replica.voters().into_iter().collect();
        let beside = |of: &dyn Fn(&DiskRow) -> bool| -> BTreeSet<u64> {
            let holds = |address: &String| disks.values().any(|row| row.replica == *address && of(row));
            let held = group.iter().filter(|(id, address)| voters.contains(id) && holds(address));
            held.map(|(id, _)| *id).collect()
        };
        let own = beside(&|other| other.replica == row.replica);
        if own.is_empty() {
            return Ok(());
        }
        if self.0.replica.is_changing() {
            return Err(Trouble::new(class::RETRY, code::OTHER, "a replica of the metadata is coming or leaving"));
        }
        // Replicas of disks that were removed a moment ago stop as well.
        let before = beside(&|other| other.removed);
        let takes_part = |state: &Option<MetaState>| state.as_ref().is_some_and(|state| !state.in_doubt);
        let answering = replicas.iter().filter(|(_, state)| takes_part(state)).map(|(id, _)| *id).collect();
        let votes = Votes { voters, answering, leaving: own.union(&before).copied().collect() };
        if votes.left() >= votes.majority() {
            return Ok(());
        }
        if !before.is_subset(&own) {
            return Err(Trouble::new(class::RETRY, code::OTHER, BEING_REPLACED));
        }
        // Its process has the last replica move to another directory.
        let is_home =
            |other: &DiskRow| other.address == row.address && other.state() == DiskState::In && !other.draining;
        if row.draining && votes.voters.len() < 3 && disks.values().any(is_home) {
            let text = "the metadata's replica in its directory is still moving to another one";
            return Err(Trouble::new(class::RETRY, code::OTHER, text));
        }
        let text = format!(
            "the directory of disk {} holds a replica of the metadata that cannot be spared: {} of {} would answer, {} are \
             needed; if it is the only one, bixi disk replace {} DIR has it move to another directory",
            body.disk,
            votes.left(),
            votes.voters.len(),
            votes.majority(),
            body.disk
        );
        Err(Trouble::new(class::GIVE_UP, code::CONFLICT, text))
    }

    /// The disks that take new shards when they answer and have room.
    fn whoever_stays(&self, without: &[u64]) -> Result<Vec<Candidate>, Trouble> {
        let disks = self.disks()?;
        let stays =
            disks.iter().filter(|(disk, row)| row.state() == DiskState::In && !row.draining && !without.contains(disk));
        Ok(stays.map(|(disk, row)| Candidate { disk: *disk, domain: row.domain.clone(), weight: 0, draw: 0 }).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proto::rows::{ChunkRow, ChunkState, RedundancyRow, ShardRow};
    use types::redundancy::Redundancy;

    use super::{InDoubt, Standing, Toll, Votes, judge};

    fn chunk(policy: Redundancy, disks: &[u64]) -> ChunkRow {
        let shard = |(index, disk): (usize, &u64)| ShardRow { index: index as u32, disk: *disk, ..ShardRow::default() };
        ChunkRow {
            redundancy: RedundancyRow::from(policy),
            state: ChunkState::Sealed.into(),
            sealed_len: 1000,
            live_bytes: 3000,
            shards: disks.iter().enumerate().map(shard).collect(),
            ..ChunkRow::default()
        }
    }

    /// The toll of removing `leaving` while `silent` do not answer.
    fn toll(rows: &[ChunkRow], leaving: &[u64], silent: &[u64]) -> Toll {
        let mut toll = Toll::default();
        for (number, row) in rows.iter().enumerate() {
            let of = |disk| {
                let leaves = leaving.contains(&disk);
                Standing { good: !leaves && !silent.contains(&disk), leaves, in_use: true }
            };
            toll.add(number as u64 + 1, row, of);
        }
        toll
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
        let two = toll(&rows, &[1, 2], &[]);
        assert_eq!((two.chunks_lost, two.chunks_degraded, two.bytes_to_repair), (0, 2, 3000));
        assert!(judge(&two, &all).safe);
        let three = toll(&rows, &[1, 2, 3], &[]);
        assert_eq!((three.chunks_lost, three.bytes_lost, three.example), (1, 3000, Some((1, 3, 4))));
        assert!(!judge(&three, &all).safe);
        // Disks that do not answer and shards that are bad count as gone.
        assert!(!judge(&toll(&rows, &[1, 2], &[6]), &all).safe);
        let mut bad = chunk(EC, &[1, 2, 3, 4, 5, 6]);
        bad.shards[3].bad = true;
        assert!(!judge(&toll(&[bad], &[1, 2], &[]), &all).safe);
    }

    #[test]
    fn what_is_lost_already_keeps_no_disk_in_the_pool() {
        let mut rotten = chunk(Redundancy::Copies(1), &[1]);
        rotten.shards[0].bad = true;
        let found = toll(&[rotten, chunk(EC, &[1, 2, 3])], &[1], &[]);
        // What is sound of a damaged copy can be read still, so its disk is not safe to remove.
        assert_eq!((found.bytes_lost, found.chunks_lost, found.chunks_damaged), (3000, 1, 1));
        assert_eq!(found.chunks_lost_already, 1);
        assert!(!judge(&found, &votes(3, &[1, 2, 3], &[])).safe);
        assert!(judge(&toll(&[chunk(EC, &[1, 2, 3])], &[1], &[]), &votes(3, &[1, 2, 3], &[])).safe);
        // Whoever is silent may come back, and would need it then.
        assert_eq!(toll(&[chunk(EC, &[1, 2, 3, 4])], &[1], &[2]).chunks_lost, 1);
    }

    #[test]
    fn only_what_has_a_shard_there_and_may_hold_bytes_counts() {
        let all = votes(3, &[1, 2, 3], &[]);
        let elsewhere = chunk(Redundancy::Copies(1), &[9]);
        let empty = ChunkRow { sealed_len: 0, ..chunk(Redundancy::Copies(1), &[1]) };
        let dead = ChunkRow { live_bytes: 0, released: true, ..chunk(Redundancy::Copies(1), &[1]) };
        // Lost already, whatever is removed now.
        assert_eq!(toll(&[elsewhere, empty, dead.clone()], &[1], &[9]), Toll::default());
        assert_eq!(judge(&Toll::default(), &all).reason, "no shard that is needed lies there");
        assert_eq!(toll(&[ChunkRow { released: false, ..dead }], &[1], &[]).chunks_lost, 1, "a commit may name it");
        let open = ChunkRow { state: ChunkState::Open.into(), ..chunk(Redundancy::Copies(2), &[1, 2]) };
        assert!(judge(&toll(std::slice::from_ref(&open), &[1], &[]), &all).safe);
        assert!(!judge(&toll(std::slice::from_ref(&open), &[1, 2], &[]), &all).safe, "commits name what is there");
        let dead = toll(&[ChunkRow { live_bytes: 0, committed_len: 70, ..open }], &[1, 2], &[]);
        assert_eq!(dead.in_doubt, [InDoubt { chunk: 1, left: 0, needed: 1, dead: 70, leaving: vec![1, 2] }]);
    }

    #[test]
    fn metadata_keeps_its_majority_or_the_answer_is_no() {
        let none = Toll::default();
        assert!(judge(&none, &votes(3, &[1, 2, 3], &[3])).safe);
        assert!(!judge(&none, &votes(3, &[1, 2, 3], &[2, 3])).safe);
        assert!(!judge(&none, &votes(3, &[1, 2], &[2])).safe, "another one does not answer");
        assert!(judge(&none, &votes(3, &[1, 2], &[3])).safe, "the one that does not answer");
        assert!(!judge(&none, &votes(1, &[1], &[1])).safe);
        assert!(judge(&none, &votes(3, &[1], &[])).safe, "nothing of it is removed");
        assert!(judge(&none, &votes(3, &[1, 2, 3], &[9])).safe, "it does not vote");
    }
}
