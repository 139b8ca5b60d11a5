//! The copy of the metadata's backup in an S3 store: `bixi meta backup --copy-to` and `bixi meta fetch-backup`.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use cli::failure::Failure;
use cli::input::authorities;
use cli::input::secrets::SecretInput;
use cli::output::progress::Progress;
use cli::output::{print_result, printable, shell_word};
use crypto::secret::Secret;
use node::recovery::backup::Backup;
use node::resources::system_roots::system_roots;
use platform::Platform;
use platform::disk::Disk;
use platform::tls::ClientTls;
use proto::remote::rows::RemoteAccess;
use remotes::error::RemoteError;
use remotes::metadata_copy::{CopyPlace, MetadataCopy};
use remotes::remote::location::check_authorities;
use s3_client::dates::iso8601;
use s3_client::proxy::Proxy;
use serde_json::json;

use super::flags::{CopyArgs, FetchArgs};

/// The interval between updates of the copy. Each update costs a few requests, and shard deletions wait for it.
const PERIOD: Duration = Duration::from_secs(5);

pub async fn open(
    platform: &Platform,
    url: String,
    args: &CopyArgs,
    may_create: bool,
) -> Result<MetadataCopy, Failure> {
    let secret = |name, flag, file: &Option<std::path::PathBuf>, variable| {
        SecretInput { name, flag, file: file.as_deref(), variable }.required().map(Secret::new)
    };
    let ca_pem = args.remote_ca_file.as_deref().map(|path| authorities::read("--remote-ca-file", path)).transpose()?;
    check_authorities(&url, ca_pem.as_deref()).map_err(|error| Failure::usage(error.to_string()))?;
    let access = RemoteAccess {
        access_key: args.access_key.clone().ok_or_else(|| Failure::usage("the other store needs --access-key"))?,
        region: args.region.clone(),
        ca_pem: ca_pem.unwrap_or_default(),
        ..RemoteAccess::default()
    };
    let place = CopyPlace {
        url,
        is_virtual_hosted: args.virtual_hosted,
        access,
        secret_key: secret("secret key", "--secret-key-file", &args.secret_key_file, "BIXI_REMOTE_SECRET_KEY")?,
        session_token: super::super::remote::session_token(args.session_token_file.as_deref())?.map(Secret::new),
        proxy: args
            .proxy
            .as_deref()
            .map(|url| Proxy::parse(url).ok_or_else(|| Failure::usage("--proxy has the form http://HOST:PORT")))
            .transpose()?,
        passphrase: secret("passphrase", "--passphrase-file", &args.passphrase_file, "BIXI_BACKUP_PASSPHRASE")?,
        system_tls: ClientTls::with_system_roots(&system_roots(), None).ok(),
    };
    MetadataCopy::open(platform, place, may_create).await.map_err(failure)
}

/// Keeps the copy in the remote up to date. A remote that is down delays shard deletions, as a stopped backup does.
pub async fn keep_up(platform: &Platform, mut copy: MetadataCopy, backup: &Backup<'_>, disk: &Disk) -> Infallible {
    let mut copied = 0;
    loop {
        let update = async {
            let (index, files) =
                backup.whole_files().await.map_err(|error| RemoteError::Unreadable(error.to_string()))?;
            if index > copied || !copy.confirm_key().await? {
                copy.update(disk, backup.id(), index, &files).await?;
            }
            Ok::<_, RemoteError>(index)
        };
        match update.await {
            Ok(index) => {
                if copied == 0 && index > 0 {
                    eprintln!("the copy in the other store is whole up to entry {index}, and follows");
                }
                copied = index;
                backup.note_copied(index);
            }
            Err(error) => eprintln!("the copy in the other store waits: {}", printable(&error.to_string())),
        }
        platform.clock().sleep(if copied == 0 { PERIOD / 10 } else { PERIOD }).await;
    }
}

pub async fn fetch(platform: &Platform, args: FetchArgs) -> Result<(), Failure> {
    let FetchArgs { url, dir, id, copy, disk_encryption, output } = args;
    disk_encryption.policy().check(platform, &dir).await?;
    let id = id
        .map(|id| u64::from_str_radix(&id, 16))
        .transpose()
        .map_err(|_| Failure::usage("--id is a backup's id in hex"))?;
    let copy = open(platform, url, &copy, false).await?;
    let disk = open_directory(platform, &dir)?;
    if !disk.list().await.map_err(|error| Failure::caused("DIR", &error))?.is_empty() {
        return Err(Failure::usage(format!("{} is not empty", dir.display())));
    }
    let progress = Progress::start(platform);
    let fetched = copy.fetch(&disk, id, &|bytes| progress.add(bytes)).await;
    progress.finish();
    let list = fetched.map_err(failure)?;
    let id = format!("{:016x}", list.backup);
    let next = format!("bixi meta recover DIRS --from {}", shell_word(&dir.to_string_lossy()));
    let text = format!("Fetched the backup {id} as it was at {}. Next: {next}", iso8601(list.unix_ms));
    print_result(output, &json!({ "id": id, "index": list.index, "copied_ms": list.unix_ms }), &text)
}

pub fn open_directory(platform: &Platform, dir: &Path) -> Result<Disk, Failure> {
    let dir = std::path::absolute(dir).map_err(|error| Failure::caused("DIR", &error))?;
    platform.open_disk(&dir).map_err(|error| Failure::caused("cannot open the backup's directory", &error))
}

fn failure(error: RemoteError) -> Failure {
    let text = printable(&error.to_string());
    match error {
        RemoteError::NotFound(_) => Failure::not_found(text),
        RemoteError::Denied(_) => Failure::not_permitted(text),
        _ => Failure::failed(text),
    }
}
