//! Takes node secrets into use on a running node.

use client::meta::MetaClient;
use proto::members::NodeSecret;
use proto::sealing::SealingRow;
use proto::{ask, level};

use super::disks::Directories;
use crate::NodeError;
use crate::directories::node_secrets::{SECRET_LEN, add_to};

/// Stores further secrets, and then uses them. Succeeds if one directory has them: a dead disk must not stop a rotation.
pub(super) async fn keep(
    directories: &Directories,
    meta: &MetaClient,
    new: impl IntoIterator<Item = NodeSecret>,
) -> Result<(), NodeError> {
    let _one = directories.changing().await;
    let mut all = meta.peers().node_secrets().all();
    all.extend(new);
    if all.iter().any(|one| one.generation == 0 || one.secret.len() != SECRET_LEN) {
        return Err(NodeError::new("the node secret that came is malformed"));
    }
    let mut written = Err(NodeError::new("there is no directory"));
    for data_dir in directories.data_dirs() {
        let here = add_to(&data_dir.disk, &all).await;
        written = written.or(here);
    }
    written?;
    meta.peers().node_secrets().add(all);
    meta.platform().cover("node secret is kept");
    Ok(())
}

/// Whether this node cannot open the sealing keys.
pub(super) async fn is_missing(meta: &MetaClient) -> Result<bool, NodeError> {
    let row = sealing_row(meta).await?;
    Ok(row.generation > 0 && meta.peers().sealing_keys(&row).is_none())
}

/// The default in a cluster that cannot have rotated its secrets.
pub(super) async fn sealing_row(meta: &MetaClient) -> Result<SealingRow, NodeError> {
    let failed = |error: client::meta::MetaError| NodeError::new(error.to_string());
    if meta.query(ask::Cluster).await.map_err(failed)?.unwrap_or_default().feature_level < level::SECRET_ROTATION {
        return Ok(SealingRow::default());
    }
    Ok(meta.query(ask::SealingKey).await.map_err(failed)?.unwrap_or_default())
}
