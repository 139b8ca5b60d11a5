//! Stops writes at the primary, when the standby asks for a switchover.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::change::{DATASETS_MAX, DatasetAtEpoch, Demote, Named, SiteChange};
use proto::site::query::DatasetView;
use proto::site::rows::{DatasetKind, Role};
use types::ids::DatasetId;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::{AT_ONCE, by_group};

/// How long to wait for mounts to flush. It is longer than the five seconds after which mounts that do not flush are
/// skipped.
const FLUSH_PATIENCE: Duration = Duration::from_secs(8);
const FLUSH_POLL: Duration = Duration::from_millis(20);

/// Stops writes to the datasets. Volumes come first, because an attached volume refuses the demotion. Mounts flush
/// before their tree stops taking writes.
pub(super) async fn demote(context: &SiteContext, Demote { datasets, detaches }: Demote) -> Result<()> {
    let meta = &context.meta;
    let all = context.meta.datasets().await?;
    let with_view = |at: DatasetAtEpoch| match all.binary_search_by_key(&at.dataset, |view| view.row.id) {
        Ok(index) => Ok((at, &all[index])),
        Err(_) => Err(SiteError::NotFound("there is no such dataset".into())),
    };
    let asked: Vec<(DatasetAtEpoch, &DatasetView)> = datasets.into_iter().map(with_view).collect::<Result<_>>()?;
    let trees = asked.iter().filter(|(_, view)| view.row.kind() == DatasetKind::Tree);
    let writable = trees.clone().filter(|(_, view)| view.row.role() == Role::Primary);
    let checks = stream::iter(writable).map(|(_, view)| require_mounts_answer(context, view));
    checks.buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    flush(context, &trees.map(|(at, _)| at.dataset).collect::<Vec<_>>()).await?;
    for kind in [DatasetKind::Volume, DatasetKind::Bucket, DatasetKind::Tree, DatasetKind::Accounts] {
        let of_kind = Vec::from_iter(asked.iter().filter(|(_, view)| view.row.kind() == kind));
        let groups = by_group(&of_kind, |(_, view)| view).into_iter();
        let groups = groups.map(|group| group.into_iter().map(|(at, _)| *at).collect());
        // Demote trees one at a time, because a command can recall the leases of only one tree.
        let batches = packed(groups, if kind == DatasetKind::Tree { 1 } else { DATASETS_MAX });
        meta.change_each(batches.into_iter().map(|datasets| SiteChange::Demote(Demote { datasets, detaches }))).await?;
    }
    context.wake_workers().await;
    Ok(())
}

/// A switchover loses nothing, so it does not pass over a mount that may hold confirmed changes.
async fn require_mounts_answer(context: &SiteContext, tree: &DatasetView) -> Result<()> {
    let missed = context.flush_mounts(tree.row.bucket()).await?;
    if missed.is_empty() {
        return Ok(());
    }
    Err(SiteError::Conflict(format!(
        "{} may have uncommitted changes in {1}, and does not answer. Wait for it, or run bixi fs evict {1} MOUNT at the primary",
        missed.join(", "),
        tree.name
    )))
}

async fn flush(context: &SiteContext, trees: &[u64]) -> Result<()> {
    let meta = &context.meta;
    let clock = context.clock();
    meta.change_each(trees.iter().map(|tree| SiteChange::Flush(Named { dataset: *tree }))).await?;
    let deadline = clock.now() + FLUSH_PATIENCE;
    let wait = async |tree: &u64| {
        while clock.now() < deadline && meta.dataset(DatasetId(*tree)).await?.view.is_flushing {
            clock.sleep(FLUSH_POLL).await;
        }
        Ok(())
    };
    stream::iter(trees).map(wait).buffer_unordered(AT_ONCE).try_collect().await
}

/// Joins groups into batches of at most `len_max`, and splits none.
fn packed<T>(groups: impl Iterator<Item = Vec<T>>, len_max: usize) -> Vec<Vec<T>> {
    let mut batches: Vec<Vec<T>> = Vec::new();
    for group in groups {
        match batches.last_mut().filter(|last| last.len() + group.len() <= len_max) {
            Some(last) => last.extend(group),
            None => batches.push(group),
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_group_that_does_not_fit_begins_the_next_batch() {
        let groups = [vec![1], vec![2], vec![3, 4], vec![5]];
        assert_eq!(super::packed(groups.into_iter(), 3), [vec![1, 2], vec![3, 4, 5]]);
    }
}
