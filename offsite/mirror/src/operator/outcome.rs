//! What an operator's command reports about each dataset.

use types::ids::DatasetId;

/// What has become of one dataset.
pub struct RoleOutcome {
    pub id: DatasetId,
    pub name: String,
    /// Why the dataset was left unchanged, if it was.
    pub obstacle: Option<String>,
    /// After a failover: it has everything that was written before this time.
    pub complete_before_ms: Option<u64>,
    /// In a drill: the name of its clone.
    pub clone_name: Option<String>,
}

impl RoleOutcome {
    pub(super) fn left_out(id: DatasetId, name: &str, why: &str) -> RoleOutcome {
        RoleOutcome {
            id,
            name: name.to_owned(),
            obstacle: Some(why.to_owned()),
            complete_before_ms: None,
            clone_name: None,
        }
    }
}
