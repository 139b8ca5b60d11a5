//! Lists the chunks that may have lost bytes, for the survey that reads them.

use std::collections::{BTreeMap, BTreeSet};

use proto::meta::ChunkEntry;
use proto::rows::ChunkRow;

use super::walk::{ChunkSet, Priority, Visitor, Walk};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

const PAGE: usize = 256;

/// The first ones above `after`, in order.
pub(crate) async fn page(context: &Context, after: u64) -> Result<Vec<ChunkEntry>, MetaServerError> {
    let page = Page { after, working: context.disk_states()?.working, rows: BTreeMap::new() };
    let page = Walk::new(context, ChunkSet::at_risk([]), page).finish(context, Priority::Urgent).await?;
    Ok(page.rows.into_iter().map(|(chunk, row)| ChunkEntry { chunk, row }).collect())
}

struct Page {
    after: u64,
    working: BTreeSet<u64>,
    rows: BTreeMap<u64, ChunkRow>,
}

impl Visitor for Page {
    fn visit(&mut self, chunk: u64, row: &ChunkRow) {
        let is_damaged = row.has_harmful_loss() || row.needs_damaged_shards(|disk| self.working.contains(&disk));
        if chunk > self.after && is_damaged {
            self.rows.insert(chunk, row.clone());
            if self.rows.len() > PAGE {
                self.rows.pop_last();
            }
        }
    }
}
