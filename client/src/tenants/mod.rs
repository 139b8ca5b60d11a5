//! How the accounts share one process, on all protocols: their rate limits, their shares while it is busy, and their counts for
//! the ledger. [`crate::usage_reports`] connects this to the leader. `docs/decisions/sharing.md` has the reasons.

mod fair_share;
mod gate;
pub(crate) mod pacer;
pub mod registry;
pub mod tenant;
mod trial;

#[cfg(test)]
mod tests;
