//! From a path or a handle to a file that the client may use, and to the account that pays for it. Both versions share this.

use std::rc::Rc;
use std::sync::Arc;

use client::tenants::registry::{HostMeter, Tenants};
use client::tenants::tenant::Resource;
use nfs3_types::nfs3::nfsstat3;
use proto::export::Squash;
use proto::ledger::ResourceKind;
use proto::tree::change::Caller;
use proto::tree::errno::Errno;
use types::export::is_wire_name;
use types::names::ROOT_ACCOUNT;

use super::config::{Config, PlainNames};
use super::errors::{Result, Status};
use super::exports::{Export, Exports};
use super::handles::{self, FileId, HandleKey};
use super::open_trees::OpenTrees;
use super::peer::Peer;
use super::served_file::{ANONYMOUS, ServedFile};

pub(super) struct Admission {
    pub config: Config,
    /// For the handles of plain names.
    pub key: Rc<HandleKey>,
    pub exports: Exports,
    pub trees: Rc<OpenTrees>,
    pub tenants: Arc<Tenants>,
}

pub(super) struct AdmittedFile {
    /// `None` if its tree was mounted by its plain name.
    pub export: Option<Rc<Export>>,
    id: FileId,
    bucket_name: Arc<str>,
}

impl Admission {
    /// The handle of an export's root, or of the directory `/BUCKET[/DIR]`.
    pub async fn resolve(&self, peer: &Peer, path: &[u8]) -> client::trees::Result<Vec<u8>> {
        let text = String::from_utf8_lossy(path);
        let name = text.trim_matches('/');
        if name.split('/').next().is_some_and(is_wire_name) {
            self.exports.mount(name, peer).await
        } else if peer.may_use_plain_names {
            self.trees.resolve(path).await.map(|directory| self.key.encode(directory))
        } else {
            Err(Errno::NotFound)
        }
    }

    /// A handle without an export opens only a tree that is served by its plain name. Its tag does not prove that, because its
    /// key follows from the cluster's secret, which every host and every thief of one has.
    pub async fn admit(&self, peer: &Peer, handle: &[u8]) -> Result<AdmittedFile> {
        if let Some(export) = handles::export_of(handle) {
            let (export, id) = self.exports.admit(export, handle, peer).await?;
            return Ok(AdmittedFile { bucket_name: Arc::clone(&export.name), export: Some(export), id });
        }
        let id = self.key.decode(handle).ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        if !self.serves_plain_names(peer) {
            return Err(Errno::Stale.into());
        }
        // Without a leader the client is asked to try again.
        let served = self.trees.plain_name(id.bucket).await.map_err(|_| Status(nfsstat3::NFS3ERR_JUKEBOX))?;
        let bucket_name = served.ok_or(Errno::Stale)?;
        peer.note_plain_use(id.bucket, &bucket_name)?;
        Ok(AdmittedFile { export: None, id, bucket_name })
    }

    /// Never abandon this call: a mount that is registered and then forgotten would hold up snapshots and orphans.
    pub async fn serve(&self, AdmittedFile { export, id, .. }: AdmittedFile, mut caller: Caller) -> Result<ServedFile> {
        let of_plain_names = if self.config.squashes_root { Squash::Root } else { Squash::None };
        squash(&mut caller, export.as_ref().map_or(of_plain_names, |export| export.target.squash()));
        caller.export = export.as_ref().map_or(0, |export| export.listed.row.id);
        let key = Rc::clone(export.as_ref().map_or(&self.key, |export| &export.key));
        let tree = self.trees.get(id.bucket, account_of(export.as_deref())).await?;
        Ok(ServedFile { tree, export, key, caller, id, is_unsettled: false })
    }

    pub fn meter(&self, file: &AdmittedFile) -> HostMeter {
        let account = account_of(file.export.as_deref());
        self.tenants.meter(
            self.tenants.account(account),
            Resource { kind: ResourceKind::Bucket, name: Arc::clone(&file.bucket_name) },
        )
    }

    pub fn serves_plain_names(&self, peer: &Peer) -> bool {
        peer.may_use_plain_names && !matches!(self.config.plain_names, PlainNames::Off)
    }

    /// `/BUCKET` for each tree that the client may mount so. Exports are never listed.
    pub async fn plain_paths(&self, peer: &Peer) -> client::trees::Result<Vec<String>> {
        if self.serves_plain_names(peer) { self.trees.paths().await } else { Ok(Vec::new()) }
    }
}

fn squash(caller: &mut Caller, whom: Squash) {
    let ids = [&mut caller.uid, &mut caller.gid].into_iter().chain(&mut caller.groups);
    ids.filter(|id| whom == Squash::All || whom == Squash::Root && **id == 0).for_each(|id| *id = ANONYMOUS);
}

/// A tree that is used by its plain name counts for the operator.
fn account_of(export: Option<&Export>) -> &str {
    export.map_or(ROOT_ACCOUNT, |export| &export.listed.row.account)
}
