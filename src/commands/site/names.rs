//! The names and paths by which an operator calls the datasets of a site.

use admin_api::sites::{self, Dataset};
use proto::site::rows::DatasetKind;

/// `None` for a dataset of the other site that has no copy here yet, and for a kind of a newer release.
pub fn kind_of(dataset: &Dataset) -> Option<DatasetKind> {
    Some(match dataset.kind? {
        sites::DatasetKind::Accounts => DatasetKind::Accounts,
        sites::DatasetKind::Bucket => DatasetKind::Bucket,
        sites::DatasetKind::Tree => DatasetKind::Tree,
        sites::DatasetKind::Volume => DatasetKind::Volume,
        sites::DatasetKind::Other => return None,
    })
}

/// Whether `typed` is the dataset's name or path.
pub fn is_called(dataset: &Dataset, typed: &str) -> bool {
    kind_of(dataset).map_or(dataset.name == typed, |kind| kind.is_called(&dataset.name, typed))
}

/// Whether `typed` names the dataset or its group.
pub fn is_named(dataset: &Dataset, typed: &str) -> bool {
    is_called(dataset, typed) || dataset.group.as_deref() == Some(typed)
}

/// The dataset's name, or its path if the name also fits another one.
pub fn unique_name(dataset: &Dataset, all: &[Dataset]) -> String {
    let is_shared = all.iter().any(|other| other.id != dataset.id && is_named(other, &dataset.name));
    kind_of(dataset).filter(|_| is_shared).map_or_else(|| dataset.name.clone(), |kind| kind.path_of(&dataset.name))
}
