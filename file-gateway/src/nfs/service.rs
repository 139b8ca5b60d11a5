//! From a call to its results: the MOUNT protocol, and the way to the procedures of each version of NFS.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use client::file::stalls::{StallCount, Stalls};
use client::tenants::registry::HostMeter;
use client::tenants::tenant::Resource;
use nfs3_types::mount::{dirpath, export_node, fhandle3, mountlist, mountres3_ok};
use nfs3_types::nfs3::{self, nfsstat3, post_op_attr};
use nfs3_types::rpc::auth_flavor;
use nfs3_types::xdr_codec::List;
use platform::fair_budget::FairBudget;
use proto::tree::change::Caller;

use super::admission::Admission;
use super::call::{Call, Procedure, Rejection};
use super::errors::{self, Result, Status};
use super::metering::MeteredCall;
use super::peer::Peer;
use super::procedures::Operation;
use super::reply_cache::{self, CallKey, ReplyCache};
use super::request::Request;
use super::start_tls::StartTls;
use super::v4::service::CompoundService;
use super::xdr::{self, Reader};

pub(super) struct Service {
    pub admission: Rc<Admission>,
    pub compounds: CompoundService,
    pub replies: ReplyCache,
    pub stalls: Stalls,
    pub tls: Option<StartTls>,
    /// The calls that run or wait for their reply to be sent, by account.
    pub call_shares: FairBudget,
}

impl Service {
    /// This comes before anything else looks at a call. NULL stays open, for the health checks of load balancers.
    pub fn check_transport(&self, peer: &Peer, call: Call) -> std::result::Result<Call, Rejection> {
        let lacks_tls = !peer.origin.has_tls && self.tls.as_ref().is_some_and(|tls| tls.config.is_required);
        if lacks_tls && !matches!(call.procedure, Procedure::Nothing) { Err(Rejection::Plain) } else { Ok(call) }
    }

    /// Takes note of a call that has arrived, and returns what it is charged to. A client's lease is renewed here, before any wait.
    pub async fn receive(&self, peer: &Peer, call: &Call) -> Option<HostMeter> {
        peer.note_name(&call.machine);
        let (handle, client) = match &call.procedure {
            Procedure::File { handle, .. } => (Some(handle), None),
            Procedure::Compound(compound) => (compound.first_handle(), self.compounds.note_heard(peer, compound)),
            _ => return None,
        };
        if let Some(handle) = handle
            && let Ok(file) = self.admission.admit(peer, handle).await
        {
            return Some(self.admission.meter(&file));
        }
        let tenants = &self.admission.tenants;
        Some(tenants.meter(tenants.administration_of(&client?.row().account), Resource::default()))
    }

    pub fn anonymous_meter(&self) -> HostMeter {
        self.admission.tenants.meter(self.admission.tenants.anonymous(), Resource::default())
    }

    /// Until its upgrade is finalized, a cluster answers as if it had only version 3, so that clients choose that.
    pub async fn check_version(&self, call: Call) -> std::result::Result<Call, Rejection> {
        let is_refused = call.version > nfs3::VERSION && self.admission.exports.lacks_version_4().await;
        if is_refused { Err(Rejection::ProgramVersion { highest: nfs3::VERSION }) } else { Ok(call) }
    }

    /// The encoded results of a call. `None` if it is of version 3 and the gateway has stalled since `stalls_before`: it gets no reply.
    pub async fn serve(
        &self,
        peer: &Peer,
        xid: u32,
        call: Call,
        metered: &mut MeteredCall,
        stalls_before: StallCount,
    ) -> Option<Bytes> {
        Some(match call.procedure {
            Procedure::Nothing => Bytes::new(),
            Procedure::Mount(path) => self.mount(peer, &path).await.into(),
            Procedure::ListClients => xdr::pack(&mountlist::default()).into(),
            Procedure::ListExports => self.list_plain_names(peer).await.into(),
            Procedure::Compound(compound) => self.compounds.run(peer, call.caller, compound, metered).await,
            // The client keeps its unwritten data, and tries again until the account is resumed.
            Procedure::File { number, .. } if metered.is_refused() => {
                Status(nfsstat3::NFS3ERR_JUKEBOX).encode(number).into()
            }
            Procedure::File { number, handle, request } => {
                let uid = call.caller.uid;
                let is_change = request.is_change();
                let (bytes_in, bytes_out) = request.transfer();
                let running = self.run(peer, call.caller, handle, *request, stalls_before);
                let encoded =
                    async { running.await.unwrap_or_else(|status| Some(status.encode(number))).map(Bytes::from) };
                let results = if is_change {
                    let digest = reply_cache::digest(&call.arguments);
                    let has_tls = peer.origin.has_tls;
                    let key = CallKey { client: peer.address, has_tls, xid, procedure: number as u32, uid, digest };
                    self.replies.run_once(metered.holder(), key, encoded).await?
                } else {
                    encoded.await?
                };
                if let Some(bytes_read) = bytes_read(&results, bytes_out) {
                    metered.count(bytes_in, bytes_read);
                }
                results
            }
        })
    }

    #[boxed(?Send)]
    async fn run(
        &self,
        peer: &Peer,
        caller: Caller,
        handle: Bytes,
        request: Request,
        stalls_before: StallCount,
    ) -> Result<Option<Vec<u8>>> {
        let file = self.admission.serve(self.admission.admit(peer, &handle).await?, caller).await?;
        self.stalls.unless_stalled(stalls_before, Operation { file: &file }.run(request)).await.transpose()
    }

    async fn mount(&self, peer: &Peer, path: &[u8]) -> Vec<u8> {
        match self.admission.resolve(peer, path).await {
            Ok(handle) => xdr::success(&mountres3_ok {
                fhandle: fhandle3(handle.into()),
                auth_flavors: vec![auth_flavor::AUTH_UNIX as u32],
            }),
            Err(errno) => xdr::pack(&errors::mount_status(errno)),
        }
    }

    /// EXPORT has no status, so the list is empty while there is no leader.
    async fn list_plain_names(&self, peer: &Peer) -> Vec<u8> {
        let paths = self.admission.plain_paths(peer).await.unwrap_or_default();
        let node = |path: String| export_node { ex_dir: dirpath(path.into_bytes().into()), ex_groups: List::default() };
        xdr::pack(&List(paths.into_iter().map(node).collect()))
    }
}

/// The bytes of a file in the results of a call that has asked for so many. `None` if the call has failed.
fn bytes_read(results: &Bytes, asked: u64) -> Option<u64> {
    let mut reader = Reader(results.clone());
    reader.word().filter(|status| *status == nfsstat3::NFS3_OK as u32)?;
    if asked == 0 {
        return Some(0);
    }
    reader.fixed::<post_op_attr>()?;
    reader.word().map(u64::from)
}
