//! Certificates of a `bixi dev` cluster: issued at creation, renewed at startup, and rotated at run time by `bixi
//! cluster rotate-certificates`. That command also handles a single cluster node.

use std::path::Path;
use std::time::Duration;

use cli::failure::Failure;
use cli::output;
use node::NodeError;
use node::certificates::{AUTHORITY_FILE, Authority, FILE, NODE_DAYS, NodeCertificates, RELOAD_PERIOD, is_old};
use node::directories::document::{read, write};
use node::directories::identity;
use node::directories::naming::{NODE_FILE, NodeFile};
use platform::Platform;
use platform::disk::Disk;
use proto::roles::Roles;
use serde_json::json;
use types::ids::ClusterId;

use super::flags::RotateArgs;
use super::{DevConfig, ProcessConfig, Role, read_config};

fn roles(process: &ProcessConfig) -> Roles {
    match process.role {
        Role::Meta => Roles::META,
        Role::Chunk => Roles::CHUNK,
        Role::S3 => Roles::GATEWAY,
    }
}

pub(super) fn directory(platform: &Platform, path: &Path) -> Result<Disk, NodeError> {
    platform.open_disk(path).map_err(|error| NodeError::new(format!("{}: {error}", path.display())))
}

/// Before the processes start, gives each a certificate that is not near expiry. After a crash the next start completes
/// the work. Fails on a disk error, or if a file is damaged.
pub async fn ensure(platform: &Platform, root: &Disk, config: &DevConfig) -> Result<(), NodeError> {
    let authority: Authority = match read(root, AUTHORITY_FILE).await? {
        Some(authority) => authority,
        None => {
            let made = Authority::new(platform, cluster(platform, config).await?)?;
            write(root, AUTHORITY_FILE, &made).await?;
            made
        }
    };
    for process in &config.processes {
        let disk = directory(platform, &process.dir)?;
        let held: Option<NodeCertificates> = read(&disk, FILE).await?;
        if held.is_some_and(|held| held.authorities == authority.certificate && !is_old(platform, &held)) {
            continue;
        }
        let made = authority.issue(platform, &process.name, roles(process), NODE_DAYS, &authority.certificate)?;
        write(&disk, FILE, &made).await?;
    }
    Ok(())
}

async fn cluster(platform: &Platform, config: &DevConfig) -> Result<ClusterId, NodeError> {
    for process in &config.processes {
        let disk = directory(platform, &process.dir)?;
        if let Ok(Some(own)) = identity::read_identity(&disk).await {
            return Ok(own.cluster);
        }
    }
    Err(NodeError::new("no process of this cluster has kept its identity"))
}

/// `bixi cluster rotate-certificates`: exchanges the certificates of a cluster that may be running.
pub async fn rotate(platform: &Platform, data: &Path, args: &RotateArgs) -> Result<(), Failure> {
    if data.join(NODE_FILE).exists() {
        let disk = directory(platform, data)?;
        if let Some(node) = read::<NodeFile>(&disk, NODE_FILE).await? {
            return exchange_of_node(platform, data, args, &disk, &node.name).await;
        }
    }
    exchange(platform, data, args).await
}

/// A pause that is long enough for every process to reload its certificate file.
const TAKEN_OVER: Duration = Duration::from_secs(2 * RELOAD_PERIOD.as_secs() + 2);

fn print_rotated(args: &RotateArgs, count: usize, text: &str) -> Result<(), Failure> {
    output::print_result(args.change.output, &json!({ "certificates": count }), text)
}

/// Rotates the certificate of one cluster node, with the authority in its directory.
async fn exchange_of_node(
    platform: &Platform,
    data: &Path,
    args: &RotateArgs,
    disk: &Disk,
    node: &str,
) -> Result<(), Failure> {
    if args.authority {
        return Err(Failure::usage(
            "a cluster of nodes exchanges its authority as a whole, while it runs: without --data",
        ));
    }
    if args.change.dry_run {
        return output::end_dry_run(args.change.output, &format!("would exchange the certificate of node {node}"));
    }
    let missing = || NodeError::conflict(format!("{} has no {AUTHORITY_FILE} yet", data.display()));
    let authority: Authority = read(disk, AUTHORITY_FILE).await?.ok_or_else(missing)?;
    // A damaged certificate file counts as absent, and is replaced.
    let held: Option<NodeCertificates> = read(disk, FILE).await.ok().flatten();
    let trusted = held.map(|held| held.authorities).filter(|trusted| trusted.contains(&authority.certificate));
    let trusted = trusted.unwrap_or_else(|| authority.certificate.clone());
    let made = authority.issue(platform, node, Roles::ALL, NODE_DAYS, &trusted)?;
    write(disk, FILE, &made).await?;
    print_rotated(
        args,
        1,
        &format!("exchanged the certificate of node {node}; its process takes it over within {RELOAD_PERIOD:?}"),
    )
}

async fn exchange(platform: &Platform, data: &Path, args: &RotateArgs) -> Result<(), Failure> {
    let (data, config) = read_config(data)?;
    let root = directory(platform, &data)?;
    let count = config.processes.len();
    if args.change.dry_run {
        let what = if args.authority { "the authority and " } else { "" };
        return output::end_dry_run(args.change.output, &format!("would exchange {what}{count} certificates"));
    }
    let missing = || NodeError::new(format!("{} has no {AUTHORITY_FILE}", data.display()));
    let mut authority: Authority = read(&root, AUTHORITY_FILE).await?.ok_or_else(missing)?;
    if args.authority {
        // Three phases: all processes trust both authorities, all present certificates of the new one, all drop the old
        // one. After an interruption at any point they still trust each other, and the command can be repeated.
        let new = Authority::new(platform, cluster(platform, &config).await?)?;
        for process in &config.processes {
            let disk = directory(platform, &process.dir)?;
            let mut held: NodeCertificates = read(&disk, FILE).await?.ok_or_else(missing)?;
            held.authorities.push_str(&new.certificate);
            write(&disk, FILE, &held).await?;
        }
        platform.clock().sleep(TAKEN_OVER).await;
        write(&root, AUTHORITY_FILE, &new).await?;
        authority = new;
    }
    for process in &config.processes {
        let disk = directory(platform, &process.dir)?;
        let held: NodeCertificates = read(&disk, FILE).await?.ok_or_else(missing)?;
        let made = authority.issue(platform, &process.name, roles(process), NODE_DAYS, &held.authorities)?;
        write(&disk, FILE, &made).await?;
    }
    if args.authority {
        platform.clock().sleep(TAKEN_OVER).await;
        for process in &config.processes {
            let disk = directory(platform, &process.dir)?;
            let mut held: NodeCertificates = read(&disk, FILE).await?.ok_or_else(missing)?;
            held.authorities.clone_from(&authority.certificate);
            write(&disk, FILE, &held).await?;
        }
    }
    print_rotated(
        args,
        count,
        &format!("exchanged {count} certificates; running processes take them over within {RELOAD_PERIOD:?}"),
    )
}
