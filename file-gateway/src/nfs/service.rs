//! From a call to its results: the MOUNT protocol, and what all procedures of NFS have in common.

use std::net::IpAddr;
use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use client::file::stalls::{StallCount, Stalls};
use nfs3_types::mount::{dirpath, export_node, fhandle3, mountlist, mountres3_ok};
use nfs3_types::nfs3::nfsstat3;
use nfs3_types::rpc::auth_flavor;
use nfs3_types::xdr_codec::List;
use proto::tree::change::Caller;

use super::call::{ANONYMOUS, Call, Procedure};
use super::config::Config;
use super::errors::{self, Result, Status};
use super::exports::Exports;
use super::handles::HandleKey;
use super::procedures::Operation;
use super::reply_cache::{self, CallKey, ReplyCache};
use super::request::Request;
use super::xdr;

pub(super) struct Service {
    pub config: Config,
    pub key: HandleKey,
    pub exports: Rc<Exports>,
    pub replies: ReplyCache,
    pub stalls: Stalls,
}

impl Service {
    /// The encoded results of a call. `None` if the gateway has stalled since `stalls_before`: the call gets no reply.
    pub async fn serve(&self, client: IpAddr, xid: u32, call: Call, stalls_before: StallCount) -> Option<Bytes> {
        Some(match call.procedure {
            Procedure::Nothing => Bytes::new(),
            Procedure::Mount(path) => self.mount(&path).await.into(),
            Procedure::ListClients => xdr::pack(&mountlist::default()).into(),
            Procedure::ListExports => self.list_exports().await.into(),
            Procedure::File { number, handle, request } => {
                let (uid, is_change) = (call.caller.uid, request.is_change());
                let running = self.run(call.caller, handle, *request, stalls_before);
                let results =
                    async { running.await.unwrap_or_else(|status| Some(status.encode(number))).map(Bytes::from) };
                if !is_change {
                    return results.await;
                }
                let digest = reply_cache::digest(&call.arguments);
                self.replies.run_once(CallKey { client, xid, procedure: number as u32, uid, digest }, results).await?
            }
        })
    }

    #[boxed(?Send)]
    async fn run(
        &self,
        mut caller: Caller,
        handle: Bytes,
        request: Request,
        stalls_before: StallCount,
    ) -> Result<Option<Vec<u8>>> {
        if self.config.squashes_root {
            let ids = [&mut caller.uid, &mut caller.gid].into_iter().chain(&mut caller.groups);
            ids.filter(|id| **id == 0).for_each(|id| *id = ANONYMOUS);
        }
        let file = self.key.decode(&handle).ok_or(Status(nfsstat3::NFS3ERR_BADHANDLE))?;
        // This part is never abandoned: a mount that is registered and then forgotten would hold up snapshots and orphans.
        let export = self.exports.get(file.bucket).await?;
        let operation = Operation { export: &export, key: &self.key, caller, file };
        self.stalls.unless_stalled(stalls_before, operation.run(request)).await.transpose()
    }

    async fn mount(&self, path: &[u8]) -> Vec<u8> {
        match self.exports.resolve(path).await {
            Ok(directory) => xdr::success(&mountres3_ok {
                fhandle: fhandle3(self.key.encode(directory).into()),
                auth_flavors: vec![auth_flavor::AUTH_UNIX as u32],
            }),
            Err(errno) => xdr::pack(&errors::mount_status(errno)),
        }
    }

    /// EXPORT has no status, so the list is empty while there is no leader.
    async fn list_exports(&self) -> Vec<u8> {
        let node = |path: String| export_node { ex_dir: dirpath(path.into_bytes().into()), ex_groups: List::default() };
        xdr::pack(&List(self.exports.paths().await.unwrap_or_default().into_iter().map(node).collect()))
    }
}
