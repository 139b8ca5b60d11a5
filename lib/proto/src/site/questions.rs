//! One row for each question that a site's workers and operators ask the leader, and the type of its answer.

use super::change::{Named, Nothing};
use super::content::{Description, OpenKmsKey, RowPage};
use super::query::{
    AskBlobs, AskDatasets, AskDiverged, AskMaps, AskReports, AskRows, DatasetView, ImportKeys, Progress, SiteView,
    WorkerState,
};
use super::rows::{MirrorSnapshotRow, SiteRow};
use crate::bucket_snapshot::DiffPage;
use crate::meta::ChunkEntry;
use crate::question::{answers, questions};
use crate::tree::query::FileMap;
use crate::volume::{Encryption, VolumeKey};

questions! {
    pub struct AskSite {}

    pub enum SiteQuestion -> SiteView {
        /// This cluster's row as a site.
        Site(Nothing) = 1 -> FoundSite;
        /// Delivers a worker's report, or reads those of all workers.
        Reports(AskReports) = 2 -> WorkerReports;
        /// A page of the datasets, by id.
        Datasets(AskDatasets) = 3 -> DatasetPage;
        /// All about one dataset. The answer is empty if there is no such dataset.
        Dataset(Named) = 4 -> FoundDataset;
        /// A page of the rows that differ between two snapshots.
        Rows(AskRows) = 5 -> FoundRows;
        /// Where bytes of a snapshot lie.
        Maps(AskMaps) = 6 -> FoundMaps;
        /// Which of these bytes this site has already.
        Blobs(AskBlobs) = 7 -> PresentBlobs;
        /// A page of what a diverged state has and its base lacks.
        Diverged(AskDiverged) = 8 -> DivergedRows;
        /// All KMS keys, unwrapped.
        ExportKeys(Nothing) = 9 -> ExportedKeys;
        /// Adds the versions of KMS keys that this cluster lacks.
        AddKeys(ImportKeys) = 10 -> KeysAdded;
        /// Wraps a volume's key with this cluster's root encryption key.
        WrapVolumeKey(VolumeKey) = 11 -> WrappedKey;
        /// What this site protects apart from the mirror. This and the later questions need feature level 26.
        Protection(Nothing) = 12 -> FoundCoverage;
        /// What this site holds for the owner of a dataset. The answer is empty if no limit applies.
        History(Named) = 13 -> FoundHistoryUse;
        /// The names of the KMS keys that this cluster or its primary has deleted.
        DeletedKeys(Nothing) = 14 -> DeletedKeyNames;
    }
}

answers! {
    SiteView;
    FoundSite { site: Option<SiteRow> };
    WorkerReports {
        site: Option<SiteRow>,
        workers: Vec<WorkerState>,
        progress: Vec<Progress>,
        wake_count: u64,
        clock_ms: u64,
        term: u64,
    };
    DatasetPage { datasets: Vec<DatasetView>, has_more: bool, clock_ms: u64, term: u64 };
    FoundDataset {
        datasets: Vec<DatasetView>,
        snapshots: Vec<MirrorSnapshotRow>,
        description: Option<Description>,
        total_bytes: u64,
        keys_hash: u64,
        clock_ms: u64,
    };
    FoundRows { rows: Option<RowPage> };
    FoundMaps { maps: Vec<FileMap>, chunks: Vec<ChunkEntry>, partition: u32 };
    PresentBlobs { is_present: Vec<bool> };
    DivergedRows { diff: Option<DiffPage> };
    ExportedKeys { kms_keys: Vec<OpenKmsKey>, keys_hash: u64 };
    DeletedKeyNames { deleted_keys: Vec<String> };
    KeysAdded {};
    FoundCoverage { coverage: Option<super::rows::Coverage> };
    FoundHistoryUse { history_use: Option<super::query::HistoryUse> };
    WrappedKey { encryption: Option<Encryption> };
}
