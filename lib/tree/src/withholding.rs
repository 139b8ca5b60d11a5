//! Finds the files of a copied tree that its source has deleted, moved or changed since. S3 withholds them as it withholds such
//! objects of a flat bucket (`proto::bucket_copy`).

use proto::tree::rows::{DentryRow, InodeRow, Node};
use types::ids::Tick;
use types::names::KEY_LEN_MAX;

use crate::inode::ROOT;
use crate::rows::Result;
use crate::store::{self, Tree};
use crate::{keys, mode, objects};

/// The S3 key that a dentry has in the snapshot of `tick`. `None` if the row is no dentry, or if no key leads to it.
pub fn object_key(tree: &Tree<'_>, tick: Tick, row_key: &[u8]) -> Result<Option<String>> {
    if keys::table(row_key) != keys::DENTRY {
        return Ok(None);
    }
    let mut path = keys::name(row_key, 1).to_vec();
    let mut directory = keys::number(row_key, 0);
    while directory != ROOT {
        let stored = tree.value_at_tick(tick, &keys::of(keys::INODE, &[directory]))?;
        let Some(stored) = stored.filter(|_| path.len() <= KEY_LEN_MAX) else { return Ok(None) };
        let InodeRow { parent, name, .. } = store::decode(&stored)?;
        path = [name.strip_suffix(b"/").unwrap_or(&name), b"/", &path].concat();
        directory = parent;
    }
    Ok(String::from_utf8(path).ok())
}

/// The file that an S3 key leads to now.
pub fn file_at(source: &Tree<'_>, key: &str) -> Result<Option<Node>> {
    Ok(objects::resolve(source, key)?.map(|inode| Node::clone(&inode.node)))
}

/// The row that a copy stores in place of `row`, if that has a file whose mark may change. `in_source` is what the source has under
/// the file's key. A file that has had several names lies in the row of its inode. It has no one key, and is always withheld.
/// So is a directory that S3 has written as an object.
pub fn withheld_row(row_key: &[u8], row: &[u8], in_source: Option<&Node>, source_withholds: bool) -> Option<Vec<u8>> {
    let withhold = |node: &mut Node| {
        let is_same = in_source.is_some_and(|now| now.attributes == node.attributes && now.object == node.object);
        let needs_mark = node.object.is_some() || mode::is_file(node.attributes.mode) && !is_same;
        needs_mark.then(|| node.object.get_or_insert_default().mark_in_copy(is_same, source_withholds))
    };
    match keys::table(row_key) {
        keys::DENTRY => {
            let mut dentry: DentryRow = proto::decode(row).ok()?;
            withhold(dentry.node.as_mut()?).map(|()| proto::encode(&dentry))
        }
        keys::INODE => {
            let mut inode: InodeRow = proto::decode(row).ok()?;
            withhold(inode.node.as_mut()?).map(|()| proto::encode(&inode))
        }
        _ => None,
    }
}
