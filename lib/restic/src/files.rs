//! The files of a repository other than keys and packs.

use serde::{Deserialize, Serialize};

use crate::id::Id;
use crate::key::{MasterKey, Nonce, to_json};

pub const CONFIG: &str = "config";
/// The first version with compression.
pub const VERSION: u32 = 2;
/// restic cuts its own backups by a polynomial, which must be irreducible.
const POLYNOMIAL: &str = "3da3358b4dc173";

/// A directory of the repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileKind {
    Key,
    Pack,
    Index,
    Snapshot,
    Lock,
}

impl FileKind {
    pub fn directory(self) -> &'static str {
        match self {
            FileKind::Key => "keys/",
            FileKind::Pack => "data/",
            FileKind::Index => "index/",
            FileKind::Snapshot => "snapshots/",
            FileKind::Lock => "locks/",
        }
    }

    pub fn path(self, id: Id) -> String {
        match self {
            FileKind::Pack => format!("data/{:02x}/{id}", id.0[0]),
            _ => format!("{}{id}", self.directory()),
        }
    }

    /// `None` for what does not belong to the repository.
    pub fn id_of(self, path: &str) -> Option<Id> {
        Id::parse(path.rsplit('/').next()?).filter(|id| self.path(*id) == path)
    }
}

#[derive(Serialize, Deserialize)]
pub struct Config {
    pub version: u32,
    pub id: String,
    chunker_polynomial: String,
}

impl Config {
    /// The bytes of a new repository's config.
    pub fn sealed(key: &MasterKey, nonce: Nonce, random_id: Id) -> Vec<u8> {
        key.seal(
            nonce,
            &to_json(&Config { version: VERSION, id: random_id.to_string(), chunker_polynomial: POLYNOMIAL.into() }),
        )
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SnapshotFile {
    pub time: String,
    pub tree: Id,
    pub paths: Vec<String>,
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub username: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Absent if another program has written the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bixi: Option<SnapshotFacts>,
}

/// What Bixi adds to a snapshot file.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotFacts {
    pub unix_ms: u64,
    /// The approximate size of the dataset.
    pub bytes: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// Shared by the backups of a group's volumes that are of one instant.
    pub instant: u64,
    /// The number of backups that share this instant once all volumes of the group are saved.
    pub member_count: u32,
    /// The dataset was deleted or renamed. The tree is that of its last backup.
    pub is_last_of_name: bool,
}

#[derive(Serialize, Deserialize)]
pub struct LockFile {
    pub time: String,
    pub exclusive: bool,
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub username: String,
    #[serde(default)]
    pub pid: i64,
}

#[derive(Default, Serialize, Deserialize)]
pub struct IndexFile {
    pub packs: Vec<IndexedPack>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct IndexedPack {
    pub id: Id,
    pub blobs: Vec<IndexedBlob>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlobKind {
    Data,
    Tree,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct IndexedBlob {
    pub id: Id,
    #[serde(rename = "type")]
    pub kind: BlobKind,
    pub offset: u32,
    /// The length of the blob's encrypted bytes.
    pub length: u32,
    /// Present if it is compressed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncompressed_length: Option<u32>,
}

impl IndexedBlob {
    pub fn plain_len(&self) -> u64 {
        let sealed_len = || self.length.saturating_sub(crypto::suite::poly1305_aes::OVERHEAD as u32);
        self.uncompressed_length.unwrap_or_else(sealed_len).into()
    }

    pub fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }
}

#[cfg(test)]
mod tests {
    use super::{FileKind, Id};

    #[test]
    fn only_a_file_at_its_own_path_belongs_to_the_repository() {
        let id = Id([0xab; 32]);
        assert_eq!(FileKind::Pack.id_of(&format!("data/ab/{id}")), Some(id));
        for path in [format!("data/cd/{id}"), format!("data/{id}"), "data/ab/notes.txt".into(), "data/".into()] {
            assert_eq!(FileKind::Pack.id_of(&path), None, "{path}");
        }
    }
}
