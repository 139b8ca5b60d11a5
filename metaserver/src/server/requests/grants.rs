//! Grants of new chunks to a writer.

use proto::level;
use proto::meta::GrantChunks;
use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use proto::plans::{GrantRequest, StripeFallback};
use proto::refusal::Refusal;
use proto::rows::SPACE_MIN;
use proto::service::{class, code};

use super::space;
use crate::server::error::MetaServerError;
use crate::server::parts::Parts;
use crate::server::placement::devices::HomeClass;
use crate::server::placement::new_chunks::Requirements;

/// The capacity of a chunk of copies on a small disk. The reserve there takes the live bytes of such a chunk, so that it can be
/// compacted when the disk is full.
const SMALL_CAPACITY: u64 = 64 << 20;

/// Plans chunks for a writer and grants them in one command.
pub(super) async fn grant(parts: &Parts, mut ask: GrantRequest) -> Result<Box<Outcome>, MetaServerError> {
    let Parts { context, allocator, .. } = parts;
    context.replica.read_barrier().await?;
    let cluster = context.cluster()?;
    let Some(policy) = ask.redundancy.policy() else {
        return Err(MetaServerError::new(class::GIVE_UP, code::BAD_REQUEST, "no such redundancy"));
    };
    let space_min = if ask.reserve { 0 } else { SPACE_MIN };
    if ask.reserve {
        ask.avoid = allocator.with_exhausted_disks(&ask.avoid, policy)?;
    }
    let home = HomeClass::of(&cluster.classes, ask.class);
    let prefers_ssd = ask.prefers_ssd;
    let wanted = Requirements { policy, avoid: &ask.avoid, slow: &ask.slow, space_min, home, prefers_ssd };
    let can_transcode = cluster.feature_level >= level::TRANSCODE;
    let fallback = ask.stripe_fallback();
    let detour = allocator.around_sick(&wanted, &ask, fallback != StripeFallback::Stripes && can_transcode)?;
    if detour.policy != policy && fallback == StripeFallback::Refusal {
        return Err(MetaServerError::new(class::GIVE_UP, code::OTHER, format!("too few healthy disks for {policy}")));
    }
    let wanted = Requirements { policy: detour.policy, avoid: &detour.avoid, ..wanted };
    let target_redundancy = if detour.policy == policy { ask.target_redundancy } else { Some(ask.redundancy) };
    let count = ask.count.clamp(1, 16) as usize;
    let chunks = match allocator.place_chunks(&wanted, count) {
        Err(MetaServerError::Failure(failure)) if failure.code == code::FULL => {
            return Err(Box::pin(space::full(parts, &failure.text)).await);
        }
        placed => placed?,
    };
    let stays_copies = detour.policy.needed() == 1 && target_redundancy.is_none();
    let is_small =
        stays_copies && allocator.has_small_reserve(chunks.iter().flat_map(|chunk| chunk.disks.iter().copied()));
    let body = GrantChunks {
        session: ask.session,
        redundancy: detour.policy.into(),
        cell_size: cluster.cell_size,
        capacity: if is_small { cluster.chunk_capacity.min(SMALL_CAPACITY) } else { cluster.chunk_capacity },
        class: ask.class,
        chunks,
        target_redundancy: target_redundancy.filter(|_| can_transcode),
    };
    let command = Command {
        session: ask.session,
        sequence: ask.sequence,
        floor: ask.floor,
        partition: ask.partition,
        body: Some(Body::GrantChunks(body)),
        ..Command::default()
    };
    let outcome = context.propose(command).await?;
    if outcome.refusal() == Some(Refusal::OtherBody) {
        // A retry was planned on other disks, so the outcome of the first attempt cannot be returned.
        return Err(MetaServerError::new(
            class::REFETCH,
            code::OTHER,
            "grant was planned twice; ask with a new sequence",
        ));
    }
    if outcome.refusal() == Some(Refusal::Disk) {
        return Err(MetaServerError::new(
            class::REFETCH,
            code::OTHER,
            "a disk was drained since; ask with a new sequence",
        ));
    }
    Ok(outcome)
}
