//! The objects of blobs in one remote: `blobs/CLUSTER/NAME-PIECE`. No other cluster reads or deletes there.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use client::blob::remote::RemotePiece;
use crypto::data_key::DataKey;
use crypto::hash::sha256;
use proto::remote::tiering::FreedName;
use proto::remote_place::{PIECE_LEN, RemotePlace};

use crate::error::{RemoteError, Result};
use crate::remote::store::Remote;

/// The most pieces that a blob can have. An object with a higher piece number was not written by Bixi.
const PIECES_MAX: u64 = 1 << 20;

pub(super) struct Pieces {
    pub store: Rc<Remote>,
    key: DataKey,
    directory: String,
}

impl Pieces {
    pub fn new(store: Rc<Remote>, key: DataKey, cluster: u64) -> Pieces {
        Pieces { store, key, directory: format!("blobs/{cluster:016x}/") }
    }

    pub async fn put(&self, piece: RemotePiece, plain: Bytes) -> Result<()> {
        let key = self.key.clone();
        let seal = move || {
            let sealed = piece.seal(&key, &plain);
            (sha256(&sealed), sealed)
        };
        let (hash, sealed) = self.store.platform().hashing_pool().run(seal).await;
        self.store.put(&self.path(piece.place.name, piece.index), sealed, hash).await
    }

    pub async fn read(&self, place: RemotePlace, range: Range<u64>) -> Result<Bytes> {
        let mut parts = Vec::new();
        for index in range.start / PIECE_LEN..range.end.div_ceil(PIECE_LEN) {
            let piece = RemotePiece { place, index };
            let path = self.path(place.name, index);
            let (opener, stored) =
                piece.opener(&self.key, range.start.max(piece.range().start)..range.end.min(piece.range().end));
            let stored = self.store.get(&path, None, Some(stored)).await?.unwrap_or_default();
            let plain = self.store.platform().hashing_pool().run(move || opener.open(&stored)).await;
            parts.push(plain.ok_or_else(|| {
                RemoteError::Damaged(format!("{path} is missing or damaged at the remote {}", self.store.name))
            })?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() })
    }

    pub async fn delete(&self, FreedName { name, piece_count }: FreedName) -> Result<()> {
        for index in 0..piece_count {
            self.store.delete(&self.path(name, index)).await?;
        }
        Ok(())
    }

    /// Lists the blob names in the remote, starting at `from`. It passes the names of each page to `take`, each with
    /// the number of pieces that the page shows.
    pub async fn list(&self, from: u64, take: impl AsyncFn(Vec<FreedName>) -> Result<()>) -> Result<()> {
        let parse = |path: &String| {
            let (name, index) = path.strip_prefix(&self.directory)?.split_once('-')?;
            let name = u64::from_str_radix(name, 16).ok()?;
            let index = index.parse().ok().filter(|index| *index < PIECES_MAX)?;
            (self.path(name, index) == *path).then_some(FreedName { name, piece_count: index + 1 })
        };
        let after = (from > 0).then(|| format!("{}{from:016x}", self.directory));
        self.store
            .for_each_page(&self.directory, after.as_deref(), async |page| {
                take(page.keys().filter_map(parse).collect()).await
            })
            .await
    }

    fn path(&self, name: u64, index: u64) -> String {
        format!("{}{name:016x}-{index}", self.directory)
    }
}
