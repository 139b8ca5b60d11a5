//! Calls between processes: frames over byte streams, or a plain function call inside a process.
//!
//! ```text
//! caller -> Peers::call(address) --same process--> Handler
//!                    |--TCP--> frame -> serve() -> Handler -> frame -> caller
//! ```
//!
//! Invariants: a request carries cluster, target store, request id and what is left of its deadline; every frame is
//! checked by CRC and by a mac under a key both ends derived from the cluster secret; a receiver bounds every length
//! before it allocates and holds at most its memory budget; an answer that comes late or twice is dropped. Retrying is
//! the caller's decision, by the class of the failure. Calls of different traffic classes never share a connection, and a timeout counts
//! only the time for which the peer is to blame (`watch`).

pub mod budget;
pub mod call;
mod connection;
pub mod follower_terms;
mod handshake;
pub mod incarnation;
mod links;
pub mod node_secrets;
pub mod peers;
pub mod refusal_log;
pub mod replica_readers;
pub mod request;
pub mod revocations;
pub mod server;
mod socket;
pub mod watch;
mod wire;
