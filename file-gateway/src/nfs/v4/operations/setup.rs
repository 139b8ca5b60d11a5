//! The operations that make and end clients and sessions. The server never calls a client, so sessions have no back channel.

use async_recursion::async_recursion as boxed;
use proto::nfs::{BeginNfsSession, NfsOrigin};

use super::Server;
use crate::nfs::v4::arguments::Setup;
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

const WITHOUT_PNFS: u32 = 0x1_0000;
const HAS_HAD_SESSION: u32 = 0x8000_0000;
const UNPROTECTED_STATE: u32 = 0;
const FORE_CHANNEL: u32 = 1;

impl Server {
    #[boxed(?Send)]
    pub async fn set_up(&self, origin: &NfsOrigin, setup: &Setup, out: &mut Writer) -> Result<()> {
        match *setup {
            Setup::ExchangeId { verifier, ref owner } => {
                let row = self.clients.introduce(origin, owner, verifier).await?;
                let flags = if row.generation > 0 { WITHOUT_PNFS | HAS_HAD_SESSION } else { WITHOUT_PNFS };
                out.hyper(row.id).word(row.sequence.wrapping_add(1)).word(flags).word(UNPROTECTED_STATE);
                // The server's owner and scope, and an empty list of implementations.
                out.hyper(0).opaque(self.name.as_bytes()).opaque(self.name.as_bytes()).word(0);
            }
            Setup::CreateSession { client, sequence, limits, callback_limits } => {
                require(limits.is_usable(), Status::TOOSMALL)?;
                let session = self.clients.begin_session(origin, BeginNfsSession { client, sequence }, limits).await?;
                session.id.encode(out).word(sequence).word(0);
                session.limits.encode(out);
                callback_limits.encode(out);
            }
            Setup::BindConnection(id) => {
                self.clients.session(origin, id)?;
                id.encode(out).word(FORE_CHANNEL).flag(false);
            }
            Setup::DestroySession(id) => self.clients.session(origin, id)?.0.end_session(),
            Setup::DestroyClient(id) => self.clients.destroy(origin, id).await?,
        }
        Ok(())
    }
}
