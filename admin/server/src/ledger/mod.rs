//! The ledger outside the metadata. A closed hour becomes two CSV objects, and reports sum those up with the open hours.

pub(crate) mod archive;
pub mod csv;
pub(crate) mod report;
mod stored;
