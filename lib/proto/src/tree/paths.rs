//! A tree by paths, for gateways whose rights come from policies. Since feature level 35.
//!
//! A path has no slash at either end, and that of the root is empty. It is resolved in the same step as what is done with it, so
//! no rename can take an operation to a place that was not authorized. As for S3, only regular files and directories exist.

use prost::bytes::Bytes;
use prost::{Message, Oneof};

use super::change::SetAttributes;
use super::rows::{Attributes, Directory};
use crate::level;
use crate::object_edits::SeenAccess;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskPath {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub path: String,
    /// Also asks for a page of the directory's entries whose names follow this one.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub list_after: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PathView {
    #[prost(message, optional, tag = "1")]
    pub found: Option<PathEntry>,
    /// Nothing was found because a part of the path is no directory.
    #[prost(bool, tag = "2")]
    pub is_below_file: bool,
    /// In the order of their names. A page may be empty although another follows.
    #[prost(message, repeated, tag = "3")]
    pub entries: Vec<PathEntry>,
    /// The `list_after` of the next page.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub next: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct PathEntry {
    /// Empty for the path that was asked about.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub attributes: Attributes,
    #[prost(message, optional, tag = "3")]
    pub directory: Option<Directory>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ChangePath {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(string, tag = "2")]
    pub path: String,
    /// The inode on which the gateway has decided the rights. The command is refused if the path now leads to another.
    #[prost(uint64, optional, tag = "3")]
    pub if_inode: Option<u64>,
    #[prost(oneof = "PathChange", tags = "10,11,12,13,14")]
    pub change: Option<PathChange>,
    /// It is also refused if the file has other tags or grants now. Since feature level 39.
    #[prost(message, optional, boxed, tag = "20")]
    pub if_access: Option<Box<SeenAccess>>,
}

impl ChangePath {
    pub(crate) fn level(&self) -> u64 {
        if self.if_access.is_some() { level::JUDGED_EDITS } else { level::TREE_PATHS }
    }
}

#[derive(Clone, PartialEq, Oneof)]
pub enum PathChange {
    #[prost(message, tag = "10")]
    MakeDirectories(MakeDirectories),
    #[prost(message, tag = "11")]
    Rename(RenamePath),
    /// Removes a file or an empty directory.
    #[prost(message, tag = "12")]
    Remove(RemovePath),
    /// Removes a directory with all that it holds.
    #[prost(message, tag = "13")]
    RemoveAll(RemovePath),
    /// Its inode number is ignored. A long truncation may stop above the size, and is then sent again.
    #[prost(message, tag = "14")]
    SetAttributes(Box<SetAttributes>),
}

/// `mkdir -p`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MakeDirectories {
    /// For the last directory, if it is new. Without them it gets those that S3 would give it.
    #[prost(uint32, optional, tag = "1")]
    pub permissions: Option<u32>,
}

/// The directory of the new path must exist.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenamePath {
    #[prost(string, tag = "1")]
    pub to: String,
    /// A file may replace a file, and a directory an empty directory.
    #[prost(bool, tag = "2")]
    pub replaces: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RemovePath {}
