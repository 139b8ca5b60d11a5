//! Keeps a backup from outranking that of another dataset with the same name, which another cluster has left in the repository.
//!
//! A restore takes the last backup of each name, and the older ones expire. So a dataset continues the backups of its name only if
//! this cluster has made them, or if it is the same dataset, restored or mirrored.

use std::collections::BTreeSet;

use proto::keys::table;
use proto::remote::archive::{ArchivedRow, NodeRows};
use proto::remote::query::BackupSource;
use proto::remote::questions;
use proto::rows::AccessKeyRow;
use proto::site::rows::DatasetKind;
use restic::files::BlobKind;
use tree::keys::ACCOUNT_ROW;

use crate::backup::archive;
use crate::backup::catalog::{Backup, Catalog};
use crate::backup::job::Job;
use crate::backup::layout;
use crate::error::{RemoteError, Result};
use crate::repository::blobs::Repository;

/// Whether the backup that has just begun may be saved. It is `false` for accounts that have nothing worth saving yet.
///
/// Fails with `NameTaken` if it would outrank another dataset's backup.
pub(super) async fn admits(
    job: &Job<'_>,
    repository: &Repository,
    catalog: &Catalog,
    source: &BackupSource,
) -> Result<bool> {
    let last = catalog.of_name(source.id.kind(), &source.name).last();
    let is_foreign = |last: &&Backup| !last.facts.is_last_of_name && !last.is_made_by(job.site.cluster(), job.remote);
    let Some(last) = last.filter(is_foreign) else { return Ok(true) };
    let own_last = job.meta.chain(source.id).await?.and_then(|chain| chain.last);
    if own_last.is_some_and(|own| own.tree[..] == last.tree.0) {
        return Ok(true);
    }
    let (theirs, directories) = archive::read_root(repository, last).await?;
    let is_same = if source.id.kind() == DatasetKind::Accounts {
        let own = Members::of(&job.meta.all(questions::AccountRows, |view| view.account_rows).await?);
        let theirs = Members::of(&read_rows(repository, directories.into_values().next()).await?);
        let is_same = own.continues(&theirs);
        if !is_same && own.is_empty() {
            return Ok(false);
        }
        is_same || theirs.is_empty()
    } else {
        let own = job.meta.ask(questions::PendingManifest(source.id)).await?.manifest.unwrap_or_default();
        own.description.created_ms == theirs.description.created_ms
    };
    if is_same {
        return Ok(true);
    }
    Err(RemoteError::NameTaken(format!(
        "the remote has backups of another cluster's {}, which this one would outrank. Restore that one in its place, or back \
         up to another prefix",
        last.path()
    )))
}

/// Who is in a set of accounts.
#[derive(Default)]
struct Members {
    /// The keys of the rows of all access keys but root keys. They are random, so two sets share one only by descent.
    access_keys: BTreeSet<Vec<u8>>,
    entities: BTreeSet<Vec<u8>>,
    /// The clusters whose root keys it has.
    roots: BTreeSet<u64>,
}

impl Members {
    fn of(rows: &[ArchivedRow]) -> Members {
        let mut members = Members::default();
        for ArchivedRow { key, value } in rows {
            let root_of = || proto::decode::<AccessKeyRow>(value).map_or(0, |row| row.root_of);
            match &key[..] {
                [ACCOUNT_ROW, table::ACCESS_KEY, ..] if root_of() != 0 => _ = members.roots.insert(root_of()),
                [ACCOUNT_ROW, table::ACCESS_KEY | table::IAM_KEY, ..] => _ = members.access_keys.insert(key.to_vec()),
                [ACCOUNT_ROW, table::ENTITY, ..] => _ = members.entities.insert(key.to_vec()),
                _ => {}
            }
        }
        members
    }

    fn is_empty(&self) -> bool {
        self.access_keys.is_empty() && self.entities.is_empty()
    }

    fn continues(&self, earlier: &Members) -> bool {
        let has_entities = !earlier.entities.is_empty() && self.entities.is_superset(&earlier.entities);
        !self.roots.is_disjoint(&earlier.roots)
            || !self.access_keys.is_disjoint(&earlier.access_keys)
            || earlier.access_keys.is_empty() && has_entities
    }
}

async fn read_rows(repository: &Repository, directory: Option<restic::tree::Node>) -> Result<Vec<ArchivedRow>> {
    let files = repository.tree(directory.and_then(|node| node.subtree).ok_or_else(layout::malformed)?).await?;
    let ids = files.iter().flat_map(|file| file.blobs()).copied();
    let blobs = repository.read(BlobKind::Data, ids).await?;
    Ok(blobs.values().flat_map(|bytes| proto::decode::<NodeRows>(bytes).unwrap_or_default().rows).collect())
}
