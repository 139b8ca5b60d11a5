//! The small files in a data directory that say which cluster, node and store it belongs to.

pub mod added;
pub mod bootstrap;
pub mod checked_json;
pub mod copies;
pub mod document;
pub mod identity;
pub mod incarnation;
pub mod known_nodes;
pub mod mounts;
pub mod naming;
pub mod replica_files;
pub mod root_key;
pub mod state_dir;
