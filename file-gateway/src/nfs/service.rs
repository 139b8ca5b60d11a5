//! From a call to its results: the MOUNT protocol, and what all procedures of NFS have in common.

use std::rc::Rc;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use client::file::stalls::{StallCount, Stalls};
use client::tenants::registry::{HostMeter, Tenants};
use client::tenants::tenant::Resource;
use nfs3_types::mount::{dirpath, export_node, fhandle3, mountlist, mountres3_ok};
use nfs3_types::nfs3::nfsstat3;
use nfs3_types::rpc::auth_flavor;
use nfs3_types::xdr_codec::List;
use platform::fair_budget::FairBudget;
use proto::export::Squash;
use proto::ledger::ResourceKind;
use proto::tree::change::Caller;
use proto::tree::errno::Errno;
use types::export::is_wire_name;
use types::names::ROOT_ACCOUNT;

use super::call::{ANONYMOUS, Call, Procedure};
use super::config::{Config, PlainNames};
use super::errors::{self, Result, Status};
use super::exports::Exports;
use super::handles::{self, FileId, HandleKey};
use super::open_trees::OpenTrees;
use super::peer::Peer;
use super::procedures::Operation;
use super::reply_cache::{self, CallKey, ReplyCache};
use super::request::Request;
use super::xdr;

pub(super) struct Service {
    pub config: Config,
    pub key: HandleKey,
    pub exports: Exports,
    pub trees: Rc<OpenTrees>,
    pub replies: ReplyCache,
    pub stalls: Stalls,
    pub tenants: Arc<Tenants>,
    /// The calls that run or wait for their reply to be sent, by account.
    pub call_shares: FairBudget,
}

impl Service {
    /// What a call is charged to. One without a valid handle is charged to no account.
    pub async fn meter(&self, peer: &Peer, handle: Option<&[u8]>) -> HostMeter {
        let of_tree = |account: &str, name| {
            self.tenants.meter(self.tenants.account(account), Resource { kind: ResourceKind::Bucket, name })
        };
        let meter = match handle.map(|handle| (handle, handles::export_of(handle))) {
            Some((handle, Some(id))) => {
                let admitted = self.exports.admit(id, handle, peer).await.ok();
                admitted.map(|(export, _)| of_tree(&export.row.account, Arc::clone(&export.name)))
            }
            Some((handle, None)) => match self.admit_plain(peer, handle) {
                Ok(file) => Some(of_tree(ROOT_ACCOUNT, self.trees.name(file.bucket).await)),
                Err(_) => None,
            },
            None => None,
        };
        meter.unwrap_or_else(|| self.tenants.meter(self.tenants.anonymous(), Resource::default()))
    }

    /// The encoded results of a call. `None` if the gateway has stalled since `stalls_before`: the call gets no reply.
    pub async fn serve(&self, peer: &Peer, xid: u32, call: Call, stalls_before: StallCount) -> Option<Bytes> {
        Some(match call.procedure {
            Procedure::Nothing => Bytes::new(),
            Procedure::Mount(path) => self.mount(peer, &path).await.into(),
            Procedure::ListClients => xdr::pack(&mountlist::default()).into(),
            Procedure::ListExports => self.list_plain_names(peer).await.into(),
            Procedure::File { number, handle, request } => {
                let uid = call.caller.uid;
                let is_change = request.is_change();
                let running = self.run(peer, call.caller, handle, *request, stalls_before);
                let results =
                    async { running.await.unwrap_or_else(|status| Some(status.encode(number))).map(Bytes::from) };
                if !is_change {
                    return results.await;
                }
                let digest = reply_cache::digest(&call.arguments);
                let key = CallKey { client: peer.address, xid, procedure: number as u32, uid, digest };
                self.replies.run_once(key, results).await?
            }
        })
    }

    #[boxed(?Send)]
    async fn run(
        &self,
        peer: &Peer,
        mut caller: Caller,
        handle: Bytes,
        request: Request,
        stalls_before: StallCount,
    ) -> Result<Option<Vec<u8>>> {
        let (export, file) = match handles::export_of(&handle) {
            Some(id) => self.exports.admit(id, &handle, peer).await.map(|(export, file)| (Some(export), file))?,
            None => (None, self.admit_plain(peer, &handle)?),
        };
        let of_plain_names = if self.config.squashes_root { Squash::Root } else { Squash::None };
        squash(&mut caller, export.as_ref().map_or(of_plain_names, |export| export.target.squash()));
        caller.export = export.as_ref().map_or(0, |export| export.row.id);
        // This part is never abandoned: a mount that is registered and then forgotten would hold up snapshots and orphans.
        let tree = self.trees.get(file.bucket).await?;
        let key = export.as_ref().map_or(&self.key, |export| &export.key);
        let operation = Operation { tree: &tree, export: export.as_deref(), key, caller, file };
        self.stalls.unless_stalled(stalls_before, operation.run(request)).await.transpose()
    }

    /// Checks a handle that belongs to no export. Clients receive such handles only for trees that are served by their
    /// plain names.
    fn admit_plain(&self, peer: &Peer, handle: &[u8]) -> Result<FileId> {
        let file = self.key.decode(handle).ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        if self.serves_plain_names(peer) { Ok(file) } else { Err(Errno::Stale.into()) }
    }

    pub fn serves_plain_names(&self, peer: &Peer) -> bool {
        peer.may_use_plain_names && !matches!(self.config.plain_names, PlainNames::Off)
    }

    async fn mount(&self, peer: &Peer, path: &[u8]) -> Vec<u8> {
        let text = String::from_utf8_lossy(path);
        let name = text.trim_matches('/');
        let handle = if name.split('/').next().is_some_and(is_wire_name) {
            self.exports.mount(name, peer).await
        } else if peer.may_use_plain_names {
            self.trees.resolve(path).await.map(|directory| self.key.encode(directory))
        } else {
            Err(Errno::NotFound)
        };
        match handle {
            Ok(handle) => xdr::success(&mountres3_ok {
                fhandle: fhandle3(handle.into()),
                auth_flavors: vec![auth_flavor::AUTH_UNIX as u32],
            }),
            Err(errno) => xdr::pack(&errors::mount_status(errno)),
        }
    }

    /// EXPORT has no status, so the list is empty while there is no leader.
    async fn list_plain_names(&self, peer: &Peer) -> Vec<u8> {
        let paths = if peer.may_use_plain_names { self.trees.paths().await.unwrap_or_default() } else { Vec::new() };
        let node = |path: String| export_node { ex_dir: dirpath(path.into_bytes().into()), ex_groups: List::default() };
        xdr::pack(&List(paths.into_iter().map(node).collect()))
    }
}

fn squash(caller: &mut Caller, whom: Squash) {
    let ids = [&mut caller.uid, &mut caller.gid].into_iter().chain(&mut caller.groups);
    ids.filter(|id| whom == Squash::All || whom == Squash::Root && **id == 0).for_each(|id| *id = ANONYMOUS);
}
