//! Goes through the nodes below a tree, in order. The parts of a large directory appear as that directory.

use restic::id::Id;
use restic::tree::{Node, NodeKind};

use super::blobs::Repository;
use crate::error::{RemoteError, Result};

/// Of a longer path only the end is kept, for messages.
const PATH_LEN_MAX: usize = 1024;

pub(crate) struct Walk<'a> {
    repository: &'a Repository,
    /// With a number, blobs are noted in the index as reached, and trees that this number has reached are left out.
    number: Option<u32>,
    open: Vec<OpenDirectory>,
    /// The directory that is entered next.
    entering: Option<(Id, NodePath)>,
}

struct OpenDirectory {
    path: NodePath,
    nodes: std::vec::IntoIter<Node>,
}

#[derive(Clone, Default)]
pub(crate) struct NodePath {
    pub text: String,
    /// The inode number of the node. For a part of a split directory, it is that of the directory.
    pub inode: u64,
}

pub(crate) enum Visit {
    Node(NodePath, Box<Node>),
    /// A directory, or a part of it, cannot be read.
    LostDirectory(NodePath),
}

impl<'a> Walk<'a> {
    pub fn new(repository: &'a Repository, tree: Id, inode: u64) -> Walk<'a> {
        Walk {
            repository,
            number: None,
            open: Vec::new(),
            entering: Some((tree, NodePath { text: String::new(), inode })),
        }
    }

    /// A walk that notes the trees it reaches under a number above 0.
    pub fn numbered(repository: &'a Repository, tree: Id, number: u32) -> Walk<'a> {
        Walk { number: Some(number), ..Walk::new(repository, tree, 0) }
    }

    /// A directory comes before what is in it.
    pub async fn next(&mut self) -> Result<Option<Visit>> {
        loop {
            if let Some((tree, path)) = self.entering.take().filter(|(tree, _)| !self.was_reached(*tree)) {
                match self.repository.tree(tree).await {
                    Ok(nodes) => self.open.push(OpenDirectory { path, nodes: nodes.into_iter() }),
                    Err(RemoteError::Damaged(_)) => return Ok(Some(Visit::LostDirectory(path))),
                    Err(error) => return Err(error),
                }
            }
            let Some(directory) = self.open.last_mut() else { return Ok(None) };
            let Some(node) = directory.nodes.next() else {
                self.open.pop();
                continue;
            };
            let is_part = node.bixi_part.is_some();
            let path = if is_part { directory.path.clone() } else { directory.path.join(&node) };
            self.entering = node.subtree.filter(|_| node.kind == NodeKind::Dir).map(|tree| (tree, path.clone()));
            if !is_part {
                return Ok(Some(Visit::Node(path, Box::new(node))));
            }
        }
    }

    fn was_reached(&self, tree: Id) -> bool {
        let reach = |number| self.repository.index_mut().reach(restic::files::BlobKind::Tree, tree, number);
        self.number.and_then(reach).unwrap_or(false)
    }
}

impl NodePath {
    fn join(&self, node: &Node) -> NodePath {
        let end = &self.text[self.text.ceil_char_boundary(self.text.len().saturating_sub(PATH_LEN_MAX))..];
        NodePath { text: format!("{end}/{}", String::from_utf8_lossy(&node.name)), inode: node.inode }
    }
}
