//! The gateways of tree buckets. They translate a protocol into calls of the mount core (`client::file`) and decide nothing.

pub mod fuse;
pub mod nfs;
