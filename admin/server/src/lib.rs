//! Serves the admin API and the web console.
//!
//! `listener` authenticates a request and passes it to its row in `handlers`. `monitor` judges the cluster's health,
//! and `metrics` writes it for Prometheus.

pub mod handlers;
pub mod ledger;
pub mod listener;
pub mod metrics;
pub mod monitor;
