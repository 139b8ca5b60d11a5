//! Fetches the pages and bytes of one increment, many reads at once and within the bandwidth.

use std::cell::Cell;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::site::content::Source;
use proto::site::link::{DiffRequest, PeerQuestion, ReadRequest, SiteAnswer};

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Link;
use crate::sending::SOURCES_MAX;
use crate::throttle::Throttle;

/// Reads in flight for one increment. With a round trip of 50 ms they carry 300 MiB a second.
pub(super) const READS_AT_ONCE: usize = 16;

pub(super) struct Fetcher<'a> {
    pub context: &'a SiteContext,
    pub throttle: &'a Throttle,
    /// Absent if the transfer may use up the disks.
    pub reserve: Option<&'a super::free_capacity::Reserve>,
    pub link: &'a Link,
    /// For the increment's next page.
    pub diff: DiffRequest,
    /// Objects whose bytes the primary cannot read are received without them.
    pub takes_without_bytes: bool,
    pub allowance: &'a Allowance,
}

/// The bytes that the transfer of a dataset or group has asked for, and how many it may.
pub(super) struct Allowance {
    pub fetched_bytes: Cell<u64>,
    /// For an account that is beyond its share: the most bytes, and the refusal of more.
    pub limit: Option<(u64, SiteError)>,
}

impl Allowance {
    /// Counts these bytes, and fails if they are too many.
    pub fn charge(&self, len: u64) -> Result<()> {
        self.fetched_bytes.update(|fetched| fetched.saturating_add(len));
        match &self.limit {
            Some((most, error)) if self.fetched_bytes.get() > *most => Err(error.clone()),
            _ => Ok(()),
        }
    }
}

/// A part of one of the wanted sources.
#[derive(Clone, Copy)]
pub(super) struct Part {
    /// Which source.
    pub index: usize,
    pub source: Source,
    pub is_last: bool,
}

impl Fetcher<'_> {
    pub async fn page(&self, question: fn(DiffRequest) -> PeerQuestion, cursor: Bytes) -> Result<SiteAnswer> {
        let answer = self.link.ask(question(DiffRequest { cursor, ..self.diff.clone() })).await?;
        self.throttle.admit(self.context.clock(), proto::encode(&answer).len() as u64).await;
        Ok(answer)
    }

    /// Fails if the disks cannot take all of these.
    pub async fn require_room(&self, sources: &[Source]) -> Result<()> {
        let len = sources.iter().fold(0, |len: u64, source| len.saturating_add(source.len));
        if self.reserve.is_some() { super::free_capacity::require_room(self.context, len).await } else { Ok(()) }
    }

    /// Splits and joins the sources into reads, in order. This is lazy, so that a source of 5 TiB is not split in
    /// advance.
    pub fn plan<'a>(&self, sources: &'a [Source]) -> impl Iterator<Item = Vec<Part>> + use<'a> {
        let read_len = self.throttle.read_len();
        let parts = sources.iter().enumerate().flat_map(move |(index, whole)| {
            (0..whole.len).step_by(read_len as usize).map(move |skipped| {
                let source = Source {
                    offset: whole.offset.saturating_add(skipped),
                    len: (whole.len - skipped).min(read_len),
                    ..*whole
                };
                Part { index, source, is_last: skipped + source.len == whole.len }
            })
        });
        let mut parts = parts.peekable();
        std::iter::from_fn(move || {
            let mut read = Vec::new();
            let mut len = 0;
            while let Some(part) = parts.next_if(|part| len + part.source.len <= read_len && read.len() < SOURCES_MAX) {
                len += part.source.len;
                read.push(part);
            }
            (!read.is_empty()).then_some(read)
        })
    }

    /// Like `read`, but a part of an object that the primary cannot read comes without bytes, if that is permitted.
    pub async fn read_what_is_readable(&self, parts: Vec<Part>) -> Result<Vec<(Part, Option<Bytes>)>> {
        match self.read(parts.clone()).await {
            Err(SiteError::Unreadable(_)) if self.takes_without_bytes => {}
            read => return Ok(read?.into_iter().map(|(part, bytes)| (part, Some(bytes))).collect()),
        }
        let read_alone = async |part: Part| match self.read(vec![part]).await {
            Err(SiteError::Unreadable(_)) if part.source.blob != 0 => Ok((part, None)),
            read => Ok((part, read?.pop().map(|(_, bytes)| bytes))),
        };
        stream::iter(parts).map(read_alone).buffered(READS_AT_ONCE).try_collect().await
    }

    /// Each part with its bytes.
    pub async fn read(&self, parts: Vec<Part>) -> Result<Vec<(Part, Bytes)>> {
        let sources: Vec<Source> = parts.iter().map(|part| part.source).collect();
        let len = sources.iter().map(|source| source.len).sum();
        if let Some(reserve) = self.reserve {
            reserve.admit(self.context, len).await?;
        }
        self.allowance.charge(len)?;
        self.throttle.admit(self.context.clock(), len).await;
        let request = ReadRequest { dataset: self.diff.dataset, snapshot: self.diff.target, sources };
        let mut bytes = self.link.read(PeerQuestion::Read(request)).await?;
        if bytes.len() as u64 != len {
            return Err(SiteError::malformed_answer());
        }
        Ok(parts.into_iter().map(|part| (part, bytes.split_to(part.source.len as usize))).collect())
    }
}
