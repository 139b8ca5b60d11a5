//! Decides which maintenance is due. No IO, no clock; [`super::maintenance`] carries it out.

pub(super) mod checkpointer;
pub(super) mod compaction_policy;
pub(super) mod defrag_queue;
