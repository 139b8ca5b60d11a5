//! NVMe over TCP, after the NVM Express Base Specification 2.0 and its TCP transport.
//!
//! An export is a subsystem with one namespace. A host has a *controller* at each of several nodes, and a connection for each of a
//! controller's queues. Only controllers at the volume's owner are *optimized* and carry out reads and writes; the others are
//! *inaccessible*.
//!
//! ```text
//! server -> (the volume's reactor) session -> queue -> admin, block -> controller <- arbiter -> Registry
//! ```
//!
//! Invariant: a write that a host has given up on never lands after one that it sent later on another path. A controller is bound to
//! one attachment and ends with it, and of a host's controllers at one node only one is optimized or finishing writes.
//! `docs/decisions/nvme.md` has the reasons.

mod admin;
mod arbiter;
pub mod block;
pub mod chap;
pub mod command;
mod configuration;
mod controller;
mod discovery;
mod events;
mod features;
mod health;
mod identify;
pub mod initiator;
pub mod names;
pub mod pdu;
mod preference;
mod queue;
pub mod server;
mod session;
