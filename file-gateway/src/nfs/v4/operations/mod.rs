//! The operations of version 4. Each appends its results to the reply.

mod attributes;
mod content;
mod listing;
mod locks;
mod names;
mod navigation;
mod opens;
mod setup;
mod xattrs;

use std::rc::Rc;

use bytes::Bytes;
use platform::clock::Clock;
use platform::fair_budget::FairBudget;
use proto::nfs::NfsClientRow;
use proto::tree::change::{Caller, Dentry, Transition};
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;

use super::arguments::Operation;
use super::attributes::{change, of_pseudo_root};
use super::client::Client;
use super::clients::Clients;
use super::recent_opens::RecentOpens;
use super::reply::Reply;
use super::session::Session;
use super::stateid::Stateid;
use super::status::{Result, Status, require};
use crate::nfs::admission::Admission;
use crate::nfs::metering::MeteredCall;
use crate::nfs::peer::Peer;
use crate::nfs::served_file::ServedFile;
use crate::nfs::xdr::Writer;

const RPC_HEADER_LEN: usize = 24;

/// What all calls share.
pub(super) struct Server {
    pub name: String,
    pub clock: Clock,
    pub admission: Rc<Admission>,
    pub clients: Rc<Clients>,
    pub opens: RecentOpens,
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
    /// The last one that an operation has returned.
    pub stateid: Stateid,
}

/// What a file handle stands for.
#[derive(Clone, Default)]
pub(super) struct Location {
    /// `None` is the pseudo root.
    file: Option<Rc<ServedFile>>,
    /// What the last operation has learnt, so that the GETATTR which follows most operations needs no query.
    attributes: Option<Attributes>,
}

impl Execution<'_> {
    /// Fails only if the session turns out to have ended.
    pub async fn run_all(&mut self, operations: &[(u32, Operation)], reply: &mut Reply) -> Result<()> {
        let mut has_used_turn = false;
        for (number, operation) in operations {
            if !operation.is_auxiliary() && std::mem::replace(&mut has_used_turn, true) {
                self.metered.wait_for_further_turn().await;
            }
            let status = match self.run(operation, reply.begin(*number)).await {
                Ok(()) if self.room(&reply.out).is_some() => continue,
                Ok(()) => Status::REP_TOO_BIG,
                Err(Status::STALE) => self.explain_stale().await?,
                Err(Status::BADSESSION) if self.client.session().is_none() => return Err(Status::BADSESSION),
                Err(status) => status,
            };
            reply.end(Err(status));
            break;
        }
        Ok(())
    }

    async fn run(&mut self, operation: &Operation, out: &mut Writer) -> Result<()> {
        require(!self.metered.is_refused(), Status::DELAY)?;
        if operation.is_change() {
            self.location()?.file.as_ref().ok_or(Status::ROFS)?.require_writable_export().await?;
            self.note_attributes(None);
        }
        match operation {
            Operation::Refused(status) => Err(*status),
            Operation::Sequence(_) => Err(Status::SEQUENCE_POS),
            Operation::Setup(setup) => self.server.set_up(&self.peer.origin, setup, out).await,
            Operation::ReclaimComplete => Ok(()),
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
            Operation::SecurityFlavors { name } => self.security_flavors(name.as_ref(), out).await,
            Operation::Access { wanted } => self.access(*wanted, out).await,
            Operation::GetAttributes(wanted) => self.describe(*wanted).await.map(|file| file.encode(*wanted, out)),
            Operation::Verify { attributes, wants_same } => self.verify(attributes, *wants_same).await,
            Operation::SetAttributes { stateid, new } => self.set_attributes(*stateid, new, out).await,
            Operation::List { cookie, len_max, wanted } => self.list(*cookie, *len_max, *wanted, out).await,
            Operation::Create(node) => self.create(node, out).await,
            Operation::Remove(name) => self.remove(name, out).await,
            Operation::Rename { name, new_name } => self.rename(name, new_name, out).await,
            Operation::Link(name) => self.link(name, out).await,
            Operation::Open(open) => self.open(open, out).await,
            Operation::Downgrade(stateid) => self.downgrade(*stateid, out),
            Operation::Close(stateid) => self.close(*stateid, out).await,
            Operation::ReadLink => self.read_link(out).await,
            Operation::Read { stateid, offset, len } => self.read(*stateid, *offset, *len, out).await,
            Operation::Write { stateid, offset, data } => self.write(*stateid, *offset, data, out).await,
            Operation::Commit => self.commit(out).await,
            Operation::Seek { stateid, offset, wants_hole } => self.seek(*stateid, *offset, *wants_hole, out).await,
            Operation::Deallocate { stateid, offset, len } => self.deallocate(*stateid, *offset, *len).await,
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

    /// How many more bytes the session lets the reply have; `None` if it has too many.
    fn room(&self, out: &Writer) -> Option<usize> {
        (self.session.limits.reply_len as usize).checked_sub(RPC_HEADER_LEN + out.0.len())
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
        });
    }
}

/// In version 4, `.` and `..` are no names. Other bytes need not be UTF-8, since those of a tree's names are not.
fn entry(directory: &ServedFile, name: &Bytes) -> Result<Dentry> {
    check_name(name).map(|()| Dentry::new(directory.id.inode, name))
}

fn check_name(name: &[u8]) -> Result<()> {
    require(!name.is_empty(), Status::INVAL)?;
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
