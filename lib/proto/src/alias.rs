//! The ids that a volume or snapshot has in the clusters between which it was mirrored or restored.
//!
//! An orchestrator stores such an id in a claim and cannot change it, so the copies must be found by it too.

use prost::Message;

const ALIASES_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Alias {
    #[prost(uint64, tag = "1")]
    pub cluster: u64,
    /// The number of the volume.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The number of the snapshot within it; 0 for the volume itself.
    #[prost(uint64, tag = "3")]
    pub snapshot: u64,
}

/// Appends an id that the list lacks. The oldest ids stay, since claims have those.
#[must_use]
pub fn with(mut aliases: Vec<Alias>, new: Alias) -> Vec<Alias> {
    if !aliases.contains(&new) {
        aliases.truncate(ALIASES_MAX - 1);
        aliases.push(new);
    }
    aliases
}

/// Makes an id the first of the list, which is the one that is reported to an orchestrator.
#[must_use]
pub fn with_first(aliases: Vec<Alias>, first: Alias) -> Vec<Alias> {
    aliases.into_iter().fold(vec![first], with)
}

/// What a row keeps of a list that another cluster has sent.
pub fn bounded(aliases: &[Alias]) -> Vec<Alias> {
    aliases.iter().copied().take(ALIASES_MAX).collect()
}
