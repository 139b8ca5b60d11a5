//! Predicts the rows of a clone. It withholds what its source has changed by the time that a page is copied.

use std::collections::BTreeMap;

use proto::rows::ObjectRow;
use proto::tree::rows::{DentryRow, InodeRow, Node};
use tree::inode::ROOT;
use tree::{keys, mode};

use super::random::SeenRows;

pub(super) struct CloneModel {
    snapshot: SeenRows,
    withholds: bool,
    /// What the rows must be that the clone has so far.
    copied: SeenRows,
}

impl CloneModel {
    /// A clone has no uploads, tombstones and settings, and nothing of files whose purge has begun.
    pub(super) fn new(state: SeenRows, withholds: bool) -> CloneModel {
        let exists = |inode: u64| state.contains_key(&keys::of(keys::INODE, &[inode]));
        let mut snapshot = state.clone();
        snapshot.retain(|key, row| match key[0] {
            keys::PIECE => exists(keys::number(key, 0)),
            keys::ORPHAN => exists(u64::from_be_bytes(row[..].try_into().expect("an inode"))),
            table => table <= keys::OLD_VERSION,
        });
        CloneModel { snapshot, withholds, copied: SeenRows::new() }
    }

    /// Predicts the rows that are new in `clone`, of which only the keys are read. Returns how many of them are withheld.
    pub(super) fn note_page(&mut self, clone: &SeenRows, source: &SeenRows) -> u64 {
        let mut count = 0;
        for (key, row) in &self.snapshot {
            if self.withholds && clone.contains_key(key) && !self.copied.contains_key(key) {
                let withheld = self.withheld(key, row, source);
                count += u64::from(withheld.is_some());
                self.copied.insert(key.clone(), withheld.unwrap_or_else(|| row.clone()));
            }
        }
        count
    }

    pub(super) fn into_rows(self) -> SeenRows {
        self.snapshot.into_iter().chain(self.copied).collect()
    }

    /// The row with its mark, if it gets one.
    fn withheld(&self, key: &[u8], row: &[u8], source: &SeenRows) -> Option<Vec<u8>> {
        match key[0] {
            keys::OBJECT | keys::OLD_VERSION => {
                let mut object: ObjectRow = decode(row);
                let now = source.get(key).map(|now| decode::<ObjectRow>(now));
                let identity =
                    |one: &ObjectRow| (one.version, one.modified_ms, one.meta.etag.clone(), one.meta.tags.clone());
                object.meta.is_withheld = now.as_ref().map(identity) != Some(identity(&object));
                object.meta.is_withheld.then(|| proto::encode(&object))
            }
            keys::DENTRY => {
                let mut dentry: DentryRow = decode(row);
                let node = dentry.node.as_mut()?;
                let path = paths(&self.snapshot, ROOT).into_iter().find(|(_, found)| found == key);
                let now = path.and_then(|(path, _)| node_at(source, &path));
                let is_same = now.is_some_and(|now| (now.attributes, &now.object) == (node.attributes, &node.object));
                (!is_same && withhold(node)).then(|| proto::encode(&dentry))
            }
            keys::INODE => {
                let mut inode: InodeRow = decode(row);
                withhold(inode.node.as_mut()?).then(|| proto::encode(&inode))
            }
            _ => None,
        }
    }
}

/// Marks a node that S3 can read, and returns whether it is one.
fn withhold(node: &mut Node) -> bool {
    let is_object = node.object.is_some() || mode::is_file(node.attributes.mode);
    if is_object {
        node.object.get_or_insert_default().is_withheld = true;
    }
    is_object
}

/// The key of each dentry below a directory, by its path. The name of a directory ends in a slash.
fn paths(state: &SeenRows, directory: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let prefix = keys::of(keys::DENTRY, &[directory]);
    let mut found = BTreeMap::new();
    for (key, row) in state.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)) {
        let name = keys::name(key, 1);
        let below = paths(state, decode::<DentryRow>(row).inode);
        found.extend(below.into_iter().map(|(path, key)| ([name, &path].concat(), key)));
        found.insert(name.to_vec(), key.clone());
    }
    found
}

fn node_at(state: &SeenRows, path: &[u8]) -> Option<Box<Node>> {
    let dentry: DentryRow = decode(&state[paths(state, ROOT).get(path)?]);
    dentry.node.or_else(|| decode::<InodeRow>(&state[&keys::of(keys::INODE, &[dentry.inode])]).node)
}

fn decode<Row: proto::Encodable>(bytes: &[u8]) -> Row {
    proto::decode(bytes).expect("a row of its table")
}
