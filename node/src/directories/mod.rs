//! The small files in a data directory that say which cluster, node and store it belongs to.

pub mod added;
pub mod bootstrap;
pub mod checked_json;
pub mod copies;
pub mod document;
pub mod encryption;
pub mod identity;
pub mod incarnation;
pub mod key_source;
pub mod key_store;
pub mod known_nodes;
pub mod mounts;
pub mod naming;
pub mod node_secrets;
pub mod replica_files;
pub mod root_key;
pub mod root_key_file;
pub mod state_dir;
