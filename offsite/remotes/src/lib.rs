//! All that Bixi keeps in other S3 stores: backups, replicated versions, cold data, and a copy of the metadata's backup.
//!
//! One server has the lease of a remote, and does all work on it. Each folder imports only those below it in this list.

pub mod leasing;

pub mod backup;

mod replication;

pub mod tiering;

pub mod metadata_copy;

mod lease;

mod remote_metadata;

mod repository;

pub mod remote;

pub mod error;
