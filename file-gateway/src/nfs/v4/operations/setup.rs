//! The operations that make and end clients and sessions. The server never calls a client, so sessions have no back channel.

use async_recursion::async_recursion as boxed;
use proto::nfs::BeginNfsSession;

use super::{Execution, Server};
use crate::nfs::peer::Peer;
use crate::nfs::v4::arguments::Setup;
use crate::nfs::v4::client::Reclaim;
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

const WITHOUT_PNFS: u32 = 0x1_0000;
const HAS_HAD_SESSION: u32 = 0x8000_0000;
const UNPROTECTED_STATE: u32 = 0;
const FORE_CHANNEL: u32 = 1;

impl Server {
    #[boxed(?Send)]
    pub async fn set_up(&self, peer: &Peer, uid: u32, setup: &Setup, out: &mut Writer) -> Result<()> {
        let origin = &peer.origin;
        match *setup {
            Setup::ExchangeId(ref introduction) => {
                let row = self.clients.introduce(origin, uid, introduction).await?;
                let flags = if row.generation > 0 { WITHOUT_PNFS | HAS_HAD_SESSION } else { WITHOUT_PNFS };
                out.hyper(row.id).word(row.sequence.wrapping_add(1)).word(flags).word(UNPROTECTED_STATE);
                // The server's owner and scope, and an empty list of implementations. The minor id differs between gateways,
                // since they share no session.
                out.hyper(self.instance).opaque(self.name.as_bytes()).opaque(self.name.as_bytes()).word(0);
            }
            Setup::CreateSession { client, sequence, limits, callback_limits } => {
                let begin = BeginNfsSession { client, sequence, shared_generation: 0 };
                let session = self.clients.begin_session(origin, uid, begin, limits).await?;
                peer.bind_session(session.id.nonce);
                session.id.encode(out).word(sequence).word(0);
                session.limits.encode(out);
                callback_limits.encode(out);
            }
            Setup::BindConnection(id) => {
                self.clients.session_or_fence(origin, id).await?;
                peer.bind_session(id.nonce);
                id.encode(out).word(FORE_CHANNEL).flag(false);
            }
            Setup::DestroySession(id) => {
                let (client, _) = self.clients.session_or_fence(origin, id).await?;
                require(peer.has_session(id.nonce), Status::CONN_NOT_BOUND_TO_SESSION)?;
                client.end_session(id);
            }
            Setup::DestroyClient(id) => self.clients.destroy(origin, id).await?,
        }
        Ok(())
    }
}

impl Execution<'_> {
    /// There is never anything to reclaim, but a client must say that it is done before it opens a file.
    pub(super) fn complete_reclaim(&self, is_of_one_file_system: bool) -> Result<()> {
        if is_of_one_file_system {
            return self.location().map(drop);
        }
        require(self.client.reclaim.replace(Reclaim::Complete) != Reclaim::Complete, Status::COMPLETE_ALREADY)
    }
}
