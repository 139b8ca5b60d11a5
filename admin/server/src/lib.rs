//! Serves the admin API and the web console.

pub mod listener;
