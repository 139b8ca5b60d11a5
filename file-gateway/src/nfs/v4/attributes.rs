//! Encodes the attributes of a file.

use client::file::space::Space;
use proto::nfs::LEASE;
use proto::tree::rows::{Attributes, Time};
use tree::mode;

use super::bitmap::{Attribute, Bitmap};
use super::status::Status;
use crate::nfs::convert;
use crate::nfs::request::IO_LEN_MAX;
use crate::nfs::served_file::{LINKS_MAX, NAME_LEN_MAX, ServedFile};
use crate::nfs::xdr::Writer;

/// The handle of the directory in which clients look up exports and plain names. It is in no tree.
pub(super) const PSEUDO_ROOT: [u8; 4] = [0; 4];
pub(super) const OF_SPACE: Bitmap = Bitmap::of(&[
    Attribute::FilesAvail,
    Attribute::FilesFree,
    Attribute::FilesTotal,
    Attribute::SpaceAvail,
    Attribute::SpaceFree,
    Attribute::SpaceTotal,
]);
const HANDLES_NEVER_EXPIRE: u32 = 0;
const CHANGE_IS_CTIME: u32 = 3;

pub(super) struct Description<'a> {
    pub attributes: Attributes,
    /// Any file of the same export; `None` for the pseudo root.
    pub neighbour: Option<&'a ServedFile>,
    pub space: Space,
    pub supported: Bitmap,
}

impl Description<'_> {
    pub fn encode(&self, wanted: Bitmap, out: &mut Writer) {
        let sent = wanted.within(self.supported);
        sent.encode(out).opaque(&self.values(sent));
    }

    pub fn values(&self, wanted: Bitmap) -> Vec<u8> {
        let mut out = Writer(Vec::with_capacity(256));
        wanted.attributes().for_each(|attribute| self.encode_value(attribute, &mut out));
        out.0
    }

    fn encode_value(&self, attribute: Attribute, out: &mut Writer) {
        let Description { attributes: file, neighbour, space, supported } = self;
        match attribute {
            Attribute::SupportedAttrs => supported.encode(out),
            Attribute::SuppattrExclcreat => supported.within(Bitmap::WRITABLE).encode(out),
            Attribute::Type => out.word(convert::kind(file.mode) as u32),
            Attribute::Change => out.hyper(change(file)),
            Attribute::Size => out.hyper(file.size),
            Attribute::SpaceUsed => out.hyper(file.stored_bytes),
            Attribute::Fsid => out.hyper(neighbour.map_or(0, ServedFile::file_system)).hyper(0),
            Attribute::FileHandle => {
                out.opaque(&neighbour.map_or(PSEUDO_ROOT.into(), |other| other.handle_of(file.inode)))
            }
            Attribute::FileId | Attribute::MountedOnFileId => out.hyper(file.inode),
            Attribute::Mode => out.word(file.mode & mode::PERMISSIONS),
            Attribute::NumLinks => out.word(file.links),
            Attribute::Owner => out.opaque(file.uid.to_string().as_bytes()),
            Attribute::OwnerGroup => out.opaque(file.gid.to_string().as_bytes()),
            Attribute::RawDev => {
                let numbers = convert::device_numbers(file.device);
                out.word(numbers.specdata1).word(numbers.specdata2)
            }
            Attribute::TimeAccess => encode_time(file.accessed, out),
            Attribute::TimeMetadata => encode_time(file.changed, out),
            Attribute::TimeModify => encode_time(file.modified, out),
            Attribute::TimeDelta => encode_time(Time { seconds: 0, nanos: 1 }, out),
            Attribute::FilesAvail | Attribute::FilesFree => out.hyper(space.free_inodes),
            Attribute::FilesTotal => out.hyper(space.used_inodes + space.free_inodes),
            Attribute::SpaceAvail | Attribute::SpaceFree => out.hyper(space.free_bytes),
            Attribute::SpaceTotal => out.hyper(space.used_bytes + space.free_bytes),
            Attribute::LeaseTime => out.word(LEASE.as_secs() as u32),
            Attribute::MaxFileSize => out.hyper(tree::content::FILE_SIZE_MAX),
            Attribute::MaxLink => out.word(LINKS_MAX),
            Attribute::MaxName => out.word(NAME_LEN_MAX),
            Attribute::MaxRead | Attribute::MaxWrite => out.hyper(IO_LEN_MAX.into()),
            Attribute::FhExpireType => out.word(HANDLES_NEVER_EXPIRE),
            Attribute::ChangeAttrType => out.word(CHANGE_IS_CTIME),
            Attribute::RdattrError => out.word(Status::OK.0),
            Attribute::LinkSupport
            | Attribute::SymlinkSupport
            | Attribute::CanSetTime
            | Attribute::CasePreserving
            | Attribute::ChownRestricted
            | Attribute::Homogeneous
            | Attribute::NoTrunc
            | Attribute::XattrSupport => out.flag(true),
            Attribute::NamedAttr | Attribute::UniqueHandles | Attribute::AclSupport | Attribute::CaseInsensitive => {
                out.flag(false)
            }
            Attribute::TimeAccessSet | Attribute::TimeModifySet | Attribute::ModeUmask => out,
        };
    }
}

/// The number by which a client tells whether its cache is current. The tree gives each change a ctime of its own.
pub(super) fn change(file: &Attributes) -> u64 {
    file.changed.seconds.cast_unsigned().wrapping_mul(tree::time::NANOS.into()).wrapping_add(file.changed.nanos.into())
}

/// The pseudo root changes every second, so that no client keeps believing that a name does not exist.
pub(super) fn of_pseudo_root(now_ms: u64) -> Attributes {
    let now = Time { nanos: 0, ..tree::time::of_ms(now_ms) };
    Attributes {
        inode: 2,
        mode: mode::DIRECTORY | 0o555,
        links: 2,
        accessed: now,
        modified: now,
        changed: now,
        ..Attributes::default()
    }
}

fn encode_time(time: Time, out: &mut Writer) -> &mut Writer {
    out.hyper(time.seconds.cast_unsigned()).word(time.nanos)
}
