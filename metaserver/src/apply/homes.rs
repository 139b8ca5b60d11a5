//! Checks that a command has used only rows that its home has (docs/decisions/homes.md). The simulator checks every command that
//! it applies.

use std::collections::BTreeSet;

use proto::home::{Home, RowHome};
use proto::operations::{Body, Command};
use proto::remote::change::RemoteChange;
use types::ids::Partition;

use super::partitions;
use super::txn::{Access, Txn};

/// A known way in which commands leave their home. Each has to end before there can be several groups, so add none.
struct Crossing {
    /// The beginnings of the commands' names.
    commands: &'static [&'static str],
    /// Empty for all tables.
    tables: &'static [&'static str],
    may_write: bool,
}

const ANY: &[&str] = &[""];

const CROSSINGS: &[Crossing] = &[
    // Names of buckets and ids of datasets are unique in the cluster, and a restore reserves a name and a part of a quota.
    Crossing { commands: ANY, tables: &["BUCKET", "CLONE", "DATASET", "RESTORE"], may_write: false },
    // A copy looks at its source before it refuses one of another partition.
    Crossing { commands: &["CopyObject"], tables: &[], may_write: false },
    // Below feature level 37 the keys that a bucket has used are found by a scan of all uses.
    Crossing { commands: &["CloneBucket"], tables: &["KMS"], may_write: false },
    // Partition 0 numbers all moves, and all names in remotes.
    Crossing { commands: &["StartMove", "ChangeRemote.Tier.BeginMove"], tables: &["COUNTER"], may_write: true },
    // A remote's row counts the buckets that replicate to it.
    Crossing { commands: &["ConfigureBucket", "ChangeRemote.Replicate.Delete"], tables: &["REMOTE"], may_write: true },
    // The row of an NFS client says whether it has locks and opens.
    Crossing {
        commands: &["ChangeTree", "ExpireNfsLocks", "ForgetNfsOpens", "RecordNfsOpens", "SettleNfsClient"],
        tables: &["NFS"],
        may_write: true,
    },
];

impl Crossing {
    fn covers(&self, command: &str, access: &Access) -> bool {
        self.commands.iter().any(|name| command.starts_with(name))
            && (self.tables.is_empty() || self.tables.contains(&access.table))
            && (self.may_write || !access.is_write)
    }
}

/// Judges the command that `txn` has applied last. It does nothing unless that is [`Txn::checking_homes`].
///
/// # Panics
/// If the command has left its home.
pub fn check(txn: &Txn<'_>, command: &Command) {
    if let Some(offence) = offence(txn, command) {
        panic!("{offence}");
    }
}

pub(super) fn offence(txn: &Txn<'_>, command: &Command) -> Option<String> {
    let mut accesses = txn.take_accesses();
    let body = command.body.as_ref().filter(|_| !accesses.is_empty())?;
    let home = body.rule().home;
    let name = full_name(body);
    accesses.retain(|access| !CROSSINGS.iter().any(|crossing| crossing.covers(&name, access)));
    // Any command notes in the cluster's row that a counter was wrong.
    accesses.retain(|access| access.table != "CLUSTER" || txn.counters.saturated().is_none());
    let has_volumes = |partition| partitions::has_volumes(txn, partition).unwrap_or(true);
    let Access { table, home: of_row, is_write } = stray(home, &accesses, &has_volumes)?;
    let verb = if is_write { "changes" } else { "reads" };
    Some(format!("{name} leaves its home, {home:?}: it {verb} a row of {table}, whose home is {of_row:?}"))
}

/// The first access that `home` does not allow.
fn stray(home: Home, accesses: &BTreeSet<Access>, has_volumes: &dyn Fn(Partition) -> bool) -> Option<Access> {
    let written = accesses.iter().filter(|access| access.is_write);
    let own = written.chain(accesses).find_map(partition_of);
    let home = match home {
        Home::Dataset if own.is_none_or(has_volumes) => Home::Root,
        Home::Dataset => Home::Partition,
        other => other,
    };
    let is_root = matches!(home, Home::Root | Home::Everywhere);
    let is_allowed = |access: &&Access| match access.home {
        RowHome::EachReplica => false,
        RowHome::EachGroup => true,
        RowHome::RootWithCopies => is_root || !access.is_write,
        RowHome::RootAlone => is_root,
        RowHome::Partition(partition) => match home {
            Home::Partition | Home::Dataset => partition.is_none() || partition == own,
            Home::Root => partition.is_none_or(has_volumes),
            Home::Group | Home::Everywhere => true,
        },
    };
    accesses.iter().find(|access| !is_allowed(access)).copied()
}

fn partition_of(access: &Access) -> Option<Partition> {
    if let RowHome::Partition(partition) = access.home { partition } else { None }
}

/// The name of a command, after those of the commands that carry it.
fn full_name(body: &Body) -> String {
    let inner = match body {
        Body::ChangeSite(body) => [body.change.as_ref().map(|change| change.name()), None],
        Body::ChangeRemote(body) => {
            let innermost = match &body.change {
                Some(RemoteChange::Replicate(stream)) => stream.change.as_ref().map(|change| change.name()),
                Some(RemoteChange::Tier(tier)) => tier.change.as_ref().map(|change| change.name()),
                _ => None,
            };
            [body.change.as_ref().map(|change| change.name()), innermost]
        }
        _ => [None, None],
    };
    Vec::from_iter([body.name()].into_iter().chain(inner.into_iter().flatten())).join(".")
}
