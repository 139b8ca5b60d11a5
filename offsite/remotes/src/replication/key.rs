//! Brings one key up to date at the remote, where the request that arrives last makes the current version.
//!
//! So versions go oldest first, one at a time, and the newest is sent again after an older one. A request without an answer may
//! arrive until its signature has expired; its key is noted, and checked after that.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use client::object::api::BucketInfo;
use platform::injected::InjectedBug;
use proto::remote::query::BackupDiff;
use proto::remote::replication::{RefusedVersion, ReplicationRule, RetryRow, StreamChange, StreamRow, VersionPair};
use proto::rows::ObjectRow;

use super::history::History;
use super::replica::{Current, Destination, Replica, VERSIONING_AGE, Version};
use crate::error::{RemoteError, Result};

/// A bucket, and where it goes.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub destination: &'a Destination,
    pub stream: &'a StreamRow,
    pub bucket: &'a BucketInfo,
}

pub(super) struct KeySender<'a> {
    source: Source<'a>,
    key: &'a str,
    /// A request has got no answer.
    has_doubt: Cell<bool>,
}

/// What one page of a diff asks for.
#[derive(Default)]
struct KeyPlan<'a> {
    /// The versions that still have to be sent, newest first.
    unsent: Vec<Version<'a>>,
    /// The newest version that is replicated, if it has other tags now.
    retagged: Option<Version<'a>>,
    /// The number of the newest version that is replicated.
    newest: Option<u64>,
}

impl<'a> KeySender<'a> {
    pub fn new(source: Source<'a>, key: &'a str) -> KeySender<'a> {
        KeySender { source, key, has_doubt: Cell::new(false) }
    }

    /// `changed` has the numbers of the key's versions in a page. With `is_unsure`, an earlier attempt may have sent some.
    pub async fn send_changes(self, changed: &BTreeSet<u64>, is_unsure: bool) -> Result<()> {
        let KeyPlan { mut unsent, retagged, newest } = self.plan(changed).await?;
        let mut last_sent = None;
        if is_unsure && !unsent.is_empty() {
            self.has_doubt.set(true);
            let current = self.replica().current().await?;
            // If the remote's current version is one of ours, all older ones were sent before it, unless it was sent
            // under other rules.
            let stream = self.source.stream;
            let is_plain = !stream.has_lost_round && stream.round.as_ref().is_some_and(|round| !round.scans);
            let found = unsent.iter().position(|version| !version.is_marker && self.replica().is(&current, version));
            if let Some(position) = found.filter(|position| is_plain || position + 1 == unsent.len()) {
                last_sent = Some(unsent[position].number);
                unsent.truncate(position);
            }
        }
        if self.injected(InjectedBug::ReplicasOutOfOrder) {
            unsent.reverse();
        }
        for version in unsent.iter().rev() {
            last_sent = self.send(version).await?.then_some(version.number).or(last_sent);
        }
        if let Some(last_sent) =
            last_sent.filter(|number| Some(*number) != newest && !self.injected(InjectedBug::ReplicasOutOfOrder))
        {
            self.restore_order(Some(last_sent)).await?;
        }
        if let Some(version) = retagged {
            self.noting_refusal(&version, self.replica().set_tags(&version).await.map(|()| true)).await?;
        }
        if self.has_doubt.get() { self.note_doubt().await } else { Ok(()) }
    }

    pub async fn retry(self, retry: &RetryRow) -> Result<()> {
        let Some(refused) = &retry.refused else {
            // Record the key for another retry first, because this attempt may end without an answer too.
            self.note_doubt().await?;
            self.restore_order(None).await?;
            return if self.has_doubt.get() { self.note_doubt().await } else { self.clear(retry).await };
        };
        let found = self
            .history(refused.number.saturating_add(1))
            .next()
            .await?
            .filter(|pair| pair.row.version == refused.number);
        if let Some(version) = found.as_ref().and_then(|pair| self.selected_at_any_age(pair)) {
            self.note_doubt().await?;
            let is_sent = self.send(&version).await?;
            if is_sent {
                self.restore_order(Some(version.number)).await?;
            }
            if self.has_doubt.get() {
                self.note_doubt().await?;
            }
            if !is_sent && self.replica().exists(&version).await? {
                return Ok(());
            }
        }
        self.clear(retry).await
    }

    /// Forgets that a version has failed, if it has been deleted.
    pub async fn forget_if_deleted(self, number: u64) -> Result<()> {
        if self.history(number.saturating_add(1)).next().await?.is_some_and(|pair| pair.row.version == number) {
            return Ok(());
        }
        let refused = Some(RefusedVersion { number, why: String::new() });
        self.clear(&RetryRow { key: self.key.to_owned(), refused, ..RetryRow::default() }).await
    }

    /// A key's rows can lie in several pages. Each run of new or unsent versions belongs to the page that has its newest.
    async fn plan(&self, changed: &BTreeSet<u64>) -> Result<KeyPlan<'a>> {
        let mut history = self.history(u64::MAX);
        let mut plan = KeyPlan::default();
        let lowest = changed.first().copied().unwrap_or(0);
        // Whether the current run of versions belongs to this page.
        let mut run: Option<bool> = None;
        while let Some(pair) = history.next().await? {
            let number = pair.row.version;
            let version = self.selected(&pair);
            let is_unsent =
                version.is_some() && !self.source.stream.has_sent(&self.source.bucket.name, self.key, &pair);
            run = (is_unsent || pair.before.is_none()).then(|| run.unwrap_or_else(|| changed.contains(&number)));
            let is_newest = plan.newest.is_none() && version.is_some();
            plan.newest = plan.newest.or(is_newest.then_some(number));
            if is_unsent && run == Some(true) {
                plan.unsent.extend(version);
            } else if is_newest && !is_unsent && changed.contains(&number) {
                plan.retagged = version
                    .filter(|_| pair.before.as_ref().map_or(&[][..], |before| &before.meta.tags) != pair.row.meta.tags);
            }
            if number <= lowest && run != Some(true) {
                break;
            }
        }
        Ok(plan)
    }

    /// Makes the newest version that the remote accepts its current version. `last_sent` is the version that is known
    /// to be current there at this moment.
    async fn restore_order(&self, last_sent: Option<u64>) -> Result<()> {
        let current = if last_sent.is_some() { Current::Unknown } else { self.replica().current().await? };
        // No mark: a client of the remote wrote this version after our last replica, so it stays the current one.
        if matches!(&current, Current::Present { mark, .. } if mark.is_empty()) {
            return Ok(());
        }
        let mut history = self.history(u64::MAX);
        while let Some(pair) = history.next().await? {
            let Some(version) = self.selected_at_any_age(&pair) else { continue };
            if last_sent.is_some_and(|sent| sent >= version.number)
                || self.replica().is(&current, &version)
                || self.send(&version).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the remote has taken it. One that was deleted meanwhile is left out.
    async fn send(&self, version: &Version<'_>) -> Result<bool> {
        let mut result = self.replica().send(version).await;
        if matches!(result, Err(RemoteError::Unreachable(_))) {
            // The remote may have been down and be back.
            self.source.destination.store.try_reading().await?;
            result = self.replica().send(version).await;
        }
        self.noting_refusal(version, result).await
    }

    /// Records a failure to send a version. As long as the remote itself works, the error concerns only that version
    /// and does not hold up the others.
    async fn noting_refusal(&self, version: &Version<'_>, result: Result<bool>) -> Result<bool> {
        match result {
            Ok(is_sent) => return Ok(is_sent),
            Err(error @ RemoteError::Unavailable(_)) => return Err(error),
            Err(RemoteError::Unreadable(_) | RemoteError::Invalid(_)) => {}
            Err(_) => {
                self.source.destination.store.try_reading().await?;
                self.source.destination.require_versioning(VERSIONING_AGE).await?;
            }
        }
        let is_passing = matches!(result, Err(RemoteError::Unreachable(_)));
        let why = result.err().map(|error| error.to_string()).unwrap_or_default();
        let times = self.source.destination.times;
        let wait = if is_passing { times.passing } else { times.refused };
        self.note_retry(Some(RefusedVersion { number: version.number, why }), wait).await.map(|()| false)
    }

    fn selected(&self, VersionPair { row, .. }: &VersionPair) -> Option<Version<'a>> {
        let Source { stream, bucket, .. } = self.source;
        let rule: &'a ReplicationRule = stream.rule_for(&bucket.name, self.key, row, stream.round.as_ref())?;
        Some(Version { number: row.version, id: row.id(), is_marker: row.delete_marker, rule })
    }

    /// Applies the rules to a version regardless of its age. This is for a version that an earlier rule has selected,
    /// and for newer ones, because a changed rule may count as newer than they are.
    fn selected_at_any_age(&self, VersionPair { row, .. }: &VersionPair) -> Option<Version<'a>> {
        let as_new = VersionPair { row: ObjectRow { version: u64::MAX, ..row.clone() }, before: None };
        self.selected(&as_new).map(|version| Version { number: row.version, id: row.id(), ..version })
    }

    /// The key's versions below `below`, read from the snapshot of the current round or, between rounds, from the base
    /// snapshot.
    fn history(&self, below: u64) -> History<'a> {
        let stream = self.source.stream;
        let to = stream.round.as_ref().map_or(stream.base, |round| round.snapshot);
        History::new(
            &self.source.destination.meta,
            BackupDiff { bucket: stream.bucket, from: stream.base, to },
            self.key,
            below,
        )
    }

    fn injected(&self, bug: InjectedBug) -> bool {
        self.source.destination.site.platform().injected(bug)
    }

    fn replica(&self) -> Replica<'_> {
        Replica {
            destination: self.source.destination,
            bucket: self.source.bucket,
            key: self.key,
            has_doubt: &self.has_doubt,
        }
    }

    /// Records that a request for the key may still arrive.
    async fn note_doubt(&self) -> Result<()> {
        if self.injected(InjectedBug::UnansweredForgotten) {
            return Ok(());
        }
        let lifetime = self.source.destination.times.request_lifetime;
        self.note_retry(None, if self.injected(InjectedBug::CheckBeforeExpiry) { Duration::ZERO } else { lifetime })
            .await
    }

    async fn note_retry(&self, refused: Option<RefusedVersion>, wait: Duration) -> Result<()> {
        let retry = RetryRow { key: self.key.to_owned(), refused, noted_clock_ms: 0, wait_ms: wait.as_millis() as u64 };
        self.source.destination.meta.change_stream(self.source.stream, StreamChange::NoteRetry(retry)).await.map(drop)
    }

    async fn clear(&self, retry: &RetryRow) -> Result<()> {
        self.source
            .destination
            .meta
            .change_stream(self.source.stream, StreamChange::ClearRetry(retry.clone()))
            .await
            .map(drop)
    }
}
