//! OPEN, CLOSE and the checks of stateids. An open is not stored: it checks permissions, and may make the file.

use std::rc::Rc;

use bytes::Bytes;
use proto::tree::change::{Create, SetAttributes};
use proto::tree::errno::Errno;
use tree::{access, mode};

use super::{Execution, encode_change, entry};
use crate::nfs::served_file::ServedFile;
use crate::nfs::v4::arguments::{Creation, Open};
use crate::nfs::v4::bitmap::{Attribute, Bitmap};
use crate::nfs::v4::stateid::{StateKind, StateOwner, Stateid};
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

const HAS_POSIX_LOCKS: u32 = 4;
const NO_DELEGATION: u32 = 0;

impl Execution<'_> {
    pub(super) async fn open(&mut self, open: &Open, out: &mut Writer) -> Result<()> {
        let mut directory_change = Writer::default();
        let mut attributes_set = Bitmap::default();
        if let (Some(name), Some(creation)) = (&open.name, &open.creation) {
            attributes_set = self.create_file(open, name, creation, &mut directory_change).await?;
        } else {
            if let Some(name) = &open.name {
                self.lookup(name).await?;
            }
            self.check_open(open).await?;
            directory_change.flag(false).hyper(0).hyper(0);
        }
        let stateid = self.server.opens.open(self.metered.holder(), self.session.id, self.state_owner(&open.owner)?);
        self.return_stateid(stateid, out);
        attributes_set.encode(out.raw(&directory_change.0).word(HAS_POSIX_LOCKS)).word(NO_DELEGATION);
        Ok(())
    }

    pub(super) fn downgrade(&mut self, stateid: Stateid, out: &mut Writer) -> Result<()> {
        let stateid = self.checked(stateid, StateKind::Open)?;
        self.return_stateid(self.server.opens.downgrade(self.metered.holder(), self.session.id, stateid)?, out);
        Ok(())
    }

    pub(super) async fn close(&mut self, stateid: Stateid, out: &mut Writer) -> Result<()> {
        for owner in self.server.opens.close(self.session.id, self.checked(stateid, StateKind::Open)?)? {
            self.release_all(owner).await?;
        }
        self.return_stateid(Stateid::INVALID, out);
        Ok(())
    }

    pub(super) fn test_stateids(&self, stateids: &[Stateid], out: &mut Writer) {
        out.word(stateids.len() as u32);
        for stateid in stateids {
            out.word(stateid.check(&self.row).err().unwrap_or(Status::OK).0);
        }
    }

    /// A stateid takes no memory, so there is nothing to free.
    pub(super) fn free_stateid(&self, stateid: Stateid) -> Result<()> {
        let stateid = self.resolved(stateid);
        match stateid.check(&self.row) {
            Ok(_) => require(self.server.opens.open_of(self.session.id, stateid.owner()).is_none(), Status::LOCKS_HELD),
            Err(status) => require(status == Status::EXPIRED, status),
        }
    }

    /// The current file, for an operation on its content. It fails under locks that have expired.
    pub(super) fn file_under(&self, stateid: Stateid) -> Result<Rc<ServedFile>> {
        let file = self.file()?;
        if !Stateid::ANONYMOUS.contains(&stateid) {
            self.resolved(stateid).check(&self.row)?;
        }
        Ok(file)
    }

    pub(super) fn checked(&self, stateid: Stateid, kind: StateKind) -> Result<Stateid> {
        self.location()?;
        let stateid = self.resolved(stateid);
        require(stateid.check(&self.row)? == kind, Status::BAD_STATEID).map(|()| stateid)
    }

    pub(super) fn state_owner(&self, name: &[u8]) -> Result<StateOwner> {
        self.file().map(|file| StateOwner::new(name, file.file_system(), file.id.inode))
    }

    pub(super) fn return_stateid(&mut self, stateid: Stateid, out: &mut Writer) {
        self.stateid = stateid;
        stateid.encode(out);
    }

    pub(super) fn resolved(&self, stateid: Stateid) -> Stateid {
        if stateid == Stateid::CURRENT { self.stateid } else { stateid }
    }

    /// Returns the attributes that were set. The caller that makes a file may open it, whatever its mode is.
    async fn create_file(
        &mut self,
        open: &Open,
        name: &Bytes,
        creation: &Creation,
        change: &mut Writer,
    ) -> Result<Bitmap> {
        let directory = self.location()?.file.clone().ok_or(Status::ROFS)?;
        let initial = creation.initial.parse()?;
        // Linux makes its verifier of the uptime and the process id, which two machines can share.
        let verifier = creation.verifier.map(|verifier| verifier ^ self.row.owner.ids().start());
        let create = Create {
            at: entry(&directory, name)?,
            mode: mode::FILE,
            verifier,
            masked_bits: initial.masked_bits,
            ..Create::default()
        };
        let mut is_taken = false;
        while !(creation.may_exist && self.finds(name).await?) {
            // Another client has made and removed the file meanwhile, or the name is reserved.
            require(!is_taken, Status::DELAY)?;
            directory.require_writable_export().await?;
            match directory.make(create.clone(), initial.set).await {
                Err(Errno::Exists) if creation.may_exist => is_taken = true,
                Err(errno) => return Err(errno.into()),
                Ok(made) => {
                    self.move_to(&directory, made.attributes);
                    return encode_change(&directory, made.transitions.first(), change)
                        .await
                        .map(|()| creation.initial.given);
                }
            }
        }
        self.check_open(open).await?;
        encode_change(&directory, None, change).await?;
        if initial.set.size != Some(0) || !open.writes {
            return Ok(Bitmap::default());
        }
        let emptied = self.file()?.set_attributes(SetAttributes { size: Some(0), ..SetAttributes::default() }).await?;
        self.note_attributes(Some(emptied.attributes));
        Ok(Bitmap::of(&[Attribute::Size]))
    }

    async fn finds(&mut self, name: &Bytes) -> Result<bool> {
        match self.lookup(name).await {
            Err(Status::NOENT) => Ok(false),
            found => found.map(|()| true),
        }
    }

    async fn check_open(&mut self, open: &Open) -> Result<()> {
        let file = self.file()?;
        let attributes = self.attributes().await?;
        require(!mode::is_directory(attributes.mode), Errno::IsDirectory.into())?;
        // Only after this status does Linux look the name up, and open a device or a pipe by itself.
        require(mode::is_file(attributes.mode), Status::SYMLINK)?;
        require(!(open.writes && file.is_read_only()), Status::ROFS)?;
        let permits = async |wanted| file.permits(&attributes, wanted).await;
        let may_read = !open.reads || permits(access::READ).await? || permits(access::EXECUTE).await?;
        require(may_read && (!open.writes || permits(access::WRITE).await?), Errno::Access.into())
    }
}
