//! `bixi key`, `user` and `policy`.

pub mod account;
pub mod flags;
pub mod key;
pub mod policy;
pub mod policy_file;
pub mod policy_lint;
pub mod user;
