//! The objects of blobs in one remote: `blobs/CLUSTER/NAME-PIECE`. No other cluster reads or deletes there.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::blob::remote::RemotePiece;
use crypto::data_key::DataKey;
use crypto::hash::sha256;
use platform::clock::Instant;
use proto::remote::tiering::FreedName;
use proto::remote_place::RemotePlace;
use tokio::sync::Mutex;

use crate::error::{RemoteError, Result};
use crate::remote::abilities::{Versioning, unless_refused};
use crate::remote::listing::{ListedVersion, Listing};
use crate::remote::store::Remote;

/// The most pieces that a blob can have. An object with a higher piece number was not written by Bixi.
const PIECES_MAX: u64 = 1 << 20;

pub(super) struct Pieces {
    pub store: Rc<Remote>,
    key: DataKey,
    directory: String,
    /// Whether the bucket keeps versions that its key can list, and until when that counts as known.
    has_versions: Mutex<Option<(Instant, bool)>>,
}

/// A range of a blob, and the verified ciphertext from which it was decrypted.
pub(super) struct FetchedRange {
    pub plain: Bytes,
    pub stored: Bytes,
}

impl Pieces {
    pub fn new(store: Rc<Remote>, key: DataKey, cluster: u64) -> Pieces {
        Pieces { store, key, directory: format!("blobs/{cluster:016x}/"), has_versions: Mutex::default() }
    }

    pub async fn put(&self, piece: RemotePiece, plain: Bytes) -> Result<()> {
        let key = self.key.clone();
        let seal = move || {
            let sealed = piece.seal(&key, &plain);
            (sha256(&sealed), sealed)
        };
        let (hash, sealed) = self.store.platform().hashing_pool().run(seal).await;
        self.store.put_cold(&self.path(piece.place.name, piece.index), sealed, hash).await
    }

    /// Reads and verifies a range of a blob, which lies within one piece.
    pub async fn read(&self, piece: RemotePiece, range: Range<u64>) -> Result<Bytes> {
        Ok(self.fetch(piece, range).await?.plain)
    }

    pub async fn fetch(&self, piece: RemotePiece, range: Range<u64>) -> Result<FetchedRange> {
        let path = self.path(piece.place.name, piece.index);
        let stored =
            self.store.get(&path, None, Some(self.stored_range(piece, range.clone()))).await?.unwrap_or_default();
        let damaged =
            || RemoteError::Damaged(format!("{path} is missing or damaged at the remote {}", self.store.name));
        Ok(FetchedRange { plain: self.open(piece, range, stored.clone()).await.ok_or_else(damaged)?, stored })
    }

    /// The bytes of the piece's object that a range of the blob needs.
    pub fn stored_range(&self, piece: RemotePiece, range: Range<u64>) -> Range<u64> {
        piece.opener(&self.key, range).1
    }

    /// Decrypts those bytes. Returns `None` unless they are exactly what was stored at that place.
    pub async fn open(&self, piece: RemotePiece, range: Range<u64>, stored: Bytes) -> Option<Bytes> {
        let (opener, _) = piece.opener(&self.key, range);
        self.store.platform().hashing_pool().run(move || opener.open(&stored)).await
    }

    /// In a bucket with versioning it deletes all versions, since a delete marker frees nothing. If the key may not do that,
    /// they stay behind a marker.
    pub async fn delete(&self, FreedName { name, piece_count }: FreedName) -> Result<()> {
        if self.has_versions().await? {
            let versions = self.store.list_versions(&format!("{}{name:016x}-", self.directory)).await?;
            for of_piece in versions.chunk_by(|one, next| one.name == next.name) {
                self.delete_versions(of_piece).await?;
            }
            return Ok(());
        }
        for index in 0..piece_count {
            self.store.delete(&self.path(name, index)).await?;
        }
        Ok(())
    }

    /// `versions` are those of one piece, the newest first.
    async fn delete_versions(&self, versions: &[ListedVersion]) -> Result<()> {
        for version in versions.iter().rev() {
            if unless_refused(self.store.delete_version(&version.name, version.id.as_deref()).await)?.is_none() {
                return if versions[0].is_marker { Ok(()) } else { self.store.delete(&version.name).await };
            }
        }
        Ok(())
    }

    async fn has_versions(&self) -> Result<bool> {
        const KNOWN_FOR: Duration = Duration::from_secs(60);
        let mut known = self.has_versions.lock().await;
        let now = self.store.platform().clock().now();
        if let Some((_, has_versions)) = known.filter(|(until, _)| now < *until) {
            return Ok(has_versions);
        }
        let versioning = unless_refused(self.store.versioning().await)?.unwrap_or(Versioning::Off);
        let has_versions = versioning != Versioning::Off
            && unless_refused(self.store.list_versions(&self.path(0, 0)).await)?.is_some();
        *known = Some((now + KNOWN_FOR, has_versions));
        Ok(has_versions)
    }

    /// Those of the blobs that lack a piece in the remote, or have one of another length. They are in the order of their names.
    pub async fn missing(&self, places: &[RemotePlace]) -> Result<Vec<RemotePlace>> {
        let Some((first, last)) = places.first().zip(places.last()) else { return Ok(Vec::new()) };
        let end = format!("{}{:016x}.", self.directory, last.name);
        let mut next = Some(format!("{}{:016x}", self.directory, first.name));
        let mut found = Listing::new();
        while let Some(after) = next.filter(|after| *after < end) {
            let (mut page, has_more) = self.store.list_page(&self.directory, &after).await?;
            next = page.keys().next_back().filter(|_| has_more).cloned();
            found.append(&mut page);
        }
        let has_piece = |piece: RemotePiece| {
            let sealed = self.stored_range(piece, piece.range());
            found.get(&self.path(piece.place.name, piece.index)).is_some_and(|object| object.len == sealed.end)
        };
        let is_whole =
            |place: RemotePlace| (0..place.piece_count()).all(|index| has_piece(RemotePiece { place, index }));
        Ok(places.iter().copied().filter(|place| !is_whole(*place)).collect())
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
        // Versions that lie behind a marker count only if they can be deleted. Otherwise they would be found for ever.
        if self.has_versions().await? && self.store.abilities().await?.deletes_versions {
            let names = |page: Vec<ListedVersion>| page.iter().filter_map(|version| parse(&version.name)).collect();
            let take_versions = async |page| take(names(page)).await;
            return self.store.for_each_page_of_versions(&self.directory, after.as_deref(), take_versions).await;
        }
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
