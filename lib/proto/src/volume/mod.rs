//! Volumes: their rows, and the commands that change them.
//!
//! A volume's bytes are stored in a journal: chunks granted to its owner, in the order it took them, each filled with
//! records (`journal`). The index maps each byte to its current location; the owner keeps it in memory and writes it
//! into the journal as pages. The row names the last complete index and the record at which replay begins.

mod commands;
mod rows;

pub use self::commands::*;
pub use self::rows::*;
