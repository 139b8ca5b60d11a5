//! All clients work on a few keys of one bucket that has versions, object lock and lifecycle rules.
//!
//! `history` knows what was acknowledged and judges by the simulation's own time, which no clock of a node affects.

pub mod actor;
pub mod driver;
