//! Mirrors buckets, trees, volumes and accounts to a second site, by one mechanism: the standby asks the primary for a snapshot,
//! and pulls its diff from the last one that it has (docs/decisions/sites.md).
//!
//! ```text
//! standby                                          primary
//! worker -> receiving -> link  ---- mutual TLS ---> sending -> reading
//!               |                                      |
//!           metadata                                metadata
//! ```
//!
//! Each folder imports only those below it in this list. Roles, epochs and the order of pages are decided where commands are
//! applied, so a worker may be slow, replaced or doubled without harm.

mod list_period;
pub mod operator;
mod rejoin_lag;

pub mod worker;

mod receiving;

pub mod sending;

pub mod reading;

pub mod link;

pub mod context;
pub mod error;
pub mod metadata;
pub mod throttle;
