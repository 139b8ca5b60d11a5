//! Between the attributes of NFS and the tree's.

use nfs3_types::nfs3::{Nfs3Option, fattr3, ftype3, nfstime3, sattr3, set_atime, set_mtime, specdata3};
use nfs3_types::xdr_codec::{Pack, Unpack};
use proto::tree::change::{NewTime, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Time};
use tree::mode;

pub(super) fn attributes(file_system: u64, attributes: &Attributes) -> fattr3 {
    fattr3 {
        type_: kind(attributes.mode),
        mode: attributes.mode & mode::PERMISSIONS,
        nlink: attributes.links,
        uid: attributes.uid,
        gid: attributes.gid,
        size: attributes.size,
        used: attributes.stored_bytes,
        rdev: device_numbers(attributes.device),
        fsid: file_system,
        fileid: attributes.inode,
        atime: nfs_time(attributes.accessed),
        mtime: nfs_time(attributes.modified),
        ctime: nfs_time(attributes.changed),
    }
}

/// Linux's encoding of 12 bits of major and 20 bits of minor number.
pub(super) fn device(numbers: &specdata3) -> Result<u32, Errno> {
    let major = numbers.specdata1;
    let minor = numbers.specdata2;
    let fits = major < 1 << 12 && minor < 1 << 20;
    fits.then_some((minor & 0xff) | (major << 8) | (minor >> 8 << 20)).ok_or(Errno::Invalid)
}

pub(super) fn device_numbers(device: u32) -> specdata3 {
    specdata3 { specdata1: (device >> 8) & 0xfff, specdata2: (device & 0xff) | (device >> 20 << 8) }
}

pub(super) fn set_attributes(new: &sattr3) -> Result<SetAttributes, Errno> {
    validated(SetAttributes {
        mode: option(new.mode),
        uid: option(new.uid),
        gid: option(new.gid),
        size: option(new.size),
        accessed: match new.atime {
            set_atime::DONT_CHANGE => None,
            set_atime::SET_TO_SERVER_TIME => Some(NewTime { time: None }),
            set_atime::SET_TO_CLIENT_TIME(new) => Some(NewTime { time: Some(time(new)) }),
        },
        modified: match new.mtime {
            set_mtime::DONT_CHANGE => None,
            set_mtime::SET_TO_SERVER_TIME => Some(NewTime { time: None }),
            set_mtime::SET_TO_CLIENT_TIME(new) => Some(NewTime { time: Some(time(new)) }),
        },
        ..SetAttributes::default()
    })
}

/// Fails for values that no file can have. A mode may include a file type, which some clients send along.
pub(super) fn validated(set: SetAttributes) -> Result<SetAttributes, Errno> {
    let mut times = [set.accessed, set.modified].into_iter().filter_map(|new| new?.time);
    let is_valid = set.mode.is_none_or(|new| new & !(mode::KIND | mode::PERMISSIONS) == 0)
        && ![set.uid, set.gid].contains(&Some(u32::MAX))
        && times.all(|time| time.nanos < tree::time::NANOS);
    if is_valid { Ok(set) } else { Err(Errno::Invalid) }
}

pub(super) fn option<T: Pack + Unpack>(value: Nfs3Option<T>) -> Option<T> {
    match value {
        Nfs3Option::Some(value) => Some(value),
        Nfs3Option::None => None,
    }
}

pub(super) fn time(time: nfstime3) -> Time {
    Time { seconds: time.seconds.into(), nanos: time.nseconds }
}

pub(super) fn nfs_time(time: Time) -> nfstime3 {
    nfstime3 { seconds: time.seconds.clamp(0, u32::MAX.into()) as u32, nseconds: time.nanos }
}

pub(super) fn kind(mode: u32) -> ftype3 {
    match mode & mode::KIND {
        mode::DIRECTORY => ftype3::NF3DIR,
        mode::SYMLINK => ftype3::NF3LNK,
        mode::FIFO => ftype3::NF3FIFO,
        mode::SOCKET => ftype3::NF3SOCK,
        mode::CHARACTER_DEVICE => ftype3::NF3CHR,
        mode::BLOCK_DEVICE => ftype3::NF3BLK,
        _ => ftype3::NF3REG,
    }
}
