//! POSIX access control lists, in the encoding of Linux's `system.posix_acl_*` attributes. Little-endian.
//!
//! | at | bytes | what |
//! |---|---|---|
//! | 0 | 4 | version: 2 |
//! | 4 + 8n | 2 | tag of entry n |
//! | 6 + 8n | 2 | its permissions |
//! | 8 + 8n | 4 | its user or group, if it names one |

use proto::tree::change::Caller;
use proto::tree::errno::Errno;
use proto::tree::rows::Attributes;

use crate::rows::{Result, require};

const VERSION: [u8; 4] = 2_u32.to_le_bytes();
/// An ACL lies in its file's row. ext4 takes about as many.
const ENTRIES_MAX: usize = 512;

const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;

#[derive(Clone, Copy)]
struct AclEntry {
    tag: u16,
    permissions: u32,
    id: u32,
}

/// A valid ACL.
pub(crate) struct Acl(Vec<AclEntry>);

impl Acl {
    pub fn parse(bytes: &[u8]) -> Result<Acl> {
        let (entries, rest) = bytes.strip_prefix(&VERSION).ok_or(Errno::Invalid)?.as_chunks::<8>();
        require(entries.len() <= ENTRIES_MAX, Errno::NoSpace)?;
        let decode = |entry: &[u8; 8]| AclEntry {
            tag: u16::from_le_bytes([entry[0], entry[1]]),
            permissions: u16::from_le_bytes([entry[2], entry[3]]).into(),
            id: u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]),
        };
        let acl = Acl(entries.iter().map(decode).collect());
        require(rest.is_empty() && acl.is_valid(), Errno::Invalid)?;
        Ok(acl)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = VERSION.to_vec();
        for entry in &self.0 {
            bytes.extend(entry.tag.to_le_bytes());
            bytes.extend((entry.permissions as u16).to_le_bytes());
            bytes.extend(entry.id.to_le_bytes());
        }
        bytes
    }

    /// Whether it says more than a mode can.
    pub fn is_extended(&self) -> bool {
        self.count(MASK) > 0
    }

    /// The nine permission bits that stand for it.
    pub fn mode(&self) -> u32 {
        self.0.iter().filter_map(|entry| Some(entry.permissions << self.shift(entry.tag)?)).sum()
    }

    /// Returns `mode` with its group bits, which hold the ACL's mask, reduced to the rights that the owning group
    /// really has.
    pub fn without_mask(&self, mode: u32) -> u32 {
        let own = self.0.iter().find(|entry| entry.tag == OWNING_GROUP).map_or(0, |entry| entry.permissions);
        mode & (!0o070 | own << 3)
    }

    /// The same ACL after a `chmod`.
    pub fn with_mode(&self, mode: u32) -> Acl {
        let changed = |entry: &AclEntry| match self.shift(entry.tag) {
            Some(shift) => AclEntry { permissions: mode >> shift & 7, ..*entry },
            None => *entry,
        };
        Acl(self.0.iter().map(changed).collect())
    }

    /// Whether it grants all of `wanted` to a caller who is not the owner. The mode has the mask and the rights of others.
    pub fn permits(&self, caller: &Caller, file: &Attributes, wanted: u32) -> bool {
        let grants = |entry: &AclEntry| entry.permissions & file.mode >> 3 & wanted == wanted;
        if let Some(entry) = self.0.iter().find(|entry| entry.tag == USER && entry.id == caller.uid) {
            return grants(entry);
        }
        let is_in = |gid: u32| caller.gid == gid || caller.groups.contains(&gid);
        let applies =
            |entry: &&AclEntry| entry.tag == OWNING_GROUP && is_in(file.gid) || entry.tag == GROUP && is_in(entry.id);
        let mut groups = self.0.iter().filter(applies).peekable();
        if groups.peek().is_some() { groups.any(grants) } else { file.mode & wanted == wanted }
    }

    fn count(&self, tag: u16) -> usize {
        self.0.iter().filter(|entry| entry.tag == tag).count()
    }

    /// The bit position in a file mode of the permissions of the entry with this tag; `None` if the mode does not hold
    /// that entry.
    fn shift(&self, tag: u16) -> Option<u32> {
        match tag {
            OWNER => Some(6),
            MASK => Some(3),
            OWNING_GROUP if !self.is_extended() => Some(3),
            OTHERS => Some(0),
            _ => None,
        }
    }

    fn is_valid(&self) -> bool {
        let is_known = |entry: &AclEntry| entry.tag.is_power_of_two() && entry.tag <= OTHERS && entry.permissions <= 7;
        let needed_masks = usize::from(self.count(USER) + self.count(GROUP) > 0);
        self.0.iter().all(is_known)
            && self.0.is_sorted_by_key(|entry| entry.tag)
            && [OWNER, OWNING_GROUP, OTHERS].into_iter().all(|tag| self.count(tag) == 1)
            && (needed_masks..=1).contains(&self.count(MASK))
    }
}

#[cfg(test)]
mod tests {
    use proto::tree::change::Caller;
    use proto::tree::rows::Attributes;

    use super::{Acl, AclEntry, GROUP, MASK, OTHERS, OWNER, OWNING_GROUP, USER};

    fn encoded(entries: &[(u16, u32, u32)]) -> Vec<u8> {
        Acl(entries.iter().map(|&(tag, permissions, id)| AclEntry { tag, permissions, id }).collect()).encode()
    }

    fn extended() -> Vec<u8> {
        encoded(&[(OWNER, 6, 0), (USER, 6, 2), (OWNING_GROUP, 0, 0), (GROUP, 4, 9), (MASK, 6, 0), (OTHERS, 1, 0)])
    }

    #[test]
    fn first_class_that_matches_decides_and_the_mask_limits_it() {
        let acl = Acl::parse(&extended()).expect("it is valid");
        let permits = |uid, gid, mode, wanted| {
            let file = Attributes { uid: 1, gid: 5, mode, ..Attributes::default() };
            acl.permits(&Caller { uid, gid, ..Caller::default() }, &file, wanted)
        };
        assert_eq!((acl.mode(), acl.with_mode(0o740).mode()), (0o661, 0o740));
        assert!(permits(2, 5, 0o661, 6) && !permits(2, 5, 0o641, 2) && !permits(2, 0, 0o661, 1));
        assert!(permits(3, 9, 0o661, 4) && !permits(3, 9, 0o661, 2) && !permits(3, 5, 0o661, 1));
        assert!(permits(3, 0, 0o661, 1) && !permits(3, 0, 0o661, 4));
    }

    #[test]
    fn malformed_lists_are_refused() {
        let whole = extended();
        assert!((0..whole.len()).all(|len| Acl::parse(&whole[..len]).is_err()));
        for entries in [
            &[(OWNER, 6, 0), (USER, 6, 2), (OWNING_GROUP, 0, 0), (OTHERS, 0, 0)][..],
            &[(OWNING_GROUP, 0, 0), (OWNER, 6, 0), (OTHERS, 0, 0)],
            &[(OWNER, 8, 0), (OWNING_GROUP, 0, 0), (OTHERS, 0, 0)],
            &[(OWNER, 6, 0), (3, 0, 0), (OWNING_GROUP, 0, 0), (OTHERS, 0, 0)],
        ] {
            assert!(Acl::parse(&encoded(entries)).is_err(), "{entries:?}");
        }
    }
}
