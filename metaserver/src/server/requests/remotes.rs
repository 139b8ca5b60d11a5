//! The leader's answers to the workers and operators of remotes. They are read off the reactor.

use proto::bucket::UsageRow;
use proto::keys::{self, table};
use proto::question::Question;
use proto::remote::archive::Manifest;
use proto::remote::query::{BackupSource, RemoteHealth, RemoteView};
use proto::remote::questions::{
    self, AccountRowPage, AskRemote, ChainPage, FileChangePage, FoundArchive, FoundChain, FoundManifest, FoundTier,
    FreedList, JobList, KeyHistory, MarkPage, PiecePage, RemoteList, RemoteQuestion, RetryPage, SourcePage, StreamList,
    TierEntryPage, VersionPage, VersionStatus,
};
use proto::remote::rows::{ChainId, ChainRow, RemoteRow, RestoreRow};
use proto::remote::tiering::{ArchiveState, TierRow};
use proto::rows::{BucketKind, BucketRow, ClusterRow};
use proto::service::{class, code};
use proto::site::content::Description;
use proto::site::rows::{ACCOUNTS_NAME, DatasetKind};
use proto::tree::errno::Errno;
use proto::volume::{SnapshotRow, VolumeRow};
use tree::rows::{Result, TreeError};
use tree::{archive, mirror_pages};
use types::ids::{BucketId, RemoteId, Tick};

use super::sites::datasets::{describe_bucket, describe_volume};
use super::{replication, tiering};
use crate::apply::bucket_lookup;
use crate::apply::remotes::{chain, registry};
use crate::apply::sites::{accounts, datasets};
use crate::apply::standings::{self, FoundIn};
use crate::apply::trees::{self, inspect};
use crate::apply::txn::{Row, Txn};
use crate::server::backups::Backups;
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::FrozenState;

/// Rows or index entries that a page reads.
const PAGE_ROWS: usize = 1024;
const PAGE_PIECES: usize = 4096;

pub(super) async fn answer(
    context: &Context,
    backups: &Backups,
    ask: AskRemote,
) -> std::result::Result<RemoteView, MetaServerError> {
    let AskRemote { remote, cursor, question: Some(question) } = ask else {
        return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "query is unknown to this version"));
    };
    let clock_ms = context.leader_time().await?.clock_ms;
    let day_ms = context.times.lifecycle_day.as_millis() as u64;
    let asks_for_freed = matches!(question, RemoteQuestion::Freed(_));
    let read = move |state: &dyn FrozenState| Ok(read(state, RemoteId(remote), &question, &cursor, clock_ms, day_ms));
    let mut view = RemoteView::default();
    match context.replica.store().read_page(&context.platform, read).await? {
        Err(TreeError::Errno(Errno::NotFound | Errno::Stale)) => view.is_gone = true,
        found if asks_for_freed => {
            let FreedList { freed } = found?.into();
            if !freed.is_empty() {
                view = questions::Freed::view(FreedList { freed: backups.deletable(RemoteId(remote), freed).await? });
            }
        }
        found => view = found?,
    }
    view.clock_ms = clock_ms;
    Ok(view)
}

pub(super) async fn health(context: &Context) -> std::result::Result<Vec<RemoteHealth>, MetaServerError> {
    let remotes: Vec<RemoteRow> = Txn::new(context.replica.store()).table(table::REMOTE)?;
    let clock_ms = if remotes.is_empty() { 0 } else { context.leader_time().await?.clock_ms };
    let mut all = Vec::new();
    for remote in &remotes {
        let id = remote.id();
        let store = context.replica.store();
        let read = move |state: &dyn FrozenState| Ok(replication::views(state, id, BucketId(0)));
        let streams =
            if remote.stream_count == 0 { Vec::new() } else { store.read_page(&context.platform, read).await?? };
        let tier =
            Txn::new(store).get::<TierRow>(&keys::remotes::of_remote(table::TIER, id))?.filter(|_| remote.has_tier);
        all.push(RemoteHealth { tier, ..RemoteHealth::of(remote, &streams, clock_ms) });
    }
    Ok(all)
}

fn read(
    state: &dyn FrozenState,
    remote: RemoteId,
    question: &RemoteQuestion,
    cursor: &[u8],
    clock_ms: u64,
    day_ms: u64,
) -> Result<RemoteView> {
    let txn = &Txn::new(state);
    let of_remote = |table: u8| keys::remotes::of_remote(table, remote);
    let tier_entries = |table: u8| {
        page(txn, &of_remote(table), cursor)
            .map(|(tier_entries, next)| TierEntryPage { tier_entries, next: next.map(Into::into) })
    };
    Ok(match *question {
        RemoteQuestion::Remotes(_) => {
            let remotes: Vec<RemoteRow> = txn.table(table::REMOTE)?;
            let mut leased = Vec::new();
            for row in &remotes {
                leased.extend(registry::is_leased(txn, row)?.then_some(row.id));
            }
            questions::Remotes::view(RemoteList { remotes, leased, clock_ms })
        }
        RemoteQuestion::Jobs(_) => {
            let (jobs, _) = page(txn, &of_remote(table::REMOTE_JOB), &[])?;
            questions::Jobs::view(JobList { jobs, restore: txn.get(&of_remote(table::RESTORE))?, clock_ms })
        }
        RemoteQuestion::AllChains(_) => {
            let (chains, next) = page(txn, &of_remote(table::BACKUP_CHAIN), cursor)?;
            questions::AllChains::view(ChainPage { chains, next: next.map(Into::into) })
        }
        RemoteQuestion::Chain(id) => {
            questions::Chain::view(FoundChain { chains: Vec::from_iter(txn.get(&keys::remotes::chain(remote, id))?) })
        }
        RemoteQuestion::Marks(_) => {
            let (marks, next) = page(txn, &of_remote(table::PACK_MARK), cursor)?;
            questions::Marks::view(MarkPage { marks, next: next.map(Into::into) })
        }
        RemoteQuestion::Sources(_) => {
            let (sources, next) = sources(txn, cursor)?;
            questions::Sources::view(SourcePage { sources, next: next.map(Into::into) })
        }
        RemoteQuestion::PendingManifest(id) => {
            questions::PendingManifest::view(FoundManifest { manifest: Some(manifest(state, remote, id)?) })
        }
        RemoteQuestion::Versions(diff) => {
            let (versions, next) =
                in_bucket(state, diff.bucket(), |tree| archive::versions(tree, diff, cursor, PAGE_ROWS))?;
            questions::Versions::view(VersionPage { versions, next: next.map(Into::into) })
        }
        RemoteQuestion::Files(diff) => {
            let (files, next) = in_bucket(state, diff.bucket(), |tree| archive::files(tree, diff, cursor, PAGE_ROWS))?;
            questions::Files::view(FileChangePage { files, next: next.map(Into::into) })
        }
        RemoteQuestion::Pieces(ask) => {
            let (pieces, next) = in_bucket(state, ask.diff.bucket(), |tree| {
                archive::pieces(tree, ask.diff, ask.inode, cursor, PAGE_PIECES)
            })?;
            questions::Pieces::view(PiecePage { pieces, next: next.map(Into::into) })
        }
        RemoteQuestion::AccountRows(_) => {
            let (account_rows, next) = accounts::page_of_rows(txn, cursor, PAGE_ROWS)?;
            questions::AccountRows::view(AccountRowPage { account_rows, next: next.map(Into::into) })
        }
        RemoteQuestion::Streams(bucket) => questions::Streams::view(StreamList {
            streams: replication::views(state, remote, BucketId(bucket))?,
            clock_ms,
        }),
        RemoteQuestion::Retries(bucket) => {
            let (retries, next) = page(txn, &keys::remotes::retries(BucketId(bucket), remote), cursor)?;
            questions::Retries::view(RetryPage { retries, clock_ms, next: next.map(Into::into) })
        }
        RemoteQuestion::History(ref ask) => questions::History::view(KeyHistory {
            history: in_bucket(state, ask.diff.bucket(), |tree| archive::history(tree, ask))?,
        }),
        RemoteQuestion::Status(ref ask) => questions::Status::view(VersionStatus {
            status: crate::apply::remotes::version_status::of(state, ask)?.into(),
        }),
        RemoteQuestion::Tier(_) => {
            questions::Tier::view(FoundTier { tier: tiering::view(txn, remote, clock_ms)?, clock_ms })
        }
        RemoteQuestion::Stored(_) => questions::Stored::view(tier_entries(table::TIER_NAME)?),
        RemoteQuestion::Moves(_) => questions::Moves::view(tier_entries(table::TIER_MOVE)?),
        RemoteQuestion::Fetches(_) => questions::Fetches::view(tier_entries(table::TIER_FETCH)?),
        RemoteQuestion::Restores(_) => questions::Restores::view(tier_entries(table::TIER_RESTORE)?),
        RemoteQuestion::Freed(_) => {
            questions::Freed::view(FreedList { freed: page(txn, &of_remote(table::TIER_FREED), cursor)?.0 })
        }
        RemoteQuestion::Archive(ref target) => {
            let archive = tiering::archive_state(txn, target, clock_ms)?.map(|state| ArchiveState { day_ms, ..state });
            questions::Archive::view(FoundArchive { archive })
        }
    })
}

/// Runs `read` on a bucket's rows. Fails for a bucket in the trash, whose purge may have begun.
fn in_bucket<T>(
    state: &dyn FrozenState,
    bucket: BucketId,
    read: impl FnOnce(&mut tree::store::Tree<'_>) -> Result<T>,
) -> Result<T> {
    bucket_lookup::by_number(&Txn::new(state), bucket)?.ok_or(Errno::NotFound)?;
    inspect(state, bucket, 0, read)
}

fn page<R: Row>(txn: &Txn<'_>, prefix: &[u8], cursor: &[u8]) -> Result<(Vec<R>, Option<Vec<u8>>)> {
    let found = txn.scan_prefix_from(prefix, cursor.max(prefix), PAGE_ROWS)?;
    let rows = found.iter().map(|(_, value)| Ok(R::from_bytes(value)?)).collect::<Result<_>>()?;
    Ok((rows, found.get(PAGE_ROWS - 1).map(|(key, _)| keys::after(key))))
}

/// The buckets, and then the volumes. Those are left out whose standing says so.
fn sources(txn: &Txn<'_>, cursor: &[u8]) -> Result<(Vec<BackupSource>, Option<Vec<u8>>)> {
    let source = |kind: DatasetKind, local: u64, name: String, group: String, bytes: u64| -> Result<BackupSource> {
        let id = ChainId { kind: kind.into(), local };
        Ok(BackupSource { id, name, group, bytes, is_standby: chain::as_standby(txn, id)?.is_some() })
    };
    if cursor.first() == Some(&table::VOLUME) {
        let (volumes, next) = page::<VolumeRow>(txn, &[table::VOLUME], cursor)?;
        let restores: Vec<RestoreRow> = txn.table(table::RESTORE)?;
        let is_being_restored = |volume: &VolumeRow| {
            restores.iter().any(|restore| restore.id.kind() == DatasetKind::Volume && restore.id.local == volume.id)
        };
        let mut sources = Vec::new();
        for row in volumes {
            let found_in = if is_being_restored(&row) { FoundIn::Filling } else { FoundIn::Named };
            if standings::of_volume(txn, &row, found_in)?.is_backed_up() {
                sources.push(source(DatasetKind::Volume, row.id, row.name, row.group, row.used)?);
            }
        }
        return Ok((sources, next));
    }
    let (buckets, next) = page::<BucketRow>(txn, &[table::BUCKET], cursor)?;
    let of_bucket = |row: BucketRow| {
        let (kind, bytes) = match row.kind() {
            BucketKind::Tree => (DatasetKind::Tree, trees::share(txn, row.id())?.files),
            BucketKind::Flat => {
                (DatasetKind::Bucket, txn.get::<UsageRow>(&keys::usage(row.id()))?.unwrap_or_default().usage.bytes)
            }
        };
        source(kind, row.id, row.name, String::new(), bytes)
    };
    let mut sources = Vec::new();
    for row in buckets {
        if standings::of_bucket(txn, &row, FoundIn::Named)?.is_backed_up() {
            sources.push(of_bucket(row)?);
        }
    }
    Ok((sources, next.or(Some(vec![table::VOLUME]))))
}

fn manifest(state: &dyn FrozenState, remote: RemoteId, id: ChainId) -> Result<Manifest> {
    let txn = &Txn::new(state);
    let pending = txn
        .get::<ChainRow>(&keys::remotes::chain(remote, id))?
        .and_then(|chain| chain.pending)
        .ok_or(Errno::NotFound)?;
    let feature_level = txn.get::<ClusterRow>(&keys::cluster())?.unwrap_or_default().feature_level;
    let mut manifest = Manifest { feature_level, taken: pending.taken, ..Manifest::default() };
    let mut description = match id.kind() {
        DatasetKind::Accounts => Description { name: ACCOUNTS_NAME.into(), ..Description::default() },
        DatasetKind::Volume => {
            let volume =
                datasets::find_volume(txn, id.volume())?.filter(|found| !found.is_in_trash).ok_or(Errno::NotFound)?;
            let size =
                txn.get::<SnapshotRow>(&keys::snapshot(id.volume(), pending.snapshot))?.ok_or(Errno::NotFound)?.size;
            let (mut description, _) = describe_volume(txn, volume.row)?;
            description.volume.iter_mut().for_each(|volume| (volume.size, volume.clone_base) = (size, None));
            description
        }
        DatasetKind::Bucket | DatasetKind::Tree => {
            let bucket = bucket_lookup::by_number(txn, id.bucket())?.ok_or(Errno::NotFound)?;
            let copied = inspect(state, id.bucket(), 0, |tree| {
                tree::mirror::copied_settings(tree, Tick::of_snapshot(pending.snapshot))
            })?;
            manifest.settings = copied.settings;
            manifest.settings.retain(|entry| mirror_pages::travels(&[tree::keys::SETTING, entry.kind as u8]));
            (manifest.versioning, manifest.epoch) = (copied.versioning.into(), bucket.epoch);
            describe_bucket(state, bucket)?.0
        }
    };
    (description.kind, description.user_snapshots) = (id.kind, Vec::new());
    Ok(Manifest { description, ..manifest })
}
