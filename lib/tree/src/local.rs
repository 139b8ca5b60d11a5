//! Completing a change on a mount: the cached facts that it depends on become rows, and the function that apply uses runs on them.
//!
//! A mount knows no totals and no pieces. Totals belong to no unit, so any will do. A file without holes is given one piece,
//! which yields the same attributes as its real ones; files with holes are left to the leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::meta::NewBody;
use proto::rows::{BlobRow, ExtentRow};
use proto::tree::change::{Change, Changed, Dentry};
use proto::tree::delegation::QueuedChange;
use proto::tree::lease::{InodeFact, UnitFacts};
use proto::tree::query::{AskEntries, Question};
use proto::tree::rows::{Attributes, Directory, Node, Piece, TreeRow};

use crate::inode::{self, Inode};
use crate::rows::{KeyValue, Result, Rows};
use crate::store::{self, Tree};
use crate::{keys, mode, names, queued, security, units};

/// A mount completes a truncation locally only if it removes at most this many bytes. A longer one may affect too many
/// pieces for one command.
const TRUNCATED_BYTES_MAX: u64 = 16 << 20;
const ANY_BLOB: u64 = 1;

/// A directory, or a file that has only ever had one name, as a mount has cached it.
pub struct Known {
    pub fact: InodeFact,
    /// The directory itself, or the one that holds the file.
    pub unit: u64,
    /// The counter of that unit.
    pub changes: u64,
    /// It is a directory, and known to have no entries.
    pub is_empty: bool,
    /// Present if the change goes by this name.
    pub name: Option<Dentry>,
}

/// What apply will make of a change.
pub struct Completed {
    pub changed: Changed,
    /// One for each unit that it changes.
    pub updates: Vec<UnitFacts>,
    /// Of a directory that it makes.
    pub made: Option<UnitFacts>,
    /// See [`queued::precondition`].
    pub precondition: u64,
}

/// Stands for bytes of a write that are not stored yet.
pub fn unstored_body(size: u64) -> NewBody {
    NewBody { size, extents: vec![ExtentRow::default()], ..NewBody::default() }
}

/// Whether a directory at this depth can have subdirectories.
pub fn may_deepen(depth: u32) -> bool {
    depth as usize <= names::DEPTH_MAX
}

/// Runs a change on the inodes that it names and their directories. `None` if it fails, or if only the leader can tell its result.
pub fn complete(known: &[Known], change: &QueuedChange) -> Option<Completed> {
    let wanted = change.change.as_ref().filter(|wanted| can_decide(known, wanted))?;
    let mut rows = KnownRows::of(known).ok()?;
    let completed = Tree::run(&mut rows, change.now_ms, |tree| {
        let precondition = queued::precondition(tree, wanted)?;
        let changed = queued::apply(tree, 0, 0, change)?;
        let mut updates = units::count_changes(tree)?;
        updates.iter_mut().try_for_each(|facts| units::describe_change(tree, facts))?;
        let list = Question::List(AskEntries { inode: change.new_inode, ..AskEntries::default() });
        Ok(Completed { changed, updates, made: units::read(tree, &list, None)?.pop(), precondition })
    });
    let changes_content = match &change.change {
        Some(Change::SetAttributes(set)) => set.size.is_some(),
        other => matches!(other, Some(Change::Write(_))),
    };
    // A new hole could grow a file far beyond a quota.
    let makes_hole = |done: &Completed| changes_content && has_holes(&done.changed.attributes);
    completed.ok().filter(|done| !done.updates.is_empty() && !makes_hole(done))
}

fn can_decide(known: &[Known], change: &Change) -> bool {
    let fact = |inode: u64| known.iter().map(|known| &known.fact).find(|fact| fact.attributes.inode == inode);
    match change {
        Change::Create(create) => create.verifier.is_none(),
        Change::Remove(_) => true,
        // Two moves of directories without a common unit could make a cycle.
        Change::Rename(rename) => {
            let is_named_directory = |one: &Known| one.name.is_some() && mode::is_directory(one.fact.attributes.mode);
            rename.from.parent == rename.to.parent || !known.iter().any(is_named_directory)
        }
        Change::SetAttributes(set) => fact(set.inode).is_some_and(|InodeFact { attributes, .. }| {
            set.size.is_none_or(|size| {
                !has_holes(attributes) && attributes.size.saturating_sub(size) <= TRUNCATED_BYTES_MAX
            })
        }),
        Change::Write(write) => fact(write.inode).is_some_and(|fact| !has_holes(&fact.attributes)),
        Change::SetXattr(set) => {
            security::NAMES.contains(&&set.name[..]) || fact(set.inode).is_some_and(|fact| !fact.has_xattrs)
        }
        _ => false,
    }
}

fn has_holes(attributes: &Attributes) -> bool {
    attributes.stored_bytes != attributes.size
}

#[derive(Default)]
struct KnownRows(BTreeMap<Vec<u8>, Vec<u8>>);

impl KnownRows {
    fn of(known: &[Known]) -> Result<KnownRows> {
        let mut rows = KnownRows::default();
        let head = TreeRow { tick: 1, last_inode: inode::NUMBER_MAX, ..TreeRow::default() };
        rows.put(&[keys::HEAD], store::encode(head.tick(), &head));
        Tree::run(&mut rows, 0, |tree| {
            // Each later step may replace rows of an earlier one.
            for above in known.iter().map(|known| known.fact.parent).filter(|parent| *parent != 0) {
                top_directory(above).save_row(tree)?;
            }
            let (named, unnamed) = known.iter().partition::<Vec<_>, _>(|known| known.name.is_some());
            unnamed.into_iter().chain(named).try_for_each(|known| enter(tree, known))
        })?;
        Ok(rows)
    }
}

/// Makes a stand-in directory without a parent, at which walks up the tree end.
fn top_directory(number: u64) -> Inode {
    let attributes = Attributes { inode: number, mode: mode::DIRECTORY, links: 2, ..Attributes::default() };
    let node = Node { attributes, directory: Some(Directory::default()), ..Node::default() };
    Inode { parent: 0, name: Bytes::new(), node: Box::new(node), is_embedded: false }
}

fn enter(tree: &mut Tree<'_>, Known { fact, unit, changes, is_empty, name }: &Known) -> Result<()> {
    let attributes = fact.attributes;
    let is_directory = mode::is_directory(fact.attributes.mode);
    let node = Node {
        attributes,
        target: fact.target.clone(),
        directory: is_directory.then(|| Directory { entries: u64::from(!is_empty), ..Directory::default() }),
        xattr_name_bytes: fact.has_xattrs.into(),
        changes: if is_directory { *changes } else { 0 },
        security: fact.security.clone(),
        ..Node::default()
    };
    let parent = match is_directory {
        true if fact.parent == attributes.inode => 0,
        true => fact.parent,
        false => *unit,
    };
    // An unknown name is stored as the empty one, which cannot collide with a real name.
    let name = name.as_ref().map(|at| at.name.clone()).unwrap_or_default();
    let inode = Inode { parent, name, node: Box::new(node), is_embedded: !is_directory };
    inode.save_row(tree)?;
    inode.save_dentry(tree, parent, &inode.name)?;
    if mode::is_file(attributes.mode) && attributes.size > 0 {
        let whole = Piece { len: attributes.size, blob: ANY_BLOB, ..Piece::default() };
        tree.put(&keys::of(keys::PIECE, &[attributes.inode, attributes.size]), &whole)?;
    }
    Ok(())
}

impl Rows for KnownRows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, prefix: &[u8], from: &[u8], max: usize) -> Result<Vec<KeyValue>> {
        let rows = self.0.range(prefix.max(from).to_vec()..).take_while(|(key, _)| key.starts_with(prefix));
        Ok(rows.take(max).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.0.insert(key.to_vec(), value);
    }

    fn delete(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    fn feature_level(&self) -> u64 {
        proto::level::WRITE_BACK
    }

    fn is_session_alive(&self, _: u64) -> Result<bool> {
        Ok(true)
    }

    fn create_blob(&mut self, _: &NewBody) -> Result<u64> {
        Ok(ANY_BLOB)
    }

    fn blob(&self, _: u64) -> Result<BlobRow> {
        Ok(BlobRow::default())
    }

    fn split_blob(&mut self, _: u64, _: u64) -> Result<(u64, u64)> {
        Ok((ANY_BLOB, ANY_BLOB))
    }

    fn share_blob(&mut self, _: u64) -> Result<()> {
        Ok(())
    }

    fn release_blob(&mut self, _: u64) -> Result<()> {
        Ok(())
    }
}
