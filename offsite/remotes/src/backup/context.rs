//! What the worker and the operators' commands of one process share. It lives on the reactor of its site.

use std::rc::Rc;

use mirror::context::SiteContext;
use platform::tls::ClientTls;
use proto::remote::questions::{self, RemoteList};
use proto::remote::rows::RemoteRow;
use restic::key::MasterKey;
use tokio::sync::Notify;
use types::ids::RemoteId;

use crate::error::Result;
use crate::remote::owner::RemoteOwner;
use crate::remote::secrets::{RemoteSecrets, cannot_open};
use crate::remote_metadata::RemoteMetadata;

pub struct BackupContext {
    pub(crate) site: Rc<SiteContext>,
    pub(crate) secrets: RemoteSecrets,
    /// Makes this process's worker look at the remotes at once.
    pub(crate) changed: Notify,
}

impl BackupContext {
    /// `system_tls` has the authorities that the machine trusts.
    pub fn new(site: &Rc<SiteContext>, system_tls: Option<ClientTls>) -> Rc<BackupContext> {
        let secrets = RemoteSecrets { accounts: site.objects.accounts().clone(), system_tls };
        Rc::new(BackupContext { site: Rc::clone(site), secrets, changed: Notify::new() })
    }

    pub(crate) fn metadata(&self, remote: RemoteId) -> RemoteMetadata {
        RemoteMetadata { client: self.site.meta.0.clone(), remote, lease: 0 }
    }

    pub(crate) async fn remotes(&self) -> Result<RemoteList> {
        self.metadata(RemoteId(0)).ask(questions::Remotes).await
    }

    pub(crate) fn owner_of(&self, remote: &RemoteRow) -> RemoteOwner {
        RemoteOwner { cluster: self.site.cluster(), remote: remote.id() }
    }

    pub(super) async fn open_key(&self, sealed: &[u8]) -> Result<MasterKey> {
        MasterKey::from_hex(self.secrets.open(sealed).await?.expose()).ok_or_else(cannot_open)
    }
}
