//! A copy of the metadata's backup directory in an S3 store. It needs no cluster, since it must be read when the metadata is lost.
//!
//! ```text
//! metadata/BACKUP/list-INDEX        the files that hold the log up to INDEX, with their lengths
//! metadata/BACKUP/FILE/START-END    bytes of one of them; only the short pieces at its end are ever replaced, by longer ones
//! ```
//!
//! All is compressed and encrypted by the key of a restic repository in that place. No name gets other bytes, and none is needed
//! again after its deletion, so late requests do no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use crypto::secret::Secret;
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::Platform;
use platform::buffer::Buffer;
use platform::disk::{Disk, DiskError, File, Open};
use platform::tls::ClientTls;
use proto::remote::rows::RemoteAccess;
use restic::id::Id;
use restic::key::MasterKey;
use s3_client::signer::Credentials;
use serde::{Deserialize, Serialize};

use crate::error::{RemoteError, Result};
use crate::remote::location::Location;
use crate::remote::store::{Remote, RemoteConfig};
use crate::repository::files::Files;
use crate::repository::keys;

const DIRECTORY: &str = "metadata/";
const LIST: &str = "list-";
const PIECE_LEN: u64 = 2 << 20;
/// The end of a growing file lies in ever shorter pieces, so that an update sends little more than what is new.
const SHORT_PIECE_LENS: [u64; 3] = [256 << 10, 32 << 10, 4 << 10];
const PIECES_AT_ONCE: usize = 8;
/// A file is told from an earlier one of its name by so many of its first bytes.
const HEAD_LEN: u64 = 4096;
/// The backup may replace the pieces of a list while they are fetched.
const FETCH_ATTEMPTS: usize = 5;

/// Where the copy lies.
pub struct CopyPlace {
    pub url: String,
    pub is_virtual_hosted: bool,
    /// Without its secret.
    pub access: RemoteAccess,
    pub secret_key: Secret<String>,
    pub session_token: Option<Secret<String>>,
    pub proxy: Option<s3_client::proxy::Proxy>,
    pub passphrase: Secret<String>,
    /// The authorities that the machine trusts.
    pub system_tls: Option<ClientTls>,
}

pub struct MetadataCopy {
    files: Files,
    key: MasterKey,
    passphrase: Secret<String>,
    /// The objects in the remote are sealed by a key that its repository no longer has.
    has_other_key: bool,
    /// The objects of its backup that are in the remote, once they have been listed.
    present: Option<BTreeSet<String>>,
}

/// What a fetch has brought.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyList {
    pub backup: u64,
    /// The log index up to which it is whole.
    pub index: u64,
    pub unix_ms: u64,
    files: Vec<CopiedFile>,
}

#[derive(Clone, Serialize, Deserialize)]
struct CopiedFile {
    name: String,
    /// The hash of the file's first bytes, which distinguishes it from an earlier file of the same name.
    hash: Id,
    len: u64,
    /// The next update may replace its last piece.
    is_growing: bool,
    /// Its end lies in pieces of [`SHORT_PIECE_LENS`]. Lists of earlier releases lack this field.
    #[serde(default)]
    has_short_pieces: bool,
}

impl MetadataCopy {
    /// With `may_create`, a place without a repository gets one.
    pub async fn open(platform: &Platform, place: CopyPlace, may_create: bool) -> Result<MetadataCopy> {
        let location = Location::parse(&place.url, place.is_virtual_hosted)?;
        let credentials = Credentials {
            access_key: place.access.access_key.clone(),
            secret_key: place.secret_key,
            session_token: place.session_token,
        };
        let config = RemoteConfig {
            name: location.url(),
            location,
            access: place.access,
            credentials,
            proxy: place.proxy,
            system_tls: place.system_tls,
        };
        let files = Files::new(&Rc::new(Remote::patient(platform, config)?));
        let key = match keys::unlock(&files, &place.passphrase).await? {
            Some(key) => key,
            None if may_create => keys::create(&files, &place.passphrase).await?,
            None => return Err(no_copy(&files)),
        };
        Ok(MetadataCopy { files, key, passphrase: place.passphrase, has_other_key: false, present: None })
    }

    /// Whether a fetch with the passphrase could still open what was copied. If another program has replaced the
    /// repository, this takes its key, and the next update writes the whole copy anew.
    pub async fn confirm_key(&mut self) -> Result<bool> {
        if !keys::opens(&self.files, &self.key).await? {
            (self.has_other_key, self.present) = (true, None);
            self.key = match keys::unlock(&self.files, &self.passphrase).await? {
                Some(key) => key,
                None => keys::create(&self.files, &self.passphrase).await?,
            };
        }
        Ok(!self.has_other_key)
    }

    /// Makes the copy hold these files, each up to a length or whole. They hold the log up to `index`.
    pub async fn update(
        &mut self,
        disk: &Disk,
        backup: u64,
        index: u64,
        wanted: &[(String, Option<u64>)],
    ) -> Result<()> {
        let remote = Rc::clone(&self.files.remote);
        let directory = format!("{DIRECTORY}{backup:016x}/");
        // If this update fails, the set stays empty, and the next update lists the remote again.
        let present = match self.present.take() {
            Some(present) => present,
            None => {
                let listed: BTreeSet<String> = remote.list(&directory).await?.into_keys().collect();
                if let Some(last_list) = listed.iter().rfind(|path| path.contains(&format!("/{LIST}"))) {
                    self.has_other_key |= matches!(self.get(last_list).await, Err(RemoteError::Damaged(_)));
                }
                listed
            }
        };
        // A damaged backup directory is started afresh, and it must not replace a copy that reaches a later log index.
        if present
            .iter()
            .filter_map(|path| path.strip_prefix(&directory)?.strip_prefix(LIST)?.get(..16))
            .any(|copied| *copied > *format!("{index:016x}"))
        {
            return Err(RemoteError::Conflict("the copy reaches further than the directory does".into()));
        }
        let mut list = CopyList { backup, index, unix_ms: remote.platform().clock().unix_ms(), files: Vec::new() };
        // An open file can be read after the backup has removed it.
        let mut opened = Vec::new();
        for (name, len_max) in wanted {
            let file = disk.open(name, Open::Existing).await.map_err(unreadable)?;
            let len = file.len().await.map_err(unreadable)?.min(len_max.unwrap_or(u64::MAX));
            list.files.push(CopiedFile {
                name: name.clone(),
                hash: Id::of(&read(&file, 0..len.min(HEAD_LEN)).await?),
                len,
                is_growing: len_max.is_some(),
                has_short_pieces: len_max.is_some(),
            });
            opened.push(file);
        }
        let mut needed = BTreeSet::new();
        for (copied, file) in list.files.iter().zip(&opened) {
            let pieces = Vec::from_iter(copied.pieces(&directory));
            let put =
                async |(path, range): &(String, Range<u64>)| self.put(path, read(file, range.clone()).await?).await;
            stream::iter(pieces.iter().filter(|(path, _)| self.has_other_key || !present.contains(path)))
                .map(put)
                .buffer_unordered(PIECES_AT_ONCE)
                .try_collect::<()>()
                .await?;
            needed.extend(pieces.into_iter().map(|(path, _)| path));
        }
        // The time keeps two lists of one index apart.
        let path = format!("{directory}{LIST}{index:016x}-{:016x}", list.unix_ms);
        self.put(&path, serde_json::to_vec(&list).expect("it has no map").into()).await?;
        needed.insert(path);
        stream::iter(present.difference(&needed))
            .map(|path| remote.delete(path))
            .buffer_unordered(PIECES_AT_ONCE)
            .try_collect::<()>()
            .await?;
        (self.has_other_key, self.present) = (false, Some(needed));
        if self.confirm_key().await? {
            Ok(())
        } else {
            Err(RemoteError::Conflict("another program has replaced the repository there".into()))
        }
    }

    /// Writes the copy of this backup, or the one that was updated last, into an empty directory.
    pub async fn fetch(&self, disk: &Disk, backup: Option<u64>, progress: &dyn Fn(u64)) -> Result<CopyList> {
        let mut attempts = 1;
        loop {
            match self.fetch_once(disk, backup, progress).await {
                Err(RemoteError::Outdated) if attempts < FETCH_ATTEMPTS => attempts += 1,
                Err(RemoteError::Outdated) => {
                    return Err(RemoteError::Damaged(
                        "a piece of the copy is missing; stop the backup if it still runs".into(),
                    ));
                }
                result => return result,
            }
            for name in disk.list().await.map_err(unreadable)? {
                disk.remove(&name).await.map_err(unreadable)?;
            }
        }
    }

    async fn fetch_once(&self, disk: &Disk, backup: Option<u64>, progress: &dyn Fn(u64)) -> Result<CopyList> {
        let directory = backup.map_or(DIRECTORY.to_owned(), |backup| format!("{DIRECTORY}{backup:016x}/"));
        let lists = Vec::from_iter(
            self.files.remote.list(&directory).await?.into_keys().filter(|path| path.contains(&format!("/{LIST}"))),
        );
        let of_one_backup = lists.chunk_by(|one, next| one.split('/').nth(1) == next.split('/').nth(1));
        let newest = of_one_backup
            .filter_map(|all| all.last())
            .max_by_key(|path| path.rsplit('-').next())
            .ok_or_else(|| no_copy(&self.files))?;
        let mut list: CopyList = serde_json::from_slice(&self.get(newest).await?).map_err(|_| damaged(newest))?;
        // Write the label last. A directory without its label does not count as a backup, so an interrupted fetch is
        // not mistaken for one.
        list.files.sort_by_key(|file| file.name == "label");
        // Fetch the short pieces of each growing file first, because a running backup replaces them long before a large
        // snapshot has arrived.
        let directory = format!("{DIRECTORY}{:016x}/", list.backup);
        let mut early = BTreeMap::new();
        let growing = list.files.iter().filter(|file| file.is_growing).flat_map(|file| file.pieces(&directory));
        for (path, _) in growing.filter(|(_, range)| range.end - range.start < PIECE_LEN) {
            let bytes = self.get(&path).await?;
            early.insert(path, bytes);
        }
        for copied in &list.files {
            if !copied.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
                return Err(damaged(newest));
            }
            let file = disk.open(&copied.name, Open::CreateNew).await.map_err(unreadable)?;
            let get = async |(path, range): (String, Range<u64>)| match early.get(&path) {
                Some(bytes) => Ok((range.start, bytes.clone())),
                None => self.get(&path).await.map(|bytes| (range.start, bytes)),
            };
            let mut pieces = std::pin::pin!(stream::iter(copied.pieces(&directory)).map(get).buffered(PIECES_AT_ONCE));
            while let Some((start, bytes)) = pieces.try_next().await? {
                let mut buffer = Buffer::stale(bytes.len());
                buffer.copy_from_slice(&bytes);
                file.write_at(start, vec![buffer.freeze()]).await.map_err(unreadable)?;
                progress(bytes.len() as u64);
            }
            file.flush().await.map_err(unreadable)?;
        }
        Ok(list)
    }

    /// The path is sealed with the bytes, so that no piece passes for another.
    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        let key = self.key.clone();
        let nonce = self.files.random();
        let plain = [path.as_bytes(), &bytes].concat();
        let sealed = self.files.compute(move || key.seal_bytes(nonce, &plain)).await;
        let hash = Id::of(&sealed).0;
        self.files.remote.put(path, sealed.into(), hash).await
    }

    async fn get(&self, path: &str) -> Result<Bytes> {
        let key = self.key.clone();
        let sealed = self.files.get(path, None).await?.ok_or(RemoteError::Outdated)?;
        let plain = self
            .files
            .compute(move || key.open_bytes(&sealed))
            .await
            .ok()
            .filter(|plain| plain.starts_with(path.as_bytes()));
        Ok(Bytes::from(plain.ok_or_else(|| damaged(path))?).slice(path.len()..))
    }
}

impl CopiedFile {
    fn pieces(&self, directory: &str) -> impl Iterator<Item = (String, Range<u64>)> + use<> {
        let prefix = format!("{directory}{}.{}", self.name, self.hash.short());
        let len = self.len;
        let short_lens = if self.has_short_pieces { &SHORT_PIECE_LENS[..] } else { &[] };
        let from = move |start: u64| {
            let fitting = [PIECE_LEN].iter().chain(short_lens).find(|piece_len| **piece_len <= len - start);
            (start < len).then(|| start..fitting.map_or(len, |piece_len| start + piece_len))
        };
        std::iter::successors(from(0), move |last| from(last.end))
            .map(move |range| (format!("{prefix}/{}-{}", range.start, range.end), range))
    }
}

async fn read(file: &File, range: Range<u64>) -> Result<Bytes> {
    let len = (range.end - range.start) as usize;
    let bytes = file.read_at(range.start, len.next_multiple_of(HEAD_LEN as usize)).await.map_err(unreadable)?.freeze();
    if bytes.len() < len {
        Err(RemoteError::Unreadable("a file of the backup has become shorter".into()))
    } else {
        Ok(bytes.slice(..len))
    }
}

fn unreadable(error: DiskError) -> RemoteError {
    RemoteError::Unreadable(error.to_string())
}

fn damaged(path: &str) -> RemoteError {
    RemoteError::Damaged(format!("{path} is damaged in the remote"))
}

fn no_copy(files: &Files) -> RemoteError {
    RemoteError::NotFound(format!("{} has no copy of a backup of the metadata", files.remote.name))
}
