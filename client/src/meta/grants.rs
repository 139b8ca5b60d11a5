//! Asks the leader for new chunks, and tells it which disks the writer would rather do without.

use proto::meta::ChunkEntry;
use proto::plans::{GrantRequest, StripeFallback};
use proto::rows::RedundancyRow;
use proto::service::{Request, class};
use types::ids::Partition;
use types::redundancy::ChunkPolicy;

use super::{MetaClient, MetaError, PATIENCE};

/// Disks that new chunks should not be placed on.
#[derive(Clone, Debug, Default)]
pub struct Avoid {
    /// Disks to which a call failed a moment ago.
    pub failed: Vec<u64>,
    /// Those of `failed` that have left only one call, or calls at the same time, without an answer.
    pub doubtful: Vec<u64>,
    /// Disks of older nodes that this process finds much slower than the others.
    pub slow: Vec<u64>,
    /// Disks that the leader calls slow for this process, or for which an append has just waited alone.
    pub sick: Vec<u64>,
    /// What is granted instead of stripes that would need such disks, or silent ones.
    pub stripe_fallback: StripeFallback,
}

impl MetaClient {
    /// Asks for up to 16 chunks for this session to write, with their placements. With `reserve` they may be on nearly
    /// full disks, which is meant for writes that free space.
    ///
    /// Fails if there are too few disks, or if no leader answers in time.
    pub async fn grant(
        &self,
        partition: Partition,
        chunk_policy: ChunkPolicy,
        count: usize,
        reserve: bool,
        avoid: Avoid,
    ) -> Result<Vec<ChunkEntry>, MetaError> {
        let deadline = self.platform().clock().now() + PATIENCE;
        loop {
            let ticket = self.ticket().await?;
            let ask = GrantRequest {
                redundancy: RedundancyRow::from(chunk_policy.policy),
                target_redundancy: chunk_policy.target_redundancy.map(RedundancyRow::from),
                class: chunk_policy.class,
                prefers_ssd: chunk_policy.prefers_ssd,
                count: count as u32,
                session: ticket.session,
                sequence: ticket.sequence,
                floor: self.floor().min(ticket.sequence - 1),
                partition: u32::from(partition.0),
                avoid: avoid.failed.clone(),
                doubtful: avoid.doubtful.clone(),
                node: self.0.name.clone(),
                slow: avoid.slow.clone(),
                sick: avoid.sick.clone(),
                stripe_fallback: avoid.stripe_fallback.into(),
                reserve,
            };
            match self.ask(self.0.peers.new_request(), &Request::Grant(Box::new(ask))).await {
                Ok(reply) => return Ok(self.checked_outcome(&ticket, reply)?.chunks),
                // The request was resent to a slow leader, which planned it differently the second time. The first plan
                // stands, and its chunks are released when the session ends. Retry as a new command.
                Err(MetaError::Failed(failure))
                    if failure.class == class::REFETCH && self.platform().clock().now() < deadline => {}
                Err(error) => return Err(error),
            }
        }
    }
}
