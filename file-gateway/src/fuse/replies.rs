//! Replies that give the kernel a name or attributes to keep. Each asks for its lifetimes just before it is sent.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use client::file::handle::Handle;
use fuser::{Generation, ReplyCreate, ReplyDirectoryPlus, ReplyEntry, ReplyXattr};
use proto::tree::change::Dentry;
use proto::tree::query::Entry;
use proto::tree::rows::Attributes;

use super::convert::Root;
use super::service::Service;

/// Inode numbers are never reused.
pub(super) const GENERATION: Generation = Generation(0);

pub(super) fn entry(reply: ReplyEntry, service: &Service, root: Root, at: &Dentry, attributes: &Attributes) {
    let lifetime = service.lifetime_with_name(attributes);
    let name_lifetime = service.kernel.name_lifetime(at, attributes);
    service.inodes.named(at, attributes.inode);
    reply.entry_with_ttls(&lifetime, &name_lifetime, &root.attributes(attributes), GENERATION);
}

/// Adds an entry to a listing with attributes, and returns whether that is full.
pub(super) fn add_entry(
    reply: &mut ReplyDirectoryPlus,
    service: &Service,
    root: Root,
    parent: u64,
    entry: Entry,
) -> bool {
    let at = Dentry { parent, name: entry.name };
    let mut lifetimes = (Duration::ZERO, Duration::ZERO);
    let attributes = match entry.attributes.filter(|_| entry.cookie >= tree::keys::FIRST_COOKIE) {
        Some(known) => {
            lifetimes = (service.lifetime_with_name(&known), service.kernel.name_lifetime(&at, &known));
            known
        }
        // The kernel lists an entry with an impossible size, and keeps nothing of it.
        None => Attributes { inode: entry.inode, mode: entry.kind, size: u64::MAX, ..Attributes::default() },
    };
    let attributes = root.attributes(&attributes);
    let name = OsStr::from_bytes(&at.name);
    let is_full =
        reply.add_with_ttls(attributes.ino, entry.cookie, name, &lifetimes.0, &lifetimes.1, &attributes, GENERATION);
    match entry.attributes {
        _ if is_full || entry.cookie < tree::keys::FIRST_COOKIE => {}
        Some(_) => service.inodes.named(&at, entry.inode),
        // The kernel gives this reference back at once.
        None => service.inodes.referenced(entry.inode),
    }
    is_full
}

/// Answers with the value of an extended attribute, or with its length if the caller has no buffer.
pub(super) fn xattr(reply: ReplyXattr, buffer_size: u32, value: &[u8]) {
    match buffer_size as usize {
        0 => reply.size(value.len() as u32),
        size if size < value.len() => reply.error(fuser::Errno::ERANGE),
        _ => reply.data(value),
    }
}

pub(super) fn created(
    reply: ReplyCreate,
    service: &Service,
    root: Root,
    at: &Dentry,
    file: (Handle, Attributes),
    flags: i32,
) {
    let file = service.register(file, flags);
    let lifetime = service.lifetime_with_name(&file.attributes);
    let name_lifetime = service.kernel.name_lifetime(at, &file.attributes);
    service.inodes.named(at, file.attributes.inode);
    let attributes = root.attributes(&file.attributes);
    reply.created_with_ttls(&lifetime, &name_lifetime, &attributes, GENERATION, file.handle, file.flags);
}
