//! The attributes that a client sends.

use bytes::Bytes;
use proto::tree::change::{NewTime, SetAttributes};
use proto::tree::rows::Time;
use tree::mode;

use super::bitmap::{Attribute, Bitmap};
use super::status::{Result, Status, require};
use crate::nfs::convert;
use crate::nfs::request::{RECORD_LEN_MAX, TEXT_LEN_MAX};
use crate::nfs::xdr::Reader;

#[derive(Default, Debug)]
pub struct EncodedAttributes {
    pub given: Bitmap,
    pub values: Bytes,
}

#[derive(Clone, Copy, Default)]
pub struct NewAttributes {
    pub set: SetAttributes,
    /// The bits of the mode that the caller's umask takes out, unless the directory has a default ACL.
    pub masked_bits: u32,
}

impl EncodedAttributes {
    pub(super) fn decode(reader: &mut Reader) -> Option<EncodedAttributes> {
        Some(EncodedAttributes { given: Bitmap::decode(reader)?, values: reader.opaque(RECORD_LEN_MAX)? })
    }

    /// Reads them as attributes that are to be set.
    pub fn parse(&self) -> Result<NewAttributes> {
        require(self.given.without(Bitmap::SUPPORTED).is_empty(), Status::ATTRNOTSUPP)?;
        let mut reader = Reader(self.values.clone());
        let mut set = SetAttributes::default();
        let mut umask = 0;
        for attribute in self.given.attributes() {
            match attribute {
                Attribute::Size => set.size = Some(reader.fixed().ok_or(Status::BADXDR)?),
                Attribute::Mode => set.mode = Some(permissions(&mut reader)?),
                Attribute::Owner => set.uid = Some(owner(&mut reader)?),
                Attribute::OwnerGroup => set.gid = Some(owner(&mut reader)?),
                Attribute::TimeAccessSet => set.accessed = Some(time(&mut reader).ok_or(Status::BADXDR)?),
                Attribute::TimeModifySet => set.modified = Some(time(&mut reader).ok_or(Status::BADXDR)?),
                Attribute::ModeUmask if set.mode.is_none() => {
                    set.mode = Some(permissions(&mut reader)?);
                    umask = permissions(&mut reader)? & 0o777;
                }
                _ => return Err(Status::INVAL),
            }
        }
        require(reader.0.is_empty(), Status::BADXDR)?;
        Ok(NewAttributes { set: convert::validated(set)?, masked_bits: set.mode.unwrap_or(0) & umask })
    }
}

fn permissions(reader: &mut Reader) -> Result<u32> {
    let bits = reader.word().ok_or(Status::BADXDR)?;
    require(bits & !mode::PERMISSIONS == 0, Status::INVAL).map(|()| bits)
}

/// Owners are numbers, since the gateways know no names of users.
fn owner(reader: &mut Reader) -> Result<u32> {
    let text = reader.opaque(TEXT_LEN_MAX).ok_or(Status::BADXDR)?;
    require(text.iter().all(u8::is_ascii_digit), Status::BADOWNER)?;
    String::from_utf8_lossy(&text).parse().map_err(|_| Status::BADOWNER)
}

fn time(reader: &mut Reader) -> Option<NewTime> {
    let is_given: bool = reader.fixed()?;
    let time = if is_given {
        Some(Time { seconds: reader.fixed::<u64>()?.cast_signed(), nanos: reader.word()? })
    } else {
        None
    };
    Some(NewTime { time })
}
