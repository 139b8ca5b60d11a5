//! What a stateid allows, and the operations that test and free stateids.

use std::rc::Rc;

use proto::nfs_opens::{FileOpens, NfsOpen, NfsOpenKey, OpenChange, SHARE_READ, SHARE_WRITE, Shares};
use proto::tree::rows::Attributes;
use tree::access;

use super::Execution;
use crate::nfs::served_file::ServedFile;
use crate::nfs::v4::recent_opens::{KnownOpen, OpenScope};
use crate::nfs::v4::stateid::{StateKind, StateOwner, Stateid};
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

impl Execution<'_> {
    pub(super) fn test_stateids(&self, stateids: &[Stateid], out: &mut Writer) {
        out.word(stateids.len() as u32);
        for stateid in stateids {
            let known = self.server.opens.get(self.scope(), stateid.owner());
            let tested = self.kind_of(*stateid).and(known.map_or(Ok(()), |known| known.require_last(*stateid)));
            out.word(tested.err().unwrap_or(Status::OK).0);
        }
    }

    /// An open ends only by CLOSE.
    pub(super) fn free_stateid(&self, stateid: Stateid) -> Result<()> {
        let stateid = self.resolved(stateid);
        match self.kind_of(stateid) {
            Ok(StateKind::Open) => Err(Status::LOCKS_HELD),
            Ok(StateKind::Lock) => {
                require(self.server.opens.open_of(self.scope(), stateid.owner()).is_none(), Status::LOCKS_HELD)
            }
            Err(status) => require(status == Status::EXPIRED, status),
        }
    }

    /// The current file, for reading or writing its content. It fails under locks that have expired.
    pub(super) async fn file_under(&mut self, stateid: Stateid, wanted: u32) -> Result<Rc<ServedFile>> {
        let file = self.file()?;
        let stateid = self.resolved(stateid);
        if Stateid::ANONYMOUS.contains(&stateid) {
            return Ok(file);
        }
        let known = match self.kind_of(stateid)? {
            StateKind::Open => Some(self.known_open(stateid, wanted)?),
            StateKind::Lock => self.open_behind(stateid),
        };
        let Some(known) = known else { return Ok(file) };
        known.require_last(stateid)?;
        let refusal = if known.key != self.stored_open(known.last.owner(), known.shares)?.key {
            Status::BAD_STATEID
        } else if wanted == SHARE_WRITE && known.lacks(wanted) && !file.is_read_only() {
            Status::OPENMODE
        } else {
            return Ok(file);
        };
        // A caller that lacks the permission is told that first.
        let permission = if wanted == SHARE_READ { access::READ } else { access::WRITE };
        file.require_any(&self.attributes().await?, &[permission]).await?;
        Err(refusal)
    }

    /// The same for a change, with the committed attributes.
    pub(super) async fn file_to_write(&mut self, stateid: Stateid) -> Result<(Rc<ServedFile>, Attributes)> {
        let file = self.file_under(stateid, SHARE_WRITE).await?;
        let view = file.committed().await?;
        self.require_undenied(stateid, SHARE_WRITE, view.opens.as_deref())?;
        Ok((file, view.attributes))
    }

    /// The open of a stateid, or that under which its locks were taken, if this gateway knows it.
    pub(super) fn open_behind(&self, stateid: Stateid) -> Option<KnownOpen> {
        let opens = &self.server.opens;
        opens.get(self.scope(), opens.open_of(self.scope(), stateid.owner()).unwrap_or(stateid.owner()))
    }

    /// The denials of the client itself were checked when it opened the file, so they bind only what it has not opened it for.
    pub(super) fn require_undenied(&self, stateid: Stateid, wanted: u32, opens: Option<&FileOpens>) -> Result<()> {
        let lacking = || self.open_behind(self.resolved(stateid)).filter(|known| known.lacks(wanted));
        let is_exempt = |denial: &NfsOpen| match Stateid::ANONYMOUS.contains(&stateid) {
            true => stateid == Stateid::PASSES_DENIALS && wanted == SHARE_READ,
            false => denial.client == self.row.id && lacking().is_none_or(|known| known.key == denial.key),
        };
        let mut denials = opens.iter().flat_map(|opens| &opens.denials);
        require(denials.all(|denial| denial.shares.denied & wanted == 0 || is_exempt(denial)), Status::LOCKED)
    }

    pub(super) fn checked(&self, stateid: Stateid, kind: StateKind) -> Result<Stateid> {
        self.location()?;
        let stateid = self.resolved(stateid);
        require(self.kind_of(stateid)? == kind, Status::BAD_STATEID).map(|()| stateid)
    }

    /// The open of a valid stateid. If this gateway does not know it, it is taken for an open of the current file with this access.
    pub(super) fn known_open(&self, stateid: Stateid, access: u32) -> Result<KnownOpen> {
        if let Some(known) = self.server.opens.get(self.scope(), stateid.owner()) {
            return Ok(known);
        }
        let open = self.stored_open(stateid.owner(), Shares { access, denied: 0 })?;
        let known = KnownOpen { last: stateid, key: open.key, shares: open.shares, is_partial: true };
        self.server.opens.set(self.metered.holder(), self.scope(), known);
        self.server.recorder.note(&*self.file()?, open, OpenChange::Resume, true);
        Ok(known)
    }

    /// An open of the current file, as it would be stored.
    pub(super) fn stored_open(&self, owner: StateOwner, shares: Shares) -> Result<NfsOpen> {
        let file = self.file()?;
        let key = NfsOpenKey {
            bucket: file.id.bucket.0,
            inode: file.id.inode,
            // The call may have begun before its client was stored.
            holder: if self.row.holder == 0 { self.client.row().holder } else { self.row.holder },
            export: file.caller.export,
            owner: owner.0,
        };
        Ok(NfsOpen { key, client: self.row.id, generation: self.session.generation, shares, announced: 0 })
    }

    pub(super) fn scope(&self) -> OpenScope {
        OpenScope { client: self.row.id, arrival: self.session.arrival, expiry_count: self.row.expiry_count }
    }

    pub(super) fn state_owner(&self, name: &[u8]) -> Result<StateOwner> {
        self.file().map(|file| StateOwner::new(name, file.file_system(), file.id.inode))
    }

    pub(super) fn return_stateid(&mut self, stateid: Stateid, out: &mut Writer) {
        self.current.iter_mut().for_each(|location| location.stateid = Some(stateid));
        stateid.encode(out);
    }

    pub(super) fn resolved(&self, stateid: Stateid) -> Stateid {
        match stateid {
            Stateid::CURRENT => self.current.as_ref().and_then(|location| location.stateid).unwrap_or(Stateid::INVALID),
            other => other,
        }
    }

    fn kind_of(&self, stateid: Stateid) -> Result<StateKind> {
        let kind = stateid.check(&self.row)?;
        require(!self.server.opens.is_closed(self.row.id, stateid), Status::BAD_STATEID).map(|()| kind)
    }
}
