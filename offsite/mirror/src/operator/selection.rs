//! Finds the datasets that an operator names, and their snapshots at a time.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::query::DatasetView;
use proto::site::rows::{ACCOUNTS, DatasetKind, MirrorSnapshotRow};
use types::ids::DatasetId;

use super::instants::{self, Candidates};
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::metadata::{AT_ONCE, Dataset};

/// What an operator can call a dataset.
pub(super) struct DatasetName<'a> {
    pub kind: DatasetKind,
    pub name: &'a str,
    /// Empty unless it is a volume in a group.
    pub group: &'a str,
}

impl DatasetName<'_> {
    /// What a command that names the dataset acts on: its group, or else its path.
    fn unit(&self) -> String {
        if self.group.is_empty() { self.kind.path_of(self.name) } else { self.group.to_owned() }
    }
}

/// Keeps the datasets that an operator has named. No name means all, and a member stands for its whole group.
///
/// # Errors
/// Fails if a name fits no dataset, or if it fits several that are not one group.
pub(super) fn keep_named<T>(all: &mut Vec<T>, names: &[String], name_of: fn(&T) -> DatasetName<'_>) -> Result<()> {
    let mut units = BTreeSet::new();
    for typed in names {
        let fits =
            |one: &DatasetName<'_>| one.kind.is_called(one.name, typed) || !typed.is_empty() && one.group == typed;
        let paths: BTreeMap<String, String> =
            all.iter().map(name_of).filter(fits).map(|one| (one.unit(), one.kind.path_of(one.name))).collect();
        if paths.is_empty() {
            return Err(SiteError::NotFound(format!("there is no dataset {typed:.200}; bixi site status lists them")));
        }
        if paths.len() > 1 {
            let paths = Vec::from_iter(paths.into_values()).join(" or ");
            return Err(SiteError::Invalid(format!("several datasets are called {typed}; say {paths}")));
        }
        units.extend(paths.into_keys());
    }
    all.retain(|one| names.is_empty() || units.contains(&name_of(one).unit()));
    Ok(())
}

/// This site's datasets of these names, with the retired ones but no other that is deleted.
pub(super) async fn own(context: &SiteContext, names: &[String]) -> Result<Vec<DatasetView>> {
    let mut all = context.meta.datasets().await?;
    if all.is_empty() {
        return Err(SiteError::unpaired());
    }
    all.retain(|view| !view.is_deleted || view.row.retired.is_some());
    keep_named(&mut all, names, |view| DatasetName { kind: view.row.kind(), name: &view.name, group: &view.group })?;
    all.sort_by(|one, other| (&one.group, &one.name).cmp(&(&other.group, &other.name)));
    Ok(all)
}

/// Selects and loads datasets. It begins again if one has changed its group or completed its first copy between the two, since the
/// list may then lack other members.
pub(super) async fn load_whole_groups(
    context: &SiteContext,
    names: &[String],
    is_meant: impl Fn(&DatasetView) -> bool,
) -> Result<Vec<Dataset>> {
    let membership = |view: &DatasetView| (!view.group.is_empty()).then(|| (view.group.clone(), view.row.newest != 0));
    loop {
        let mut views = own(context, names).await?;
        views.retain(&is_meant);
        let listed: BTreeMap<DatasetId, _> = views.iter().map(|view| (view.row.id(), membership(view))).collect();
        let datasets = load(context, &views).await?;
        if datasets.iter().all(|Dataset { view, .. }| listed.get(&view.row.id()) == Some(&membership(view))) {
            return Ok(datasets);
        }
    }
}

/// Loads those of the listed datasets that still exist.
pub(super) async fn load(context: &SiteContext, views: &[DatasetView]) -> Result<Vec<Dataset>> {
    let found: Vec<Option<Dataset>> =
        stream::iter(views).map(|view| context.meta.find(view.row.id())).buffered(AT_ONCE).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// For each dataset that has one, the newest snapshot of the history with nothing written after a time. The volumes that were a
/// group then get those of one instant.
pub(super) fn snapshots_at(datasets: &[Dataset], at_ms: u64) -> BTreeMap<DatasetId, &MirrorSnapshotRow> {
    let candidates = datasets.iter().filter(|dataset| is_covered(dataset, at_ms)).map(|dataset| {
        let view = &dataset.view;
        let former = dataset.view.row.properties_at(at_ms);
        let mut snapshots = Vec::from_iter(history(dataset).filter(|snapshot| snapshot.taken_ms <= at_ms));
        snapshots.sort_by_key(|snapshot| snapshot.taken_ms);
        from_history(dataset, former.map_or(&view.group, |former| &former.group), snapshots)
    });
    instants::newest(&Vec::from_iter(candidates))
}

/// Like `snapshots_at`, for the present time. The members of a group are read one after the other, so some may have
/// received a later snapshot meanwhile.
pub(super) fn newest_snapshots(datasets: &[Dataset]) -> BTreeMap<DatasetId, &MirrorSnapshotRow> {
    let candidates = datasets.iter().map(|dataset| {
        let DatasetView { row, group, .. } = &dataset.view;
        let snapshots = history(dataset).filter(|snapshot| snapshot.local <= row.newest).collect();
        from_history(dataset, group, snapshots)
    });
    instants::newest(&Vec::from_iter(candidates))
}

fn from_history<'a>(dataset: &Dataset, group: &'a str, snapshots: Vec<&'a MirrorSnapshotRow>) -> Candidates<'a> {
    let replaced_clock_ms = snapshots.last().and_then(|last| last.history?.replaced_clock_ms);
    let unchanged_until_clock_ms = replaced_clock_ms.unwrap_or(dataset.clock_ms);
    Candidates { dataset: dataset.view.row.id(), group, snapshots, unchanged_until_clock_ms }
}

/// Whether the history reaches a time, at which the dataset was not deleted, and this site was not its primary.
fn is_covered(dataset: &Dataset, at_ms: u64) -> bool {
    let existed = dataset.view.row.retired.is_none_or(|retired| at_ms < retired.unix_ms);
    last_before(dataset, at_ms)
        .is_some_and(|snapshot| existed && snapshot.promoted_ms.is_none_or(|promoted_ms| at_ms <= promoted_ms))
}

/// Refuses a time that is still to come, or at which the history lacks a dataset that existed then or was named.
pub(super) fn check_time(context: &SiteContext, datasets: &[Dataset], are_named: bool, at_ms: u64) -> Result<()> {
    let now_ms = context.clock().unix_ms();
    let name_of =
        |Dataset { view, .. }: &Dataset| (view.row.kind().is_bucket(), view.row.id() == ACCOUNTS, view.name.clone());
    let covered: BTreeSet<_> = datasets.iter().filter(|dataset| is_covered(dataset, at_ms)).map(name_of).collect();
    let lacks = |dataset: &&Dataset| !covered.contains(&name_of(dataset));
    let existed = |Dataset { view, description, .. }: &Dataset| {
        view.row.is_receiving() && view.row.newest != 0 && description.created_ms <= at_ms
    };
    let lacking: Vec<&Dataset> =
        datasets.iter().filter(lacks).filter(|dataset| are_named || existed(dataset)).collect();
    if at_ms <= now_ms && !covered.is_empty() && lacking.is_empty() {
        return Ok(());
    }
    let mut candidates = lacking.iter().copied().chain(datasets.iter().filter(|_| covered.is_empty()));
    if let Some(gap) = candidates.find_map(|dataset| gap_at(dataset, at_ms)) {
        return Err(gap);
    }
    let oldest = |dataset: &Dataset| history(dataset).map(|snapshot| snapshot.taken_ms).min();
    let oldest_ms = lacking.into_iter().filter_map(oldest).max().or_else(|| datasets.iter().filter_map(oldest).min());
    Err(SiteError::OutsideHistory { oldest_ms, now_ms })
}

/// The error for a time at which this site was the primary.
fn gap_at(dataset: &Dataset, at_ms: u64) -> Option<SiteError> {
    let from_ms = last_before(dataset, at_ms)?.promoted_ms.filter(|promoted_ms| *promoted_ms < at_ms)?;
    let until_ms = history(dataset).map(|snapshot| snapshot.taken_ms).filter(|taken_ms| *taken_ms > at_ms).min();
    Some(SiteError::GapInHistory { from_ms, until_ms })
}

fn last_before(dataset: &Dataset, at_ms: u64) -> Option<&MirrorSnapshotRow> {
    history(dataset).filter(|snapshot| snapshot.taken_ms <= at_ms).max_by_key(|snapshot| snapshot.taken_ms)
}

fn history(dataset: &Dataset) -> impl Iterator<Item = &MirrorSnapshotRow> {
    dataset.snapshots.iter().filter(|snapshot| snapshot.history.is_some())
}
