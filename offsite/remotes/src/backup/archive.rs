//! Reads what Bixi has added to a backup's trees, and checks that it still fits them. restic's repair removes lost blobs from a
//! file, and drops the rows from the trees of earlier releases.

use std::collections::BTreeMap;

use proto::remote::archive::Manifest;
use proto::rows::ObjectRow;
use proto::site::rows::DatasetKind;
use restic::tree::{Node, NodeKind};
use tree::archive::ArchivedFile;

use super::catalog::Backup;
use super::layout::{self, FileLayout};
use crate::error::{RemoteError, Result};
use crate::repository::blobs::Repository;

/// The manifest, and the dataset's directory in each directory of the root.
pub(super) async fn read_root(repository: &Repository, backup: &Backup) -> Result<(Manifest, BTreeMap<Vec<u8>, Node>)> {
    let mut manifest = None;
    let mut directories = BTreeMap::new();
    for top in repository.tree(backup.tree).await? {
        if top.name == backup.kind.directory().as_bytes() {
            manifest =
                proto::decode::<Manifest>(&top.bixi).ok().filter(|manifest| manifest.description.kind() == backup.kind);
        }
        let own = repository.tree(top.subtree.ok_or_else(layout::malformed)?).await?.pop();
        directories.extend(own.map(|own| (top.name, own)));
    }
    let stripped = || {
        RemoteError::Invalid(
            "another program has removed Bixi's rows from the backup; restic can still read its files".into(),
        )
    };
    Ok((manifest.filter(|manifest| manifest.feature_level != 0).ok_or_else(stripped)?, directories))
}

/// Whether a node in a backup of this kind has its rows, and as many bytes as they say. `path` begins at the backup's root.
pub(super) fn is_intact(kind: DatasetKind, path: &str, node: &Node) -> bool {
    if path.strip_prefix('/') == Some(kind.directory()) {
        return !node.bixi.is_empty();
    }
    node.kind != NodeKind::File || has_all_bytes(kind, node)
}

/// Whether a file in a backup of this kind has as many bytes as its rows say.
pub(super) fn has_all_bytes(kind: DatasetKind, node: &Node) -> bool {
    let rows = || layout::rows_of(node).ok();
    let expected_len = || match kind {
        DatasetKind::Bucket => {
            let row: ObjectRow = proto::decode(&rows()?.rows.first()?.value).ok()?;
            Some(row.body.blobs.iter().map(|part| part.len).fold(0, u64::saturating_add))
        }
        DatasetKind::Tree => {
            let rows = rows()?;
            let layout = FileLayout::new(&ArchivedFile::of(&rows.rows)?.node.attributes, &rows.data);
            Some(layout.content().iter().map(|range| range.end - range.start).sum())
        }
        // These files are never empty.
        DatasetKind::Accounts | DatasetKind::Volume => Some(node.size.max(1)),
    };
    expected_len() == Some(node.size)
}
