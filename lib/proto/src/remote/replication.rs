//! S3 replication: a bucket's rules, how far they are carried out towards each remote, and which versions they select.

use prost::bytes::Bytes;
use prost::{Enumeration, Message};

use crate::effects::Changes::NoDataset;
use crate::encryption::{ObjectEncryption, SseKind};
use crate::home::Home;
use crate::level;
use crate::migration::IMPORTED_BELOW;
use crate::rows::{ObjectRow, Pair};
use crate::rule::{ALWAYS, CommandRule, GATEWAY, GROWS, operations};
use crate::site::change::Nothing;
use crate::site::rows::Moment;

/// The largest number of buckets that may replicate to one remote.
pub const STREAMS_MAX: u64 = 1000;
/// The user metadata of a replica; see [`replica_mark`].
pub const REPLICA_FIELD: &str = "bixi-replica";
/// The header form of [`REPLICA_FIELD`]. It is also sent when a delete marker is replicated.
pub const REPLICA_HEADER: &str = "x-amz-meta-bixi-replica";
/// Only replication sends this header. No response has it, so a client that copies an object's metadata does not copy it.
pub const REPLICATION_HEADER: &str = "x-bixi-replication";
pub const REPLICA_MARK_LEN_MAX: usize = 49;
/// Keys with this prefix are reserved for Bixi's own files in the remote.
pub const RESERVED_PREFIX: &str = ".bixi/";

/// The value of a bucket's setting.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Replication {
    /// The XML that is read back.
    #[prost(string, tag = "1")]
    pub document: String,
    /// Those that are enabled.
    #[prost(message, repeated, tag = "2")]
    pub rules: Vec<ReplicationRule>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicationRule {
    /// Its name.
    #[prost(string, tag = "1")]
    pub remote: String,
    #[prost(int32, tag = "2")]
    pub priority: i32,
    #[prost(string, tag = "3")]
    pub prefix: String,
    #[prost(message, repeated, tag = "4")]
    pub tags: Vec<Pair>,
    #[prost(bool, tag = "5")]
    pub sends_markers: bool,
    /// Also the versions that are older than the rule.
    #[prost(bool, tag = "6")]
    pub sends_existing: bool,
    /// Also the versions with SSE-KMS.
    #[prost(bool, tag = "7")]
    pub sends_kms: bool,
    /// The storage class of the replicated objects; empty for the remote's default.
    #[prost(string, tag = "8")]
    pub storage_class: String,
    /// The remote's key for replicas of versions with SSE-KMS; empty = SSE-S3.
    #[prost(string, tag = "9")]
    pub kms_key: String,
}

/// The replication of one bucket to one remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StreamRow {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(fixed64, tag = "2")]
    pub remote: u64,
    /// Rises when anything but its worker changes it.
    #[prost(uint64, tag = "3")]
    pub generation: u64,
    /// The replication rules. The list is empty once replication has ended, and the worker then deletes this row.
    #[prost(message, repeated, tag = "4")]
    pub rules: Vec<StreamRule>,
    /// The tick of the internal snapshot that was sent last; 0 = it was given up.
    #[prost(uint32, tag = "5")]
    pub base: u32,
    #[prost(message, optional, tag = "6")]
    pub round: Option<Round>,
    /// A round was given up, and some of its requests may still arrive.
    #[prost(bool, tag = "7")]
    pub has_lost_round: bool,
    /// Its [`RetryRow`]s of refused versions.
    #[prost(uint64, tag = "8")]
    pub failed_count: u64,
    /// No [`RetryRow`] of this stream is due before this time of the cluster clock.
    #[prost(uint64, optional, tag = "9")]
    pub retry_clock_ms: Option<u64>,
    /// When the rules were stored. Versions that were refused before are due at once.
    #[prost(uint64, tag = "10")]
    pub configured_clock_ms: u64,
    /// Why the round does not go on; empty if it does.
    #[prost(string, tag = "11")]
    pub problem: String,
    /// Rules that were replaced since the last full scan. The next scan skips the versions that these rules have
    /// already sent.
    #[prost(message, repeated, tag = "12")]
    pub former_rules: Vec<StreamRule>,
}

/// A replication rule and its progress. The numbers in it are version numbers of the bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StreamRule {
    #[prost(message, required, tag = "1")]
    pub rule: ReplicationRule,
    /// Higher versions are newer than the rule.
    #[prost(uint64, tag = "2")]
    pub added_at: u64,
    /// The rule has processed all versions with a lower number; 0 if no round with this rule has ended yet.
    #[prost(uint64, tag = "3")]
    pub sent_below: u64,
}

/// The sending of one internal snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Round {
    #[prost(uint32, tag = "1")]
    pub snapshot: u32,
    /// It looks at all versions, not only at the diff from the base.
    #[prost(bool, tag = "2")]
    pub scans: bool,
    /// All versions in the round's snapshot have a number below this one.
    #[prost(uint64, tag = "3")]
    pub below: u64,
    #[prost(message, required, tag = "4")]
    pub began: Moment,
    #[prost(bytes = "bytes", tag = "5")]
    pub cursor: Bytes,
    /// The total size of the versions that the round has examined so far.
    #[prost(uint64, tag = "6")]
    pub done_bytes: u64,
}

/// A version that was refused, or a key with a request that got no answer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RetryRow {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(message, optional, tag = "2")]
    pub refused: Option<RefusedVersion>,
    #[prost(uint64, tag = "3")]
    pub noted_clock_ms: u64,
    /// The retry is due this long after `noted_clock_ms`.
    #[prost(uint64, tag = "4")]
    pub wait_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RefusedVersion {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(string, tag = "2")]
    pub why: String,
}

operations! {
    /// A worker's command.
    pub struct ChangeStream {
        #[prost(uint64, tag = "50")]
        pub bucket: u64,
        #[prost(uint64, tag = "51")]
        pub generation: u64,
    }

    pub enum StreamChange in change -> CommandRule<'_> {
        BeginRound(Nothing) = 1 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        Advance(Advance) = 2 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        NoteRetry(RetryRow) = 3 => Home::Partition, level::REMOTES, GATEWAY, GROWS, NoDataset;
        ClearRetry(RetryRow) = 4 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Sets [`StreamRow::retry_clock_ms`]; 0 = none.
        ScheduleRetries[uint64 u64] = 5 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        NoteProblem[string String] = 6 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Drops the stream's internal snapshots, so that the next round scans all versions.
        DropSnapshots(Nothing) = 7 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
        /// Deletes a page of the rows of a stream that has ended.
        Delete(Nothing) = 8 => Home::Partition, level::REMOTES, GATEWAY, ALWAYS, NoDataset;
    }
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Advance {
    #[prost(uint32, tag = "1")]
    pub snapshot: u32,
    /// `None` ends the round.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub cursor: Option<Bytes>,
    #[prost(uint64, tag = "3")]
    pub done_bytes: u64,
}

/// Why a stream sends nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum Pause {
    InTrash = 0,
    Standby = 1,
    /// The remote is no longer granted to the bucket's owner.
    NotGranted = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct StreamView {
    #[prost(message, required, tag = "1")]
    pub row: StreamRow,
    /// Of the bucket.
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// A round would have something to look at.
    #[prost(bool, tag = "4")]
    pub has_changes: bool,
    #[prost(enumeration = "Pause", optional, tag = "5")]
    pub pause: Option<i32>,
}

/// A version without its body, and the same in an older snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VersionPair {
    #[prost(message, required, tag = "1")]
    pub row: ObjectRow,
    #[prost(message, optional, tag = "2")]
    pub before: Option<ObjectRow>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskStatus {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// The replication status of a version. If it is replicated to several remotes, the highest of their statuses counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum ReplicationStatus {
    Unselected = 0,
    Completed = 1,
    Pending = 2,
    Failed = 3,
}

/// What the monitor judges of the streams of a remote.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicationHealth {
    #[prost(uint64, tag = "1")]
    pub failed_count: u64,
    /// The name of a bucket that has a version which the remote has refused.
    #[prost(string, tag = "2")]
    pub failed_bucket: String,
    /// The age of the oldest round. A scan that goes on does not count.
    #[prost(uint64, tag = "3")]
    pub lag_ms: u64,
    #[prost(string, tag = "4")]
    pub lagging_bucket: String,
    /// What is delaying the oldest round, if that is known.
    #[prost(string, tag = "5")]
    pub problem: String,
}

impl StreamRow {
    pub fn needs_scan(&self) -> bool {
        self.base == 0 || self.rules.iter().any(|one| one.rule.sends_existing && one.sent_below == 0)
    }

    /// The rule by which a version is replicated. A rule that is newer than the round waits for the next.
    pub fn rule_for(
        &self,
        bucket: &str,
        key: &str,
        row: &ObjectRow,
        round: Option<&Round>,
    ) -> Option<&ReplicationRule> {
        let rules = self.rules.iter().filter(|one| round.is_none_or(|round| one.added_at < round.below));
        choose(rules, bucket, key, row)
    }

    /// Whether an earlier round has dealt with a version. `before` must be of the base.
    pub fn has_sent(&self, bucket: &str, key: &str, VersionPair { row, before }: &VersionPair) -> bool {
        let known = if self.base == 0 { Some(row) } else { before.as_ref() };
        let is_done =
            |one: &&StreamRule| if self.base == 0 { row.version < one.sent_below } else { one.sent_below != 0 };
        let former = self.former_rules.iter().filter(|one| row.version < one.sent_below);
        let rule = known.and_then(|known| {
            choose(self.rules.iter().filter(is_done), bucket, key, known).or(choose(former, bucket, key, known))
        });
        // Without the base snapshot, the version may not have been sent after all: it may have got its tags since, or
        // have been imported with a low number.
        rule.is_some_and(|rule| self.base != 0 || rule.tags.is_empty() && !(1..IMPORTED_BELOW).contains(&row.version))
    }
}

fn choose<'a>(
    rules: impl Iterator<Item = &'a StreamRule>,
    bucket: &str,
    key: &str,
    row: &ObjectRow,
) -> Option<&'a ReplicationRule> {
    let mark = row.meta.user.iter().find(|field| field.name == REPLICA_FIELD);
    if row.stays_local
        || key.starts_with(RESERVED_PREFIX)
        || mark.is_some_and(|mark| is_replica(&mark.value, bucket, key))
    {
        return None;
    }
    let rules = rules.filter(|one| one.rule.sends_existing || row.version > one.added_at).map(|one| &one.rule);
    let matching =
        rules.filter(|rule| key.starts_with(&rule.prefix) && rule.tags.iter().all(|tag| row.meta.tags.contains(tag)));
    let has_kms = || {
        crate::decode::<ObjectEncryption>(&row.meta.encryption)
            .is_ok_and(|stored| !stored.wrapped.is_empty() && stored.method.kind() == SseKind::Kms)
    };
    matching
        .max_by_key(|rule| rule.priority)
        .filter(|rule| if row.delete_marker { rule.sends_markers } else { rule.sends_kms || !has_kms() })
}

/// The metadata value that marks a replicated object. It names the source version and the replica's own bucket and key,
/// so a copy under another key does not count as a replica.
pub fn replica_mark(version_id: &str, bucket: &str, key: &str) -> String {
    format!("{version_id}{}", place_check(bucket, key))
}

pub fn is_replica(mark: &str, bucket: &str, key: &str) -> bool {
    mark.ends_with(&place_check(bucket, key))
}

fn place_check(bucket: &str, key: &str) -> String {
    format!("-{:016x}", types::checksum::crc64(format!("{bucket}/{key}").as_bytes()))
}

impl RetryRow {
    pub fn due_clock_ms(&self, stream: &StreamRow) -> u64 {
        let is_asked_for = self.refused.is_some() && self.noted_clock_ms < stream.configured_clock_ms;
        if is_asked_for { stream.configured_clock_ms } else { self.noted_clock_ms.saturating_add(self.wait_ms) }
    }
}

impl StreamView {
    /// Why it is behind or stands still; empty if nothing is known.
    pub fn problem(&self) -> &str {
        if self.pause == Some(Pause::NotGranted.into()) {
            "the remote is not granted to the bucket's owner"
        } else {
            &self.row.problem
        }
    }

    /// The age of the snapshot that it is sending.
    pub fn lag_ms(&self, clock_ms: u64) -> u64 {
        self.row.round.as_ref().map_or(0, |round| clock_ms.saturating_sub(round.began.clock_ms))
    }
}

impl ReplicationHealth {
    pub fn of(streams: &[StreamView], is_remote_down: bool, clock_ms: u64) -> ReplicationHealth {
        let active = || {
            streams.iter().filter(|one| {
                !one.row.rules.is_empty() && one.pause.is_none_or(|pause| pause == Pause::NotGranted as i32)
            })
        };
        let is_scanning = |one: &StreamView| {
            one.row.round.as_ref().is_some_and(|round| round.scans) && one.problem().is_empty() && !is_remote_down
        };
        let lagging = active().filter(|one| !is_scanning(one)).max_by_key(|one| one.lag_ms(clock_ms));
        ReplicationHealth {
            failed_count: active().map(|one| one.row.failed_count).sum(),
            failed_bucket: active()
                .find(|one| one.row.failed_count > 0)
                .map(|one| one.name.clone())
                .unwrap_or_default(),
            lag_ms: lagging.map_or(0, |one| one.lag_ms(clock_ms)),
            lagging_bucket: lagging.map(|one| one.name.clone()).unwrap_or_default(),
            problem: lagging.map(|one| one.problem().to_owned()).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        IMPORTED_BELOW, ObjectRow, Pair, REPLICA_FIELD, ReplicationRule, StreamRow, StreamRule, VersionPair,
        replica_mark,
    };

    fn stream(rules: &[(ReplicationRule, u64)]) -> StreamRow {
        let rule = |(rule, sent_below): &(ReplicationRule, u64)| StreamRule {
            rule: rule.clone(),
            added_at: IMPORTED_BELOW + 10,
            sent_below: if *sent_below == 0 { 0 } else { IMPORTED_BELOW + sent_below },
        };
        StreamRow { rules: rules.iter().map(rule).collect(), base: 1, ..StreamRow::default() }
    }

    fn version(version: u64) -> ObjectRow {
        ObjectRow { version: IMPORTED_BELOW + version, ..ObjectRow::default() }
    }

    #[test]
    fn the_matching_rule_of_the_highest_priority_decides_on_markers() {
        let all = ReplicationRule { sends_markers: true, ..ReplicationRule::default() };
        let stream = stream(&[
            (ReplicationRule { prefix: "tax/".into(), priority: 1, ..ReplicationRule::default() }, 0),
            (all, 0),
        ]);
        let marker = ObjectRow { delete_marker: true, ..version(11) };
        assert_eq!(
            ["a", "tax/a", ".bixi/owner"].map(|key| stream.rule_for("b", key, &marker, None).is_some()),
            [true, false, false]
        );
        assert!(stream.rule_for("b", "a", &ObjectRow { stays_local: true, ..marker }, None).is_none());
        assert!(stream.rule_for("b", "a", &version(9), None).is_none());
    }

    #[test]
    fn a_replica_is_not_sent_on_but_its_copy_is() {
        let stream = stream(&[(ReplicationRule::default(), 0)]);
        let mut row = version(11);
        row.meta.user.push(Pair { name: REPLICA_FIELD.into(), value: replica_mark("id", "b", "a") });
        assert_eq!(["a", "copy"].map(|key| stream.rule_for("b", key, &row, None).is_some()), [false, true]);
    }

    #[test]
    fn what_was_sent_is_known_by_the_base_and_without_it_by_its_number() {
        let mut stream = stream(&[(ReplicationRule::default(), 20)]);
        let pair = |number: u64, is_in_base: bool| VersionPair {
            row: version(number),
            before: is_in_base.then(|| version(number)),
        };
        assert_eq!(
            [pair(15, true), pair(25, false), pair(5, true)].map(|pair| stream.has_sent("b", "a", &pair)),
            [true, false, false]
        );
        stream.base = 0;
        assert_eq!([15, 25].map(|number| stream.has_sent("b", "a", &pair(number, false))), [true, false]);
    }
}
