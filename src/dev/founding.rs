//! Creates a `bixi dev` cluster, or checks that an existing one matches the flags.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use node::NodeError;
use node::directories::bootstrap::{self, default_redundancy};
use node::directories::identity::{self, Members};
use node::directories::key_source::KeySource;
use node::directories::root_key;
use platform::Platform;
use types::redundancy::Redundancy;

use super::flags::DevArgs;
use super::{DevConfig, LOOPBACK, ProcessConfig, Role, io};

/// Checks that the existing cluster matches the flags, and fails if it does not.
pub fn check_same(config: &DevConfig, args: &DevArgs) -> Result<(), NodeError> {
    if let Some(text) = &args.redundancy {
        let known = config.processes.first().map(|process| process.redundancy.clone()).unwrap_or_default();
        if *text != known {
            return Err(NodeError::conflict(format!("this cluster was made with --redundancy {known}")));
        }
    }
    for (flag, asked, role) in [("--meta", args.meta, Role::Meta), ("--chunk", args.chunk, Role::Chunk)] {
        let known = config.processes.iter().filter(|process| process.role == role).count();
        if asked.is_some_and(|asked| asked as usize != known) {
            return Err(NodeError::conflict(format!("this cluster was made with {flag} {known}")));
        }
    }
    let gateway = config.processes.iter().find(|process| process.role == Role::S3);
    if args.second_site && gateway.is_some_and(|gateway| gateway.site.is_empty()) {
        return Err(NodeError::conflict("this cluster was made without --second-site"));
    }
    for (flag, asked, known) in [
        ("--s3-addr", &args.s3_addr, gateway.map(|gateway| &gateway.listen)),
        ("--admin-addr", &args.admin_addr, gateway.map(|gateway| &gateway.admin)),
        ("--nbd-addr", &args.nbd_addr, gateway.map(|gateway| &gateway.nbd)),
    ] {
        if let (Some(asked), Some(known)) = (asked, known)
            && asked != known
        {
            return Err(NodeError::conflict(format!("this cluster was made with {flag} {known}")));
        }
    }
    let known = config.processes.iter().map(|process| &process.zone).filter(|zone| !zone.is_empty());
    let known = known.collect::<std::collections::BTreeSet<_>>().len().max(1) as u32;
    if args.zones.is_some_and(|zones| zones != known) {
        return Err(NodeError::conflict(format!("this cluster was made with --zones {known}")));
    }
    Ok(())
}

/// Creates a cluster. The listeners on its ports are added to `held`, so that no two ports are the same. Fails if the
/// flags are invalid, on a disk error, or if the directory holds another cluster.
pub async fn found(
    platform: &Platform,
    data: &Path,
    args: &DevArgs,
    held: &mut Vec<platform::net::Listener>,
) -> Result<DevConfig, NodeError> {
    let usage = |text: String| NodeError { text, exit: 2 };
    let metas = args.meta.unwrap_or(3);
    let chunks = args.chunk.unwrap_or(6);
    if !matches!(metas, 1 | 3) || chunks == 0 || chunks > 64 {
        return Err(usage("--meta is 1 or 3, --chunk is 1 to 64".into()));
    }
    let policy = match &args.redundancy {
        Some(text) => text.parse::<Redundancy>().map_err(|error| usage(error.to_string()))?,
        None => default_redundancy(chunks as usize),
    };
    let mut data_dirs = Vec::new();
    let mut processes = Vec::new();
    let zones = args.zones.unwrap_or(1);
    if zones == 0 || zones > chunks {
        return Err(usage("--zones is 1 to the number of chunkservers".into()));
    }
    let zone = |at: u32| if zones > 1 { format!("zone-{}", (at - 1) % zones + 1) } else { String::new() };
    let names = (1..=metas)
        .map(|at| (format!("meta-{at}"), Role::Meta, zone(at)))
        .chain((1..=chunks).map(|at| (format!("chunk-{at}"), Role::Chunk, zone(at))))
        .chain([("s3".to_owned(), Role::S3, String::new())]);
    for (name, role, zone) in names {
        let dir = data.join(&name);
        let data_dir = identity::open(platform, &dir).await?;
        if data_dir.members.is_some() || data_dir.lacks_members {
            return Err(NodeError::conflict(format!(
                "{} holds data of a cluster but dev.json is missing; restore it or choose another --data",
                dir.display()
            )));
        }
        let listen = match (&role, &args.s3_addr) {
            (Role::S3, Some(address)) => address.clone(),
            _ => free_port(platform, &args.ports, held).await?,
        };
        let admin = match (&role, &args.admin_addr) {
            (Role::S3, Some(address)) => address.clone(),
            (Role::S3, None) => free_port(platform, &args.ports, held).await?,
            _ => String::new(),
        };
        let nbd = match (&role, &args.nbd_addr) {
            (Role::S3, Some(address)) => address.clone(),
            (Role::S3, None) => free_port(platform, &args.ports, held).await?,
            _ => String::new(),
        };
        let has_site_port = role == Role::S3 && args.second_site;
        let site = if has_site_port { free_port(platform, &args.ports, held).await? } else { String::new() };
        data_dirs.push(data_dir);
        processes.push(ProcessConfig {
            name,
            role,
            dir,
            listen,
            admin,
            nbd,
            site,
            metas: BTreeMap::new(),
            redundancy: policy.to_string(),
            cache_bytes: 64 << 20,
            zone,
        });
    }
    let replicas = metas as usize;
    root_key::found(platform, &data_dirs[..replicas], &KeySource::Directories).await?;
    let founders =
        bootstrap::found(platform, &mut data_dirs, replicas, |index, _| processes[index].listen.clone()).await?;
    let members = Members::of(&founders);
    for process in &mut processes {
        process.metas = members.founders.clone();
        let path = process.dir.join("process.json");
        let text = serde_json::to_vec_pretty(process).map_err(|error| NodeError::new(error.to_string()))?;
        std::fs::write(&path, text).map_err(io(&path))?;
    }
    Ok(DevConfig { version: 1, processes })
}

/// The first free port of `ports`, from a random start. Its listener is added to `held`.
async fn free_port(
    platform: &Platform,
    ports: &RangeInclusive<u16>,
    held: &mut Vec<platform::net::Listener>,
) -> Result<String, NodeError> {
    let start = platform.random().below(ports.len() as u64) as usize;
    let mut last = None;
    for port in ports.clone().cycle().skip(start).take(ports.len()) {
        match platform.net().listen(&format!("{LOOPBACK}:{port}")).await {
            Ok(listener) => {
                let address = listener.local_addr();
                held.push(listener);
                return Ok(address);
            }
            Err(error) => last = Some(error),
        }
    }
    let why = last.map_or(String::new(), |error| error.to_string());
    Err(NodeError::new(format!("too few ports of --ports {}-{} are free: {why}", ports.start(), ports.end())))
}
