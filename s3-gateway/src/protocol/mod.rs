//! S3's vocabulary, which every stage uses: what a request names and asks for, and what a reply is. It reads no state
//! and decides no access.

pub mod operation;
pub mod reply;
pub mod subresources;
pub mod target;

pub mod acl_request;
pub mod checksum;
pub mod conditions;
pub mod headers;
pub mod lock;
pub mod minio;
pub mod range;
pub mod tags;
pub mod website;

pub mod event_message;
