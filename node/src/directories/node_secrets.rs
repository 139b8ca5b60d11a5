//! The file `node-secrets.json`: every node secret that the cluster has had. Older backups of the metadata need the older ones.
//!
//! They are not wrapped by a key service, because no S3 request could be authenticated without them. A secret is never dropped,
//! so the truth is the union of all copies.

use std::collections::BTreeSet;

use crypto::hash::{hex_decode, hex_encode};
use platform::disk::Disk;
use proto::members::NodeSecret;
use serde::{Deserialize, Serialize};

use super::document;
use super::identity::DataDir;
use crate::NodeError;

pub const FILE: &str = "node-secrets.json";
pub const SECRET_LEN: usize = 32;

/// No `Debug`: it holds secrets.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretsFile {
    /// Format version, 1.
    version: u32,
    secrets: Vec<StoredSecret>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredSecret {
    generation: u64,
    /// In hex.
    secret: String,
}

/// The secrets of all sound copies.
pub async fn read(data_dirs: &[DataDir]) -> BTreeSet<NodeSecret> {
    let mut all = BTreeSet::new();
    for data_dir in data_dirs {
        all.extend(read_copy(&data_dir.disk).await);
    }
    all
}

/// Adds the secrets that a directory lacks, durably.
pub async fn add_to(disk: &Disk, secrets: &BTreeSet<NodeSecret>) -> Result<(), NodeError> {
    if secrets.is_empty() {
        return Ok(());
    }
    let held = read_copy(disk).await;
    if held.is_superset(secrets) { Ok(()) } else { document::write(disk, FILE, &file_of(held.union(secrets))).await }
}

fn file_of<'a>(secrets: impl Iterator<Item = &'a NodeSecret>) -> SecretsFile {
    let stored = |one: &NodeSecret| StoredSecret { generation: one.generation, secret: hex_encode(&one.secret) };
    SecretsFile { version: 1, secrets: secrets.map(stored).collect() }
}

async fn read_copy(disk: &Disk) -> BTreeSet<NodeSecret> {
    let file = document::read::<SecretsFile>(disk, FILE).await;
    let file = file.inspect_err(|error| tracing::warn!(%error, "an unreadable copy of this file is ignored"));
    let decode = |one: StoredSecret| Some(NodeSecret { generation: one.generation, secret: hex_decode(&one.secret)? });
    file.ok().flatten().into_iter().flat_map(|file| file.secrets).filter_map(decode).collect()
}

#[cfg(test)]
mod tests {
    use super::{NodeSecret, file_of};

    #[test]
    fn golden_bytes_of_node_secrets() {
        let file = file_of([NodeSecret { generation: 2, secret: vec![0xab, 1] }].iter());
        let text = r#"{"version":1,"secrets":[{"generation":2,"secret":"ab01"}]}"#;
        assert_eq!(serde_json::to_string(&file).ok().as_deref(), Some(text));
    }
}
