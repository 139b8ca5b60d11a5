//! Trees: the nodes of one directory, sorted by name, as JSON.

use crypto::hash::{base64_decode, base64_encode};
use serde::{Deserialize, Serialize};

use crate::Damaged;
use crate::id::Id;
use crate::key::to_json;

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    #[default]
    File,
    Dir,
    Symlink,
    Dev,
    Chardev,
    Fifo,
    Socket,
    /// Only other programs write these.
    #[serde(other)]
    Irregular,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    #[serde(with = "quoted")]
    pub name: Vec<u8>,
    #[serde(rename = "type")]
    pub kind: NodeKind,
    /// See [`mode_of`].
    pub mode: u32,
    pub mtime: String,
    pub atime: String,
    pub ctime: String,
    pub uid: u32,
    pub gid: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub inode: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub size: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub links: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub linktarget: String,
    /// In place of a target that is no UTF-8.
    #[serde(with = "crate::base64", skip_serializing_if = "Vec::is_empty")]
    pub linktarget_raw: Vec<u8>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extended_attributes: Vec<ExtendedAttribute>,
    #[serde(skip_serializing_if = "is_zero")]
    pub device: u64,
    /// The data blobs of a file, in order.
    pub content: Option<Vec<Id>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subtree: Option<Id>,
    /// Bixi's rows. restic ignores this field and the next, and drops them if it writes the tree anew.
    #[serde(with = "crate::base64", skip_serializing_if = "Vec::is_empty")]
    pub bixi: Vec<u8>,
    /// Present if the node is a part of a large directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bixi_part: Option<DirectoryPart>,
    /// Only in an encoded tree: a second copy of the two fields above, which releases up to feature level 23 still need. Every
    /// version of restic keeps this text, and none acts on it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirectoryPart {
    /// This part holds the directory's names from this one up to the first name of the next part.
    #[serde(with = "crate::base64")]
    pub from: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExtendedAttribute {
    pub name: String,
    #[serde(with = "crate::base64")]
    pub value: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Tree {
    nodes: Option<Vec<Node>>,
}

const ROWS_PREFIX: &str = "bixi-rows:";
const PART_PREFIX: &str = "bixi-part:";

fn with_second_copy(node: Node) -> Node {
    let error = match &node.bixi_part {
        Some(part) => format!("{PART_PREFIX}{}", base64_encode(&part.from)),
        None if node.bixi.is_empty() => String::new(),
        None => format!("{ROWS_PREFIX}{}", base64_encode(&node.bixi)),
    };
    Node { error, ..node }
}

fn from_either_copy(mut node: Node) -> Node {
    let error = std::mem::take(&mut node.error);
    if node.bixi.is_empty() {
        node.bixi = error.strip_prefix(ROWS_PREFIX).and_then(base64_decode).unwrap_or_default();
    }
    let kept_part = || error.strip_prefix(PART_PREFIX).and_then(base64_decode).map(|from| DirectoryPart { from });
    node.bixi_part = node.bixi_part.or_else(kept_part);
    node
}

impl Node {
    /// A node without an owner or times of its own.
    pub fn plain(kind: NodeKind, name: impl Into<Vec<u8>>) -> Node {
        let time = crate::times::format(0, 0);
        let is_directory = kind == NodeKind::Dir;
        Node {
            name: name.into(),
            kind,
            mode: mode_of(kind, if is_directory { 0o755 } else { 0o644 }),
            mtime: time.clone(),
            atime: time.clone(),
            ctime: time,
            content: (kind == NodeKind::File).then(Vec::new),
            ..Node::default()
        }
    }

    pub fn blobs(&self) -> &[Id] {
        self.content.as_deref().unwrap_or_default()
    }

    /// The approximate number of bytes that the node takes in an encoded tree.
    pub fn weight(&self) -> usize {
        let attributes: usize = self.extended_attributes.iter().map(|one| 32 + one.name.len() + one.value.len()).sum();
        256 + self.name.len()
            + self.linktarget.len()
            + (2 * self.bixi.len() + attributes) * 4 / 3
            + self.blobs().len() * 67
    }
}

/// The mode as Go's `os.FileMode` has it, from the kind and the low twelve bits of `st_mode`.
pub fn mode_of(kind: NodeKind, permissions: u32) -> u32 {
    let of_kind = match kind {
        NodeKind::File => 0,
        NodeKind::Dir => 1 << 31,
        NodeKind::Symlink => 1 << 27,
        NodeKind::Dev => 1 << 26,
        NodeKind::Chardev => 1 << 26 | 1 << 21,
        NodeKind::Fifo => 1 << 25,
        NodeKind::Socket => 1 << 24,
        NodeKind::Irregular => 1 << 19,
    };
    let special = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
    let special: u32 = special.into_iter().filter(|(bit, _)| permissions & bit != 0).map(|(_, bit)| bit).sum();
    of_kind | special | permissions & 0o777
}

/// The plain bytes of a tree blob. The nodes must be sorted by name.
pub fn encode(nodes: Vec<Node>) -> Vec<u8> {
    let mut bytes = to_json(&Tree { nodes: Some(nodes.into_iter().map(with_second_copy).collect()) });
    bytes.push(b'\n');
    bytes
}

pub fn decode(bytes: &[u8]) -> Result<Vec<Node>, Damaged> {
    let tree: Tree = serde_json::from_slice(bytes).map_err(|_| Damaged("its JSON is malformed"))?;
    Ok(tree.nodes.into_iter().flatten().map(from_either_copy).collect())
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A name may be any bytes, so inside the JSON it is written once more as the inside of a Go string literal.
mod quoted {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(name: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        let mut text = String::with_capacity(name.len());
        for chunk in name.utf8_chunks() {
            for character in chunk.valid().chars() {
                match character {
                    '"' | '\\' => text.extend(['\\', character]),
                    _ if character.is_ascii_control() => text.push_str(&format!("\\x{:02x}", character as u8)),
                    _ => text.push(character),
                }
            }
            chunk.invalid().iter().for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
        }
        serializer.serialize_str(&text)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        unquote(&String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("a name has a malformed escape"))
    }

    fn unquote(mut text: &str) -> Option<Vec<u8>> {
        let mut name = Vec::with_capacity(text.len());
        while let Some((plain, escaped)) = text.split_once('\\') {
            name.extend(plain.bytes());
            let (letter, rest) = escaped.split_at_checked(1)?;
            let digit_count = match letter {
                "x" => 2,
                "u" => 4,
                "U" => 8,
                _ => 0,
            };
            let digits;
            (digits, text) = rest.split_at_checked(digit_count)?;
            match letter {
                "x" => name.push(u8::from_str_radix(digits, 16).ok()?),
                "u" | "U" => name.extend(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?.to_string().bytes()),
                _ => name.push(b"\x07\x08\x0c\n\r\t\x0b\\\""["abfnrtv\\\"".find(letter)?]),
            }
        }
        name.extend(text.bytes());
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::{Node, NodeKind, decode, encode, mode_of};

    #[test]
    fn any_bytes_are_a_name() {
        let nodes = vec![Node::plain(NodeKind::File, &b"a\"\\\n\xff\xe4\xb8\xad"[..])];
        let bytes = encode(nodes.clone());
        assert!(bytes.starts_with(r#"{"nodes":[{"name":"a\\\"\\\\\\x0a\\xff中","type":"file","mode":420,"#.as_bytes()));
        assert_eq!(decode(&bytes), Ok(nodes));
    }

    #[test]
    fn trees_of_other_writers_are_read_and_malformed_ones_refused() {
        let nodes =
            decode(br#"{"nodes":[{"name":"\\t\\u00a0","type":"door","user":"ann","content":null}]}"#).expect("read");
        assert_eq!((&nodes[0].name[..], nodes[0].kind), ("\t\u{a0}".as_bytes(), NodeKind::Irregular));
        for name in [r"\\", r"\\x4", r"\\q", r"\\中", r"\\ud800"] {
            assert!(decode(format!(r#"{{"nodes":[{{"name":"{name}"}}]}}"#).as_bytes()).is_err(), "{name}");
        }
    }

    #[test]
    fn bixis_fields_outlast_a_program_that_drops_those_it_does_not_know() {
        let part = Some(super::DirectoryPart { from: b"m".to_vec() });
        let nodes = vec![
            Node { bixi: vec![1, 2, 3], ..Node::plain(NodeKind::File, "a") },
            Node { bixi_part: part, ..Node::plain(NodeKind::Dir, "b") },
        ];
        let text = String::from_utf8(encode(nodes.clone())).unwrap();
        let stripped = text.replace("\"bixi\":", "\"x\":").replace("\"bixi_part\":", "\"y\":");
        assert_ne!(text, stripped);
        assert_eq!(decode(stripped.as_bytes()), Ok(nodes));
    }

    #[test]
    fn modes_have_the_bits_of_go() {
        assert_eq!(mode_of(NodeKind::Dir, 0o1777), 0x8010_01ff);
        assert_eq!(mode_of(NodeKind::File, 0o4755), 0x0080_01ed);
    }
}
