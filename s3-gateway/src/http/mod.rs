//! HTTP with hyper: connections, replies, and a small client.

pub mod accept;
pub mod client;
pub mod delayed;
pub mod egress;
pub mod lean_client;
pub mod reply;
pub mod request_body;
pub mod server;
pub mod watch;
