//! What an operator does with remotes and backups. What takes long becomes a job, and [`state`] shows how far that is.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use crypto::data_key::DataKey;
use crypto::hash::hex_encode;
use crypto::secret::Secret;
use crypto::suite::gcm::GcmSuite;
use proto::remote::change::RemoteChange;
use proto::remote::questions;
use proto::remote::replication::{RetryRow, StreamView};
use proto::remote::rows::{BackupPlan, JobKind, JobRow, KeepRules, RemoteRow, RestoreOrder};
use proto::remote::tiering::{SetClassRemote, TierView};
use proto::site::change::Nothing;
use proto::site::rows::DatasetKind;
use restic::key::MasterKey;
use s3_client::dates::iso8601;
use types::ids::BucketId;
use types::names::BucketName;
use types::volume::{VolumeName, split_account};

use super::catalog::{Backup, Catalog};
use super::context::BackupContext;
use super::remote_setup::{change, hasty};
use super::saving;
use crate::error::{RemoteError, Result};
use crate::repository::files::Files;
use crate::repository::keys;

const PASSPHRASE_LEN_MIN: usize = 8;
/// The most datasets that a restore names.
const NAMED_MAX: usize = 1000;

/// A plan without its key.
pub struct NewPlan {
    pub every_ms: u64,
    pub keep: KeepRules,
    pub only: Vec<String>,
    /// The repository's passphrase. It may be absent if the remote already has a backup plan.
    pub passphrase: Option<Secret<String>>,
}

/// How a repository is read.
pub struct RepositoryAccess {
    /// The repository's passphrase. It may be absent if the remote has a backup plan.
    pub passphrase: Option<Secret<String>>,
    pub as_of_ms: Option<u64>,
}

pub struct RestoreChoice {
    /// The datasets to restore. An empty list means all of them.
    pub names: Vec<String>,
    pub new_name: Option<String>,
    pub at_ms: Option<u64>,
    pub restores_deleted_keys: bool,
}

/// The remotes by name, and the cluster clock.
#[boxed(?Send)]
pub async fn remotes(context: &BackupContext) -> Result<(Vec<RemoteRow>, u64)> {
    let mut view = context.remotes().await?;
    view.remotes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok((view.remotes, view.clock_ms))
}

#[boxed(?Send)]
pub async fn named(context: &BackupContext, name: &str) -> Result<RemoteRow> {
    let found = context.remotes().await?.remotes.into_iter().find(|remote| remote.name == name);
    found.ok_or_else(|| RemoteError::NotFound(format!("there is no remote {name:.100}; see bixi remote list")))
}

/// The jobs of a remote that wait or run, and the last ones that have ended; oldest first.
#[boxed(?Send)]
pub async fn state(context: &BackupContext, remote: &RemoteRow) -> Result<Vec<JobRow>> {
    Ok(context.metadata(remote.id()).ask(questions::Jobs).await?.jobs)
}

/// The buckets that replicate to a remote, by name.
#[boxed(?Send)]
pub async fn streams(context: &BackupContext, remote: &RemoteRow) -> Result<Vec<StreamView>> {
    let mut streams = context.metadata(remote.id()).ask(questions::Streams(0)).await?.streams;
    streams.retain(|stream| !stream.row.rules.is_empty());
    streams.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(streams)
}

/// A page of what the replication of a bucket tries again, and where the next begins.
#[boxed(?Send)]
pub async fn retries(
    context: &BackupContext,
    remote: &RemoteRow,
    bucket: BucketId,
    cursor: Bytes,
) -> Result<(Vec<RetryRow>, Option<Bytes>)> {
    let page = context.metadata(remote.id()).page(questions::Retries(bucket.0), cursor).await?;
    Ok((page.retries, page.next))
}

/// `None` if no class lies in the remote, and nothing is left of one.
#[boxed(?Send)]
pub async fn tier(context: &BackupContext, remote: &RemoteRow) -> Result<Option<TierView>> {
    Ok(if remote.has_tier { context.metadata(remote.id()).ask(questions::Tier).await?.tier } else { None })
}

/// Makes the objects of a class move to a remote, or with `is_local` come back from it.
#[boxed(?Send)]
pub async fn set_class(context: &BackupContext, remote: &RemoteRow, class: u32, is_local: bool) -> Result<()> {
    let key = DataKey::draw(GcmSuite::Aes256, |bytes| context.site.platform().random().fill(bytes));
    let sealed_key = context.secrets.seal(&Secret::new(hex_encode(key.secret.expose()))).await?;
    change(context, remote, RemoteChange::SetClass(SetClassRemote { class, is_local, sealed_key })).await.map(drop)
}

/// With a passphrase it opens the repository, or makes one. Returns whether it has made one, or would.
#[boxed(?Send)]
pub async fn set_plan(context: &BackupContext, remote: &RemoteRow, new: NewPlan, is_dry_run: bool) -> Result<bool> {
    if remote.is_read_only {
        return Err(RemoteError::Conflict(format!(
            "the remote {} is read-only; remove it, and add it again with --take-over",
            remote.name
        )));
    }
    // Check this here. Apply would refuse it too, but only after the repository has been created.
    if let Some(other) =
        context.remotes().await?.remotes.iter().find(|other| other.stream_count > 0 && other.overlaps(remote))
    {
        return Err(RemoteError::Conflict(format!(
            "buckets replicate to {}; backups need another bucket or prefix",
            other.name
        )));
    }
    let mut sealed_key = remote.plan.as_ref().map(|plan| plan.sealed_key.clone());
    let mut is_new = false;
    if let Some(passphrase) = &new.passphrase {
        let files = Files::new(&hasty(context, remote).await?);
        let key = keys::unlock(&files, passphrase).await?;
        is_new = key.is_none();
        if is_new && passphrase.expose().chars().count() < PASSPHRASE_LEN_MIN {
            return Err(RemoteError::Invalid(format!("a passphrase has at least {PASSPHRASE_LEN_MIN} characters")));
        }
        if is_dry_run {
            return Ok(is_new);
        }
        files.remote.require_owner(context.owner_of(remote)).await?;
        let key = if let Some(key) = key { key } else { keys::create(&files, passphrase).await? };
        keys::require_writable(&files, &key).await?;
        // What the metadata knows of the last backups is of another repository.
        if let Some(before) = &sealed_key
            && context
                .open_key(before)
                .await
                .ok()
                .is_none_or(|before| before.to_hex().expose() != key.to_hex().expose())
        {
            end_plan(context, remote).await?;
        }
        sealed_key = Some(context.secrets.seal(&key.to_hex()).await?);
    }
    let plan = BackupPlan {
        every_ms: new.every_ms,
        keep: new.keep,
        only: new.only,
        sealed_key: sealed_key.ok_or_else(needs_passphrase)?,
    };
    if !is_dry_run {
        change(context, remote, RemoteChange::SetPlan(plan)).await?;
    }
    Ok(is_new)
}

/// Those of the patterns that select no dataset now.
#[boxed(?Send)]
pub async fn unmatched(context: &BackupContext, remote: &RemoteRow, patterns: &[String]) -> Result<Vec<String>> {
    let sources = saving::sources(&context.metadata(remote.id())).await?;
    Ok(saving::unmatched(patterns, &sources).into_iter().cloned().collect())
}

/// Ends the backup plan. The repository is left unchanged.
#[boxed(?Send)]
pub async fn end_plan(context: &BackupContext, remote: &RemoteRow) -> Result<()> {
    context.metadata(remote.id()).change_all_pages(RemoteChange::EndPlan(Nothing {})).await?;
    context.changed.notify_waiters();
    Ok(())
}

/// Returns the job's number.
#[boxed(?Send)]
pub async fn ask_job(context: &BackupContext, remote: &RemoteRow, kind: JobKind) -> Result<u64> {
    change(context, remote, RemoteChange::AskJob(JobRow { kind: kind.into(), ..JobRow::default() })).await
}

#[boxed(?Send)]
pub async fn cancel(context: &BackupContext, remote: &RemoteRow) -> Result<()> {
    change(context, remote, RemoteChange::Cancel(Nothing {})).await.map(drop)
}

#[boxed(?Send)]
pub async fn catalog(context: &BackupContext, remote: &RemoteRow, access: &RepositoryAccess) -> Result<Catalog> {
    let (files, key) = open(context, remote, access).await?;
    Catalog::read(&files, &key).await
}

/// Returns the backups that are restored, and the job's number unless it is a dry run.
#[boxed(?Send)]
pub async fn restore(
    context: &BackupContext,
    remote: &RemoteRow,
    access: &RepositoryAccess,
    choice: RestoreChoice,
    is_dry_run: bool,
) -> Result<(Vec<Backup>, Option<u64>)> {
    let (files, key) = open(context, remote, access).await?;
    let catalog = Catalog::read(&files, &key).await?;
    // The clock of the cluster that wrote them may have been ahead of this one.
    let at_ms =
        choice.at_ms.unwrap_or_else(|| catalog.backups.iter().map(|backup| backup.facts.unix_ms).max().unwrap_or(0));
    let chosen = choose(&catalog, &choice, at_ms)?;
    for backup in chosen.iter().filter(|backup| !choice.names.is_empty() && backup.kind != DatasetKind::Accounts) {
        require_free_name(context, backup.kind, choice.new_name.as_ref().unwrap_or(&backup.name)).await?;
    }
    if is_dry_run {
        return Ok((chosen, None));
    }
    let order = RestoreOrder {
        sealed_key: context.secrets.seal(&key.to_hex()).await?,
        files: chosen.iter().filter(|_| !choice.names.is_empty()).map(|backup| backup.id.0.to_vec().into()).collect(),
        new_name: choice.new_name.unwrap_or_default(),
        at_ms,
        as_of_ms: access.as_of_ms,
        restores_deleted_keys: choice.restores_deleted_keys,
    };
    let job = JobRow { kind: JobKind::Restore.into(), restore: Some(order), ..JobRow::default() };
    Ok((chosen, Some(change(context, remote, RemoteChange::AskJob(job)).await?)))
}

fn choose(catalog: &Catalog, choice: &RestoreChoice, at_ms: u64) -> Result<Vec<Backup>> {
    let none_of = |what: &str, all: Vec<&Backup>| {
        let oldest = all
            .first()
            .map(|backup| format!(" from before that time; the newest is of {}", iso8601(backup.facts.unix_ms)));
        RemoteError::NotFound(format!(
            "there is no backup of {what:.200}{}",
            oldest.unwrap_or_else(|| "; see bixi backup list".into())
        ))
    };
    let mut chosen = if choice.names.is_empty() { catalog.all_at(at_ms) } else { Vec::new() };
    for name in &choice.names {
        let mut named = catalog.named_at(name, at_ms);
        if named.is_empty() {
            return Err(none_of(name, catalog.named_at(name, u64::MAX)));
        }
        if named.len() > 1 && named.iter().any(|backup| backup.kind.is_called(&backup.name, name)) {
            let paths = Vec::from_iter(named.iter().map(|backup| backup.path())).join(" or ");
            return Err(RemoteError::Invalid(format!("several datasets are called {name}; say {paths}")));
        }
        named.retain(|backup| chosen.iter().all(|other| other.id != backup.id));
        chosen.append(&mut named);
    }
    match &chosen[..] {
        [] => Err(none_of("anything", catalog.all_at(u64::MAX))),
        _ if !choice.names.is_empty() && chosen.len() > NAMED_MAX => {
            Err(RemoteError::Invalid(format!("name at most {NAMED_MAX} datasets, or none")))
        }
        [only] if choice.new_name.is_some() && only.kind != DatasetKind::Accounts && !choice.names.is_empty() => {
            Ok(vec![(*only).clone()])
        }
        _ if choice.new_name.is_some() => Err(RemoteError::Invalid(
            "--as takes one bucket or volume; a path such as volumes/NAME tells two of one name apart".into(),
        )),
        _ => Ok(chosen.into_iter().cloned().collect()),
    }
}

async fn require_free_name(context: &BackupContext, kind: DatasetKind, name: &str) -> Result<()> {
    let malformed = match kind {
        DatasetKind::Volume => VolumeName::new(split_account(name).1).err().map(|error| error.to_string()),
        _ => BucketName::new(name).err().map(|error| error.to_string()),
    };
    match malformed {
        Some(why) => Err(RemoteError::Invalid(why)),
        None if context.site.meta.has_name(kind, name.to_owned()).await? => Err(RemoteError::NameTaken(format!(
            "{name} exists, and a restore overwrites nothing; give another name with --as"
        ))),
        None => Ok(()),
    }
}

async fn open(context: &BackupContext, remote: &RemoteRow, access: &RepositoryAccess) -> Result<(Files, MasterKey)> {
    let files = Files::as_of(&hasty(context, remote).await?, access.as_of_ms).await?;
    let key = match (&access.passphrase, &remote.plan) {
        (Some(passphrase), _) => keys::unlock(&files, passphrase).await?,
        (None, Some(plan)) => Some(context.open_key(&plan.sealed_key).await?),
        (None, None) => return Err(needs_passphrase()),
    };
    Ok((files, key.ok_or_else(|| RemoteError::NotFound(format!("the remote {} has no backups", remote.name)))?))
}

fn needs_passphrase() -> RemoteError {
    RemoteError::Invalid("this needs the passphrase of the backups".into())
}
