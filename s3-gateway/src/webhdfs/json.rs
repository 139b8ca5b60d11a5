//! The documents with which a NameNode describes files. Bixi has no blocks or replicas to show, so those fields are constant.

use client::object::api::BucketInfo;
use proto::tree::paths::PathEntry;
use proto::tree::rows::{Attributes, Directory, Time};
use serde_json::{Value, json};

use crate::protocol::reply::{Reply, ReplyBody};

/// Jobs split a file into tasks of this size.
const BLOCK_SIZE: u64 = 128 << 20;

pub fn reply(document: &Value) -> Reply {
    with_body(ReplyBody::Whole(document.to_string().into()))
}

pub fn with_body(body: ReplyBody) -> Reply {
    Reply { body, ..Reply::ok() }.with("content-type", "application/json")
}

pub fn boolean(value: bool) -> Reply {
    reply(&json!({"boolean": value}))
}

/// Permissions do not bind the holder of a key, so every file shows as that of Hadoop's `user`, if the request names one. Jobs
/// refuse a staging directory that is not their user's.
pub fn file_status(PathEntry { name, attributes, directory }: &PathEntry, user: Option<&str>) -> Value {
    let of_file = |value: u64| if directory.is_some() { 0 } else { value };
    json!({
        "pathSuffix": name,
        "type": if directory.is_some() { "DIRECTORY" } else { "FILE" },
        "length": of_file(attributes.size),
        "owner": user.map_or_else(|| attributes.uid.to_string(), str::to_owned),
        "group": attributes.gid.to_string(),
        "permission": format!("{:o}", attributes.mode & 0o1777),
        "accessTime": tree::time::to_ms(attributes.accessed),
        "modificationTime": tree::time::to_ms(attributes.modified),
        "blockSize": of_file(BLOCK_SIZE),
        "replication": of_file(1),
        "fileId": attributes.inode,
        "childrenNum": directory.map_or(0, |directory| directory.entries.min(i32::MAX as u64)),
        "storagePolicy": 0,
    })
}

/// `/`, or with a tree its entry there. The right to list buckets does not show their content, so it shows no attributes.
pub fn top_entry(tree: Option<&BucketInfo>) -> PathEntry {
    let modified = tree.map_or(Time::default(), |tree| tree::time::of_ms(tree.created_ms));
    PathEntry {
        name: tree.map(|tree| tree.name.clone()).unwrap_or_default(),
        attributes: Attributes { mode: 0o755, modified, ..Attributes::default() },
        directory: Some(Directory::default()),
    }
}

/// Has the fields of both `ContentSummary` and `QuotaUsage`. A directory counts itself.
pub fn summary(entry: &PathEntry) -> Value {
    let Directory { mut usage, quota, .. } = entry.directory.unwrap_or_default();
    if entry.directory.is_some() {
        usage.directories += 1;
    } else {
        usage.files = 1;
        usage.bytes = entry.attributes.size as i64;
    }
    let limit = |limit: u64| if limit == 0 { -1 } else { i64::try_from(limit).unwrap_or(i64::MAX) };
    json!({
        "length": usage.bytes,
        "spaceConsumed": usage.bytes,
        "fileCount": usage.files,
        "directoryCount": usage.directories,
        "fileAndDirectoryCount": usage.files + usage.directories,
        "quota": limit(quota.inodes),
        "spaceQuota": limit(quota.bytes),
    })
}

/// A file is one block on `localhost`, which schedulers take for no preference.
pub fn block_locations(size: u64, offset: u64) -> Value {
    let block = json!({
        "offset": 0, "length": size, "corrupt": false, "hosts": ["localhost"], "names": ["localhost:9866"],
        "cachedHosts": [], "topologyPaths": [], "storageTypes": [],
    });
    json!({"BlockLocations": {"BlockLocation": Vec::from_iter((offset < size).then_some(block))}})
}

/// The same as clients before Hadoop 3.4 ask for it.
pub fn located_blocks(size: u64, offset: u64) -> Value {
    let block = json!({
        "block": {"blockPoolId": "bixi", "blockId": 1, "numBytes": size, "generationStamp": 1},
        "startOffset": 0, "isCorrupt": false, "locations": [], "cachedLocations": [], "storageTypes": [],
    });
    let blocks = Vec::from_iter((offset < size).then_some(block));
    json!({"LocatedBlocks": {
        "fileLength": size, "isUnderConstruction": false, "isLastBlockComplete": true,
        "lastLocatedBlock": blocks.last(), "locatedBlocks": blocks,
    }})
}

pub fn server_defaults() -> Value {
    json!({"FsServerDefaults": {
        "blockSize": BLOCK_SIZE, "bytesPerChecksum": 512, "writePacketSize": 65536, "replication": 1, "fileBufferSize": 4096,
        "encryptDataTransfer": false, "trashInterval": 0, "checksumType": 2, "keyProviderUri": "", "defaultStoragePolicyId": 0,
    }})
}
