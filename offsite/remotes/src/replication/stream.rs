//! The work on one bucket: a round, which sends the diff of two internal snapshots, or the retries between rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::outcome::Progress;
use proto::remote::query::{BackupDiff, VersionChange};
use proto::remote::questions;
use proto::remote::replication::{Advance, Pause, RetryRow, Round, StreamChange, StreamRow, StreamView};
use proto::rows::ObjectRow;
use proto::site::change::Nothing;
use types::names::BucketName;

use super::key::{KeySender, Source};
use super::replica::{Destination, VERSIONING_AGE};
use crate::error::{RemoteError, Result};

type VersionsByKey = BTreeMap<String, BTreeSet<u64>>;

const KEYS_AT_ONCE: usize = 32;
const PAUSE_AFTER_PROBLEM: Duration = Duration::from_secs(5);

pub(super) fn has_work(view: &StreamView, clock_ms: u64) -> bool {
    match view.pause.map(|_| view.pause()) {
        _ if view.row.rules.is_empty() => true,
        None => view.has_changes || view.row.round.is_some() || are_retries_due(&view.row, clock_ms),
        // A stream that is not granted still opens a round, whose age then shows how far behind the stream is.
        Some(Pause::NotGranted) => view.has_changes && view.row.round.is_none(),
        Some(Pause::InTrash | Pause::Standby) => false,
    }
}

pub(super) async fn work(destination: &Destination, view: StreamView, clock_ms: u64) {
    let row = view.row.clone();
    match try_work(destination, view, clock_ms).await {
        Ok(()) | Err(RemoteError::Outdated | RemoteError::SnapshotGone) => {}
        Err(error @ RemoteError::Unavailable(_)) => tracing::debug!(%error, "a bucket's replication is interrupted"),
        Err(error) => {
            if error.to_string() != row.problem {
                tracing::warn!(remote = destination.store.name, %error, "a bucket's replication stands still");
                _ = destination.meta.change_stream(&row, StreamChange::NoteProblem(error.to_string())).await;
            }
            destination.site.clock().sleep(PAUSE_AFTER_PROBLEM).await;
        }
    }
}

async fn try_work(destination: &Destination, mut view: StreamView, clock_ms: u64) -> Result<()> {
    let meta = &destination.meta;
    if view.row.rules.is_empty() {
        while meta.change_stream(&view.row, StreamChange::Delete(Nothing {})).await?.read::<Progress>().has_more {}
        return Ok(());
    }
    let is_resumed = view.row.round.is_some();
    // Within a round the remote may have a newer version than the base, which a retry would take for a late request.
    let retries = view.pause.is_none() && !is_resumed && are_retries_due(&view.row, clock_ms);
    if !is_resumed && !retries {
        meta.change_stream(&view.row, StreamChange::BeginRound(Nothing {})).await?;
    }
    // The view may be older than the last command of the task before this one.
    let fresh = meta.ask(questions::Streams(view.row.bucket)).await?.streams.pop();
    view = fresh
        .filter(|fresh| fresh.row.generation == view.row.generation && fresh.pause.is_none())
        .ok_or(RemoteError::Outdated)?;
    let name = BucketName::new(&view.name).map_err(|error| RemoteError::Invalid(error.to_string()))?;
    let bucket = destination.site.objects.bucket(&name).await?;
    if bucket.id != view.row.bucket() {
        destination.site.objects.forget_bucket(&view.name);
        return Err(RemoteError::Outdated);
    }
    destination.require_versioning(VERSIONING_AGE).await?;
    let source = Source { destination, stream: &view.row, bucket: &bucket };
    match &view.row.round {
        Some(round) => send_round(source, round, is_resumed || retries).await,
        None => retry_all(source, clock_ms).await,
    }
}

fn are_retries_due(stream: &StreamRow, clock_ms: u64) -> bool {
    stream.base != 0 && stream.retry_clock_ms.is_some_and(|due_ms| due_ms <= clock_ms)
}

async fn send_round(source: Source<'_>, round: &Round, is_resumed: bool) -> Result<()> {
    let meta = &source.destination.meta;
    let row = source.stream;
    let diff = BackupDiff { bucket: row.bucket, from: if round.scans { 0 } else { row.base }, to: round.snapshot };
    let mut advance =
        Advance { snapshot: round.snapshot, cursor: Some(round.cursor.clone()), done_bytes: round.done_bytes };
    // The attempt before may have sent any key of its last page.
    let mut may_be_sent = is_resumed;
    while let Some(cursor) = advance.cursor.take() {
        source.destination.require_versioning(VERSIONING_AGE).await?;
        let page = meta.page(questions::Versions(diff), cursor).await?;
        let (changed, len_bytes) = by_key(page.versions.iter().map(|change| (&change.key, &change.after)))?;
        if row.failed_count > 0 {
            forget_deleted(source, &page.versions, &changed).await?;
        }
        let has_rule = |key: &str| row.rules.iter().any(|one| key.starts_with(&one.rule.prefix));
        let is_unsure = may_be_sent || row.has_lost_round;
        let sends = changed
            .iter()
            .filter(|(key, _)| has_rule(key))
            .map(|(key, numbers)| KeySender::new(source, key).send_changes(numbers, is_unsure));
        stream::iter(sends).buffer_unordered(KEYS_AT_ONCE).try_collect::<()>().await?;
        (advance.cursor, advance.done_bytes) = (page.next, advance.done_bytes + len_bytes);
        may_be_sent &= changed.is_empty();
        meta.change_stream(row, StreamChange::Advance(advance.clone())).await?;
    }
    Ok(())
}

/// Ends the failures of the versions that a page of a diff has removed.
async fn forget_deleted(source: Source<'_>, changes: &[VersionChange], written: &VersionsByKey) -> Result<()> {
    let (former, _) = by_key(changes.iter().map(|change| (&change.key, &change.before)))?;
    let versions = former.iter().flat_map(|(key, numbers)| numbers.iter().map(move |number| (key, *number)));
    let removed = versions.filter(|(key, number)| written.get(*key).is_none_or(|numbers| !numbers.contains(number)));
    let checks = removed.map(|(key, number)| KeySender::new(source, key).forget_if_deleted(number));
    stream::iter(checks).buffer_unordered(KEYS_AT_ONCE).try_collect().await
}

/// The numbers of the versions in these rows, and their size together.
fn by_key<'a>(rows: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>) -> Result<(VersionsByKey, u64)> {
    let mut keys = VersionsByKey::new();
    let mut len_bytes = 0;
    for (key, value) in rows.filter_map(|(key, value)| Some((key, value.as_ref()?))) {
        let (Ok(key), Ok(row)) = (tree::s3_rows::object_key(key), proto::decode::<ObjectRow>(value)) else {
            return Err(RemoteError::Invalid("the row of an object is malformed".into()));
        };
        keys.entry(key).or_default().insert(row.version);
        len_bytes += row.size;
    }
    Ok((keys, len_bytes))
}

/// Deals with the rows that are due, and says when the next ones are.
async fn retry_all(source: Source<'_>, clock_ms: u64) -> Result<()> {
    let meta = &source.destination.meta;
    let row = source.stream;
    let retry_key = async |retries: &[RetryRow]| {
        for retry in retries.iter().filter(|retry| retry.due_clock_ms(row) <= clock_ms) {
            KeySender::new(source, &retry.key).retry(retry).await?;
        }
        Ok::<(), RemoteError>(())
    };
    let mut next = Some(Bytes::new());
    while let Some(cursor) = next {
        let page = meta.page(questions::Retries(row.bucket), cursor).await?;
        let keys = page.retries.chunk_by(|one, other| one.key == other.key);
        stream::iter(keys).map(retry_key).buffer_unordered(KEYS_AT_ONCE).try_collect::<()>().await?;
        next = page.next;
    }
    let mut next = Some(Bytes::new());
    let mut first_due_ms = None;
    let mut ended_ms = clock_ms;
    while let Some(cursor) = next {
        let page = meta.page(questions::Retries(row.bucket), cursor).await?;
        first_due_ms = page.retries.iter().map(|retry| retry.due_clock_ms(row)).chain(first_due_ms).min();
        (next, ended_ms) = (page.next, page.clock_ms);
    }
    // Pause between passes, because retry rows come due one by one and each pass reads them all. New versions are sent
    // in between.
    let pause_ms = source.destination.times.passing.as_millis() as u64;
    let due_ms = first_due_ms.map_or(0, |due_ms| due_ms.max(ended_ms + pause_ms));
    meta.change_stream(row, StreamChange::ScheduleRetries(due_ms)).await.map(drop)
}
