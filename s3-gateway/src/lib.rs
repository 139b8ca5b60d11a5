//! S3 in front of the object layer: Signature Version 4, documents, conditions, streaming bodies.
//!
//! ```text
//! connection -> request id -> target -> authentication::Authenticated -> operation -> client::object
//!                                                          \-> errors.rs -> AWS's documents
//! ```
//!
//! What it leaves to others: storing (`client`), sockets, TLS and clocks (`platform`). It keeps no
//! state that another gateway lacks; caches here only save work.
//!
//! Invariants: a handler runs only with an [`authentication::Authenticated`]; nothing is committed before
//! every announced length, signature and checksum was right; memory of a request is bounded
//! whatever its size; a header that asks for a guarantee is honoured or refused, never ignored.

pub mod config;
pub mod gateway;

pub mod accounts;
pub mod authentication;
pub mod authorization;
pub mod body;
pub mod iam;
pub mod operations;

pub mod conditions;
pub mod encryption;
pub mod headers;
pub mod range;
pub mod target;

pub mod errors;

pub mod http;

pub mod access_log;
pub mod audit;
pub mod event_message;
pub mod metrics;
pub mod migration;
pub mod rename;
