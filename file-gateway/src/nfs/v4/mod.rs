//! NFS 4.1 (RFC 8881), with SEEK, ALLOCATE and DEALLOCATE of 4.2 (RFC 7862), its umask (RFC 8275) and its extended attributes (RFC 8276).
//!
//! ```text
//! compound, arguments -> service ----> operations -> served_file
//! decode                 takes a slot  one by one
//!                           |
//!                        clients -> the clients' rows in the metadata
//! ```
//!
//! All gateways are one server. Clients, locks and lasting opens are rows, and only sessions are in memory. Every query and command names the
//! generation of its client, which each new session raises, so a gateway that the client has left can change nothing
//! (docs/decisions/nfs4.md).

pub mod arguments;
mod attributes;
pub mod bitmap;
mod client;
pub(super) mod clients;
pub mod compound;
pub mod new_attributes;
pub mod opcode;
pub(super) mod open_recorder;
mod operations;
mod recent_opens;
mod reply;
pub(super) mod service;
pub mod session;
pub mod stateid;
pub mod status;
