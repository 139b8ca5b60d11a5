//! The processes of a cluster, and how they are spread over machines.

pub const METAS: usize = 3;
/// Chunkservers, each with one disk, where every process has a machine of its own.
pub const CHUNKS: usize = 6;
/// Zones of a cluster that has any; a metaserver is in each.
pub const ZONES: usize = METAS;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Node {
    Meta(usize),
    Chunk(usize),
    Client(usize),
}

impl Node {
    pub fn name(self) -> String {
        match self {
            Node::Meta(index) => format!("m{}", index + 1),
            Node::Chunk(index) => format!("k{}", index + 1),
            Node::Client(index) => format!("c{}", index + 1),
        }
    }

    pub fn address(self) -> String {
        format!("{}:7000", self.name())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// Each process has a machine of its own.
    Apart,
    /// Each of three machines has a metaserver, at most one client, and a chunkserver for each of its disks.
    ThreeMachines { disks_each: usize },
}

impl Layout {
    pub fn chunkservers(self) -> usize {
        match self {
            Layout::Apart => CHUNKS,
            Layout::ThreeMachines { disks_each } => METAS * disks_each,
        }
    }

    /// The number of machines with chunkservers. So many of the first chunkservers are all on different ones.
    pub fn storing_machines(self) -> usize {
        match self {
            Layout::Apart => CHUNKS,
            Layout::ThreeMachines { .. } => METAS,
        }
    }

    /// The name of the machine on which the process runs.
    pub fn machine(self, node: Node) -> String {
        let (Node::Meta(index) | Node::Chunk(index) | Node::Client(index)) = node;
        match self {
            Layout::Apart => node.name(),
            Layout::ThreeMachines { .. } => format!("n{}", index % METAS + 1),
        }
    }
}
