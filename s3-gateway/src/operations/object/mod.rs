//! Operations on one object or version.

pub mod append;
pub mod attributes;
pub mod copy;
pub mod delete;
pub mod get;
pub mod post;
pub mod put;
pub mod rename;
pub mod snowball;

pub mod acl;
pub mod object_lock;
pub mod restore;
pub mod rewrap;
pub mod tagging;

pub mod resulting;
pub mod versioning;
pub mod write;
