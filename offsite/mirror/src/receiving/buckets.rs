//! Receives an increment of a bucket, a tree or the accounts: for each page the blobs that this site lacks, and then its rows.
//!
//! Without a common snapshot the pages are whole. Rows that this site has already are then left alone, its others are removed, and
//! blobs are found by their names, so only the rows travel again.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use bytes::Bytes;
use client::blob::writer::BlobWriter;
use client::chunk::writer::Pin;
use futures_util::future::{OptionFuture, try_join, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::ask;
use proto::keys::partition_of;
use proto::rows::ObjectRow;
use proto::site::change::{NewBlob, Page, PageEnd, ReceiveStep};
use proto::site::content::{BlobUse, RowChange, RowPage, Source};
use proto::site::link::PeerQuestion;
use proto::site::query::{AskBlobs, AskRows, WantedBlob};
use proto::site::questions;
use proto::site::rows::{DatasetRow, UNREADABLE_MAX};
use proto::tree::rows::Piece;
use tokio::sync::mpsc;
use tree::keys::{self, INODE, OBJECT, OLD_VERSION, PIECE};
use tree::mirror_pages::cursor_of;

use super::fetching::{Fetcher, Part, READS_AT_ONCE};
use crate::error::{Result, SiteError};
use crate::reading::rows::{self, BlobChecks};

/// Stored blobs are committed ahead of their rows once they have so many bytes, or would make a command so large.
const STORED_LEN_MAX: u64 = 256 << 20;
const COMMAND_LEN_MAX: usize = 1 << 20;
/// Reads that have arrived and wait, so that the link stays busy while a blob is flushed.
const READS_QUEUED: usize = 8;
/// About what an extent takes in a command.
const EXTENT_LEN: usize = 32;

pub(super) async fn receive(fetcher: &Fetcher<'_>, row: &mut DatasetRow, is_to_user_snapshot: bool) -> Result<()> {
    let fetch = async |cursor: Bytes| {
        fetcher.page(PeerQuestion::Rows, cursor).await?.rows.ok_or_else(SiteError::malformed_answer)
    };
    let mut cursor = fetcher.diff.cursor.clone();
    let mut page = fetch(cursor.clone()).await?;
    loop {
        let next = page.next.clone();
        let ahead = async { OptionFuture::from(next.clone().map(fetch)).await.transpose() };
        let mut receiver =
            PageReceiver { fetcher, row, stored: Page::default(), pins: Vec::new(), unreadable: Vec::new() };
        let (following, ()) = try_join(ahead, receiver.receive(page, cursor, is_to_user_snapshot)).await?;
        let Some(following) = next.zip(following) else { return Ok(()) };
        (cursor, page) = following;
    }
}

struct PageReceiver<'a> {
    fetcher: &'a Fetcher<'a>,
    row: &'a mut DatasetRow,
    /// The stored blobs and rows that the next command will commit.
    stored: Page,
    /// Keeps the chunks of the blobs in `stored` from being released until that command is applied.
    pins: Vec<Pin>,
    /// The page's blobs that the primary cannot read, each with the part that has failed.
    unreadable: Vec<BlobUse>,
}

/// Bytes to fetch.
struct LackingBlob {
    wanted: WantedBlob,
    source: Source,
    storage_class: String,
}

impl PageReceiver<'_> {
    async fn receive(&mut self, mut page: RowPage, cursor: Bytes, is_to_user_snapshot: bool) -> Result<()> {
        let context = self.fetcher.context;
        if page.rows.iter().any(|row| row.key.is_empty()) {
            return Err(SiteError::malformed_answer());
        }
        if page.is_whole {
            self.compare_with_own(&mut page, cursor, is_to_user_snapshot).await?;
        }
        // Small files, tags and attributes have no blobs. Their bytes lie in the rows.
        let written = page.rows.iter().filter(|row| !row.is_removal);
        self.fetcher.allowance.charge(written.map(|row| (row.key.len() + row.value.len()) as u64).sum())?;
        let uses = page.rows.clone();
        let checks = BlobChecks::new(context);
        for row in &mut page.rows {
            rows::take_in(context, &checks, row).await?;
        }
        self.store(&self.lacking(&uses).await?).await?;
        (self.stored.rows, self.stored.clock_ms, self.stored.end) =
            (page.rows, page.clock_ms, Some(PageEnd { next: page.next }));
        self.stored.unreadable = std::mem::take(&mut self.unreadable);
        self.send().await
    }

    async fn send(&mut self) -> Result<()> {
        self.fetcher.context.meta.receive(self.row, 0, ReceiveStep::Page(std::mem::take(&mut self.stored))).await?;
        self.pins.clear();
        Ok(())
    }

    /// For a full page (one that is no diff): removes this site's rows that the page lacks, and drops from the page the
    /// rows that this site already has.
    async fn compare_with_own(&mut self, page: &mut RowPage, cursor: Bytes, is_to_user_snapshot: bool) -> Result<()> {
        let offered: BTreeMap<&Bytes, &RowChange> = page.rows.iter().map(|row| (&row.key, row)).collect();
        let is_before_end = |cursor: &[u8]| page.next.as_ref().is_none_or(|end| cursor < &end[..]);
        let mut same = BTreeSet::new();
        let mut from = Some(cursor);
        let mut is_inside = true;
        // Read up to one row beyond the page, because a file piece that ends beyond the page may begin inside it.
        while let Some(cursor) = from.filter(|from| is_inside && (is_before_end(from) || from.get(1) == Some(&PIECE))) {
            let ask = AskRows { dataset: self.row.id, cursor, is_to_user_snapshot, ..AskRows::default() };
            let own = rows::page(self.fetcher.context, self.row, ask).await?;
            for row in own.rows {
                let was_inside = is_inside;
                is_inside = cursor_of(&row.key).map_or(is_inside, |cursor| is_before_end(&cursor));
                match offered.get(&row.key) {
                    Some(other) if is_inside && is_same(&row, other) && !needs_repair(self.row, &row.key) => {
                        _ = same.insert(row.key)
                    }
                    Some(_) if row.key[0] != PIECE => {}
                    _ if is_inside || was_inside && reaches_back(&row, page.next.as_ref()) => {
                        self.stored.rows.push(removal(row))
                    }
                    _ => {}
                }
            }
            if !self.stored.rows.is_empty() {
                self.send().await?;
            }
            from = own.next;
        }
        page.rows.retain(|row| !same.contains(&row.key));
        Ok(())
    }

    /// The blob ranges that `rows` need and this site lacks, each listed once.
    async fn lacking(&self, rows: &[RowChange]) -> Result<Vec<LackingBlob>> {
        let mut seen = BTreeSet::new();
        let mut named = Vec::new();
        let mut is_damaged = Vec::new();
        for row in rows.iter().filter(|row| !row.blobs.is_empty()) {
            let is_object = matches!(row.key[0], OBJECT | OLD_VERSION);
            let object = is_object.then(|| proto::decode::<ObjectRow>(&row.value).ok()).flatten().unwrap_or_default();
            for used in &row.blobs {
                let wanted = WantedBlob { range: used.range, is_for_piece: row.key[0] == PIECE };
                if seen.insert(wanted) {
                    named.push(LackingBlob {
                        wanted,
                        source: used.source.unwrap_or_default(),
                        storage_class: object.meta.storage_class.clone(),
                    });
                    is_damaged.push(needs_repair(self.row, &row.key));
                }
            }
        }
        if named.is_empty() {
            return Ok(named);
        }
        let ask = AskBlobs { dataset: self.row.id, wanted: named.iter().map(|blob| blob.wanted).collect() };
        let is_present = self.fetcher.context.meta.ask(questions::Blobs(ask)).await?.is_present;
        let is_usable =
            is_present.into_iter().zip(is_damaged).map(|(is_present, is_damaged)| is_present && !is_damaged);
        Ok(named.into_iter().zip(is_usable).filter(|(_, is_usable)| !is_usable).map(|(blob, _)| blob).collect())
    }

    /// Reads go on while the bytes of earlier ones are stored.
    async fn store(&mut self, lacking: &[LackingBlob]) -> Result<()> {
        if lacking.is_empty() {
            return Ok(());
        }
        let fetcher = self.fetcher;
        let sources = lacking.iter().map(|blob| blob.source).collect::<Vec<_>>();
        fetcher.require_room(&sources).await?;
        let (arrived, queue) = mpsc::channel(READS_QUEUED);
        let reading = async move {
            let mut reads = pin!(
                stream::iter(fetcher.plan(&sources))
                    .map(|parts| fetcher.read_what_is_readable(parts))
                    .buffered(READS_AT_ONCE)
            );
            while let Some(parts) = reads.try_next().await? {
                // The storing half of the pipeline has failed, and it reports the error.
                if arrived.send(parts).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        try_join(reading, self.write(lacking, queue)).await.map(drop)
    }

    async fn write(
        &mut self,
        lacking: &[LackingBlob],
        mut queue: mpsc::Receiver<Vec<(Part, Option<Bytes>)>>,
    ) -> Result<()> {
        let context = self.fetcher.context;
        let partition = partition_of(self.row.local);
        let cluster = context.meta.0.query(ask::Cluster).await?.unwrap_or_default();
        let mut open = None::<BlobWriter>;
        while let Some(parts) = queue.recv().await {
            let mut finishing = Vec::new();
            for (part, bytes) in parts {
                let blob = &lacking[part.index];
                let range = blob.wanted.range;
                if self.unreadable.last().is_some_and(|lost| lost.range == range) {
                    continue;
                }
                let Some(bytes) = bytes else {
                    open = None;
                    self.unreadable.push(BlobUse { range, source: Some(part.source) });
                    if self.unreadable.len() > UNREADABLE_MAX {
                        return Err(SiteError::Unreadable(format!(
                            "the primary cannot read more than {UNREADABLE_MAX} objects"
                        )));
                    }
                    continue;
                };
                let mut writer =
                    open.take().unwrap_or_else(|| context.objects.writer_in(partition, &cluster, &blob.storage_class));
                if blob.wanted.is_for_piece {
                    writer.forbid_inline();
                }
                writer.write(bytes).await?;
                if part.is_last {
                    finishing
                        .push(async move { writer.finish().await.map(|(body, pins)| (NewBlob { range, body }, pins)) });
                } else {
                    open = Some(writer);
                }
            }
            // Small blobs that finish together share an append.
            for (blob, pins) in try_join_all(finishing).await? {
                self.stored.copied_bytes += blob.body.size;
                self.stored.blobs.push(blob);
                self.pins.extend(pins);
            }
            let command_len: usize = self
                .stored
                .blobs
                .iter()
                .map(|blob| blob.body.inline.len() + blob.body.extents.len() * EXTENT_LEN)
                .sum();
            if self.stored.copied_bytes >= STORED_LEN_MAX || command_len >= COMMAND_LEN_MAX {
                self.send().await?;
            }
        }
        Ok(())
    }
}

fn is_same(own: &RowChange, other: &RowChange) -> bool {
    own.blobs.iter().map(|used| used.range).eq(other.blobs.iter().map(|used| used.range))
        && rows::without_clocks(own) == rows::without_clocks(other)
}

/// Whether a piece whose key lies behind the end of a page begins before it.
fn reaches_back(row: &RowChange, end: Option<&Bytes>) -> bool {
    let piece = proto::decode::<Piece>(&row.value).ok().filter(|_| row.key[0] == PIECE);
    let start = piece.and_then(|piece| cursor_of(&keys::of(PIECE, &[keys::number(&row.key, 0), piece.start + 1])));
    start.zip(end).is_some_and(|(start, end)| start[..] < end[..])
}

fn removal(row: RowChange) -> RowChange {
    let value = if row.key[0] == PIECE { row.value } else { Bytes::new() };
    RowChange { key: row.key, value, is_removal: true, blobs: Vec::new() }
}

/// Whether a verification has found other bytes in the row's object or file, or more differences than it could list,
/// or the row has come without its bytes.
fn needs_repair(DatasetRow { verification, unreadable, .. }: &DatasetRow, key: &[u8]) -> bool {
    if unreadable.iter().any(|lacking| lacking.key == key) {
        return true;
    }
    let listed = cursor_of(&if key[0] == PIECE { keys::of(INODE, &[keys::number(key, 0)]) } else { key.to_vec() });
    let is_listed = verification.differences.iter().any(|position| Some(&position.key[..]) == listed.as_deref());
    verification.is_repairing && (is_listed || verification.difference_count > verification.differences.len() as u64)
}
