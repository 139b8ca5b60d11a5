//! The versions of one key in a snapshot, from the newest.

use std::collections::VecDeque;

use proto::remote::query::{AskHistory, BackupDiff};
use proto::remote::questions;
use proto::remote::replication::VersionPair;

use crate::error::Result;
use crate::remote_metadata::RemoteMetadata;

/// Most keys have few new versions, so pages begin small.
const FIRST_PAGE: u32 = 4;
const PAGE_MAX: u32 = 256;

pub(super) struct History<'a> {
    meta: &'a RemoteMetadata,
    /// The query for the next page; `None` after the last page.
    ask: Option<AskHistory>,
    read: VecDeque<VersionPair>,
}

impl<'a> History<'a> {
    /// Only the versions whose numbers are lower than `below`.
    pub fn new(meta: &'a RemoteMetadata, diff: BackupDiff, key: &str, below: u64) -> History<'a> {
        History {
            meta,
            ask: Some(AskHistory { diff, key: key.to_owned(), below, max: FIRST_PAGE }),
            read: VecDeque::new(),
        }
    }

    pub async fn next(&mut self) -> Result<Option<VersionPair>> {
        if self.read.is_empty()
            && let Some(ask) = self.ask.take()
        {
            self.read = self.meta.ask(questions::History(ask.clone())).await?.history.into();
            let last = self.read.get(ask.max as usize - 1);
            self.ask = last.map(|last| AskHistory { below: last.row.version, max: (ask.max * 4).min(PAGE_MAX), ..ask });
        }
        Ok(self.read.pop_front())
    }
}
