//! GETATTR, VERIFY, NVERIFY, SETATTR and ACCESS.

use client::file::space::Space;
use nfs3_types::nfs3::{ACCESS3_LOOKUP, ACCESS3_READ};

use super::Execution;
use crate::nfs::served_file::XATTR_RIGHTS;
use crate::nfs::v4::attributes::{Description, OF_SPACE};
use crate::nfs::v4::bitmap::{Attribute, Bitmap};
use crate::nfs::v4::new_attributes::EncodedAttributes;
use crate::nfs::v4::stateid::Stateid;
use crate::nfs::v4::status::{Result, Status, require};
use crate::nfs::xdr::Writer;

const KNOWN_RIGHTS: u32 = 0x3f | XATTR_RIGHTS;

impl Execution<'_> {
    pub(super) async fn describe(&mut self, wanted: Bitmap) -> Result<Description<'_>> {
        require(wanted.within(Bitmap::WRITE_ONLY).is_empty(), Status::INVAL)?;
        let attributes = self.attributes().await?;
        let neighbour = self.location()?.file.as_deref();
        let space = match neighbour.filter(|_| !wanted.within(OF_SPACE).is_empty()) {
            Some(file) => file.space().await?,
            None => Space::default(),
        };
        Ok(Description { attributes, neighbour, space, supported: Bitmap::supported_by(self.minor_version) })
    }

    pub(super) async fn verify(&mut self, expected: &EncodedAttributes, wants_same: bool) -> Result<()> {
        require(expected.given.without(Bitmap::supported_by(self.minor_version)).is_empty(), Status::ATTRNOTSUPP)?;
        require(expected.given.within(Bitmap::of(&[Attribute::RdattrError])).is_empty(), Status::INVAL)?;
        let is_same = self.describe(expected.given).await?.values(expected.given) == expected.values;
        require(is_same == wants_same, if is_same { Status::SAME } else { Status::NOT_SAME })
    }

    pub(super) async fn set_attributes(
        &mut self,
        stateid: Stateid,
        new: &EncodedAttributes,
        out: &mut Writer,
    ) -> Result<()> {
        require(new.given.within(Bitmap::of(&[Attribute::ModeUmask])).is_empty(), Status::INVAL)?;
        let set = new.parse()?.set;
        let file = if set.size.is_some() { self.file_to_write(stateid).await?.0 } else { self.file()? };
        // The tree would let any caller change the ctime by setting nothing.
        if !new.given.is_empty() {
            self.note_attributes(Some(file.set_attributes(set).await?.attributes));
        }
        new.given.encode(out);
        Ok(())
    }

    pub(super) async fn access(&mut self, wanted: u32, out: &mut Writer) -> Result<()> {
        let attributes = self.attributes().await?;
        let granted = match &self.location()?.file {
            Some(file) => file.rights(&attributes, wanted).await?,
            None => wanted & (ACCESS3_READ | ACCESS3_LOOKUP),
        };
        out.word(wanted & KNOWN_RIGHTS).word(granted);
        Ok(())
    }
}
