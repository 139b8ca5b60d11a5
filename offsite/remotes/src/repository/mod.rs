//! A restic repository in a remote. This folder knows neither datasets nor the metadata.
//!
//! Invariant: a pack is written before the index file that names it, and that before any snapshot file that needs it.

pub(crate) mod blobs;
pub(crate) mod editor;
pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod keys;
pub(crate) mod locks;
mod uploads;
pub(crate) mod walk;
pub(crate) mod writer;
