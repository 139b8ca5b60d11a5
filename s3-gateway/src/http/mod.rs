//! HTTP with hyper: connections, replies, and a small client.

pub mod accept;
pub mod delayed;
pub mod reply;
pub mod request_body;
pub mod server;
pub mod watch;
