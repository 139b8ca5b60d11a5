//! How a node founds or joins a cluster, which nodes hold the metadata's replicas, and how disks and replicas come and go.

pub mod discovery;
pub mod disks;
mod facts;
pub mod founding;
mod handed_keys;
pub mod heartbeat;
pub mod host_credentials;
pub mod hosts;
pub mod incarnation;
mod node_secrets;
pub mod protection;
pub mod reconcile;
pub mod replicas;
pub mod root_key_workers;
pub mod root_keys;
pub mod rotation;
pub mod rotation_state;
pub mod secret_rotation;
pub mod service;
pub mod supervisor;
pub mod voters;
