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
    /// restic keeps this list whenever it rewrites or copies a snapshot, and none of its commands edits it. So Bixi's facts
    /// lie here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excludes: Vec<String>,
    /// The snapshot from which restic has made this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<Id>,
    /// The same facts, where releases up to feature level 23 read and write them. restic drops this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bixi: Option<SnapshotFacts>,
}

/// The host and the user of Bixi's snapshots.
const WRITER: &str = "bixi";
const FACTS_PREFIX: &str = "bixi:";
/// restic shows this tag on the snapshot that ends a name.
const DELETED_TAG: &str = "deleted";

impl SnapshotFile {
    pub fn new(path: String, tree: Id, facts: SnapshotFacts) -> SnapshotFile {
        SnapshotFile {
            time: crate::times::format_ms(facts.unix_ms),
            tree,
            paths: vec![path],
            hostname: WRITER.into(),
            username: WRITER.into(),
            tags: Vec::from_iter(facts.is_last_of_name.then(|| DELETED_TAG.to_owned())),
            excludes: vec![format!("{FACTS_PREFIX}{}", String::from_utf8_lossy(&to_json(&facts)))],
            original: None,
            bixi: Some(facts),
        }
    }

    /// `None` if another program has made the snapshot. `unix_ms` is the file's `time`, which stands in for the facts of an
    /// earlier release once restic has dropped them.
    pub fn facts(&self, unix_ms: Option<u64>) -> Option<SnapshotFacts> {
        let kept = self.excludes.iter().find_map(|one| serde_json::from_str(one.strip_prefix(FACTS_PREFIX)?).ok());
        let guessed = || {
            let is_last_of_name = self.tags.iter().any(|tag| tag == DELETED_TAG);
            let is_ours = self.hostname == WRITER && self.username == WRITER;
            Some(SnapshotFacts { unix_ms: unix_ms.filter(|_| is_ours)?, is_last_of_name, ..SnapshotFacts::default() })
        };
        kept.or_else(|| self.bixi.clone()).or_else(guessed)
    }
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
    /// Backups are ordered by this number, which is their time unless an earlier backup has a later one. This field and the
    /// later ones are 0 in the backups of earlier releases.
    pub order: u64,
    /// The cluster that has made the backup.
    pub cluster: u64,
    /// The number of objects or files that it lacks because they could not be read.
    pub left_out_count: u64,
    /// The reading of that cluster's clock that belongs to `unix_ms`. Releases before 0.38 did not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_ms: Option<u64>,
}

impl SnapshotFacts {
    pub fn order(&self) -> u64 {
        if self.order == 0 { self.unix_ms } else { self.order }
    }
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
