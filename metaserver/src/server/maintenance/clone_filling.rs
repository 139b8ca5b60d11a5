//! Fills clones of buckets, a page of each in turn. Progress is in the state, so the next leader continues from there.

use std::cell::Cell;
use std::rc::Rc;

use proto::bucket_snapshot::{CloneRow, FillClone};
use proto::keys::table;
use proto::operations::Body;

use super::periodic::{Periodic, RunsOn, yield_to_clients};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::metadata_shares::MetadataShares;

pub(super) struct CloneFilling {
    /// The metadata's disk is nearly full.
    is_full: Rc<Cell<bool>>,
    shares: Rc<MetadataShares>,
    page_count: u64,
}

impl CloneFilling {
    pub(super) fn new(is_full: &Rc<Cell<bool>>, shares: &Rc<MetadataShares>) -> CloneFilling {
        CloneFilling { is_full: Rc::clone(is_full), shares: Rc::clone(shares), page_count: 0 }
    }
}

impl Periodic for CloneFilling {
    const NAME: &str = "bucket-clone";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        if self.is_full.get() {
            "waits for room on the metadata's disk".into()
        } else {
            format!("{} pages copied", self.page_count)
        }
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        loop {
            let clones: Vec<CloneRow> = context.read_tables(|txn| txn.table(table::CLONE)).await?;
            let pages_before = self.page_count;
            let has_room = |clone: &CloneRow| !self.is_full.get() && !self.shares.is_beyond(&clone.bucket.owner);
            for CloneRow { bucket, .. } in clones.into_iter().filter(has_room) {
                let began = context.platform.clock().now();
                let outcome = context.propose_in(bucket.id(), Body::FillClone(FillClone { name: bucket.name })).await?;
                // It is refused if the clone was cancelled meanwhile.
                self.page_count += u64::from(outcome.refusal().is_none());
                yield_to_clients(context, began).await;
            }
            if self.page_count == pages_before {
                return Ok(());
            }
        }
    }
}
