//! The backups in a repository, from its snapshot files, and the choice of those that a restore takes.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use proto::site::rows::DatasetKind;
use restic::files::{FileKind, SnapshotFacts, SnapshotFile};
use restic::id::Id;
use restic::key::MasterKey;

use super::layout::KINDS;
use crate::error::{RemoteError, Result};
use crate::repository::files::{FILES_AT_ONCE, Files};

/// One dataset at one time.
#[derive(Clone)]
pub struct Backup {
    /// The id of the backup's restic snapshot file.
    pub id: Id,
    pub kind: DatasetKind,
    pub name: String,
    pub tree: Id,
    pub facts: SnapshotFacts,
    /// Not all volumes of its group have a backup of its instant.
    pub lacks_members: bool,
    /// restic has made this snapshot from another one, which it may have kept.
    pub is_rewritten: bool,
}

#[derive(Default)]
pub struct Catalog {
    /// The accounts first, then by kind and name, and of each dataset the oldest first.
    pub backups: Vec<Backup>,
    /// The snapshot files and trees of what other programs have written. They never expire here.
    pub foreign: Vec<(Id, Id)>,
    /// Why snapshot files could not be read.
    pub problems: Vec<String>,
}

impl Backup {
    /// The backup's path, as restic shows it.
    pub fn path(&self) -> String {
        self.kind.path_of(&self.name)
    }

    fn of(id: Id, file: &SnapshotFile) -> Option<Backup> {
        let path = file.paths.first()?.strip_prefix('/')?;
        let (directory, name) = path.split_once('/').unwrap_or((path, path));
        let kind = KINDS.into_iter().find(|kind| kind.directory() == directory)?;
        Some(Backup {
            id,
            kind,
            name: name.to_owned(),
            tree: file.tree,
            facts: file.facts(s3_client::dates::parse_rfc3339(&file.time))?,
            lacks_members: false,
            is_rewritten: file.original.is_some(),
        })
    }

    /// Whether this cluster has made the backup. Earlier releases did not record that, so theirs count as this cluster's if
    /// they are younger than its plan.
    pub(super) fn is_made_by(&self, cluster: u64, remote: &proto::remote::rows::RemoteRow) -> bool {
        match self.facts.cluster {
            0 => remote.plan.is_some() && self.facts.unix_ms >= remote.record.planned_clock_ms,
            maker => maker == cluster,
        }
    }
}

impl Catalog {
    pub(crate) async fn read(files: &Files, key: &MasterKey) -> Result<Catalog> {
        Catalog::default().updated(files, key).await
    }

    /// Follows the repository, and reads only the snapshot files that are new.
    pub(crate) async fn updated(self, files: &Files, key: &MasterKey) -> Result<Catalog> {
        let mut unknown = files.list(FileKind::Snapshot).await?;
        let mut catalog = Catalog { problems: Vec::new(), ..self };
        catalog.backups.retain(|backup| unknown.remove(&backup.id).is_some());
        catalog.foreign.retain(|(id, _)| unknown.remove(id).is_some());
        let ids = unknown.into_keys();
        let reads =
            stream::iter(ids).map(async |id| (id, files.open::<SnapshotFile>(key, FileKind::Snapshot, id).await));
        let mut reads = std::pin::pin!(reads.buffered(2 * FILES_AT_ONCE));
        while let Some((id, read)) = reads.next().await {
            match read.map(|file| file.map(|file| (Backup::of(id, &file), file.tree))) {
                Ok(Some((Some(backup), _))) => catalog.backups.push(backup),
                Ok(Some((None, tree))) => catalog.foreign.push((id, tree)),
                Ok(None) => {}
                Err(RemoteError::Damaged(why)) => {
                    catalog.problems.push(format!("{why}; delete it in the remote to give its backup up"))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(files.compute(move || catalog.ordered()).await)
    }

    pub(super) fn ordered(mut self) -> Catalog {
        let mut members: BTreeMap<u64, BTreeSet<String>> = BTreeMap::new();
        for backup in self.backups.iter().filter(|backup| backup.facts.member_count > 1) {
            members.entry(backup.facts.instant).or_default().insert(backup.name.clone());
        }
        for Backup { facts, lacks_members, .. } in &mut self.backups {
            *lacks_members = facts.member_count > 1 && members[&facts.instant].len() < facts.member_count as usize;
        }
        let order = |backup: &Backup| {
            let Backup { kind, name, facts, is_rewritten, .. } = backup;
            (kind.directory(), name.clone(), facts.order(), !facts.is_last_of_name, !is_rewritten)
        };
        self.backups.sort_by_cached_key(order);
        self
    }

    /// The backups of each dataset.
    pub fn by_dataset(&self) -> impl Iterator<Item = &[Backup]> {
        self.backups.chunk_by(|one, next| (one.kind, &one.name) == (next.kind, &next.name))
    }

    /// The backups with this kind and name, the oldest first.
    pub fn of_name(&self, kind: DatasetKind, name: &str) -> &[Backup] {
        let wanted = (kind.directory(), name);
        let start = self.backups.partition_point(|backup| (backup.kind.directory(), backup.name.as_str()) < wanted);
        let end = self.backups.partition_point(|backup| (backup.kind.directory(), backup.name.as_str()) <= wanted);
        &self.backups[start..end]
    }

    /// Of each dataset that existed at a time, the newest backup from before.
    pub fn all_at(&self, at_ms: u64) -> Vec<&Backup> {
        let existing = self
            .by_dataset()
            .map(|all| until(all, at_ms))
            .filter(|all| all.last().is_some_and(|last| !last.facts.is_last_of_name));
        existing.filter_map(newest_with_members).collect()
    }

    /// Like `all_at`, for the datasets or the group with this name or path, even if they were deleted before that time.
    pub fn named_at(&self, name: &str, at_ms: u64) -> Vec<&Backup> {
        let datasets = || self.by_dataset().map(|all| until(all, at_ms));
        let is_named = |backup: &&Backup| backup.kind.is_called(&backup.name, name);
        let named: Vec<&Backup> = datasets().filter_map(|all| all.last().filter(is_named)).collect();
        let is_member = |all: &&[Backup]| all.last().is_some_and(|last| !name.is_empty() && last.facts.group == name);
        if named.is_empty() { datasets().filter(is_member).filter_map(newest_with_members).collect() } else { named }
    }
}

/// Times need not rise, because a clock may have been wrong.
fn until(all: &[Backup], at_ms: u64) -> &[Backup] {
    &all[..all.iter().rposition(|backup| backup.facts.unix_ms <= at_ms).map_or(0, |last| last + 1)]
}

/// A run that broke off may have backed up only some volumes of a group.
fn newest_with_members(all: &[Backup]) -> Option<&Backup> {
    let mut of_this_dataset = all.iter().rev().take_while(|backup| !backup.facts.is_last_of_name);
    of_this_dataset.find(|backup| !backup.lacks_members).or(all.last())
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Backup, Catalog, DatasetKind, Id, SnapshotFacts};

    pub fn backup(name: &str, unix_ms: u64, change: impl FnOnce(&mut SnapshotFacts)) -> Backup {
        let mut facts = SnapshotFacts { unix_ms, ..SnapshotFacts::default() };
        change(&mut facts);
        Backup {
            id: Id::default(),
            kind: DatasetKind::Volume,
            name: name.into(),
            tree: Id::default(),
            facts,
            lacks_members: false,
            is_rewritten: false,
        }
    }

    pub fn member(name: &str, unix_ms: u64) -> Backup {
        backup(name, unix_ms, |facts| (facts.group, facts.instant, facts.member_count) = ("db".into(), unix_ms, 2))
    }

    fn described(backups: Vec<&Backup>) -> String {
        Vec::from_iter(backups.iter().map(|backup| format!("{}@{}", backup.name, backup.facts.unix_ms))).join(" ")
    }

    #[test]
    fn a_deleted_dataset_comes_back_only_by_its_name_or_from_before() {
        let backups = vec![
            backup("b", 20, |facts| facts.is_last_of_name = true),
            backup("b", 10, |_| ()),
            backup("a", 15, |_| ()),
        ];
        let catalog = Catalog { backups, ..Catalog::default() }.ordered();
        assert_eq!([5, 12, 19, 99].map(|at_ms| described(catalog.all_at(at_ms))), ["", "b@10", "a@15 b@10", "a@15"]);
        assert_eq!(
            ["b", "/volumes/b", "trees/b", ""].map(|name| described(catalog.named_at(name, 99))),
            ["b@20", "b@20", "", ""]
        );
    }

    #[test]
    fn the_last_backup_is_the_latest_whatever_the_clock_has_said() {
        let backups = vec![backup("a", 900, |_| ()), backup("a", 300, |facts| facts.order = 901)];
        let catalog = Catalog { backups, ..Catalog::default() }.ordered();
        assert_eq!([299, 300, 999].map(|at_ms| described(catalog.all_at(at_ms))), ["", "a@300", "a@300"]);
    }

    #[test]
    fn the_volumes_of_a_group_come_back_from_one_instant() {
        let catalog =
            Catalog { backups: vec![member("a", 10), member("b", 10), member("a", 20)], ..Catalog::default() }
                .ordered();
        assert_eq!(
            [catalog.all_at(99), catalog.named_at("db", 99), catalog.named_at("a", 99)].map(described),
            ["a@10 b@10", "a@10 b@10", "a@20"]
        );
    }
}
