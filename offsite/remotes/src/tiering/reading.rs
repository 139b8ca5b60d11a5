//! Serves reads of cold data on one reactor, from the node's cache or from the remote. No bandwidth limit holds them up.
//!
//! Invariant: no byte is returned, or written to the cache, before the cipher has authenticated it for its place in its blob.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use client::blob::remote::RemotePiece;
use client::meta::MetaClient;
use client::object::Objects;
use futures_util::FutureExt;
use futures_util::future::{Shared, join_all};
use platform::Platform;
use platform::clock::Instant;
use platform::fair_budget::{FairBudget, Holder};
use platform::injected::InjectedBug;
use platform::reactor::remote::Remote as OnReactor;
use platform::tasks::TaskHandle;
use platform::tls::ClientTls;
use proto::cold_reads::{BLOCK_LEN, CacheUse, ReadCold, cut};
use proto::disk::cold_cache::BlockKey;
use proto::remote::questions;
use proto::remote_place::PIECE_LEN;
use proto::service::{Answer, Done, class, code};
use rpc::call::Reply;
use types::ids::RemoteId;

use super::cache::{ColdCache, WantedBlock};
use super::pieces::{FetchedRange, Pieces};
use crate::error::{RemoteError, Result};
use crate::remote::secrets::RemoteSecrets;
use crate::remote::store::Remote;
use crate::remote_metadata::RemoteMetadata;

/// A new key of a remote is used after this long at most, or after a failure.
const KEPT: Duration = Duration::from_secs(60);
/// The most blocks that are on their way from remotes, and how long a read waits for its turn. One remote gets three
/// quarters of them, so that one which hangs stops no other.
const FETCHED_BLOCKS_MAX: usize = 128;
const TURN_PATIENCE: Duration = Duration::from_secs(20);

pub struct ColdReader {
    meta: MetaClient,
    secrets: RemoteSecrets,
    cache: Option<OnReactor<ColdCache>>,
    /// The cached client of each remote, with the time until which it may be used.
    known: RefCell<BTreeMap<RemoteId, (Instant, Rc<Pieces>)>>,
    /// The blocks that are being fetched for the cache. All reads of a piece come to one reactor, and share these.
    fetches: RefCell<BTreeMap<BlockKey, Fetch>>,
    turns: FairBudget,
}

/// One request to the remote, and the plain bytes that it yields. It goes on if its readers leave.
#[derive(Clone)]
struct Fetch {
    range: Range<u64>,
    plain: Shared<TaskHandle<Result<Bytes>>>,
}

/// A piece, with the means to read it.
#[derive(Clone)]
struct PieceReader {
    reader: Rc<ColdReader>,
    pieces: Rc<Pieces>,
    piece: RemotePiece,
}

impl ColdReader {
    /// `system_tls` has the authorities that the machine trusts.
    pub fn new(objects: &Objects, system_tls: Option<ClientTls>, cache: Option<OnReactor<ColdCache>>) -> ColdReader {
        ColdReader {
            meta: objects.meta().clone(),
            secrets: RemoteSecrets { accounts: objects.accounts().clone(), system_tls },
            cache,
            known: RefCell::default(),
            fetches: RefCell::default(),
            turns: FairBudget::with_factor(FETCHED_BLOCKS_MAX, 3),
        }
    }

    #[boxed(?Send)]
    pub async fn answer(self: Rc<Self>, read: ReadCold) -> Reply {
        let result = match read.range() {
            Some(range) => self.read(read, range).await,
            None if read.len == 0 => Ok(Bytes::new()),
            None => return Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "no range of the blob, or too long a one"),
        };
        match result {
            Ok(payload) => Reply { answer: Answer::Data(Done::default()), payload },
            Err(error) => {
                tracing::warn!(%error, "a blob cannot be read from its remote");
                self.known.borrow_mut().remove(&read.place.remote());
                Reply::failed(class::ELSEWHERE, code::UNREADABLE, "the remote cannot be read")
            }
        }
    }

    async fn read(self: &Rc<Self>, read: ReadCold, range: Range<u64>) -> Result<Bytes> {
        let piece = RemotePiece { place: read.place, index: range.start / PIECE_LEN };
        let pieces = self.pieces(read.place.remote()).await?;
        PieceReader { reader: Rc::clone(self), pieces, piece }.read(range, read.cache_use()).await
    }

    async fn pieces(&self, remote: RemoteId) -> Result<Rc<Pieces>> {
        let platform = self.meta.platform();
        let known = self.known.borrow().get(&remote).cloned();
        if let Some((_, pieces)) = known.filter(|(until, _)| platform.clock().now() < *until) {
            return Ok(pieces);
        }
        let meta = RemoteMetadata { client: self.meta.clone(), remote, lease: 0 };
        let gone = || RemoteError::NotFound("the remote is gone".into());
        let row =
            meta.ask(questions::Remotes).await?.remotes.into_iter().find(|row| row.id() == remote).ok_or_else(gone)?;
        let mut config = self.secrets.config_of(&row).await?;
        config.access.bandwidth = 0;
        let key = self.secrets.open_data_key(&row.sealed_blob_key).await?;
        let pieces =
            Rc::new(Pieces::new(Rc::new(Remote::hasty(platform, config)?), key, self.meta.peers().cluster().0));
        self.known.borrow_mut().insert(remote, (platform.clock().now() + KEPT, Rc::clone(&pieces)));
        Ok(pieces)
    }
}

impl PieceReader {
    async fn read(&self, range: Range<u64>, cache_use: CacheUse) -> Result<Bytes> {
        let parts = Vec::from_iter(cut(range, BLOCK_LEN));
        // A fetch that ends during the lookup may have come too late for it.
        let earlier_fetches = self.fetches_of(&parts);
        let hits = join_all(parts.iter().map(|part| self.cached(part.clone(), cache_use))).await;
        let missed =
            Vec::from_iter(parts.iter().zip(&hits).filter(|(_, hit)| hit.is_none()).map(|(part, _)| part.clone()));
        let mut fetches = [earlier_fetches, self.fetches_of(&missed)].concat();
        let is_coming = |part: &Range<u64>| fetches.iter().any(|fetch| fetch.range.contains(&part.start));
        let lacking = Vec::from_iter(missed.into_iter().filter(|part| !is_coming(part)));
        for run in lacking.chunk_by(|one, next| one.end == next.start) {
            fetches.push(self.begin_fetch(run[0].start..run[run.len() - 1].end, cache_use));
        }
        let mut found = Vec::new();
        for (part, hit) in parts.into_iter().zip(hits) {
            found.push(match hit {
                Some(bytes) => bytes,
                None => Fetch::bytes_of(&fetches, part).await?,
            });
        }
        // A `Buffer` of this size would be mapped anew for each read, which costs more than the decryption.
        Ok(if found.len() == 1 { found.remove(0) } else { found.concat().into() })
    }

    /// Reads a part of one block from the cache. Anything that goes wrong there is a miss.
    async fn cached(&self, part: Range<u64>, cache_use: CacheUse) -> Option<Bytes> {
        let cache = self.reader.cache.as_ref()?;
        let block = self.blocks_around(&part);
        let [whole, needed] = [&block, &part].map(|range| self.pieces.stored_range(self.piece, range.clone()));
        let wanted = WantedBlock {
            key: self.key_of(&part),
            len: whole.end - whole.start,
            part: needed.start - whole.start..needed.end - whole.start,
            cache_use,
        };
        let hit = cache.call(self.platform(), async move |cache| cache.get(wanted).await).await.ok()??;
        let range = if hit.is_to_renew { block } else { part.clone() };
        let plain = match self.pieces.open(self.piece, range.clone(), hit.stored.clone()).await {
            Some(plain) => plain,
            None if self.platform().injected(InjectedBug::CacheHitUnchecked) => hit.stored.clone(),
            None => {
                cache.send(move |cache| cache.discard(hit.record));
                return None;
            }
        };
        if hit.is_to_renew {
            self.keep(hit.record.key, hit.stored).await;
        }
        Some(plain.slice((part.start - range.start) as usize..(part.end - range.start) as usize))
    }

    /// Only a fetch that fills the cache is widened to whole blocks, and is shared with other reads.
    fn begin_fetch(&self, wanted: Range<u64>, cache_use: CacheUse) -> Fetch {
        let this = self.clone();
        let tasks = self.platform().tasks();
        if cache_use == CacheUse::NoFill || self.reader.cache.is_none() {
            let range = wanted.clone();
            return Fetch { range, plain: tasks.spawn(async move { Ok(this.fetch(wanted).await?.plain) }).shared() };
        }
        let range = self.blocks_around(&wanted);
        let keys = Vec::from_iter(cut(range.clone(), BLOCK_LEN).map(|block| self.key_of(&block)));
        let own_keys = keys.clone();
        let work = async move {
            let plain = this.fetch_and_keep(this.blocks_around(&wanted)).await;
            own_keys.iter().for_each(|key| drop(this.reader.fetches.borrow_mut().remove(key)));
            plain
        };
        let fetch = Fetch { range, plain: tasks.spawn(work).shared() };
        self.reader.fetches.borrow_mut().extend(keys.into_iter().map(|key| (key, fetch.clone())));
        fetch
    }

    async fn fetch_and_keep(&self, blocks: Range<u64>) -> Result<Bytes> {
        let FetchedRange { plain, mut stored } = self.fetch(blocks.clone()).await?;
        let writes = cut(blocks, BLOCK_LEN).map(|block| {
            let in_object = self.pieces.stored_range(self.piece, block.clone());
            self.keep(self.key_of(&block), stored.split_to((in_object.end - in_object.start) as usize))
        });
        join_all(writes).await;
        Ok(plain)
    }

    async fn fetch(&self, range: Range<u64>) -> Result<FetchedRange> {
        let turn = self
            .reader
            .turns
            .take(Holder::Tenant(self.piece.place.remote().0), (range.end - range.start).div_ceil(BLOCK_LEN) as usize);
        let busy = |_| RemoteError::Unavailable("too many reads wait for remotes".into());
        let _turn = self.platform().clock().timeout(TURN_PATIENCE, turn).await.map_err(busy)?;
        self.pieces.fetch(self.piece, range).await
    }

    async fn keep(&self, key: BlockKey, stored: Bytes) {
        if let Some(cache) = &self.reader.cache {
            // It fails only if the process is stopping.
            _ = cache.call(self.platform(), async move |cache| cache.put(key, stored).await).await;
        }
    }

    fn fetches_of(&self, parts: &[Range<u64>]) -> Vec<Fetch> {
        parts.iter().filter_map(|part| self.reader.fetches.borrow().get(&self.key_of(part)).cloned()).collect()
    }

    fn blocks_around(&self, range: &Range<u64>) -> Range<u64> {
        range.start / BLOCK_LEN * BLOCK_LEN..range.end.next_multiple_of(BLOCK_LEN).min(self.piece.place.len)
    }

    fn key_of(&self, part: &Range<u64>) -> BlockKey {
        BlockKey { remote: self.piece.place.remote(), name: self.piece.place.name, index: part.start / BLOCK_LEN }
    }

    fn platform(&self) -> &Platform {
        self.reader.meta.platform()
    }
}

impl Fetch {
    /// Waits for a part of one block.
    async fn bytes_of(fetches: &[Fetch], part: Range<u64>) -> Result<Bytes> {
        let fetch = fetches.iter().find(|fetch| fetch.range.start <= part.start && part.end <= fetch.range.end);
        let fetch = fetch.ok_or_else(|| RemoteError::Invalid("two reads disagree on the length of a blob".into()))?;
        let plain =
            fetch.plain.clone().await.map_err(|_| RemoteError::Unavailable("the process is stopping".into()))??;
        Ok(plain.slice((part.start - fetch.range.start) as usize..(part.end - fetch.range.start) as usize))
    }
}
