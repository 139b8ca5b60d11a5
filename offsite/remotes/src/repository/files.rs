//! The files of a repository by kind and id, as they are now or as they were at a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::Platform;
use restic::files::{CONFIG, FileKind};
use restic::id::Id;
use restic::key::{MasterKey, Nonce};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{RemoteError, Result};
use crate::remote::listing::Listing;
use crate::remote::store::Remote;

/// Requests for small files that are under way at once.
pub(crate) const FILES_AT_ONCE: usize = 16;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Files {
    pub remote: Rc<Remote>,
    /// The listing as of an earlier time. It is present if the repository is read as it was then.
    past: Option<Rc<Listing>>,
}

impl Files {
    pub fn new(remote: &Rc<Remote>) -> Files {
        Files { remote: Rc::clone(remote), past: None }
    }

    /// Opens the files as they were at `at_ms`, which makes them read-only, or without a time as they are.
    pub async fn as_of(remote: &Rc<Remote>, at_ms: Option<u64>) -> Result<Files> {
        let Some(at_ms) = at_ms else { return Ok(Files::new(remote)) };
        let mut past = Listing::new();
        for directory in [FileKind::Key, FileKind::Pack, FileKind::Index, FileKind::Snapshot]
            .map(FileKind::directory)
            .into_iter()
            .chain([CONFIG])
        {
            past.append(&mut remote.list_as_of(directory, at_ms).await?);
        }
        Ok(Files { remote: Rc::clone(remote), past: Some(Rc::new(past)) })
    }

    pub fn platform(&self) -> &Platform {
        self.remote.platform()
    }

    pub fn random<const LEN: usize>(&self) -> [u8; LEN] {
        let mut bytes = [0; LEN];
        self.platform().random().fill(&mut bytes);
        bytes
    }

    /// Runs what takes the processor for long off the reactor.
    pub async fn compute<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        self.platform().hashing_pool().run(job).await
    }

    /// Lists the files of one kind, each with its length.
    pub async fn list(&self, kind: FileKind) -> Result<BTreeMap<Id, u64>> {
        let listing = match &self.past {
            Some(past) => past
                .iter()
                .filter(|(path, _)| path.starts_with(kind.directory()))
                .map(|(path, object)| (path.clone(), object.clone()))
                .collect(),
            None => self.remote.list(kind.directory()).await?,
        };
        Ok(self
            .compute(move || {
                listing.iter().filter_map(|(path, object)| Some((kind.id_of(path)?, object.len))).collect()
            })
            .await)
    }

    /// `None` if it is not there.
    pub async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        match self.past.as_ref().map(|past| past.get(path)) {
            Some(None) => Ok(None),
            past => self.remote.get(path, past.flatten().and_then(|object| object.version.as_deref()), range).await,
        }
    }

    /// An index, snapshot or lock file; `None` if it is not there.
    pub async fn open<T: DeserializeOwned + Send + 'static>(
        &self,
        key: &MasterKey,
        kind: FileKind,
        id: Id,
    ) -> Result<Option<T>> {
        let path = kind.path(id);
        let key = key.clone();
        let Some(sealed) = self.get(&path, None).await? else { return Ok(None) };
        let opened = self.compute(move || key.open_file(&sealed)).await;
        opened.map(Some).map_err(|damage| RemoteError::Damaged(format!("the file {path} is damaged: {damage}")))
    }

    /// `id` is the hash of the bytes.
    pub async fn put(&self, kind: FileKind, id: Id, bytes: Bytes) -> Result<()> {
        self.remote.put(&kind.path(id), bytes, id.0).await
    }

    /// Seals and writes an index or lock file.
    pub async fn save(&self, key: &MasterKey, kind: FileKind, content: impl Serialize + Send + 'static) -> Result<Id> {
        let key = key.clone();
        let nonce: Nonce = self.random();
        let seal = move || {
            let sealed = key.seal_file(nonce, &content);
            (Id::of(&sealed), sealed)
        };
        let (id, sealed) = self.compute(seal).await;
        self.put(kind, id, sealed.into()).await.map(|()| id)
    }

    pub async fn delete(&self, kind: FileKind, ids: &[Id]) -> Result<()> {
        let deletes = stream::iter(ids).map(async |id| self.remote.delete(&kind.path(*id)).await);
        deletes.buffer_unordered(FILES_AT_ONCE).try_collect().await
    }
}
