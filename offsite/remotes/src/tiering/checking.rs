//! Compares the blobs that the metadata has in a remote with what the remote lists, for `bixi fsck`. It reads no data.

use std::rc::Rc;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::remote::questions;
use proto::remote::rows::RemoteRow;

use super::pieces::Pieces;
use crate::backup::context::BackupContext;
use crate::error::Result;
use crate::remote::store::Remote;

pub struct CheckedPage {
    pub checked_count: u64,
    pub missing_count: u64,
    pub missing_bytes: u64,
    pub next: Option<Bytes>,
}

#[boxed(?Send)]
pub async fn check_page(context: &BackupContext, remote: &RemoteRow, cursor: Bytes) -> Result<CheckedPage> {
    let meta = context.metadata(remote.id());
    let mut config = context.secrets.config_of(remote).await?;
    config.access.bandwidth = 0;
    let store = Rc::new(Remote::hasty(context.site.platform(), config)?);
    let key = context.secrets.open_data_key(&remote.sealed_blob_key).await?;
    let page = meta.page(questions::Stored, cursor.clone()).await?;
    let places = Vec::from_iter(page.tier_entries.iter().map(|entry| entry.place));
    let mut missing = Pieces::new(store, key, context.site.cluster()).missing(&places).await?;
    // A blob that was deleted meanwhile is not missing.
    if !missing.is_empty() {
        let later = meta.page(questions::Stored, cursor).await?.tier_entries;
        missing.retain(|place| later.iter().any(|entry| entry.place.name == place.name));
    }
    Ok(CheckedPage {
        checked_count: places.len() as u64,
        missing_count: missing.len() as u64,
        missing_bytes: missing.iter().map(|place| place.len).sum(),
        next: page.next,
    })
}
