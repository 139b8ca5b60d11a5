//! A second site: what is stored about it, the commands and queries of its workers, and the messages between two sites.
//! All of it needs feature level 21.

pub mod change;
pub mod content;
pub mod link;
pub mod own_settings;
mod paths;
pub mod query;
pub mod questions;
pub mod rows;
mod snapshots;
mod source;
