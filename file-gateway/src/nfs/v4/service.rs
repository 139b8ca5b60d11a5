//! From a COMPOUND to its results: the session's slot, the order of operations, and the reply that is kept for a retransmission.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::{Buf, Bytes};
use crypto::hash::{hex_encode, sha256};
use platform::Platform;
use platform::fair_budget::FairBudget;
use proto::tree::change::Caller;
use types::ids::BucketId;

use super::arguments::{Operation, Sequence};
use super::client::Client;
use super::clients::Clients;
use super::compound::Compound;
use super::opcode;
use super::open_recorder::OpenRecorder;
use super::operations::{Execution, ReplyLimit, Server};
use super::recent_opens::RecentOpens;
use super::reply::Reply;
use super::session::{KEPT_REPLY_LEN_MAX, SessionStanding};
use super::status::{Result, Status, require};
use crate::nfs::admission::Admission;
use crate::nfs::budgets::Budgets;
use crate::nfs::handles::FileId;
use crate::nfs::metering::MeteredCall;
use crate::nfs::peer::Peer;

const SOME_LOCKS_HAVE_EXPIRED: u32 = 0x10;

pub(in crate::nfs) struct CompoundService {
    server: Server,
    kept_replies: FairBudget,
}

impl CompoundService {
    pub fn new(
        platform: &Platform,
        admission: Rc<Admission>,
        clients: Rc<Clients>,
        recorder: Rc<OpenRecorder>,
        budgets: &Budgets,
    ) -> CompoundService {
        // The gateways that accept each other's handles are one server.
        let digest = sha256(&admission.key.encode(FileId { bucket: BucketId(0), inode: 0 }));
        let name = format!("bixi-{}", hex_encode(&digest[..16]));
        let opens = RecentOpens::new(platform.random().next_u64() as u16);
        CompoundService {
            server: Server {
                name,
                clock: platform.clock().clone(),
                admission,
                clients,
                opens,
                recorder,
                instance: platform.random().next_u64(),
                lock_waiters: budgets.lock_waiters.clone(),
            },
            kept_replies: budgets.kept_replies.clone(),
        }
    }

    /// Returns the call's client, if that has used an export.
    pub fn note_heard(&self, peer: &Peer, compound: &Compound) -> Option<Rc<Client>> {
        let (client, _) = self.server.clients.session(&peer.origin, compound.sequence()?.session).ok()?;
        client.is_stored().then_some(client).inspect(|_| peer.is_known.set(true))
    }

    #[boxed(?Send)]
    pub async fn run(&self, peer: &Peer, caller: Caller, compound: Compound, metered: &mut MeteredCall) -> Bytes {
        let status = if compound.has_served_version() { Status::OK } else { Status::MINOR_VERS_MISMATCH };
        let reply = || Reply::new(&compound.tag, status);
        match &compound.operations[..] {
            _ if status == Status::OK && str::from_utf8(&compound.tag).is_err() => {
                Reply::new(&compound.tag, Status::INVAL).finish()
            }
            [] => reply().finish(),
            [(number, Operation::Sequence(sequence)), ..] => {
                let results = self.run_in_session(peer, caller, *sequence, &compound, metered).await;
                results.unwrap_or_else(|status| reply().fail(*number, status))
            }
            [(number, Operation::Setup(setup))] => {
                let mut reply = reply();
                let result = self.server.set_up(peer, caller.uid, setup, reply.begin(*number)).await;
                reply.end(result);
                reply.finish()
            }
            [(number, Operation::Setup(_)), ..] => reply().fail(*number, Status::NOT_ONLY_OP),
            [(number, Operation::Refused(status)), ..] => reply().fail(*number, *status),
            [(number, _), ..] => reply().fail(*number, Status::OP_NOT_IN_SESSION),
        }
    }

    /// An error is that of SEQUENCE.
    async fn run_in_session(
        &self,
        peer: &Peer,
        caller: Caller,
        sequence: Sequence,
        compound: &Compound,
        metered: &mut MeteredCall,
    ) -> Result<Bytes> {
        let clients = &self.server.clients;
        let (client, session) = clients.session_or_fence(&peer.origin, sequence.session).await?;
        peer.bind_session(session.id.nonce);
        require(compound.record_len <= session.limits.request_len as usize, Status::REQ_TOO_BIG)?;
        require(compound.announced_count <= session.limits.operations, Status::TOO_MANY_OPS)?;
        let mut slot = session.slot(sequence.slot).await?;
        clients.renew_if_overdue(&client).await;
        // The generation is taken together with this check, so that the call cannot borrow that of a later session.
        let row = clients.session(&peer.origin, session.id)?.0.row();

        let mut reply = Reply::new(&compound.tag, Status::OK);
        let highest_slot = session.limits.slots - 1;
        session.id.encode(reply.begin(opcode::SEQUENCE)).word(sequence.number).word(sequence.slot);
        // Linux tests all of its locks each time that it sees the flag, so it is sent once.
        let has_news = client.told_expiry_count.get() < row.expiry_count;
        reply.out.word(highest_slot).word(highest_slot).word(if has_news { SOME_LOCKS_HAVE_EXPIRED } else { 0 });
        let reply_limit = ReplyLimit::new(session.limits, sequence.wants_reply_kept);
        reply_limit.room(&reply.out)?;
        client.told_expiry_count.set(row.expiry_count);
        let operations = &compound.operations[1..];
        if !slot.advance(sequence.number, sha256(&compound.compared).as_slice().get_u64() ^ u64::from(caller.uid))? {
            return Ok(match (&slot.reply, operations.first()) {
                (Some((kept, _)), _) => kept.clone(),
                (None, Some((number, _))) => reply.fail(*number, Status::RETRY_UNCACHED_REP),
                (None, None) => reply.finish(),
            });
        }
        if slot.was_client_stored {
            session.standing.set(SessionStanding::Fenced);
        }
        let minor_version = compound.minor_version;
        let mut execution = Execution {
            server: &self.server,
            peer,
            caller,
            client: &client,
            row,
            session: &session,
            minor_version,
            metered,
            current: None,
            saved: None,
            reply_limit,
        };
        execution.run_all(operations, &mut reply).await?;
        slot.was_client_stored = client.is_stored();
        let results = reply.finish();
        let is_wanted = sequence.wants_reply_kept || operations.iter().any(|(_, operation)| operation.is_change());
        if is_wanted && results.len() <= KEPT_REPLY_LEN_MAX as usize {
            slot.reply = self
                .kept_replies
                .try_take(metered.holder(), results.len())
                .map(|memory| (Bytes::copy_from_slice(&results), memory));
        }
        Ok(results)
    }
}
