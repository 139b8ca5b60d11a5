//! Fences the clients of a deleted export when the volume's owner does not confirm that they can no longer write.
//!
//! Every node looks for such exports. It attaches the volume as a client would, which succeeds if the owner is
//! unresponsive, and which seals the journal. The new owner then confirms that the export has ended. An owner that
//! answers the leader and still does not confirm loses the volume by force.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::volume::{AttachOptions, Ownership, VolumeError, named};
use futures_util::future::join_all;
use platform::clock::Instant;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::export::{ListedExport, Selection};
use proto::query::AskAll;

use crate::registries::Registries;
use crate::registry::Registry;

const PERIOD: Duration = Duration::from_secs(1);
/// How long an owner that is alive has to finish its writes, or to replay its journal.
const FORCE_AFTER: Duration = Duration::from_secs(30);

pub struct ExportFencing {
    registries: Registries,
    /// For each export that is being closed: the volume's ownership when this node first saw the export closing, and
    /// the time of that.
    waiting: RefCell<BTreeMap<u64, (Ownership, Instant)>>,
}

impl ExportFencing {
    pub fn new(registries: &Registries) -> ExportFencing {
        ExportFencing { registries: registries.clone(), waiting: RefCell::default() }
    }

    /// Takes the next step towards the end of a deleted export. Its owner gets one period to end it by itself.
    async fn fence(&self, export: &ListedExport) -> Result<(), VolumeError> {
        let meta = self.registries.meta();
        let row = named(meta, &export.name).await?;
        let now = meta.platform().clock().now();
        let owner = Ownership { volume: row.id(), epoch: row.epoch };
        let known = self.waiting.borrow().get(&export.row.id).copied();
        let Some((_, since)) = known.filter(|(known, _)| *known == owner) else {
            self.waiting.borrow_mut().insert(export.row.id, (owner, now));
            return Ok(());
        };
        if row.clean || row.is_held_back {
            // The volume has no owner whose confirmation is needed. Deleting the export again detects that and
            // completes the deletion.
            let deleted = self.registries.exports().delete(export.row.id).await;
            deleted.map_err(|error| VolumeError::Unavailable(error.to_string()))?;
        } else if row.closing_exports.contains(&export.row.id) {
            let force = now.saturating_since(since) >= FORCE_AFTER;
            let take = async move |registry: Registry, name: String| {
                if force {
                    tracing::warn!(
                        volume = name,
                        "a volume is taken from its owner, which has not ended a deleted export"
                    );
                    return registry.take_from(&name, owner).await;
                }
                // With `since`, only one of the nodes that try this gets the volume.
                let options =
                    AttachOptions { since: Some(owner), patience: Duration::ZERO, ..AttachOptions::default() };
                registry.attach(&name, options).await.map(drop)
            };
            self.registries.on(&export.name, take).await?;
        }
        Ok(())
    }
}

impl Worker for ExportFencing {
    fn name(&self) -> String {
        "export-fencing".into()
    }

    fn state(&self) -> String {
        format!("{} exports are closing", self.waiting.borrow().len())
    }

    async fn step(&mut self) -> StepResult {
        let closing = self.registries.exports().page(Some(Selection::Closing(AskAll {})), 0).await;
        let closing = closing.map_err(|error| {
            Problem::new("the deleted exports could not be listed", error, PERIOD).without_backoff()
        })?;
        let ids = BTreeSet::from_iter(closing.iter().map(|export| export.row.id));
        self.waiting.get_mut().retain(|id, _| ids.contains(id));
        for fenced in join_all(closing.iter().map(|export| self.fence(export))).await {
            fenced
                .map_err(|error| Problem::new("a deleted export is not fenced yet", error, PERIOD).without_backoff())?;
        }
        Ok(Next::After(PERIOD))
    }
}
