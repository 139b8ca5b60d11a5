//! The note that makes a tree the tree of a claim. It is an extended attribute of the root that NFS does not show, so mirrors and
//! backups carry it. It names its bucket, because a clone has a copy of it.

use admin_api::provisioned_trees::{NAME_DIGITS, NAME_PREFIX};
use client::trees::{Result, TreeClient};
use proto::tree::change::SetXattr;
use proto::tree::errno::Errno;
use proto::tree::query::{AskXattr, Question};
use serde::{Deserialize, Serialize};
use tree::inode::ROOT;

const ATTRIBUTE: &str = "trusted.bixi.claim";

/// Stored as JSON. Keys may be added, but never changed.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TreeNote {
    pub bucket: String,
    pub cluster: String,
    pub number: u64,
    pub request: String,
    pub claim: Option<String>,
    pub keep_seconds: Option<u64>,
    pub is_deleted: bool,
}

impl TreeNote {
    pub async fn read(tree: &TreeClient, bucket: &str) -> Result<Option<TreeNote>> {
        if !is_provisioned_name(bucket) {
            return Ok(None);
        }
        match tree.ask(Question::Xattr(AskXattr { inode: ROOT, name: ATTRIBUTE.into() })).await {
            Err(Errno::NoAttribute | Errno::Stale) => Ok(None),
            view => Ok(serde_json::from_slice(&view?.value).ok().filter(|note: &TreeNote| note.bucket == bucket)),
        }
    }

    pub async fn write(&self, tree: &TreeClient) -> Result<()> {
        let value = serde_json::to_vec(self).expect("a note is plain data");
        tree.set_xattr(SetXattr { inode: ROOT, name: ATTRIBUTE.into(), value: Some(value.into()), must_exist: None })
            .await
    }
}

pub(super) fn is_provisioned_name(bucket: &str) -> bool {
    bucket
        .strip_prefix(NAME_PREFIX)
        .is_some_and(|digits| digits.len() == NAME_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}
