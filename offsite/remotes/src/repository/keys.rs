//! Creates a repository, and gets its master key from a passphrase.

use crypto::secret::Secret;
use restic::files::{CONFIG, Config, FileKind, VERSION};
use restic::id::Id;
use restic::key::MasterKey;

use super::files::Files;
use crate::error::{RemoteError, Result};

/// The most key files that are tried. Each takes a fraction of a second.
const KEY_FILES_MAX: usize = 20;

/// `None` if the remote has no repository.
pub(crate) async fn unlock(files: &Files, passphrase: &Secret<String>) -> Result<Option<MasterKey>> {
    let Some(config) = files.get(CONFIG, None).await? else { return Ok(None) };
    for id in files.list(FileKind::Key).await?.into_keys().take(KEY_FILES_MAX) {
        let (Some(file), passphrase) = (files.get(&FileKind::Key.path(id), None).await?, passphrase.clone()) else {
            continue;
        };
        let key = files.compute(move || MasterKey::of_key_file(&file, passphrase.expose())).await;
        // A creation that was interrupted leaves the file of another key.
        if let Some(key) = key.filter(|key| key.open_file::<Config>(&config).is_ok()) {
            return Ok(Some(key));
        }
    }
    Err(RemoteError::Denied(format!("the passphrase does not open the repository at the remote {}", files.remote.name)))
}

/// The config is written last, and makes the repository exist. If another program creates it meanwhile, its key is returned.
pub(crate) async fn create(files: &Files, passphrase: &Secret<String>) -> Result<MasterKey> {
    if !files.list(FileKind::Snapshot).await?.is_empty() {
        let name = &files.remote.name;
        return Err(RemoteError::Conflict(format!("the remote {name} has snapshots, but has lost its file `config`")));
    }
    let key = MasterKey::new(files.random());
    let salt = files.random();
    let nonce = files.random();
    let sealer = key.clone();
    let typed = passphrase.clone();
    let now_ms = files.platform().clock().unix_ms();
    let file = files.compute(move || sealer.to_key_file(typed.expose(), salt, nonce, now_ms)).await;
    let key_file = Id::of(&file);
    files.put(FileKind::Key, key_file, file.into()).await?;
    let config = Config::sealed(&key, files.random(), Id(files.random()));
    let hash = Id::of(&config).0;
    // Look again, because making the key took long, and not every store has conditional writes.
    if files.get(CONFIG, None).await?.is_none() {
        files.remote.put_unless_present(CONFIG, config.into(), hash).await?;
    }
    if opens(files, &key).await? {
        return Ok(key);
    }
    // restic gives up at the first key file that the passphrase opens, so one of a wrong key must not stay.
    files.delete(FileKind::Key, &[key_file]).await?;
    let gone = || RemoteError::Unreachable(format!("the remote {} has lost the file `config`", files.remote.name));
    unlock(files, passphrase).await?.ok_or_else(gone)
}

/// Whether the remote has a repository of this key.
pub(crate) async fn opens(files: &Files, key: &MasterKey) -> Result<bool> {
    Ok(files.get(CONFIG, None).await?.is_some_and(|config| key.open_file::<Config>(&config).is_ok()))
}

/// Fails unless the repository is there, is this key's, and has the version that is written here.
pub(crate) async fn require_writable(files: &Files, key: &MasterKey) -> Result<()> {
    let config = files.get(CONFIG, None).await?.map(|config| key.open_file::<Config>(&config));
    let problem = match config {
        Some(Ok(Config { version: VERSION, .. })) => return Ok(()),
        Some(Ok(Config { version, .. })) => {
            format!("has version {version}, and backups need {VERSION}; see restic migrate")
        }
        Some(Err(_)) => "is another one now, or its file `config` is damaged; see bixi backup set".into(),
        None => "is gone; bixi backup set with a passphrase makes a new one".into(),
    };
    Err(RemoteError::Conflict(format!("the repository at the remote {} {problem}", files.remote.name)))
}
