//! The Container Storage Interface, version 1: its [`messages`], the [`calls`] that Bixi answers, and a [`grpc`] server for them.
//!
//! What the calls do is left to the program, which may start processes and mount.

pub mod calls;
pub mod grpc;
pub mod messages;
pub mod status;
