//! The Network Block Device protocol: fixed newstyle handshake, structured replies and extended headers, as the
//! NetworkBlockDevice project specifies them. `qemu-nbd` on a raw file is the reference for behaviour.
//!
//! ```text
//! server: accept -> handshake (wire) -> transmission (a task for each request, one writer)
//! ```

mod handshake;
pub mod server;
mod transmission;
pub mod wire;
