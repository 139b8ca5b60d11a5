//! An export that was made for one machine admits one host at a time.
//!
//! Every user of that machine can read the export's name, its secret and the host's NQN, and has the same address. So none of these
//! tells the host from an intruder, and the rule is that the first connection stays the only one.

use std::time::Duration;

use client::volume::VolumeError;
use proto::ask;
use proto::export::{AskExports, ExportRow, ListedExport, Selection};

use crate::registry::Registry;

/// The leader hears within this time that a client has left.
const PATIENCE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

/// Fails if another node has a client of the export, unless it is a path of the NVMe host of this name.
pub(crate) async fn require_no_other_host(
    registry: &Registry,
    export: &ExportRow,
    host: Option<&str>,
) -> Result<(), VolumeError> {
    if export.holder.is_empty() {
        return Ok(());
    }
    let meta = registry.meta();
    let clock = meta.platform().clock();
    let deadline = clock.now() + PATIENCE;
    let has_other_host = |listed: &ListedExport| {
        let mut elsewhere = listed.connections.iter().filter(|connection| connection.node != registry.owner());
        elsewhere.any(|connection| connection.path.as_ref().is_none_or(|path| Some(path.host.as_str()) != host))
    };
    while clock.now() < deadline {
        let listed = meta.query(ask::Exports(AskExports { after: 0, selection: Some(Selection::Id(export.id)) })).await;
        let listed = listed.map_err(|error| VolumeError::Unavailable(error.to_string()))?;
        if !listed.iter().any(has_other_host) && require_unused_here(registry, export).is_ok() {
            return Ok(());
        }
        clock.sleep(POLL).await;
    }
    Err(in_use())
}

/// Call it on the volume's reactor, and add the new connection before the next `await`.
pub(crate) fn require_unused_here(registry: &Registry, export: &ExportRow) -> Result<(), VolumeError> {
    if !export.holder.is_empty() && registry.connections().has_any(export.id) { Err(in_use()) } else { Ok(()) }
}

fn in_use() -> VolumeError {
    VolumeError::Busy("the export is for one host, and that is connected".into())
}
