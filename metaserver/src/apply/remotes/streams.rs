//! The replication of a bucket to a remote: its rules, the internal snapshot that was sent last, the one under way, and what
//! must be tried again.

use std::collections::BTreeMap;

use proto::bucket::{ConfigureBucket, SettingKind};
use proto::counter::StoredCounter;
use proto::keys::{self, table};
use proto::level;
use proto::outcome::Progress;
use proto::refusal::Refusal;
use proto::remote::replication::{
    Advance, ChangeStream, Replication, ReplicationRule, RetryRow, Round, STREAMS_MAX, StreamChange, StreamRow,
    StreamRule,
};
use proto::remote::rows::{ChainId, RemoteRow};
use proto::rows::{BucketRow, Versioning};
use proto::site::rows::{DatasetKind, Moment};
use tree::internal_snapshots::{self, Holder};
use types::ids::{BucketId, RemoteId};

use super::{chain, registry};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::shares;
use crate::apply::tree_rows::TreeRows;
use crate::apply::txn::{Row, Txn};
use crate::apply::{bucket_lookup, buckets, versions};
use crate::store::StoreFault;

/// Rows that one command deletes.
const PAGE_ROWS: usize = 1000;

pub(crate) fn of_bucket(txn: &Txn<'_>, bucket: BucketId) -> Result<Vec<StreamRow>, StoreFault> {
    txn.scan_prefix(&keys::remotes::streams(bucket), usize::MAX)?
        .iter()
        .map(|(_, value)| StreamRow::from_bytes(value))
        .collect()
}

pub(crate) fn of_remote(txn: &Txn<'_>, remote: RemoteId) -> Result<Vec<StreamRow>, StoreFault> {
    let index = txn.scan_prefix(&keys::remotes::of_remote(table::STREAM_OF_REMOTE, remote), usize::MAX)?;
    let stream = |(key, _): &(Vec<u8>, _)| {
        txn.get(&keys::remotes::stream(BucketId(keys::last_u64(key).unwrap_or(0)), remote)).transpose()
    };
    index.iter().filter_map(stream).collect()
}

pub(crate) fn chain_id(bucket: BucketId) -> ChainId {
    ChainId { kind: DatasetKind::Bucket.into(), local: bucket.0 }
}

/// Follows a change of a bucket's settings, which are stored already.
pub(crate) fn configure(txn: &mut Txn<'_>, env: &Env, body: &ConfigureBucket) -> Applied {
    let bucket = &mut buckets::bucket_row(txn, env, body.bucket())?;
    let entry = body.settings.iter().rfind(|entry| entry.kind == SettingKind::Replication as i32);
    if entry.is_some() && env.level < level::REMOTES {
        return refuse(Refusal::Malformed, "unknown, malformed or oversized setting");
    }
    let stored = txn.get_bytes(&keys::setting(bucket.id(), SettingKind::Replication as u8))?;
    if stored.is_some() && bucket.versioning() != Versioning::Enabled {
        return refuse(
            Refusal::BucketState,
            "Versioning must be 'Enabled' on a bucket with a replication configuration.",
        );
    }
    if entry.is_none() {
        return Ok(());
    }
    let Ok(Replication { rules, .. }) = proto::decode(&stored.unwrap_or_default()) else {
        return refuse(Refusal::Malformed, "the replication configuration is malformed");
    };
    let remotes = txn.table::<RemoteRow>(table::REMOTE)?;
    let mut wanted = BTreeMap::<u64, Vec<ReplicationRule>>::new();
    for rule in rules {
        wanted.entry(destination(&remotes, bucket, &rule.remote)?).or_default().push(rule);
    }
    for stream in of_bucket(txn, bucket.id())?.into_iter().filter(|stream| !wanted.contains_key(&stream.remote)) {
        end(txn, env, stream)?;
    }
    wanted.into_iter().try_for_each(|(remote, rules)| set_rules(txn, env, bucket, RemoteId(remote), rules))
}

/// Before a remote is removed: deletes a page of one stream. Returns whether it had any.
pub(super) fn remove_page(txn: &mut Txn<'_>, env: &Env, remote: &RemoteRow) -> Applied<bool> {
    let streams = of_remote(txn, remote.id())?;
    for stream in streams.iter().filter(|stream| !stream.rules.is_empty()) {
        if let Some(bucket) =
            bucket_lookup::by_number(txn, stream.bucket())?.filter(|row| remote.is_granted_to(&row.owner))
        {
            let why = format!(
                "the bucket {} replicates to {}; delete its replication configuration first",
                bucket.name, remote.name
            );
            return refuse(Refusal::RemoteState, why);
        }
    }
    let Some(first) = streams.into_iter().next() else { return Ok(false) };
    let ended = end(txn, env, first)?;
    delete_page(txn, &ended).map(|_| true)
}

pub(super) fn change(txn: &mut Txn<'_>, env: &Env, remote: RemoteId, body: &ChangeStream) -> Applied<Progress> {
    let found = txn.get::<StreamRow>(&keys::remotes::stream(body.bucket(), remote))?;
    let (Some(mut stream), Some(change)) = (found.filter(|stream| stream.generation == body.generation), &body.change)
    else {
        return refuse(Refusal::Replaced, "the replication rules have changed");
    };
    match change {
        StreamChange::Delete(_) if stream.rules.is_empty() => return delete_page(txn, &stream),
        _ if stream.rules.is_empty() => return refuse(Refusal::RemoteState, "the replication has ended"),
        StreamChange::Delete(_) => return refuse(Refusal::RemoteState, "the replication has not ended"),
        StreamChange::BeginRound(_) => begin_round(txn, &env.in_partition_of(stream.bucket), &mut stream)?,
        StreamChange::Advance(step) => advance(txn, env, &mut stream, step)?,
        StreamChange::NoteRetry(retry) => {
            let key = retry_key(&stream, retry);
            let retry = RetryRow { noted_clock_ms: env.clock_ms, ..retry.clone() };
            let due_ms = retry.due_clock_ms(&stream);
            let is_new_failure = retry.refused.is_some() && txn.get_bytes(&key)?.is_none();
            stream.failed_count =
                txn.counters.raised(StoredCounter::FailedVersions, stream.failed_count, is_new_failure.into());
            stream.retry_clock_ms = Some(stream.retry_clock_ms.map_or(due_ms, |known_ms| known_ms.min(due_ms)));
            txn.put(key, &retry);
        }
        StreamChange::ClearRetry(retry) => {
            let key = retry_key(&stream, retry);
            let removed = u64::from(retry.refused.is_some() && txn.get_bytes(&key)?.is_some());
            stream.failed_count = txn.counters.lowered(StoredCounter::FailedVersions, stream.failed_count, removed);
            txn.delete(key);
        }
        StreamChange::ScheduleRetries(clock_ms) => {
            (stream.retry_clock_ms, stream.problem) = ((*clock_ms != 0).then_some(*clock_ms), String::new())
        }
        StreamChange::NoteProblem(problem) => stream.problem.clone_from(problem),
        StreamChange::DropSnapshots(_) => drop_snapshots(txn, env, &mut stream)?,
    }
    save(txn, &stream);
    Ok(Progress { has_more: false })
}

/// Finds the id of the remote that a replication rule names. The refusal does not reveal to a tenant which other
/// remotes exist.
fn destination(remotes: &[RemoteRow], bucket: &BucketRow, name: &str) -> Applied<u64> {
    let Some(remote) = remotes.iter().find(|remote| remote.name == name && remote.is_granted_to(&bucket.owner)) else {
        let why = format!(
            "The destination {name} is no remote that is granted to this account; see bixi remote add --account."
        );
        return refuse(Refusal::BucketState, why);
    };
    if remote.is_read_only
        || remotes.iter().any(|other| (other.plan.is_some() || other.has_tier) && other.overlaps(remote))
    {
        return refuse(
            Refusal::BucketState,
            format!("The remote {name} is read-only, or holds backups or a storage class."),
        );
    }
    Ok(remote.id)
}

/// A rule that selects the same versions as before keeps its progress.
/// A tenant never has more of a remote's streams than it leaves to others.
fn require_share(txn: &Txn<'_>, env: &Env, remote: &RemoteRow, account: &str) -> Applied {
    let used = remote.stream_count;
    if env.level < proto::level::SHARED_QUEUES || account == types::names::ROOT_ACCOUNT || used >= STREAMS_MAX {
        return Ok(());
    }
    // Even with all streams it would be within its share.
    if shares::has_room(used, used, STREAMS_MAX) {
        return Ok(());
    }
    let mut own = 0;
    for (key, _) in
        txn.scan_prefix(&keys::remotes::of_remote(keys::table::STREAM_OF_REMOTE, remote.id()), usize::MAX)?
    {
        let bucket = crate::apply::bucket_lookup::by_number(txn, BucketId(keys::last_u64(&key).unwrap_or(0)))?;
        own += u64::from(bucket.is_some_and(|bucket| bucket.owner == account));
    }
    if shares::has_room(own, used, STREAMS_MAX) {
        return Ok(());
    }
    refuse(
        Refusal::BucketState,
        format!("This account's share of the remote is used up by its {own} replicating buckets."),
    )
}

fn set_rules(
    txn: &mut Txn<'_>,
    env: &Env,
    bucket: &mut BucketRow,
    remote: RemoteId,
    rules: Vec<ReplicationRule>,
) -> Applied {
    let mut stream = match txn.get::<StreamRow>(&keys::remotes::stream(bucket.id(), remote))? {
        Some(stream) => stream,
        None => {
            let mut row = registry::row(txn, remote)?;
            require_share(txn, env, &row, &bucket.owner)?;
            row.stream_count = txn.counters.raised(StoredCounter::Streams, row.stream_count, 1);
            if row.stream_count > STREAMS_MAX {
                return refuse(Refusal::BucketState, format!("At most {STREAMS_MAX} buckets replicate to one remote."));
            }
            registry::save(txn, &row);
            txn.put_bytes(keys::remotes::stream_of_remote(remote, bucket.id()), Vec::new());
            StreamRow { bucket: bucket.id, remote: remote.0, ..StreamRow::default() }
        }
    };
    if stream.rules.is_empty() {
        stream.base = take_snapshot(txn, env, bucket, remote)?;
    }
    let added_at = versions::next_number(txn, env, bucket)?;
    let known = std::mem::take(&mut stream.rules);
    let kept =
        Vec::from_iter(known.iter().filter(|old| rules.iter().any(|new| goes_on(&old.rule, new, &known, &rules))));
    for rule in &rules {
        let old = kept.iter().find(|old| selects_same(&old.rule, rule));
        let (added_at, sent_below) = old.map_or((added_at, 0), |old| (old.added_at, old.sent_below));
        stream.rules.push(StreamRule { rule: rule.clone(), added_at, sent_below });
    }
    // What a changed rule has selected and not yet sent must not be forgotten.
    let unsent_from = known.iter().filter(|old| !kept.contains(old)).map(|old| old.sent_below.max(old.added_at)).min();
    // All old rules are kept together, because one of them can overrule another.
    if unsent_from.is_some() && stream.former_rules.is_empty() {
        stream.former_rules = known;
    }
    for new in stream.rules.iter_mut().filter(|new| new.added_at == added_at && !new.rule.sends_existing) {
        new.added_at = unsent_from.unwrap_or(added_at);
        if let Some(round) = stream.round.as_mut().filter(|round| new.added_at < round.below) {
            (round.cursor, round.done_bytes, stream.has_lost_round) = (Default::default(), 0, true);
        }
    }
    stream.retry_clock_ms = if stream.failed_count > 0 { Some(env.clock_ms) } else { stream.retry_clock_ms };
    save(txn, &StreamRow { generation: stream.generation + 1, configured_clock_ms: env.clock_ms, ..stream });
    Ok(())
}

/// Whether a new rule may take over the progress of an old one. It must select the same versions, and the other rules
/// that kept delete markers or SSE-KMS versions from the old rule must still exist.
fn goes_on(old: &ReplicationRule, new: &ReplicationRule, all_old: &[StreamRule], all_new: &[ReplicationRule]) -> bool {
    let held_back = |other: &&ReplicationRule| {
        let overlaps = other.prefix.starts_with(&old.prefix) || old.prefix.starts_with(&other.prefix);
        overlaps
            && other.priority >= old.priority
            && (old.sends_markers && !other.sends_markers || old.sends_kms && !other.sends_kms)
    };
    let stays =
        |other: &ReplicationRule| all_new.iter().any(|one| one.priority >= new.priority && selects_same(one, other));
    selects_same(old, new) && all_old.iter().map(|one| &one.rule).filter(held_back).all(stays)
}

fn selects_same(one: &ReplicationRule, other: &ReplicationRule) -> bool {
    let switches = |rule: &ReplicationRule| (rule.sends_markers, rule.sends_existing, rule.sends_kms);
    (&one.prefix, &one.tags, switches(one)) == (&other.prefix, &other.tags, switches(other))
}

fn begin_round(txn: &mut Txn<'_>, env: &Env, stream: &mut StreamRow) -> Applied {
    if stream.round.is_some() || chain::as_standby(txn, chain_id(stream.bucket()))?.is_some() {
        return refuse(Refusal::RemoteState, "a round is under way, or this site is the standby");
    }
    let mut bucket = buckets::bucket_row(txn, env, stream.bucket())?;
    stream.round = Some(Round {
        snapshot: take_snapshot(txn, env, &mut bucket, stream.remote())?,
        scans: stream.needs_scan(),
        below: versions::next_number(txn, env, &bucket)?,
        began: Moment { unix_ms: env.now_ms, clock_ms: env.clock_ms },
        ..Round::default()
    });
    Ok(())
}

fn advance(txn: &mut Txn<'_>, env: &Env, stream: &mut StreamRow, step: &Advance) -> Applied {
    let Some(round) = stream.round.take().filter(|round| round.snapshot == step.snapshot) else {
        return refuse(Refusal::Replaced, "the round has ended");
    };
    stream.problem.clear();
    if let Some(cursor) = step.cursor.clone() {
        stream.round = Some(Round { cursor, done_bytes: step.done_bytes, ..round });
        return Ok(());
    }
    stream.rules.iter_mut().filter(|one| one.added_at < round.below).for_each(|one| one.sent_below = round.below);
    stream.has_lost_round = false;
    let base = std::mem::replace(&mut stream.base, round.snapshot);
    if !stream.needs_scan() {
        stream.former_rules.clear();
    }
    chain::release(txn, env, stream.remote(), chain_id(stream.bucket()), base.into())
}

fn end(txn: &mut Txn<'_>, env: &Env, mut stream: StreamRow) -> Applied<StreamRow> {
    drop_snapshots(txn, env, &mut stream)?;
    stream.rules.clear();
    stream.former_rules.clear();
    stream.problem.clear();
    save(txn, &stream);
    Ok(stream)
}

fn drop_snapshots(txn: &mut Txn<'_>, env: &Env, stream: &mut StreamRow) -> Applied {
    stream.generation += 1;
    stream.has_lost_round |= stream.round.is_some();
    let ticks = [std::mem::take(&mut stream.base), stream.round.take().map_or(0, |round| round.snapshot)];
    ticks
        .into_iter()
        .try_for_each(|tick| chain::release(txn, env, stream.remote(), chain_id(stream.bucket()), tick.into()))
}

fn delete_page(txn: &mut Txn<'_>, stream: &StreamRow) -> Applied<Progress> {
    let retries = txn.scan_prefix(&keys::remotes::retries(stream.bucket(), stream.remote()), PAGE_ROWS)?;
    let has_more = retries.len() == PAGE_ROWS;
    let mut failed_count = stream.failed_count;
    for (key, value) in retries {
        let removed = u64::from(RetryRow::from_bytes(&value)?.refused.is_some());
        failed_count = txn.counters.lowered(StoredCounter::FailedVersions, failed_count, removed);
        txn.delete(key);
    }
    if has_more {
        save(txn, &StreamRow { failed_count, ..stream.clone() });
    } else {
        txn.delete(keys::remotes::stream(stream.bucket(), stream.remote()));
        txn.delete(keys::remotes::stream_of_remote(stream.remote(), stream.bucket()));
        let remote = registry::row(txn, stream.remote())?;
        let stream_count = txn.counters.lowered(StoredCounter::Streams, remote.stream_count, 1);
        registry::save(txn, &RemoteRow { stream_count, ..remote });
    }
    Ok(Progress { has_more })
}

fn take_snapshot(txn: &mut Txn<'_>, env: &Env, bucket: &mut BucketRow, remote: RemoteId) -> Applied<u32> {
    buckets::begin_history(txn, env, bucket);
    Ok(TreeRows::new(txn, env, bucket.id()).run(|tree| internal_snapshots::take(tree, Holder::Remote(remote)))?.tick)
}

fn retry_key(stream: &StreamRow, retry: &RetryRow) -> Vec<u8> {
    keys::remotes::retry(
        stream.bucket(),
        stream.remote(),
        &retry.key,
        retry.refused.as_ref().map(|refused| refused.number),
    )
}

fn save(txn: &mut Txn<'_>, stream: &StreamRow) {
    txn.put(keys::remotes::stream(stream.bucket(), stream.remote()), stream);
}
