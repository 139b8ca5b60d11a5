//! The exports of directories: which clients may mount one and use its handles.
//!
//! The rules that admit a client never change, so they are cached here. The metaserver checks with every query and
//! command whether an export still exists.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use client::exports::ExportClient;
use client::exports::connections::Connections;
use client::meta::MetaClient;
use lru::LruCache;
use nfs3_types::nfs3::nfsstat3;
use proto::export::{DirectoryTarget, ExportRow, ListedExport, Selection};
use proto::query::AskAll;
use proto::tree::errno::Errno;

use super::errors::{Result, Status};
use super::handles::{FileId, HandleKey};
use super::open_trees::errno;
use super::peer::Peer;

const CACHED_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Exports {
    meta: MetaClient,
    client: ExportClient,
    connections: Connections,
    cached: RefCell<LruCache<u64, Rc<Export>>>,
}

pub(super) struct Export {
    pub listed: ListedExport,
    /// The exported directory. Its inode number is out of date after a restore.
    pub target: DirectoryTarget,
    pub key: Rc<HandleKey>,
    /// The name of its bucket.
    pub name: Arc<str>,
}

impl Export {
    fn new(listed: ListedExport, key: HandleKey) -> Option<Export> {
        Some(Export { target: listed.row.directory()?, key: Rc::new(key), name: listed.name.as_str().into(), listed })
    }

    fn admits(&self, peer: &Peer) -> bool {
        self.listed.row.admits(peer.address) && (peer.origin.has_privileged_port || self.target.takes_any_port)
    }

    /// Only a client that the export admits otherwise learns this.
    fn check_transport(&self, peer: &Peer) -> client::trees::Result<()> {
        if self.listed.row.requires_tls && !peer.origin.has_tls { Err(Errno::Access) } else { Ok(()) }
    }
}

impl Exports {
    pub fn new(meta: &MetaClient, node: &str) -> Exports {
        let client = ExportClient::new(meta);
        let connections = Connections::new(meta, node);
        Exports { meta: meta.clone(), client, connections, cached: RefCell::new(LruCache::new(CACHED_MAX)) }
    }

    /// Whether any directory export exists. If none does, a client that `--nfs-allow` does not name cannot use this
    /// gateway.
    pub async fn are_any(&self) -> bool {
        self.client.page(Some(Selection::AnyDirectory(AskAll {})), 0).await.is_ok_and(|page| !page.is_empty())
    }

    /// While no leader answers, this is not known, and a client that has mounted with version 4 must not be turned away.
    pub async fn lacks_version_4(&self) -> bool {
        matches!(self.client.has_nfs4().await, Ok(false))
    }

    /// The handle of the root of the export that has this secret name.
    pub async fn mount(&self, name: &str, peer: &Peer) -> client::trees::Result<Vec<u8>> {
        let export = self.find(name, peer).await?.ok_or(Errno::NotFound).inspect_err(|_| peer.host().refuse(name))?;
        export.check_transport(peer).inspect_err(|_| peer.host().refuse(name))?;
        peer.note_use(&export.listed, &self.connections).map_err(|_| Errno::Io)?;
        self.forget(export.listed.row.id);
        Ok(export.key.encode(FileId { bucket: export.target.bucket(), inode: export.target.inode }))
    }

    /// The export and the file of a handle that claims to be of export `id`.
    pub async fn admit(&self, id: u64, handle: &[u8], peer: &Peer) -> Result<(Rc<Export>, FileId)> {
        let cached = self.cached.borrow_mut().get(&id).cloned();
        let export = match cached {
            Some(export) => export,
            None => self.load(id, handle).await?,
        };
        let file = export.key.decode(handle).ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        if !export.admits(peer) {
            return Err(Errno::Stale.into());
        }
        export.check_transport(peer)?;
        peer.note_use(&export.listed, &self.connections)?;
        Ok((export, file))
    }

    async fn find(&self, name: &str, peer: &Peer) -> client::trees::Result<Option<Export>> {
        let listed = self.client.admit(name, peer.address).await.map_err(errno)?;
        let Some(listed) = listed.filter(|listed| listed.path.is_some() && !listed.name.is_empty()) else {
            return Ok(None);
        };
        let tenant = self.meta.tenants().account(&listed.row.account);
        let is_active = tenant.require_active(self.meta.platform().clock()).await.is_ok();
        let export = self.key(&listed.row).await?.and_then(|key| Export::new(listed, key));
        Ok(export.filter(|export| is_active && export.admits(peer)))
    }

    /// Drops an export from the cache, so that the next call reads its row again. Its root may have been replaced by a
    /// restore.
    fn forget(&self, id: u64) {
        self.cached.borrow_mut().pop(&id);
    }

    /// Reads an export's row. The handle is verified first, so that a forged one causes no query. Without a leader this
    /// waits, as the calls of a tree do.
    async fn load(&self, id: u64, handle: &[u8]) -> Result<Rc<Export>> {
        loop {
            match self.try_load(id, handle).await {
                Err(Status(nfsstat3::NFS3ERR_IO)) => self.meta.platform().clock().sleep(RETRY_PAUSE).await,
                loaded => return loaded,
            }
        }
    }

    async fn try_load(&self, id: u64, handle: &[u8]) -> Result<Rc<Export>> {
        let possible = self.client.possible_keys(&self.purpose()).await.map_err(errno)?;
        if !possible.iter().any(|key| HandleKey::of_export(key.expose(), id).decode(handle).is_some()) {
            return Err(Status(nfsstat3::NFS3ERR_BADHANDLE));
        }
        let listed = self.client.get(id).await.map_err(errno)?.ok_or(Errno::Stale)?;
        let key = self.key(&listed.row).await?.filter(|key| key.decode(handle).is_some());
        let key = key.ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        let export = Rc::new(Export::new(listed, key).ok_or(Errno::Stale)?);
        self.cached.borrow_mut().put(id, Rc::clone(&export));
        Ok(export)
    }

    /// The key for an export's file handles.
    async fn key(&self, export: &ExportRow) -> client::trees::Result<Option<HandleKey>> {
        let key = self.client.key(export, &self.purpose()).await.map_err(errno)?;
        Ok(key.map(|key| HandleKey::of_export(key.expose(), export.id)))
    }

    /// Handles from before a recovery of the metadata are rejected, because their clients have cached state that may be lost.
    fn purpose(&self) -> String {
        format!("export handles {}", self.meta.peers().incarnation().own())
    }
}
