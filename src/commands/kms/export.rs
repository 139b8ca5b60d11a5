//! `bixi kms export-root-key`. It reads a node's files and asks the key service itself, so no route of the admin API gives a root
//! key away. It takes no lock and changes no file, and the server may be running.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use cli::failure::Failure;
use cli::flags::CREDENTIALS_FILE;
use cli::input::credentials;
use cli::output::print_bytes;
use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use crypto::secret::Secret;
use node::directories::key_source::KeySource;
use node::directories::root_key::{self, KeyFile};
use node::directories::root_key_file::{KeyName, StoredKey};
use platform::Platform;
use platform::disk::Disk;

use crate::protection_flags::KeyServiceArgs;

#[derive(Args, Clone, Debug)]
pub struct ExportArgs {
    /// Data directories of this node; by default the one that holds the credentials
    #[arg(value_name = "DIR")]
    dirs: Vec<PathBuf>,
    #[command(flatten)]
    key_service: KeyServiceArgs,
}

pub async fn run(platform: &Platform, args: &ExportArgs) -> Result<(), Failure> {
    let source = args.key_service.source(None)?;
    let dirs = if args.dirs.is_empty() { vec![default_dir()] } else { args.dirs.clone() };
    let disks = dirs.iter().map(|dir| open(platform, dir)).collect::<Result<Vec<Disk>, _>>()?;
    let disks = Vec::from_iter(&disks);
    let Some(in_use) = root_key::held(&disks).await? else {
        let text = "has no root-key. Name a data directory of this node; with --root-key the keys are in that file";
        return Err(Failure::not_found(format!("{} {text}", dirs[0].display())));
    };
    let mut keys = unwrap_all(platform, &source, &root_key::files(&disks).await).await;
    let current =
        keys.remove(&in_use.name()).ok_or_else(|| Failure::failed("the files have just changed; try again"))??;
    let former = keys.values().flatten();
    let lines = std::iter::once(&current).chain(former.clone()).map(RootKey::text);
    print_bytes(Secret::new(String::from_iter(lines.map(|line| line.expose().clone()))).expose().as_bytes())?;
    eprintln!(
        "Printed root key {}, which is in use, and {} other keys. Keep them in a safe, and export them again after each rotation.",
        hex_encode(&current.name()),
        former.count()
    );
    match keys.into_values().find_map(Result::err) {
        Some(failure) => Err(Failure::partial(format!("a former key is left out: {}", failure.message))),
        None => Ok(()),
    }
}

/// Each key, from the first of its files that opens.
async fn unwrap_all(
    platform: &Platform,
    source: &KeySource,
    files: &[KeyFile<'_>],
) -> BTreeMap<KeyName, Result<RootKey, Failure>> {
    let plain = files.iter().flat_map(|file| file.stored.plain_keys());
    let mut keys = BTreeMap::from_iter(plain.map(|key| (key.name(), Ok(key))));
    let mut tried = Vec::new();
    for file in files {
        if let StoredKey::Wrapped(wrapped) = &file.stored
            && !keys.get(&wrapped.name).is_some_and(Result::is_ok)
            && !tried.contains(&wrapped)
        {
            tried.push(wrapped);
            keys.insert(wrapped.name, source.unwrap(platform, wrapped).await.map_err(Failure::from));
        }
    }
    keys
}

fn default_dir() -> PathBuf {
    let given = std::env::var_os("BIXI_CREDENTIALS").map_or_else(|| PathBuf::from(CREDENTIALS_FILE), PathBuf::from);
    credentials::locate(&given).with_file_name(".")
}

/// Opening a disk would make a directory that is missing.
fn open(platform: &Platform, dir: &Path) -> Result<Disk, Failure> {
    let failed =
        |error: &dyn std::fmt::Display| format!("{}: {error}; name a data directory of this node", dir.display());
    std::fs::read_dir(dir).map_err(|error| Failure::not_found(failed(&error)))?;
    platform.open_disk(dir).map_err(|error| Failure::failed(failed(&error)))
}
