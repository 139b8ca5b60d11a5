//! One row for each question that the workers and operators of remotes ask the leader, and the type of its answer.

use prost::bytes::Bytes;

use super::archive::{ArchivedRow, Manifest};
use super::query::{AskHistory, AskPieces, BackupDiff, BackupSource, FilePage, PieceRange, RemoteView, VersionChange};
use super::replication::{AskStatus, RetryRow, StreamView, VersionPair};
use super::rows::{ChainId, ChainRow, JobRow, PackMark, RemoteRow, RestoreRow};
use super::tiering::{ArchiveState, FreedName, TierEntry, TierView};
use crate::question::{answers, questions};
use crate::site::change::Nothing;
use crate::version::VersionRef;

questions! {
    pub struct AskRemote {
        #[prost(fixed64, tag = "50")]
        pub remote: u64,
        /// The cursor that the page before has returned; empty at first.
        #[prost(bytes = "bytes", tag = "51")]
        pub cursor: Bytes,
    }

    pub enum RemoteQuestion -> RemoteView {
        /// All remotes.
        Remotes(Nothing) = 1 -> RemoteList;
        /// The remote's jobs, and the restore that is under way.
        Jobs(Nothing) = 2 -> JobList;
        /// The state of the backups of each dataset.
        AllChains(Nothing) = 3 -> ChainPage;
        /// The state of the backups of one dataset, if it has any.
        Chain(ChainId) = 4 -> FoundChain;
        /// The packs that are damaged or being deleted.
        Marks(Nothing) = 5 -> MarkPage;
        /// The buckets and volumes that can be backed up.
        Sources(Nothing) = 6 -> SourcePage;
        /// The manifest of the backup that is under way, without keys.
        PendingManifest(ChainId) = 7 -> FoundManifest;
        /// The versions that differ between two snapshots of a flat bucket.
        Versions(BackupDiff) = 8 -> VersionPage;
        /// The files that differ between two snapshots of a tree.
        Files(BackupDiff) = 9 -> FileChangePage;
        /// The ranges of a file that have bytes.
        Pieces(AskPieces) = 10 -> PiecePage;
        /// The rows of all accounts.
        AccountRows(Nothing) = 11 -> AccountRowPage;
        /// The streams of a bucket. With 0 it asks for all, and each has at most one, empty rule to keep the answer small.
        Streams[uint64 u64] = 12 -> StreamList;
        /// The versions of a bucket that must be sent again.
        Retries[uint64 u64] = 13 -> RetryPage;
        /// The versions of a key, from the newest.
        History(AskHistory) = 14 -> KeyHistory;
        /// The replication status of a version, for all remotes together.
        Status(AskStatus) = 15 -> VersionStatus;
        /// The state of the remote's cold data. This and the later questions need feature level 23.
        Tier(Nothing) = 16 -> FoundTier;
        /// The blobs that wait to be moved to the remote.
        Moves(Nothing) = 17 -> TierEntryPage;
        /// The blobs that wait to come back for good.
        Fetches(Nothing) = 18 -> TierEntryPage;
        /// Names in the remote that may be deleted now.
        Freed(Nothing) = 19 -> FreedList;
        /// Whether an archived version has a local copy.
        Archive(VersionRef) = 20 -> FoundArchive;
        /// The blobs that RestoreObject waits for.
        Restores(Nothing) = 21 -> TierEntryPage;
        /// The blobs that lie in the remote, by their names there. It needs feature level 26.
        Stored(Nothing) = 22 -> TierEntryPage;
    }
}

answers! {
    RemoteView;
    RemoteList { remotes: Vec<RemoteRow>, leased: Vec<u64>, clock_ms: u64 };
    JobList { jobs: Vec<JobRow>, restore: Option<RestoreRow>, clock_ms: u64 };
    ChainPage { chains: Vec<ChainRow> } continues at next;
    FoundChain { chains: Vec<ChainRow> };
    MarkPage { marks: Vec<PackMark> } continues at next;
    SourcePage { sources: Vec<BackupSource> } continues at next;
    FoundManifest { manifest: Option<Manifest> };
    VersionPage { versions: Vec<VersionChange> } continues at next;
    FileChangePage { files: FilePage } continues at next;
    PiecePage { pieces: Vec<PieceRange> } continues at next;
    AccountRowPage { account_rows: Vec<ArchivedRow> } continues at next;
    StreamList { streams: Vec<StreamView>, clock_ms: u64 };
    RetryPage { retries: Vec<RetryRow>, clock_ms: u64 } continues at next;
    KeyHistory { history: Vec<VersionPair> };
    VersionStatus { status: i32 };
    FoundTier { tier: Option<TierView>, clock_ms: u64 };
    TierEntryPage { tier_entries: Vec<TierEntry> } continues at next;
    FreedList { freed: Vec<FreedName> };
    FoundArchive { archive: Option<ArchiveState> };
}
