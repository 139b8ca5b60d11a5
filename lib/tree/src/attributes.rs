//! `chmod`, `chown`, `truncate` and `utimens`.

use proto::tree::change::{Caller, Changed, SetAttributes};
use proto::tree::errno::Errno;
use proto::tree::rows::{Attributes, Node};

use crate::inode::Inode;
use crate::rows::{Result, require};
use crate::store::Tree;
use crate::{access, content, mode, security, time};

pub(crate) fn set(tree: &mut Tree<'_>, caller: &Caller, set: &SetAttributes) -> Result<Changed> {
    let mut inode = Inode::load_live(tree, set.inode)?;
    check(caller, &inode.node, set)?;
    match set.size {
        Some(size) => content::truncate(tree, caller, &mut inode, size)?,
        None => inode.mark_changed(tree),
    }
    let is_partial = set.size.is_some_and(|size| size != inode.node.attributes.size);
    if !is_partial {
        assign(caller, &mut inode.node.attributes, set);
    }
    // An exclusive create by NFS version 3 brings its mode only now. As for any create, a default ACL limits it.
    if inode.node.verifier.is_some()
        && caller.nfs.is_none()
        && !caller.is_checked
        && set.mode.is_some()
        && let Some(parent) = Inode::try_load(tree, inode.parent)?
    {
        inode.node.attributes.mode = security::within_default(&parent.node, inode.mode());
    }
    if (set.uid.is_some() || set.gid.is_some()) && !inode.is_directory() {
        security::drop_capability(&mut inode.node);
    }
    inode.node.verifier = None;
    inode.make_explicit();
    inode.save(tree)?;
    Ok(Changed { attributes: inode.node.attributes, is_partial, ..Changed::default() })
}

fn check(caller: &Caller, node: &Node, set: &SetAttributes) -> Result<()> {
    let old = &node.attributes;
    require(set.if_changed.is_none_or(|changed| changed == old.changed), Errno::WouldBlock)?;
    let owns = access::owns(caller, old);
    // NFS has no opens: the owner of a read-only file may have opened it for writing while creating it.
    let may_write = owns || access::node_permits(caller, node, access::WRITE);
    require(set.size.is_none() || may_write, Errno::Access)?;
    require(set.mode.is_none() || owns, Errno::NotPermitted)?;
    require(set.uid.is_none_or(|uid| access::is_privileged(caller) || owns && uid == old.uid), Errno::NotPermitted)?;
    require(
        set.gid.is_none_or(|gid| owns && (gid == old.gid || access::is_in_group(caller, gid))),
        Errno::NotPermitted,
    )?;
    for new in [set.accessed, set.modified].into_iter().flatten() {
        require(new.time.is_none_or(|time| time.nanos < time::NANOS), Errno::Invalid)?;
        require(new.time.is_none() || owns, Errno::NotPermitted)?;
        require(may_write, Errno::Access)?;
    }
    Ok(())
}

fn assign(caller: &Caller, attributes: &mut Attributes, set: &SetAttributes) {
    let drops_privileges = set.uid.is_some() || set.gid.is_some() || set.size.is_some() && caller.uid != 0;
    // If the caller's kernel checks permissions, it has already removed the set-id bits from the mode that it sends.
    if drops_privileges && !caller.is_checked && !mode::is_directory(attributes.mode) {
        attributes.mode = mode::without_privileges(attributes.mode);
    }
    attributes.uid = set.uid.unwrap_or(attributes.uid);
    attributes.gid = set.gid.unwrap_or(attributes.gid);
    if let Some(new) = set.mode {
        let forbidden = if access::is_in_group(caller, attributes.gid) { 0 } else { mode::SET_GID };
        attributes.mode = attributes.mode & mode::KIND | new & mode::PERMISSIONS & !forbidden;
    }
    if let Some(new) = set.accessed {
        attributes.accessed = new.time.unwrap_or(attributes.changed);
    }
    if let Some(new) = set.modified {
        attributes.modified = new.time.unwrap_or(attributes.changed);
    }
}
