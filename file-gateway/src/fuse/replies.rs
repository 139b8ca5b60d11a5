//! Encodes replies in the layouts of `linux/fuse.h`.
//!
//! A reply that gives the kernel a name or attributes to keep asks for their lifetimes just before it is sent, so that no recall
//! can come in between.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use client::file::handle::Handle;
use client::file::space::Space;
use proto::tree::change::Dentry;
use proto::tree::query::{AskEntries, Entry};
use proto::tree::rows::{Attributes, Lock};
use tree::mode;

use super::convert::{self, IO_SIZE, Root};
use super::device::Reply;
use super::service::{Opened, Service};

/// Inode numbers are never reused.
const GENERATION: u64 = 0;
const BLOCK_SIZE: u32 = 4096;
const NAME_LEN_MAX: u32 = 255;
/// The sizes of `fuse_entry_out`, of `fuse_open_out`, and of `fuse_dirent` without its name.
const ENTRY_LEN: usize = 128;
const OPENED_LEN: usize = 16;
const DIRENT_LEN: usize = 24;

/// What a request has found or done. `room` is the size of the caller's buffer, and `flags` are those of `open`.
pub(super) enum FuseAnswer {
    Done,
    Data(Bytes),
    Attributes(Attributes),
    Entry { at: Dentry, attributes: Attributes },
    Opened { file: (Handle, Attributes), flags: i32 },
    Created { at: Dentry, file: (Handle, Attributes), flags: i32 },
    Written(u32),
    Listing { ask: AskEntries, entries: Vec<Entry>, room: usize },
    Space(Space),
    Xattr { value: Bytes, room: usize },
    Lock(Lock),
    Offset(u64),
}

/// The bytes that a name takes in a listing.
pub(super) fn listed_len(name_len: usize, with_attributes: bool) -> usize {
    usize::from(with_attributes) * ENTRY_LEN + DIRENT_LEN + name_len.next_multiple_of(8)
}

pub(super) fn send(service: &Service, root: Root, reply: Reply, answer: FuseAnswer) {
    let mut body = Body { service, root, bytes: Vec::with_capacity(ENTRY_LEN + OPENED_LEN) };
    match answer {
        FuseAnswer::Done => {}
        FuseAnswer::Data(data) => return reply.send(&data),
        FuseAnswer::Attributes(attributes) => {
            let lifetime = service.lifetime(&attributes);
            body.put(&[lifetime.as_secs()], &[lifetime.subsec_nanos(), 0]);
            body.put_attributes(&attributes);
        }
        FuseAnswer::Entry { at, attributes } => body.put_named(&at, &attributes),
        FuseAnswer::Opened { file, flags } => body.put_opened(&service.register(file, flags)),
        FuseAnswer::Created { at, file, flags } => {
            let file = service.register(file, flags);
            body.put_named(&at, &file.attributes);
            body.put_opened(&file);
        }
        FuseAnswer::Written(len) => body.put(&[], &[len, 0]),
        FuseAnswer::Listing { ask, entries, room } => body.put_listing(ask, &entries, room),
        FuseAnswer::Space(space) => body.put_space(&space),
        // A caller without a buffer asks for the length.
        FuseAnswer::Xattr { value, room: 0 } => body.put(&[], &[value.len() as u32, 0]),
        FuseAnswer::Xattr { value, room } if room < value.len() => return reply.fail(libc::ERANGE),
        FuseAnswer::Xattr { value, .. } => return reply.send(&value),
        FuseAnswer::Lock(lock) => {
            // The kernel refuses a range that ends beyond the largest offset, as that of a reservation does.
            let range = [lock.first, lock.last].map(|offset| offset.min(i64::MAX.cast_unsigned()));
            body.put(&range, &[convert::lock_type(lock.kind()).cast_unsigned(), lock.pid]);
        }
        FuseAnswer::Offset(offset) => body.put(&[offset], &[]),
    }
    reply.send(&body.bytes);
}

struct Body<'a> {
    service: &'a Service,
    root: Root,
    bytes: Vec<u8>,
}

impl Body<'_> {
    /// Each of the kernel's structures has its fields of 64 bits first, and then those of 32.
    fn put(&mut self, wide: &[u64], narrow: &[u32]) {
        wide.iter().for_each(|field| self.bytes.put_u64_ne(*field));
        narrow.iter().for_each(|field| self.bytes.put_u32_ne(*field));
    }

    fn put_attributes(&mut self, of: &Attributes) {
        let times = [of.accessed, of.modified, of.changed];
        self.put(&[self.root.ino(of.inode).0, of.size, of.stored_bytes.div_ceil(512)], &[]);
        self.put(&times.map(|time| time.seconds.cast_unsigned()), &times.map(|time| time.nanos));
        self.put(&[], &[of.mode & (mode::KIND | mode::PERMISSIONS), of.links, of.uid, of.gid, of.device, IO_SIZE, 0]);
    }

    fn put_entry(&mut self, attributes: &Attributes, lifetime: Duration, name_lifetime: Duration) {
        self.put(
            &[self.root.ino(attributes.inode).0, GENERATION, name_lifetime.as_secs(), lifetime.as_secs()],
            &[name_lifetime.subsec_nanos(), lifetime.subsec_nanos()],
        );
        self.put_attributes(attributes);
    }

    /// Gives the kernel a name, and with it a reference to the inode.
    fn put_named(&mut self, at: &Dentry, attributes: &Attributes) {
        let lifetime = self.service.lifetime_with_name(attributes);
        let name_lifetime = self.service.kernel.name_lifetime(at, attributes);
        self.service.inodes.named(at, attributes.inode);
        self.put_entry(attributes, lifetime, name_lifetime);
    }

    fn put_opened(&mut self, file: &Opened) {
        self.put(&[file.handle.0], &[file.flags.bits(), 0]);
    }

    fn put_listing(&mut self, ask: AskEntries, entries: &[Entry], room: usize) {
        for entry in entries {
            let end = self.bytes.len() + listed_len(entry.name.len(), ask.with_attributes);
            if end > room {
                break;
            }
            if ask.with_attributes {
                self.put_listed_attributes(ask.inode, entry);
            }
            let kind = (entry.kind & mode::KIND) >> mode::KIND.trailing_zeros();
            self.put(&[self.root.ino(entry.inode).0, entry.cookie], &[entry.name.len() as u32, kind]);
            self.bytes.put_slice(&entry.name);
            self.bytes.resize(end, 0);
        }
    }

    fn put_listed_attributes(&mut self, parent: u64, entry: &Entry) {
        match entry.attributes.filter(|_| entry.cookie >= tree::keys::FIRST_COOKIE) {
            Some(known) => self.put_named(&Dentry { parent, name: entry.name.clone() }, &known),
            // With the node id 0 the kernel lists the name, and neither keeps anything of it nor takes a reference.
            None => self.bytes.put_bytes(0, ENTRY_LEN),
        }
    }

    fn put_space(&mut self, space: &Space) {
        let blocks = (space.used_bytes + space.free_bytes) / u64::from(BLOCK_SIZE);
        let free_blocks = space.free_bytes / u64::from(BLOCK_SIZE);
        self.put(
            &[blocks, free_blocks, free_blocks, space.used_inodes + space.free_inodes, space.free_inodes],
            &[BLOCK_SIZE, NAME_LEN_MAX, BLOCK_SIZE],
        );
        // The structure ends with unused fields.
        self.put(&[], &[0; 7]);
    }
}
