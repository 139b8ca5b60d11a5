//! A node's name and address (the file `node.json`), and the names of its stores, replicas and failure domains.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::read_copies;
use super::identity::DataDir;
use crate::NodeError;

/// The file with a node's name and address.
pub const NODE_FILE: &str = "node.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeFile {
    /// Format version, 1.
    pub version: u32,
    /// Unique in the cluster.
    pub name: String,
    /// HOST:PORT where the other nodes reach it.
    pub internal: String,
    /// The zone it is in; may be empty.
    #[serde(default)]
    pub zone: String,
    /// The rack it is in; may be empty.
    #[serde(default)]
    pub rack: String,
    /// Metaserver replicas that it knew last: Raft id (hex) to address.
    #[serde(default)]
    pub contacts: BTreeMap<String, String>,
}

impl NodeFile {
    /// Reads `node.json` from the first directory that has one. Fails if it is unreadable or damaged.
    pub async fn find(data_dirs: &[DataDir]) -> Result<Option<NodeFile>, NodeError> {
        Ok(read_copies(data_dirs, NODE_FILE).await?.map(|(_, found)| found))
    }

    /// Validates the values from the command line. Fails if a name or the address is invalid.
    pub fn check(&self) -> Result<(), NodeError> {
        let usage = |text: String| NodeError { text, exit: 2 };
        check_label("--name", &self.name)?;
        check_label("--zone", &self.zone)?;
        check_label("--rack", &self.rack)?;
        check_address("--internal-addr", &self.internal)?;
        if ["0.0.0.0:", "[::]:"].iter().any(|any| self.internal.starts_with(any)) {
            return Err(usage(format!("--internal-addr {}: the other nodes must reach it there", self.internal)));
        }
        Ok(())
    }

    /// The replicas it knew last.
    pub fn contacts(&self) -> BTreeMap<u64, String> {
        let parsed =
            self.contacts.iter().filter_map(|(id, address)| Some((u64::from_str_radix(id, 16).ok()?, address.clone())));
        parsed.collect()
    }
}

/// The names and addresses of a process's parts: in-process ones for a standalone server, network ones for a node.
#[derive(Clone, Debug)]
pub struct Naming {
    pub node: String,
    /// Where its stores are reached.
    pub stores: String,
    file: Option<NodeFile>,
}

impl Naming {
    /// Without `file`, `alone` supplies the node's name and the address of its stores.
    pub fn new(file: Option<NodeFile>, alone: (&str, &str)) -> Naming {
        match &file {
            Some(own) => Naming { node: own.name.clone(), stores: own.internal.clone(), file },
            None => Naming { node: alone.0.to_owned(), stores: alone.1.to_owned(), file },
        }
    }

    /// Whether other nodes can reach it.
    pub fn is_cluster_node(&self) -> bool {
        self.file.is_some()
    }

    /// Where a replica of the process is reached.
    pub fn replica(&self, raft_id: u64) -> String {
        match &self.file {
            Some(own) => format!("{}#{raft_id:016x}", own.internal),
            None => local(raft_id),
        }
    }

    /// A replica's display name: the node's name, or `alone` on a standalone server.
    pub fn replica_name(&self, alone: &str) -> String {
        self.file.as_ref().map_or_else(|| alone.to_owned(), |own| own.name.clone())
    }

    /// A disk's failure domain: the disk itself on a standalone server, else `zone/rack/node/disk`.
    pub fn domain(&self, disk: &str) -> String {
        let Some(own) = &self.file else { return format!("disk-{disk}") };
        let disk = format!("disk-{disk}");
        let path = [own.zone.as_str(), own.rack.as_str(), own.name.as_str(), disk.as_str()];
        path.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }
}

/// Validates the name of a node, a zone or a rack that was given with `flag`.
pub fn check_label(flag: &str, text: &str) -> Result<(), NodeError> {
    let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if text.len() > 63 || !is_word || flag == "--name" && text.is_empty() {
        return Err(NodeError { text: format!("{flag} `{text}`: 1 to 63 letters, digits, `-`, `_` and `.`"), exit: 2 });
    }
    Ok(())
}

/// Validates the node address given with `flag`. Fails if it is not `HOST:PORT`.
pub fn check_address(flag: &str, address: &str) -> Result<(), NodeError> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    if port.is_none_or(|port| port.parse::<u16>().is_err()) || address.contains('#') {
        return Err(NodeError { text: format!("{flag} `{address}`: HOST:PORT"), exit: 2 });
    }
    Ok(())
}

/// Where the replica of a Raft id is reached within its process.
pub fn local(raft_id: u64) -> String {
    format!("local-meta-{raft_id:016x}")
}

#[cfg(test)]
mod tests {
    use super::{Naming, NodeFile};

    fn file(name: &str, internal: &str) -> NodeFile {
        NodeFile {
            version: 1,
            name: name.to_owned(),
            internal: internal.to_owned(),
            zone: String::new(),
            rack: String::new(),
            contacts: Default::default(),
        }
    }

    #[test]
    fn names_and_addresses_that_cannot_be_are_refused() {
        assert!(file("node-1", "10.0.0.1:9100").check().is_ok());
        assert!(file("node-1", "[fd00::1]:9100").check().is_ok());
        for (name, internal) in
            [("", "h:1"), ("a/b", "h:1"), ("a", "h"), ("a", ":1"), ("a", "h:x"), ("a", "0.0.0.0:1"), ("a", "h:1#2")]
        {
            assert!(file(name, internal).check().is_err(), "{name} {internal}");
        }
    }

    #[test]
    fn domain_of_a_disk_is_the_path_to_it() {
        let mut own = file("n", "h:1");
        assert_eq!(Naming::new(None, ("server", "local")).domain("2"), "disk-2");
        assert_eq!(Naming::new(Some(own.clone()), ("server", "local")).domain("2"), "n/disk-2");
        own.zone = "z".into();
        assert_eq!(Naming::new(Some(own.clone()), ("server", "local")).domain("2"), "z/n/disk-2");
        let naming = Naming::new(Some(own), ("server", "local"));
        assert_eq!((naming.replica(0xab).as_str(), naming.stores.as_str()), ("h:1#00000000000000ab", "h:1"));
    }

    #[test]
    fn golden_bytes_of_node_json() {
        let text = r#"{"version":1,"name":"n","internal":"h:1","zone":"","rack":"","contacts":{}}"#;
        assert_eq!(serde_json::to_string(&file("n", "h:1")).ok().as_deref(), Some(text));
        assert_eq!(serde_json::from_str::<NodeFile>(text).ok(), Some(file("n", "h:1")));
    }
}
