//! Sends the blobs and rows of a restore to the metadata, in order and many in one command.

use std::collections::BTreeSet;

use client::blob::writer::BlobWriter;
use client::chunk::writer::Pin;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, ready, try_join_all};
use proto::ask;
use proto::encryption::DEFAULT_KEY;
use proto::keys::partition_of;
use proto::level;
use proto::meta::NewBody;
use proto::remote::change::{RemoteChange, RestoreAction, RestoreItem, RestoreRows};
use proto::rows::ClusterRow;
use proto::site::content::OpenKmsKey;
use proto::site::query::ImportKeys;
use proto::site::questions;

use super::batches::Destination;
use crate::backup::job::Job;
use crate::error::Result;

const COMMAND_LEN_MAX: usize = 1 << 20;
const COMMAND_ITEMS_MAX: usize = 1024;

/// Actions, and what keeps the chunks of their blobs until they are committed.
type Prepared = (Vec<RestoreAction>, Vec<Pin>);

pub(super) struct RowSender<'a> {
    destination: &'a Destination<'a>,
    cluster: ClusterRow,
    /// Small blobs that finish together share an append.
    queued: Vec<LocalBoxFuture<'static, Result<Prepared>>>,
}

impl<'a> RowSender<'a> {
    pub async fn new(destination: &'a Destination<'a>) -> Result<RowSender<'a>> {
        let cluster = destination.job.site.meta.0.query(ask::Cluster).await?.unwrap_or_default();
        Ok(RowSender { destination, cluster, queued: Vec::new() })
    }

    pub fn blob_writer(&self, storage_class: &str) -> BlobWriter {
        self.destination.job.site.objects.writer_in(partition_of(self.destination.local), &self.cluster, storage_class)
    }

    pub fn push(&mut self, action: RestoreAction) {
        self.queued.push(ready(Ok((vec![action], Vec::new()))).boxed_local());
    }

    pub fn push_blob(&mut self, writer: BlobWriter, actions: impl FnOnce(NewBody) -> Vec<RestoreAction> + 'static) {
        self.queued
            .push(async move { Ok(writer.finish().await.map(|(body, pins)| (actions(body), pins))?) }.boxed_local());
    }

    pub async fn send(&mut self) -> Result<()> {
        let (actions, _pins): (Vec<_>, Vec<_>) =
            try_join_all(std::mem::take(&mut self.queued)).await?.into_iter().unzip();
        let mut items = actions.into_iter().flatten().map(|action| RestoreItem { action: Some(action) }).peekable();
        let Destination { job, local, manifest, .. } = self.destination;
        while items.peek().is_some() {
            let mut page = Vec::new();
            let mut len = 0;
            while let Some(item) = items.next_if(|_| len < COMMAND_LEN_MAX && page.len() < COMMAND_ITEMS_MAX) {
                len += proto::encode(&item).len();
                page.push(item);
            }
            // Object ages and lock periods have kept running since the backup was made.
            let clock_ms =
                manifest.taken.clock_ms.saturating_add(job.cautious_unix_ms().saturating_sub(manifest.taken.unix_ms));
            job.meta.change(RemoteChange::RestoreRows(RestoreRows { items: page, clock_ms, local: *local })).await?;
        }
        Ok(())
    }
}

/// The KMS keys of a backup. One comes back only when something needs it. A key that this cluster has deleted stays deleted unless
/// the operator asks for it, because it would also open the objects of all other buckets again.
pub(super) struct KeyImporter {
    keys: Vec<OpenKmsKey>,
    deleted: BTreeSet<String>,
    imported: BTreeSet<String>,
}

impl KeyImporter {
    pub fn of_all(keys: Vec<OpenKmsKey>) -> KeyImporter {
        KeyImporter { keys, deleted: BTreeSet::new(), imported: BTreeSet::new() }
    }

    /// Leaves out the keys that this cluster has deleted. If it has made the backup, those are all that it lacks.
    pub async fn without_deleted(job: &Job<'_>, keys: Vec<OpenKmsKey>, is_own_backup: bool) -> Result<KeyImporter> {
        let meta = &job.site.meta;
        if keys.iter().all(|key| key.name == DEFAULT_KEY) {
            return Ok(KeyImporter::of_all(keys));
        }
        let present = meta.ask(questions::ExportKeys).await?.kms_keys;
        let remembers_deletions = meta.feature_level().await? >= level::PROVEN_BACKUPS;
        let remembered =
            if remembers_deletions { meta.ask(questions::DeletedKeys).await?.deleted_keys } else { Vec::new() };
        let shares_version =
            |key: &OpenKmsKey, own: &OpenKmsKey| key.versions.iter().any(|one| own.versions.contains(one));
        let is_present = |key: &OpenKmsKey| present.iter().any(|own| own.name == key.name && shares_version(key, own));
        let is_deleted = |key: &&OpenKmsKey| {
            key.name != DEFAULT_KEY && !is_present(key) && (is_own_backup || remembered.contains(&key.name))
        };
        let deleted = keys.iter().filter(is_deleted).map(|key| key.name.clone()).collect();
        Ok(KeyImporter { deleted, ..KeyImporter::of_all(keys) })
    }

    pub fn deleted(&self) -> &BTreeSet<String> {
        &self.deleted
    }

    /// Adds the versions that this cluster lacks.
    pub async fn import(&mut self, destination: &Destination<'_>, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
        let wanted = self.keys.iter().filter(|key| is_wanted(&key.name) && !self.deleted.contains(&key.name));
        let keys = Vec::from_iter(wanted.filter(|key| self.imported.insert(key.name.clone())).cloned());
        if !keys.is_empty() {
            destination.job.site.meta.ask(questions::AddKeys(ImportKeys { keys, is_restore: true })).await?;
        }
        Ok(())
    }
}
