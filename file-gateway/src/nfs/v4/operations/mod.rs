//! The operations of version 4. Each appends its results to the reply.

mod attributes;
mod content;
mod listing;
mod locks;
mod names;
mod navigation;
mod opens;
mod setup;
mod stateids;
mod xattrs;

use std::rc::Rc;

use bytes::Bytes;
use platform::clock::Clock;
use platform::fair_budget::FairBudget;
use proto::nfs::NfsClientRow;
use proto::tree::change::{Caller, Dentry, Transition};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;
use tree::mode;

use super::arguments::{Operation, Setup};
use super::attributes::{change, of_pseudo_root};
use super::client::Client;
use super::clients::Clients;
use super::open_recorder::OpenRecorder;
use super::recent_opens::RecentOpens;
use super::reply::Reply;
use super::session::{ChannelLimits, Session, SessionStanding};
use super::stateid::Stateid;
use super::status::{Result, Status, require};
use crate::nfs::admission::Admission;
use crate::nfs::metering::MeteredCall;
use crate::nfs::peer::Peer;
use crate::nfs::served_file::{NAME_LEN_MAX, ServedFile};
use crate::nfs::xdr::Writer;

const RPC_HEADER_LEN: usize = 24;

/// What all calls share.
pub(super) struct Server {
    pub name: String,
    /// Tells this gateway from the others.
    pub instance: u64,
    pub clock: Clock,
    pub admission: Rc<Admission>,
    pub clients: Rc<Clients>,
    pub opens: RecentOpens,
    pub recorder: Rc<OpenRecorder>,
    pub lock_waiters: FairBudget,
}

/// One COMPOUND after its SEQUENCE.
pub(super) struct Execution<'a> {
    pub server: &'a Server,
    pub peer: &'a Peer,
    /// Before any squashing.
    pub caller: Caller,
    pub client: &'a Rc<Client>,
    /// The client as it was when the call began.
    pub row: Rc<NfsClientRow>,
    pub session: &'a Session,
    pub minor_version: u32,
    pub metered: &'a mut MeteredCall,
    pub current: Option<Location>,
    pub saved: Option<Location>,
    pub reply_limit: ReplyLimit,
}

/// How long a session lets a reply be, with the headers of RPC.
#[derive(Clone, Copy)]
pub(super) struct ReplyLimit {
    len: usize,
    /// The status of a longer one.
    status: Status,
}

impl ReplyLimit {
    pub fn new(limits: ChannelLimits, is_kept: bool) -> ReplyLimit {
        match is_kept && limits.kept_reply_len < limits.reply_len {
            true => ReplyLimit { len: limits.kept_reply_len as usize, status: Status::REP_TOO_BIG_TO_CACHE },
            false => ReplyLimit { len: limits.reply_len as usize, status: Status::REP_TOO_BIG },
        }
    }

    /// How many more bytes the reply may have.
    pub fn room(self, out: &Writer) -> Result<usize> {
        self.len.checked_sub(RPC_HEADER_LEN + out.0.len()).ok_or(self.status)
    }
}

/// What a file handle stands for.
#[derive(Clone, Default)]
pub(super) struct Location {
    /// `None` is the pseudo root.
    file: Option<Rc<ServedFile>>,
    /// What the last operation has learnt, so that the GETATTR which follows most operations needs no query.
    attributes: Option<Attributes>,
    /// The last one that an operation has returned for this file. It ends when another file becomes the current one.
    stateid: Option<Stateid>,
}

impl Execution<'_> {
    /// Fails only if the session turns out to have ended.
    pub async fn run_all(&mut self, operations: &[(u32, Operation)], reply: &mut Reply) -> Result<()> {
        let mut has_used_turn = false;
        for (index, (number, operation)) in (1..).zip(operations) {
            if index < operations.len()
                && matches!(operation, Operation::Setup(Setup::DestroySession(id)) if *id == self.session.id)
            {
                reply.begin(*number);
                reply.end(Err(Status::NOT_ONLY_OP));
                break;
            }
            if !operation.is_auxiliary() && std::mem::replace(&mut has_used_turn, true) {
                self.metered.wait_for_further_turn().await;
            }
            let result = self.run(operation, reply.begin(*number)).await;
            let status = match result.and_then(|()| self.reply_limit.room(&reply.out)) {
                Ok(_) => continue,
                Err(Status::STALE) => self.explain_stale().await?,
                Err(Status::INVAL) => self.explain_invalid(operation).await,
                Err(Status::BADSESSION) if self.client.session(self.session.id).is_none() => {
                    return Err(Status::BADSESSION);
                }
                Err(status) => status,
            };
            reply.end(Err(status));
            break;
        }
        Ok(())
    }

    async fn run(&mut self, operation: &Operation, out: &mut Writer) -> Result<()> {
        require(!self.metered.is_refused(), Status::DELAY)?;
        let has_effect = operation.is_change() || matches!(operation, Operation::Open(_) | Operation::Lock { .. });
        let is_doubted = self.session.standing.get() == SessionStanding::Doubted && self.client.is_stored();
        require(!(has_effect && is_doubted), Status::DELAY)?;
        if operation.is_change() {
            self.location()?.file.as_ref().ok_or(Status::ROFS)?.require_writable_export().await?;
            self.note_attributes(None);
        }
        match operation {
            Operation::Refused(status) => Err(*status),
            Operation::Sequence(_) => Err(Status::SEQUENCE_POS),
            Operation::Setup(Setup::BindConnection(_)) => Err(Status::NOT_ONLY_OP),
            Operation::Setup(setup) => self.server.set_up(self.peer, self.caller.uid, setup, out).await,
            Operation::ReclaimComplete { is_of_one_file_system } => self.complete_reclaim(*is_of_one_file_system),
            Operation::TestStateids(stateids) => {
                self.test_stateids(stateids, out);
                Ok(())
            }
            Operation::FreeStateid(stateid) => self.free_stateid(*stateid),
            Operation::PutRoot => self.put_handle(&super::attributes::PSEUDO_ROOT).await,
            Operation::PutHandle(handle) => self.put_handle(handle).await,
            Operation::GetHandle => self.location().map(|location| _ = out.opaque(&location.handle())),
            Operation::SaveHandle => self.save_handle(),
            Operation::RestoreHandle => self.restore_handle().await,
            Operation::Lookup(name) => self.lookup(name).await,
            Operation::LookupParent => self.lookup_parent().await,
            Operation::SecurityFlavors(of) => self.security_flavors(of, out).await,
            Operation::Access { wanted } => self.access(*wanted, out).await,
            Operation::GetAttributes(wanted) => self.describe(*wanted).await.map(|file| file.encode(*wanted, out)),
            Operation::Verify { attributes, wants_same } => self.verify(attributes, *wants_same).await,
            Operation::SetAttributes { stateid, new } => self.set_attributes(*stateid, new, out).await,
            Operation::List { cookie, len_max, wanted } => self.list(*cookie, *len_max, *wanted, out).await,
            Operation::Create(node) => self.create(node, out).await,
            Operation::Remove(name) => self.remove(name, out).await,
            Operation::Rename { name, new_name } => self.rename(name, new_name, out).await,
            Operation::Link(name) => self.link(name, out).await,
            Operation::Open(open) => Box::pin(self.open(open, out)).await,
            Operation::Downgrade { stateid, shares } => self.downgrade(*stateid, *shares, out).await,
            Operation::Close(stateid) => self.close(*stateid, out).await,
            Operation::ReadLink => self.read_link(out).await,
            Operation::Read { stateid, offset, len } => self.read(*stateid, *offset, *len, out).await,
            Operation::Write { stateid, offset, data } => self.write(*stateid, *offset, data, out).await,
            Operation::Commit => self.commit(out).await,
            Operation::Seek { stateid, offset, wants_hole } => self.seek(*stateid, *offset, *wants_hole, out).await,
            Operation::Allocate { stateid, offset, len, punches } => {
                self.allocate(*stateid, *offset, *len, *punches).await
            }
            Operation::Lock { range, stateid, new_owner } => {
                self.lock(*range, *stateid, new_owner.as_deref(), out).await
            }
            Operation::TestLock { range, owner } => self.test_lock(*range, owner, out).await,
            Operation::GetXattr(name) => self.get_xattr(name, out).await,
            Operation::ListXattrs { cookie, len_max } => self.list_xattrs(*cookie, *len_max, out).await,
            Operation::SetXattr { name, value, must_exist } => {
                self.set_xattr(name, value.as_deref(), *must_exist, out).await
            }
        }
    }

    /// The leader refuses an old generation like a file that is gone. A client must not be told so about a file that exists.
    async fn explain_stale(&self) -> Result<Status> {
        let clients = &self.server.clients;
        if self.client.is_stored() {
            clients.renew(&[Rc::clone(self.client)]).await;
        }
        let (client, _) = clients.session(&self.peer.origin, self.session.id)?;
        Ok(if client.row().generation == self.row.generation { Status::STALE } else { Status::DELAY })
    }

    /// Version 4 has statuses of its own for a file of the wrong type.
    async fn explain_invalid(&mut self, operation: &Operation) -> Status {
        use Operation::{Allocate, Commit, Lock, Read, ReadLink, Seek, TestLock, Write};
        let wanted = match operation {
            ReadLink => mode::SYMLINK,
            Read { .. } | Write { .. } | Commit | Seek { .. } | Allocate { .. } | Lock { .. } | TestLock { .. } => {
                mode::FILE
            }
            _ => return Status::INVAL,
        };
        match self.attributes().await.map_or(wanted, |attributes| attributes.mode & mode::KIND) {
            kind if kind == wanted => Status::INVAL,
            mode::SYMLINK => Status::SYMLINK,
            _ => Status::WRONG_TYPE,
        }
    }

    fn location(&self) -> Result<&Location> {
        self.current.as_ref().ok_or(Status::NOFILEHANDLE)
    }

    fn file(&self) -> Result<Rc<ServedFile>> {
        self.location()?.file.clone().ok_or(Errno::IsDirectory.into())
    }

    async fn attributes(&mut self) -> Result<Attributes> {
        let attributes = match self.location()? {
            Location { attributes: Some(known), .. } => *known,
            Location { file: Some(file), .. } => file.committed().await?.attributes,
            Location { file: None, .. } => of_pseudo_root(self.server.clock.unix_ms()),
        };
        self.note_attributes(Some(attributes));
        Ok(attributes)
    }

    fn note_attributes(&mut self, attributes: Option<Attributes>) {
        self.current.iter_mut().for_each(|location| location.attributes = attributes);
    }

    /// Makes another file of the same export the current one.
    fn move_to(&mut self, neighbour: &ServedFile, attributes: Attributes) {
        self.current = Some(Location {
            file: Some(Rc::new(neighbour.with_inode(attributes.inode))),
            attributes: Some(attributes),
            stateid: None,
        });
    }
}

/// In version 4, `.` and `..` are no names. Other bytes need not be UTF-8, since those of a tree's names are not.
fn entry(directory: &ServedFile, name: &Bytes) -> Result<Dentry> {
    check_name(name).map(|()| Dentry::new(directory.id.inode, name))
}

fn check_name(name: &[u8]) -> Result<()> {
    require(!name.is_empty(), Status::INVAL)?;
    require(name.len() <= NAME_LEN_MAX as usize, Status::NAMETOOLONG)?;
    require(name != b"." && name != b".." && !name.contains(&b'/') && !name.contains(&0), Status::BADNAME)
}

/// A client keeps its cache of a directory if it has the state from just before its own change.
async fn encode_change(file: &ServedFile, transition: Option<&Transition>, out: &mut Writer) -> Result<()> {
    let Transition { before, after } = match transition {
        Some(transition) => *transition,
        None => Transition { before: None, after: file.committed().await?.attributes },
    };
    out.flag(before.is_some()).hyper(change(&before.unwrap_or(after))).hyper(change(&after));
    Ok(())
}
