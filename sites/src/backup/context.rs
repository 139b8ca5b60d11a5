//! What the worker and the operators' commands of one process share. It lives on the reactor of its site.

use std::rc::Rc;

use bytes::Bytes;
use crypto::secret::Secret;
use platform::tls::ClientTls;
use proto::remote::query::{RemoteQuestion, RemoteView};
use proto::remote::rows::RemoteRow;
use proto::site::change::Nothing;
use restic::key::MasterKey;
use s3_client::signer::Credentials;
use tokio::sync::Notify;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::remote::location::Location;
use crate::remote::owner::RemoteOwner;
use crate::remote::store::RemoteConfig;
use crate::remote_metadata::RemoteMetadata;

/// The context for which the secrets of remotes and the keys of their repositories are sealed.
const SEALED_FOR: &str = "remote";

pub struct BackupContext {
    pub(super) site: Rc<SiteContext>,
    system_tls: Option<ClientTls>,
    /// Makes this process's worker look at the remotes at once.
    pub(super) changed: Notify,
}

impl BackupContext {
    /// `system_tls` has the authorities that the machine trusts.
    pub fn new(site: &Rc<SiteContext>, system_tls: Option<ClientTls>) -> Rc<BackupContext> {
        Rc::new(BackupContext { site: Rc::clone(site), system_tls, changed: Notify::new() })
    }

    pub(super) fn metadata(&self, remote: u64) -> RemoteMetadata {
        RemoteMetadata { client: self.site.meta.0.clone(), remote, lease: 0 }
    }

    pub(super) async fn remotes(&self) -> Result<Box<RemoteView>> {
        self.metadata(0).ask(RemoteQuestion::Remotes(Nothing {})).await
    }

    pub(super) fn owner_of(&self, remote: &RemoteRow) -> RemoteOwner {
        RemoteOwner { cluster: self.site.cluster(), remote: remote.id }
    }

    pub(super) async fn config_of(&self, remote: &RemoteRow) -> Result<RemoteConfig> {
        Ok(RemoteConfig {
            name: remote.name.clone(),
            location: Location::parse(&remote.url, remote.is_virtual_hosted)?,
            access: remote.access.clone(),
            credentials: Credentials::new(
                remote.access.access_key.clone(),
                self.open(&remote.access.sealed_secret).await?,
            ),
            system_tls: self.system_tls.clone(),
            has_ip_addresses: self.site.platform().net().resolve("127.0.0.1:0").await.is_ok(),
        })
    }

    pub(super) async fn seal(&self, secret: &Secret<String>) -> Result<Bytes> {
        Ok(self.site.objects.accounts().sealer().await?.seal(SEALED_FOR, secret.expose().as_bytes()).into())
    }

    pub(super) async fn open_key(&self, sealed: &[u8]) -> Result<MasterKey> {
        MasterKey::from_hex(self.open(sealed).await?.expose()).ok_or_else(cannot_open)
    }

    async fn open(&self, sealed: &[u8]) -> Result<Secret<String>> {
        Ok(self.site.objects.accounts().open_secret(SEALED_FOR, sealed).await?.ok_or_else(cannot_open)?.text)
    }
}

fn cannot_open() -> SiteError {
    SiteError::Conflict(
        "a secret of the remote cannot be opened; give it again with bixi remote set or bixi backup set".into(),
    )
}
