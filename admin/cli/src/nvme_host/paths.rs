//! Connects the kernel to the nodes of an export, and replaces paths to other nodes, so that all hosts of a volume have the same.

use std::fs::OpenOptions;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use admin_api::exports::{ExportAccess, NvmeAccess};
use crypto::hash::{hex_encode, sha256};
use futures_util::future::join_all;
use platform::Platform;

use super::on_own_thread;
use super::sysfs::{self, Controller};
use crate::admin_ports::is_loopback;
use crate::failure::Failure;
use crate::flags::Access;

/// The number of paths to a volume, which equals the number of nodes that the cluster offers for an export.
pub const PATHS: usize = 3;
/// With the kernel's defaults, a file system fails after ten minutes without a path, and a path returns only after ten seconds.
const RECONNECT_OPTIONS: &str = "ctrl_loss_tmo=-1,reconnect_delay=2";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Long enough to take a volume over from a dead node.
const DEVICE_PATIENCE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

/// A node's port that takes connections from this machine.
pub struct ReachedPort {
    pub address: SocketAddr,
    /// The local address from which this machine connects to the port.
    pub source: IpAddr,
}

pub fn nvme_of(export: &ExportAccess) -> Result<&NvmeAccess, Failure> {
    export
        .nvme
        .as_ref()
        .ok_or_else(|| Failure::conflict("no running node serves NVMe/TCP: start the servers with --nvme-addr"))
}

/// Returns the `HOST:PORT` at which this machine reaches a node's port. If the port listens on all addresses, or on the
/// loopback of another machine, the host of the admin API is used.
pub fn as_reached(address: &str, access: &Access) -> String {
    let admin_host = access.admin_host();
    let is_remote = !is_loopback(&admin_host);
    match address.parse::<SocketAddr>() {
        Ok(own) if own.ip().is_unspecified() || own.ip().is_loopback() && is_remote => {
            format!("{admin_host}:{}", own.port())
        }
        _ => address.to_owned(),
    }
}

/// Returns the ports that respond. It warns about those that do not, unless none responds at all.
pub async fn probe(platform: &Platform, nvme: &NvmeAccess, access: &Access) -> Result<Vec<ReachedPort>, Failure> {
    let probes = nvme.ports.iter().map(async |port| {
        let address = as_reached(&port.address, access);
        let stream =
            platform.clock().timeout(PROBE_TIMEOUT, platform.net().connect(&address)).await.ok().and_then(Result::ok);
        let ends = stream.and_then(|stream| {
            Some((stream.peer_addr().parse().ok()?, stream.local_addr().parse::<SocketAddr>().ok()?))
        });
        ends.map(|(address, own)| ReachedPort { address, source: own.ip() })
            .ok_or_else(|| format!("{} at {address}", port.node))
    });
    let mut reached = Vec::new();
    let mut unreached = Vec::new();
    for probe in join_all(probes).await {
        probe.map_or_else(|port| unreached.push(port), |port| reached.push(port));
    }
    let text = format!(
        "the NVMe/TCP port does not answer of {}; see the firewall and --nvme-public-addr",
        unreached.join(", ")
    );
    if reached.is_empty() {
        return Err(Failure::unavailable(text));
    }
    if !unreached.is_empty() {
        tracing::warn!("{text}");
    }
    Ok(reached)
}

/// Adds the paths that are lacking, and removes those that they replace. Without `host_nqn` the kernel names the host.
pub async fn connect(
    platform: &Platform,
    export: &ExportAccess,
    ports: &[ReachedPort],
    host_nqn: Option<String>,
) -> Result<(), Failure> {
    let id = export.export.id.clone();
    let nvme = nvme_of(export)?.clone();
    let addresses = Vec::from_iter(ports.iter().map(|port| port.address));
    on_own_thread(platform, move || complete_paths(&id, &nvme, &addresses, host_nqn.as_deref())).await
}

fn complete_paths(
    export: &str,
    nvme: &NvmeAccess,
    addresses: &[SocketAddr],
    host_nqn: Option<&str>,
) -> Result<(), Failure> {
    let controllers = || sysfs::of_export(export).map(|subsystem| subsystem.controllers).unwrap_or_default();
    let mut last_failure = None;
    for address in addresses {
        if controllers().iter().all(|one| one.address != Some(*address)) {
            let added = add_path(*address, nvme, host_nqn);
            last_failure = added.inspect_err(|failure| tracing::warn!("{}", failure.message)).err().or(last_failure);
        }
    }
    let present = controllers();
    replaced(&present, addresses).into_iter().try_for_each(Controller::delete)?;
    last_failure.filter(|_| present.is_empty()).map_or(Ok(()), Err)
}

/// The paths beyond [`PATHS`] to nodes that are not offered. The optimized path stays, and only a live one replaces a live one.
fn replaced<'a>(present: &'a [Controller], offered: &[SocketAddr]) -> Vec<&'a Controller> {
    let is_spare =
        |one: &&Controller| !one.is_optimized && one.address.is_none_or(|address| !offered.contains(&address));
    let (live, dead): (Vec<_>, Vec<_>) = present.iter().filter(is_spare).partition(|one| one.is_live);
    let live_surplus = present.iter().filter(|one| one.is_live).count().saturating_sub(PATHS);
    dead.into_iter().chain(live.into_iter().take(live_surplus)).take(present.len().saturating_sub(PATHS)).collect()
}

fn add_path(address: SocketAddr, nvme: &NvmeAccess, host_nqn: Option<&str>) -> Result<(), Failure> {
    let mut options = format!(
        "transport=tcp,traddr={},trsvcid={},nqn={},{RECONNECT_OPTIONS}",
        address.ip(),
        address.port(),
        nvme.nqn
    );
    options.extend(nvme.chap_secret.as_ref().map(|secret| format!(",dhchap_secret={secret}")));
    if let Some(nqn) = host_nqn {
        // The kernel refuses the same host id for two different host NQNs, so the id is derived from the NQN.
        let id = hex_encode(&sha256(nqn.as_bytes())[..16]);
        options +=
            &format!(",hostnqn={nqn},hostid={}", [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-"));
    }
    let device = OpenOptions::new().read(true).write(true).open("/dev/nvme-fabrics");
    device.and_then(|mut device| device.write_all(options.as_bytes())).map_err(|error| {
        // The kernel returns the same error number for missing DH-HMAC-CHAP support and for a refused address.
        let of_chap = if nvme.chap_secret.is_some() { "this kernel may lack DH-HMAC-CHAP, or " } else { "" };
        let advice = format!("{of_chap}the export may not admit this machine's address; see dmesg");
        Failure::failed(format!("the kernel cannot connect to {address}: {error}; {advice}"))
    })
}

/// Waits until the export has an optimized path, and returns its block device.
pub async fn device(platform: &Platform, export: &str) -> Result<PathBuf, Failure> {
    let deadline = platform.clock().now() + DEVICE_PATIENCE;
    while platform.clock().now() < deadline {
        let served = sysfs::of_export(export).filter(|subsystem| subsystem.is_served());
        if let Some(device) = served.and_then(|subsystem| subsystem.device).filter(|device| device.exists()) {
            return Ok(device);
        }
        platform.clock().sleep(POLL).await;
    }
    Err(Failure::unavailable(format!(
        "none of this machine's paths has got the volume in {} s; bixi volume status shows who has it",
        DEVICE_PATIENCE.as_secs()
    )))
}

#[cfg(test)]
mod tests {
    use super::{Controller, PathBuf, SocketAddr, replaced};

    /// A letter for each path: optimized, inaccessible or dead. The first three are offered.
    fn replaced_of(states: &str) -> Vec<u16> {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let present = Vec::from_iter((0..).zip(states.chars()).map(|(port, state)| Controller {
            directory: PathBuf::new(),
            address: Some(address(port)),
            host_nqn: String::new(),
            is_live: state != 'd',
            is_optimized: state == 'o',
        }));
        replaced(&present, &[0, 1, 2].map(address)).iter().filter_map(|one| Some(one.address?.port())).collect()
    }

    #[test]
    fn a_path_that_is_not_offered_goes_unless_the_host_needs_it() {
        assert_eq!(replaced_of("oiiid"), [4, 3]);
        assert_eq!(replaced_of("oidid"), [4]);
        assert!(replaced_of("iiio").is_empty() && replaced_of("odd").is_empty());
    }
}
