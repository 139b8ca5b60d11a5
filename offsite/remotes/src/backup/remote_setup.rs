//! Adds, changes and removes remotes. Each change is tried on the store before it is stored.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use crypto::secret::Secret;
use proto::outcome::Registered;
use proto::remote::change::{RemoteAddress, RemoteChange};
use proto::remote::rows::{RemoteAccess, RemoteRow};
use proto::site::change::Nothing;
use restic::files::FileKind;

use super::context::BackupContext;
use crate::error::{RemoteError, Result};
use crate::remote::abilities::Abilities;
use crate::remote::location::Location;
use crate::remote::store::Remote;

const NAME_LEN_MAX: usize = 63;

pub struct NewRemote {
    pub name: String,
    pub url: String,
    pub is_virtual_hosted: bool,
    /// How the remote is reached, without its secrets.
    pub access: RemoteAccess,
    pub secrets: NewSecrets,
    pub is_read_only: bool,
    /// Take the remote even if another cluster writes to it. That cluster then stops writing.
    pub takes_over: bool,
}

/// Secrets that replace those of a remote. One that is absent stays, and one that is empty is removed.
#[derive(Default)]
pub struct NewSecrets {
    pub secret_key: Option<Secret<String>>,
    pub session_token: Option<Secret<String>>,
    pub proxy_login: Option<Secret<String>>,
}

/// What an operator changes about a remote.
pub struct RemoteUpdate {
    pub access: RemoteAccess,
    pub secrets: NewSecrets,
    pub url: Option<String>,
    pub is_virtual_hosted: Option<bool>,
}

pub struct AddedRemote {
    pub row: RemoteRow,
    /// Absent if nothing was written to the store.
    pub abilities: Option<Abilities>,
    pub has_backups: bool,
}

impl NewSecrets {
    async fn seal_into(self, context: &BackupContext, mut access: RemoteAccess) -> Result<RemoteAccess> {
        let places = [
            (self.secret_key, &mut access.sealed_secret),
            (self.session_token, &mut access.sealed_token),
            (self.proxy_login, &mut access.sealed_proxy_login),
        ];
        for (secret, sealed) in places {
            match secret {
                Some(secret) if secret.expose().is_empty() => *sealed = Bytes::new(),
                Some(secret) => *sealed = context.secrets.seal(&secret).await?,
                None => {}
            }
        }
        Ok(access)
    }
}

/// Adds a remote. A dry run only reads from it.
#[boxed(?Send)]
pub async fn add(context: &BackupContext, new: NewRemote, is_dry_run: bool) -> Result<AddedRemote> {
    let is_name = |one: char| one.is_ascii_lowercase() || one.is_ascii_digit() || ".-".contains(one);
    if !(1..=NAME_LEN_MAX).contains(&new.name.len())
        || !new.name.chars().all(is_name)
        || new.name.starts_with(['.', '-'])
    {
        return Err(RemoteError::Invalid(format!(
            "the name of a remote has 1 to {NAME_LEN_MAX} small letters, digits, dots and hyphens"
        )));
    }
    let location = Location::parse(&new.url, new.is_virtual_hosted)?;
    let row = RemoteRow {
        // Set the top bit, so that the id cannot collide with the numbers of the accounts and of buckets, which also
        // identify holders of snapshots.
        id: context.site.platform().random().next_u64() | 1 << 63,
        name: new.name,
        url: location.url(),
        is_virtual_hosted: location.is_virtual_hosted,
        access: new.secrets.seal_into(context, new.access).await?,
        is_read_only: new.is_read_only,
        ..RemoteRow::default()
    };
    let known = context.remotes().await?.remotes;
    let own = context.owner_of(&row);
    if let Some(other) = known.iter().find(|other| other.name == row.name || other.url == row.url) {
        return Err(RemoteError::Conflict(format!("the remote {} has this name or this URL", other.name)));
    }
    let store = hasty(context, &row).await?;
    store.try_reading().await?;
    let has_backups = !store.list_page(FileKind::Snapshot.directory(), "").await?.0.is_empty();
    let mut abilities = None;
    match store.owner().await? {
        _ if row.is_read_only => {}
        Some(owner) if owner.cluster != own.cluster && !new.takes_over => {
            return Err(RemoteError::Conflict(format!(
                "another cluster, {:016x}, writes to {}. Add --read-only to restore from it, or --take-over if that cluster is gone",
                owner.cluster, row.url
            )));
        }
        Some(owner) if owner.cluster == own.cluster && known.iter().any(|other| other.id() == owner.remote) => {
            return Err(RemoteError::Conflict("another remote of this cluster leads to the same place".into()));
        }
        _ if is_dry_run => {}
        _ => {
            try_writing(&store, &row).await?;
            abilities = Some(store.abilities().await?);
            store.set_owner(own).await?;
        }
    }
    if !is_dry_run {
        change(context, &row, RemoteChange::Add(row.clone())).await?;
    }
    Ok(AddedRemote { row, abilities, has_backups })
}

/// A new bandwidth also holds for the job that runs. A new address must lead to the same data, which the owner's object there shows.
#[boxed(?Send)]
pub async fn update(
    context: &BackupContext,
    known: RemoteRow,
    new: RemoteUpdate,
    is_dry_run: bool,
) -> Result<RemoteRow> {
    let access = new.secrets.seal_into(context, new.access).await?;
    let is_virtual_hosted = new.is_virtual_hosted.unwrap_or(known.is_virtual_hosted);
    let location = Location::parse(new.url.as_ref().unwrap_or(&known.url), is_virtual_hosted)?;
    let remote =
        RemoteRow { url: location.url(), is_virtual_hosted: location.is_virtual_hosted, access, ..known.clone() };
    let has_moved = (&remote.url, remote.is_virtual_hosted) != (&known.url, known.is_virtual_hosted);
    let RemoteAccess { bandwidth, accounts, .. } = known.access.clone();
    if has_moved || (RemoteAccess { bandwidth, accounts, ..remote.access.clone() }) != known.access {
        let store = hasty(context, &remote).await?;
        store.try_reading().await?;
        if has_moved && !remote.is_read_only && store.owner().await? != Some(context.owner_of(&remote)) {
            return Err(RemoteError::Conflict(format!(
                "{} does not hold the data of the remote {}; first copy all of it there, with the directory .bixi",
                remote.url, remote.name
            )));
        }
        if !remote.is_read_only && !is_dry_run {
            try_writing(&store, &remote).await?;
        }
    }
    if !is_dry_run {
        let RemoteRow { url, is_virtual_hosted, access, .. } = remote.clone();
        let update = match has_moved {
            true => RemoteChange::SetAddress(RemoteAddress { url, is_virtual_hosted, access }),
            false => RemoteChange::SetAccess(access),
        };
        change(context, &remote, update).await?;
    }
    Ok(remote)
}

async fn try_writing(store: &Remote, remote: &RemoteRow) -> Result<()> {
    store.try_writing().await?;
    if remote.access.storage_class.is_empty() { Ok(()) } else { store.try_cold_class().await }
}

/// Forgets the cold data in a remote that is gone for good. Its objects stay in their buckets, and cannot be read.
#[boxed(?Send)]
pub async fn give_up_cold_data(context: &BackupContext, remote: &RemoteRow) -> Result<()> {
    context.metadata(remote.id()).change_all_pages(RemoteChange::GiveUpColdData(Nothing {})).await
}

/// Removes a remote from the cluster. The data in the remote is not deleted.
#[boxed(?Send)]
pub async fn remove(context: &BackupContext, remote: &RemoteRow) -> Result<()> {
    context.metadata(remote.id()).change_all_pages(RemoteChange::Remove(Nothing {})).await?;
    context.changed.notify_waiters();
    if !remote.is_read_only
        && let Err(error) = async { hasty(context, remote).await?.clear_owner(context.owner_of(remote)).await }.await
    {
        tracing::warn!(remote = remote.name, %error, "the removed remote still names this cluster as its owner");
    }
    Ok(())
}

/// A client of the remote for an operator's request. Such a request is short, and does not wait for its share of the
/// bandwidth.
pub(super) async fn hasty(context: &BackupContext, remote: &RemoteRow) -> Result<Rc<Remote>> {
    let mut config = context.secrets.config_of(remote).await?;
    config.access.bandwidth = 0;
    Remote::hasty(context.site.platform(), config).map(Rc::new)
}

/// Returns the number in the outcome.
pub(super) async fn change(context: &BackupContext, remote: &RemoteRow, change: RemoteChange) -> Result<u64> {
    let outcome = context.metadata(remote.id()).change(change).await?;
    context.changed.notify_waiters();
    Ok(outcome.read::<Registered>().id)
}
