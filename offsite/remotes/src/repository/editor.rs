//! Makes a new tree from an old one by changes in any order. Only the directories that are visited are read and written.
//!
//! A directory that grows too large is split: it then holds only *parts*, each a subdirectory with a range of its names. Callers do
//! not see that.

use std::collections::BTreeMap;

use restic::chunker::Chunk;
use restic::files::BlobKind;
use restic::id::Id;
use restic::tree::{DirectoryPart, Node, NodeKind};

use super::blobs::Repository;
use super::writer::Writer;
use crate::error::Result;

/// The most entries, and bytes of JSON, of a directory that is not split.
const WHOLE: Size = Size { entries: 100_000, weight: 256 << 20 };
/// The size of a new part of a split directory. A part is split again when it reaches twice this size.
const PART: Size = Size { entries: 1000, weight: 2 << 20 };
/// The directories in memory should be saved once their weight exceeds this plus twice the weight of the largest of
/// them.
const LOADED_WEIGHT_MAX: usize = 64 << 20;

#[derive(Clone, Copy)]
struct Size {
    entries: usize,
    weight: usize,
}

pub(crate) struct Editor<'a> {
    repository: &'a Repository,
    /// The root tree as it was last saved; `None` for an empty tree.
    root: Option<Id>,
    /// The directories in memory. The first is the root.
    loaded: Vec<Directory>,
    weight: usize,
    heaviest: usize,
}

/// A directory in memory. It is void after [`Editor::save`] and [`Editor::unload`].
#[derive(Clone, Copy)]
pub(crate) struct DirectoryHandle(usize);

#[derive(Default)]
struct Directory {
    /// By name. Parts go by the first name of their range.
    entries: BTreeMap<Vec<u8>, Entry>,
    is_split: bool,
    is_changed: bool,
    weight: usize,
}

struct Entry {
    node: Node,
    /// Where its subtree is in memory.
    loaded: Option<usize>,
}

impl<'a> Editor<'a> {
    pub fn new(repository: &'a Repository, root: Option<Id>) -> Editor<'a> {
        Editor { repository, root, loaded: Vec::new(), weight: 0, heaviest: 0 }
    }

    pub fn is_heavy(&self) -> bool {
        self.weight > LOADED_WEIGHT_MAX + 2 * self.heaviest
    }

    /// Forgets what is in memory, with its changes.
    pub async fn unload(&mut self) {
        let loaded = std::mem::take(&mut self.loaded);
        (self.weight, self.heaviest) = (0, 0);
        self.repository.files.compute(move || drop(loaded)).await;
    }

    pub async fn root(&mut self) -> Result<DirectoryHandle> {
        if self.loaded.is_empty() {
            self.load(self.root).await?;
        }
        Ok(DirectoryHandle(0))
    }

    pub async fn get(&mut self, directory: DirectoryHandle, name: &[u8]) -> Result<Option<&Node>> {
        let holder = self.holder(directory, name).await?;
        Ok(self.loaded[holder].entries.get(name).map(|entry| &entry.node))
    }

    /// `None` if there is no directory of this name.
    pub async fn enter(&mut self, directory: DirectoryHandle, name: &[u8]) -> Result<Option<DirectoryHandle>> {
        let holder = self.holder(directory, name).await?;
        match self.loaded[holder].entries.get(name) {
            Some(entry) if entry.node.kind == NodeKind::Dir => {
                Ok(Some(DirectoryHandle(self.subtree(holder, name).await?)))
            }
            _ => Ok(None),
        }
    }

    /// Adds a node or replaces one. A directory without a subtree is empty.
    pub async fn put(&mut self, directory: DirectoryHandle, node: Node) -> Result<()> {
        let loaded = match node.kind == NodeKind::Dir && node.subtree.is_none() {
            true => Some(self.load(None).await?),
            false => None,
        };
        self.insert(directory, Entry { node, loaded }).await
    }

    /// Puts a node in place of the one called `name`, and leaves what is below that as it is.
    pub async fn update(&mut self, directory: DirectoryHandle, name: &[u8], node: Node) -> Result<()> {
        match self.take(directory, name).await? {
            Some(old) => {
                self.insert(directory, Entry { node: Node { subtree: old.node.subtree, ..node }, loaded: old.loaded })
                    .await
            }
            None => self.put(directory, node).await,
        }
    }

    pub async fn remove(&mut self, directory: DirectoryHandle, name: &[u8]) -> Result<Option<Node>> {
        Ok(self.take(directory, name).await?.map(|entry| entry.node))
    }

    /// The first node of a small directory.
    pub fn first(&self, directory: DirectoryHandle) -> Option<&Node> {
        self.loaded[directory.0].entries.values().next().map(|entry| &entry.node)
    }

    /// Writes the changed directories, and returns the root. An empty directory goes unless it has an inode number.
    pub async fn save(&mut self, writer: &Writer<'_>) -> Result<Id> {
        self.root().await?;
        let mut order = vec![0];
        for next in 0.. {
            let Some(directory) = order.get(next) else { break };
            order.extend(Vec::from_iter(self.loaded[*directory].entries.values().filter_map(|entry| entry.loaded)));
        }
        // Of the changed directories: their new tree, and whether it is empty.
        let mut saved: BTreeMap<usize, (Id, bool)> = BTreeMap::new();
        for number in order.into_iter().rev() {
            let Directory { entries, is_split, mut is_changed, .. } = std::mem::take(&mut self.loaded[number]);
            let mut nodes = Vec::with_capacity(entries.len());
            for Entry { mut node, loaded } in entries.into_values() {
                if let Some((tree, is_empty)) = loaded.and_then(|child| saved.remove(&child)) {
                    is_changed |= node.subtree.replace(tree) != Some(tree);
                    if is_empty && node.inode == 0 {
                        continue;
                    }
                }
                if is_split {
                    node.name = format!("%%part-{:09}", nodes.len()).into();
                }
                nodes.push(node);
            }
            if is_changed {
                let is_empty = nodes.is_empty();
                let tree = self.repository.files.compute(move || Chunk::of(restic::tree::encode(nodes).into())).await;
                saved.insert(number, (tree.id, is_empty));
                writer.store(BlobKind::Tree, vec![tree]).await?;
            }
        }
        self.unload().await;
        let root = saved.remove(&0).map(|(tree, _)| tree).or(self.root).expect("a new root counts as changed");
        Ok(*self.root.insert(root))
    }

    async fn load(&mut self, tree: Option<Id>) -> Result<usize> {
        let nodes = match tree {
            Some(tree) => self.repository.tree(tree).await?,
            None => Vec::new(),
        };
        let is_split = nodes.first().is_some_and(|node| node.bixi_part.is_some());
        let entries = nodes.into_iter().map(|node| (key_of(&node), Entry { node, loaded: None })).collect();
        let number = self.add(Directory { entries, is_split, is_changed: tree.is_none(), weight: 0 });
        self.weight += self.loaded[number].weight;
        Ok(number)
    }

    fn add(&mut self, directory: Directory) -> usize {
        let weight = directory.entries.values().map(|entry| entry.node.weight()).sum();
        self.heaviest = self.heaviest.max(weight);
        self.loaded.push(Directory { weight, ..directory });
        self.loaded.len() - 1
    }

    async fn subtree(&mut self, directory: usize, key: &[u8]) -> Result<usize> {
        let entry = &self.loaded[directory].entries[key];
        let number = match entry.loaded {
            Some(number) => return Ok(number),
            None => self.load(entry.node.subtree).await?,
        };
        self.loaded[directory].entries.entry(key.to_vec()).and_modify(|entry| entry.loaded = Some(number));
        Ok(number)
    }

    /// The directory itself, or the part of it, in which a name belongs.
    async fn holder(&mut self, DirectoryHandle(number): DirectoryHandle, name: &[u8]) -> Result<usize> {
        let Directory { entries, is_split: true, .. } = &self.loaded[number] else { return Ok(number) };
        let part = entries.range(..=name.to_vec()).next_back().or(entries.first_key_value());
        let from = part.expect("a split directory has a part").0.clone();
        self.subtree(number, &from).await
    }

    async fn take(&mut self, directory: DirectoryHandle, name: &[u8]) -> Result<Option<Entry>> {
        let holder = self.holder(directory, name).await?;
        let holder = &mut self.loaded[holder];
        let entry = holder.entries.remove(name);
        holder.is_changed |= entry.is_some();
        let weight = entry.as_ref().map_or(0, |entry| entry.node.weight());
        holder.weight -= weight;
        self.weight -= weight;
        Ok(entry)
    }

    async fn insert(&mut self, directory: DirectoryHandle, entry: Entry) -> Result<()> {
        let number = self.holder(directory, &entry.node.name).await?;
        let weight = entry.node.weight();
        let holder = &mut self.loaded[number];
        let replaced = holder.entries.insert(entry.node.name.clone(), entry).map_or(0, |old| old.node.weight());
        (holder.is_changed, holder.weight) = (true, holder.weight + weight - replaced);
        (self.weight, self.heaviest) = (self.weight + weight, self.heaviest.max(holder.weight));
        let most =
            if number == directory.0 { WHOLE } else { Size { entries: 2 * PART.entries, weight: 2 * PART.weight } };
        if holder.entries.len() > most.entries || holder.entries.len() > 1 && holder.weight > most.weight {
            self.split(directory.0, number);
        }
        Ok(())
    }

    /// Puts new parts of a directory in place of `holder`, which is the directory itself or one of its parts.
    fn split(&mut self, directory: usize, holder: usize) {
        let mut entries = std::mem::take(&mut self.loaded[holder].entries).into_iter().peekable();
        self.loaded[directory].entries.retain(|_, part| part.loaded != Some(holder));
        while let Some((from, _)) = entries.peek() {
            let from = from.clone();
            let mut part = BTreeMap::new();
            let mut weight = 0;
            while let Some((name, entry)) = entries.next_if(|_| part.len() < PART.entries && weight < PART.weight) {
                weight += entry.node.weight();
                part.insert(name, entry);
            }
            let loaded = Some(self.add(Directory { entries: part, is_changed: true, ..Directory::default() }));
            let node = Node { bixi_part: Some(DirectoryPart { from: from.clone() }), ..Node::plain(NodeKind::Dir, "") };
            self.loaded[directory].entries.insert(from, Entry { node, loaded });
        }
        (self.loaded[directory].is_split, self.loaded[directory].is_changed) = (true, true);
    }
}

fn key_of(node: &Node) -> Vec<u8> {
    node.bixi_part.as_ref().map_or(&node.name, |part| &part.from).clone()
}
