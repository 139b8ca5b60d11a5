//! What the leader knows about all chunks, without reading them on the reactor.
//!
//! ```text
//! full      all chunks, on a tenth of a core      totals, and jobs for the backlog
//! damage    the chunks at risk, when asked        degraded and lost chunks, repairs and drains
//! holders   the chunks of volumes, when asked     what is live, in snapshots or in the trash
//! refresh   one walk at a time, and its last result
//! walk      a set of chunks, page by page, on another thread
//! ```
//!
//! While all chunks fit into one page, every answer is counted anew and is exact. Beyond that, answers come at once from the last
//! results, and say how old they are. Damage is reported only while it is certain; otherwise its chunks count as unknown.

pub(crate) mod backlog;
mod damage;
pub(crate) mod damaged_chunks;
mod exposure;
mod full;
mod holders;
pub(crate) mod refresh;
mod sizes;
mod summary;
pub(crate) mod walk;
pub(crate) mod work;

use std::rc::Rc;
use std::time::Duration;

use platform::clock::Instant;
use proto::query::StatusView;

use self::backlog::Backlog;
use self::damage::{DamageCount, Extent, Validity};
use self::full::FullScan;
use self::holders::HolderCount;
use self::work::WorkSummary;
use super::allocator::Allocator;
use super::context::Context;
use super::error::MetaServerError;
use super::space::freeing::FreeingWork;

pub(crate) struct ChunkScan {
    context: Rc<Context>,
    full: Rc<FullScan>,
    damage: Rc<DamageCount>,
    holders: Rc<HolderCount>,
}

/// The work that is pending.
pub(crate) struct FoundWork {
    pub summary: WorkSummary,
    /// Some of it may not have been found yet.
    pub is_counting: bool,
}

impl ChunkScan {
    pub(crate) fn new(context: &Rc<Context>, allocator: &Rc<Allocator>, backlog: &Rc<Backlog>) -> ChunkScan {
        let full = FullScan::new(context, allocator, backlog);
        let damage = DamageCount::new(context, allocator);
        ChunkScan { context: Rc::clone(context), full: Rc::new(full), damage: Rc::new(damage), holders: Rc::default() }
    }

    /// Keeps the scan running. It has no timer: executors ask for work all the time.
    pub(crate) async fn keep_going(&self) -> Result<(), MetaServerError> {
        self.full.keep_going().await
    }

    /// The fields of a status that count chunks. Counts that show no damage may be `quiet_life` old.
    pub(crate) async fn counts(&self, quiet_life: Duration) -> Result<StatusView, MetaServerError> {
        self.keep_going().await?;
        let holders = self.holders.get(&self.context, quiet_life).await;
        let extent = if self.full.is_large() { Extent::AtRisk } else { Extent::AllChunks };
        let damage = self.damage.get(extent, quiet_life).await?;
        let pass = self.full.last();
        let mut chunks = pass.as_ref().map(|pass| pass.chunks.clone()).unwrap_or_default();
        let mut counted = pass.map(|pass| pass.walked.began);
        if let Some((count, walked)) = damage {
            if count.extent == Extent::AllChunks {
                (chunks, counted) = (count.chunks.clone(), Some(walked.began));
            } else {
                chunks.correct(&count.chunks, &count.covered);
            }
        }
        let validity = self.damage.validity()?;
        if validity == Validity::Void {
            chunks.withdraw_damage();
        }
        let status = chunks.status();
        let is_counting = counted.is_none() || validity != Validity::Current || status.unknown > Some(0);
        let now = self.context.platform.clock().now();
        let counted_age_ms = counted.map_or(0, |at| now.saturating_since(at).as_millis() as u64);
        let space = holders.filter(|_| counted.is_some()).map(|holders| Box::new(chunks.sizes.view(&holders)));
        let doubtful_volumes = holders.map_or(0, |holders| holders.doubtful_volumes);
        Ok(StatusView { counted_age_ms, is_counting, space, doubtful_volumes, ..status })
    }

    /// The work that frees space, and when the pass began that has found it.
    pub(crate) async fn freeing(&self) -> Result<Option<(Instant, FreeingWork)>, MetaServerError> {
        self.full.refresh().await?;
        Ok(self.full.last().map(|pass| (pass.walked.began, pass.freeing)))
    }

    pub(crate) async fn work(&self) -> Result<FoundWork, MetaServerError> {
        self.full.refresh().await?;
        if let Some(pass) = self.full.last().filter(|_| !self.full.is_large()) {
            return Ok(FoundWork { summary: pass.work.clone(), is_counting: false });
        }
        let damage = self.damage.get(Extent::AtRisk, Duration::ZERO).await?;
        let pass = self.full.last();
        let is_counting = pass.is_none() || self.damage.validity()? != Validity::Current;
        let mut summary = damage.map(|(count, _)| count.work.clone()).unwrap_or_default();
        if let Some(pass) = pass {
            summary.add_older(&pass.work);
        }
        Ok(FoundWork { summary, is_counting })
    }
}
