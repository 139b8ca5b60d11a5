//! The backup of the accounts: users, policies, access keys and quotas. They are few, so each backup has them all anew.

use mirror::reading::rows::open_secrets;
use proto::remote::archive::{ArchivedRow, NodeRows};
use proto::remote::questions;
use proto::site::content::RowChange;
use restic::chunker::Chunk;
use restic::files::BlobKind;
use restic::tree::{Node, NodeKind};

use super::draft::Draft;
use crate::error::{RemoteError, Result};

/// Rows in one file.
const FILE_ROWS: usize = 256;
const READ_ATTEMPTS: usize = 5;

pub(super) async fn save(draft: &mut Draft<'_>) -> Result<()> {
    let directory = draft.directory(draft.main()).await?;
    for (number, some) in read_all(draft).await?.chunks(FILE_ROWS).enumerate() {
        let mut rows = Vec::new();
        for ArchivedRow { key, value } in some.iter().cloned() {
            let mut row = RowChange { key, value, ..RowChange::default() };
            open_secrets(draft.job.site, &mut row).await?;
            rows.push(ArchivedRow { key: row.key, value: row.value });
        }
        let chunk = Chunk::of(proto::encode(&NodeRows { rows, data: Vec::new() }).into());
        let node = Node::plain(NodeKind::File, format!("{number:06}"));
        let node = Node { mode: 0o600, size: chunk.bytes.len() as u64, content: Some(vec![chunk.id]), ..node };
        draft.writer.store(BlobKind::Data, vec![chunk]).await?;
        draft.editor.put(directory, node).await?;
    }
    Ok(())
}

/// Reads all rows of the accounts. They have no snapshot, so a result of several pages is accepted only if two readings
/// agree.
async fn read_all(draft: &Draft<'_>) -> Result<Vec<ArchivedRow>> {
    let meta = draft.job.meta;
    let question = questions::AccountRows;
    let first = meta.ask(question.clone()).await?;
    if first.next.is_none() {
        return Ok(first.account_rows);
    }
    let mut before = Vec::new();
    for _ in 0..READ_ATTEMPTS {
        let rows = meta.all(question.clone(), |view| view.account_rows).await?;
        if rows == before {
            return Ok(rows);
        }
        before = rows;
    }
    Err(RemoteError::Unavailable("they change all the time".into()))
}
