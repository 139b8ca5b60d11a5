//! `bixi meta backup|fetch-backup|forget-backup|recover|voters`.

mod copy;
pub mod flags;
mod recover;

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use admin_api::metadata::{ForgetBackup, SetVoters};
use admin_api::status::{GetStatus, Status};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Access, ChangeArgs};
use cli::output::progress::Progress;
use cli::output::{print_change, printable};
use node::directories::encryption::DiskPolicy;
use node::recovery::backup::{Backup, BackupConfig, BackupEvent};
use platform::Platform;
use serde_json::json;

use self::flags::{CopyArgs, MetaCommand, VoterCount};
use crate::host::{self, Purpose};

/// A plain device can be added below a file system that is in use, so the backup's directory is judged again and again.
const JUDGING_PERIOD: Duration = Duration::from_secs(60);

pub async fn run(platform: Platform, command: MetaCommand) -> Result<(), Failure> {
    match command {
        MetaCommand::Backup { dir, copy_to, copy, disk_encryption, access } => {
            back_up(&platform, &dir, copy_to.map(|url| (url, copy)), &disk_encryption.policy(), &access).await
        }
        MetaCommand::FetchBackup(args) => copy::fetch(&platform, args).await,
        MetaCommand::ForgetBackup { id, change } => forget_backup(&platform, id, &change).await,
        MetaCommand::Recover(args) if args.finish => recover::finish(&platform, &args.change).await,
        MetaCommand::Recover(args) => recover::run(&platform, args).await,
        MetaCommand::Voters { count, change } => set_voters(&platform, count, &change).await,
    }
}

/// What `bixi status` says about backup and recovery beside its answers.
pub fn warnings(status: &Status) -> Vec<String> {
    let machines = status.spread.as_ref().map_or(0, |spread| spread.nodes);
    let lacks_backup =
        status.meta.backups.as_ref().is_some_and(|backups| backups.iter().all(|backup| !backup.complete));
    let no_backup = "the metadata has no backup, so losing its replicas loses all data: run `bixi meta backup DIR`";
    let recovered = status.meta.keeps_shards_seconds.map(|seconds| {
        let hours = seconds.div_ceil(3600);
        format!("the metadata was recovered, so nothing is deleted for {hours} more hours, or until `bixi meta recover --finish`")
    });
    (machines > 1 && lacks_backup).then(|| no_backup.to_owned()).into_iter().chain(recovered).collect()
}

async fn back_up(
    platform: &Platform,
    dir: &Path,
    copy_to: Option<(String, CopyArgs)>,
    policy: &DiskPolicy,
    access: &Access,
) -> Result<(), Failure> {
    policy.check(platform, dir).await?;
    let admin = Admin::new(platform, access)?;
    let host = host::name(platform).await;
    let copy = match copy_to {
        // An older leader would not wait for the copy.
        Some(_) if admin.call(&GetStatus).await?.body.upgrade.level < proto::level::TIERING => {
            return Err(Failure::failed("a copy in another store needs feature level 23; see bixi cluster finalize"));
        }
        Some((url, args)) => Some(copy::open(platform, url, &args, true).await?),
        None => None,
    };
    let meta = host::connect(platform, admin, Purpose::Backup, &format!("backup on {host}")).await?;
    let disk = copy::open_directory(platform, dir)?;
    let dir = disk.path();
    let progress: RefCell<Option<Progress>> = RefCell::default();
    let tell = |event| match event {
        BackupEvent::SnapshotBegun => {
            progress.take().iter().for_each(Progress::finish);
            eprintln!("taking a snapshot of the metadata");
            progress.replace(Some(Progress::start(platform)));
        }
        BackupEvent::Page(bytes) => progress.borrow().iter().for_each(|progress| progress.add(bytes)),
        BackupEvent::Following(index) => {
            progress.take().iter().for_each(Progress::finish);
            eprintln!("the backup in {} is whole up to entry {index}, and follows the metadata", dir.display());
        }
    };
    let backup = Backup::open(&meta, &disk, &host, BackupConfig::default(), &tell).await?;
    let copying = async {
        let Some(copy) = copy else { return std::future::pending().await };
        backup.note_copied(0);
        copy::keep_up(platform, copy, &backup, &disk).await
    };
    tokio::select! {
        biased;
        () = platform::signal::wait_for_stop() => {
            eprintln!("stopped. Deletions wait for this backup for up to an hour; see `bixi meta forget-backup`");
            Ok(())
        }
        never = copying => match never {},
        never = keep_judging(platform, policy, &backup, dir) => match never {},
        error = backup.run() => Err(error.into()),
    }
}

async fn keep_judging(platform: &Platform, policy: &DiskPolicy, backup: &Backup<'_>, dir: &Path) -> Infallible {
    loop {
        backup.note_encryption(policy.judge(platform, dir).await);
        platform.clock().sleep(JUDGING_PERIOD).await;
    }
}

async fn forget_backup(platform: &Platform, id: String, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let backups = admin.call(&GetStatus).await?.body.meta.backups.unwrap_or_default();
    let Some(backup) = backups.iter().find(|backup| backup.id == id) else {
        let known: Vec<String> = backups.iter().map(|backup| format!("{} in {}", backup.id, backup.place)).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        return Err(Failure::not_found(printable(&format!("there is no backup {id}; the cluster has {known}"))));
    };
    if !change.dry_run {
        admin.call_for_bytes(&ForgetBackup { backup: id.clone() }).await?;
    }
    let text = format!("deletions no longer wait for the backup in {}", printable(&backup.place));
    print_change(change, &text, &json!({ "forgotten": id }))
}

async fn set_voters(platform: &Platform, count: VoterCount, change: &ChangeArgs) -> Result<(), Failure> {
    let (voters, text) = match count {
        VoterCount::Three => (Some(3), "three replicas of the metadata, as far as there are nodes"),
        VoterCount::Five => (Some(5), "five replicas of the metadata, as far as there are nodes"),
        VoterCount::Auto => (None, "five replicas of the metadata from seven nodes on, else three"),
    };
    let admin = Admin::new(platform, &change.access)?;
    if !change.dry_run {
        admin.call(&SetVoters { voters }).await?;
    }
    print_change(change, text, &json!({ "voters": voters }))
}
