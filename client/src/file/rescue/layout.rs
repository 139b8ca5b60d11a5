//! Lays refused changes out as files:
//!
//! ```text
//! changes.txt     one line for each change, in their order
//! files/PATH      what the changes have made or written, under the last name that they gave it
//! ```
//!
//! No removal is carried out. A file that was there before has only the ranges that were written, with holes between them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use proto::tree::change::{Change, SetAttributes};
use proto::tree::delegation::QueuedChange;
use tree::inode::ROOT;
use tree::mode;

use super::paths::Paths;
use crate::trees::TreeClient;
use crate::write_queue::Entry;

/// A name that is taken is cut to this many bytes, to leave room for a number.
const STEM_LEN_MAX: usize = 220;

/// A file, directory or other inode to be made.
#[derive(Clone, Default)]
pub struct SavedInode {
    /// The index of its directory, which comes earlier in the list; `None` at the top.
    pub parent: Option<usize>,
    /// No other inode in that directory has it.
    pub name: Bytes,
    /// The file type and the permissions.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Of a symbolic link.
    pub target: Bytes,
    pub content: Vec<ContentChange>,
}

#[derive(Clone)]
pub enum ContentChange {
    /// Without an offset, the bytes are appended.
    Write {
        offset: Option<u64>,
        parts: Vec<Bytes>,
    },
    Truncate {
        size: u64,
    },
}

pub(super) async fn of_changes(tree: &TreeClient, entries: &[Rc<Entry>]) -> Vec<SavedInode> {
    let made: BTreeSet<u64> = entries.iter().map(|entry| entry.change.new_inode).collect();
    let written = entries.iter().filter_map(|entry| match &entry.change.change {
        Some(Change::Write(write)) if !made.contains(&write.inode) => {
            Some((write.inode, entry.change.counters.first().map_or(ROOT, |counter| counter.unit)))
        }
        _ => None,
    });
    let mut paths = Paths::before(tree, written.collect()).await;
    let mut inodes = BTreeMap::new();
    let mut lines = String::new();
    for entry in entries {
        lines += &follow_names(&mut paths, &entry.change).await;
        lines.push('\n');
        follow_content(&mut inodes, entry);
    }
    let content = vec![ContentChange::Write { offset: None, parts: vec![lines.into()] }];
    let mut saved = arrange(&mut paths, inodes).await;
    saved.push(SavedInode { name: "changes.txt".into(), mode: mode::FILE | 0o600, content, ..SavedInode::default() });
    saved
}

/// Describes a change, and notes what it does to names.
async fn follow_names(paths: &mut Paths, queued: &QueuedChange) -> String {
    match &queued.change {
        Some(Change::Create(create)) => {
            paths.create(queued.new_inode, &create.at);
            format!("making {}", paths.of_name(&create.at).await)
        }
        Some(Change::Remove(remove)) => {
            paths.remove(&remove.at);
            format!("removing {}", paths.of_name(&remove.at).await)
        }
        Some(Change::Rename(rename)) => {
            paths.rename(rename);
            format!("renaming {} to {}", paths.of_name(&rename.from).await, paths.of_name(&rename.to).await)
        }
        Some(Change::Write(write)) => {
            let place = |offset: Option<u64>| offset.map_or("the end".to_owned(), |offset| offset.to_string());
            let ranges = Vec::from_iter(
                write.runs.iter().map(|run| format!("{} bytes at {}", run.body.size, place(run.offset))),
            );
            format!("writing to {}: {}", paths.of_inode(write.inode).await, ranges.join(", "))
        }
        Some(Change::SetAttributes(set)) => {
            format!("changing attributes of {}: {}", paths.of_inode(set.inode).await, describe(set))
        }
        Some(Change::SetXattr(set)) => {
            let value =
                set.value.as_ref().map_or("removed".to_owned(), |value| format!("= \"{}\"", value.escape_ascii()));
            format!(
                "changing attributes of {}: \"{}\" {value}",
                paths.of_inode(set.inode).await,
                set.name.escape_ascii()
            )
        }
        other => format!("{other:?}"),
    }
}

fn describe(set: &SetAttributes) -> String {
    let time = |name: &str, new: Option<proto::tree::change::NewTime>| {
        new.map(|new| format!("{name} {}", new.time.map_or("now".to_owned(), |time| format!("@{}", time.seconds))))
    };
    let parts = [
        set.mode.map(|new| format!("mode {:o}", new & mode::PERMISSIONS)),
        set.uid.map(|uid| format!("user {uid}")),
        set.gid.map(|gid| format!("group {gid}")),
        set.size.map(|size| format!("size {size}")),
        time("accessed", set.accessed),
        time("modified", set.modified),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn follow_content(inodes: &mut BTreeMap<u64, SavedInode>, entry: &Entry) {
    let caller = &entry.change.caller;
    let new = |mode: u32| SavedInode { mode, uid: caller.uid, gid: caller.gid, ..SavedInode::default() };
    match (&entry.change.change, &entry.content) {
        (Some(Change::Create(create)), _)
            if matches!(create.mode & mode::KIND, mode::FILE | mode::DIRECTORY | mode::SYMLINK) =>
        {
            inodes.insert(entry.change.new_inode, SavedInode { target: create.target.clone(), ..new(create.mode) });
        }
        (Some(Change::Write(write)), Some(content)) => {
            let runs = write.runs.iter().zip(&content.runs);
            let file = inodes.entry(write.inode).or_insert_with(|| new(mode::FILE | 0o600));
            file.content
                .extend(runs.map(|(run, parts)| ContentChange::Write { offset: run.offset, parts: parts.clone() }));
        }
        (Some(Change::SetAttributes(set)), _) => {
            let Some(inode) = inodes.get_mut(&set.inode) else { return };
            inode.mode = inode.mode & mode::KIND | set.mode.unwrap_or(inode.mode) & mode::PERMISSIONS;
            inode.uid = set.uid.unwrap_or(inode.uid);
            inode.gid = set.gid.unwrap_or(inode.gid);
            inode.content.extend(set.size.map(|size| ContentChange::Truncate { size }));
        }
        _ => {}
    }
}

/// Puts the inodes below `files`, with the directories that lead to them. Those that were not removed choose their names first.
async fn arrange(paths: &mut Paths, mut inodes: BTreeMap<u64, SavedInode>) -> Vec<SavedInode> {
    let directory = SavedInode { name: "files".into(), mode: mode::DIRECTORY | 0o700, ..SavedInode::default() };
    let mut saved = vec![directory.clone()];
    let mut indexes = BTreeMap::new();
    let mut taken = BTreeSet::new();
    let mut order = Vec::from_iter(inodes.keys().copied());
    order.sort_by_key(|inode| paths.is_removed(*inode));
    for last in order {
        let mut parent = 0;
        for (inode, at) in paths.chain(last).await {
            parent = *indexes.entry(inode).or_insert_with(|| {
                let stem = &at.name[..at.name.len().min(STEM_LEN_MAX)];
                let mut name = at.name.clone();
                let mut number = inode;
                while !taken.insert((parent, name.clone())) {
                    name = [stem, format!(".~{number}~").as_bytes()].concat().into();
                    number += 1;
                }
                let own = inodes.remove(&inode).unwrap_or_else(|| directory.clone());
                saved.push(SavedInode { parent: Some(parent), name, ..own });
                saved.len() - 1
            });
        }
    }
    saved
}
