//! `bixi mount` with a key that may not connect directly: the kernel's NFS client uses an export that is made for this mount.
//!
//! No data passes through this process. It stays only to delete the export when the mount has ended. If it is killed, the mount
//! goes on, and the next one on that place deletes the export.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::exports::{CreateExport, DeleteExport, Export, ListExports, Squash};
use cli::clients::admin::Admin;
use cli::clients::following::NodeFollower;
use cli::failure::Failure;
use cli::flags::Access;
use cli::nfs_host::{self, NfsPort, Transport};
use cli::nvme_host::{on_own_thread, sysfs};
use crypto::hash::{hex_encode, sha256};
use file_gateway::fuse::session::Options;
use platform::Platform;
use proto::export::HOLDER_LEN_MAX;

use super::mount_place;
use super::tree::split;
use crate::host;

const BOOT_INFIX: &str = ", mount ";
const POLL: Duration = Duration::from_millis(200);
/// For so long the deletion of the export is tried while the cluster does not answer.
const DELETE_PATIENCE: Duration = Duration::from_secs(60);

/// The options of `bixi mount` that concern only NFS.
#[derive(Default)]
pub struct NfsOptions {
    /// It replaces the NFS address that the server names.
    pub address: Option<String>,
    pub requires_tls: bool,
}

pub struct NfsMount {
    platform: Platform,
    admin: Admin,
    port: NfsPort,
    request: CreateExport,
    place: PathBuf,
    /// This machine and the place, with which the export's holder begins.
    location: String,
    options: Vec<String>,
}

impl NfsMount {
    /// Checks all that can be known without making an export.
    pub async fn plan(
        platform: &Platform,
        access: &Access,
        wanted: &Options,
        nfs: &NfsOptions,
    ) -> Result<NfsMount, Failure> {
        let admin = Admin::new(platform, access)?;
        let (bucket, path) = split(&wanted.source);
        let machine = host::holder(platform).await;
        let request = CreateExport {
            bucket: Some(bucket.to_owned()),
            path: path.to_owned(),
            from: vec!["0.0.0.0/0".to_owned()],
            read_only: wanted.read_only,
            // Root on this machine has the key, and could make any export with it.
            squash: Some(Squash::None),
            holder: Some(machine.clone()),
            tls: nfs.requires_tls,
            ..CreateExport::default()
        };
        let planned = admin.call(&CreateExport { dry_run: true, ..request.clone() }).await?.body;
        let transport = Transport::of_export(&planned);
        let port =
            NfsPort::probe(platform, nfs.address.as_deref().or(planned.nfs.as_deref()), transport, access).await?;
        if let Some(obstacle) = nfs_host::obstacle() {
            return Err(Failure::conflict(obstacle));
        }
        let from =
            Vec::from_iter(BTreeSet::from_iter(planned.caller_address.into_iter().chain([port.source.to_string()])));
        let location = shortened(&format!("{machine} at {} on {:?}", port.source, wanted.place));
        let holder = Some(format!("{location}{BOOT_INFIX}{}-{:08x}", boot_id(), platform.random().next_u64() as u32));
        let switches = [
            (wanted.read_only, "ro"),
            (wanted.sync, "sync"),
            (wanted.no_exec, "noexec"),
            (!wanted.suid, "nosuid"),
            (!wanted.dev, "nodev"),
            (wanted.strict, "actimeo=0,lookupcache=none"),
        ];
        let options = switches
            .into_iter()
            .filter(|(is_on, _)| *is_on)
            .map(|(_, option)| option.to_owned())
            .chain(wanted.labels.clone())
            .collect();
        Ok(NfsMount {
            platform: platform.clone(),
            admin,
            port,
            request: CreateExport { from, holder, tls: transport != Transport::Plain, ..request },
            place: wanted.place.clone(),
            location,
            options,
        })
    }

    /// Returns the id of the export. A failure leaves none.
    pub async fn start(&self) -> Result<String, Failure> {
        // The export is deleted at the end, on whichever nodes the cluster has by then.
        let admin = self.admin.clone();
        self.platform.spawn_worker(NodeFollower(move || Ok(admin.clone())));
        self.delete_former_exports().await?;
        if let Some(export) = self.try_mount(&self.request).await? {
            return Ok(export);
        }
        let export =
            self.try_mount(&CreateExport { any_port: true, ..self.request.clone() }).await?.ok_or_else(|| {
                Failure::failed(format!(
                    "the NFS port does not see this machine as {}; use bixi export create --from",
                    self.request.from.join(" or ")
                ))
            })?;
        eprintln!(
            "bixi: warning: a router changes this machine's ports, so each of its users can act as any user of the tree"
        );
        Ok(export)
    }

    pub async fn ended(&self, export: &str) {
        while nfs_host::uses_export(export) {
            self.platform.clock().sleep(POLL).await;
        }
    }

    /// Unmounts if that is still to do, and deletes the export. Files that are still open fail from then on.
    pub async fn stop(&self, export: &str) -> Result<(), Failure> {
        let place = self.place.clone();
        let id = export.to_owned();
        let unmounted = on_own_thread(&self.platform, move || unmount(&place, &id)).await;
        self.delete(export).await.and(unmounted)
    }

    /// `None` if the export does not admit this machine.
    async fn try_mount(&self, request: &CreateExport) -> Result<Option<String>, Failure> {
        let made = self.admin.call(request).await?.body;
        let port = self.port.clone();
        let place = self.place.clone();
        let options = self.options.clone();
        let Err(error) = on_own_thread(&self.platform, move || Ok(port.mount(&made.name, &place, &options))).await?
        else {
            return Ok(Some(made.export.id));
        };
        self.delete(&made.export.id).await?;
        match self.port.transport.explain(&error) {
            Some(why) => Err(Failure::conflict(why)),
            None if error.kind() == ErrorKind::NotFound => Ok(None),
            None => Err(Failure::caused("the kernel's NFS client cannot mount it", &error)),
        }
    }

    /// Those of mounts on this place whose process has crashed. One of another boot may be that of a copy of this machine.
    async fn delete_former_exports(&self) -> Result<(), Failure> {
        let all = self.admin.call(&ListExports).await.map(|list| list.body.exports).unwrap_or_default();
        let is_unused = |export: &&Export| match export
            .holder
            .as_deref()
            .and_then(|holder| holder.strip_prefix(&self.location)?.strip_prefix(BOOT_INFIX))
        {
            Some(boot) if boot.starts_with(&boot_id()) => !nfs_host::uses_export(&export.id),
            Some(_) => export.connections.is_empty(),
            None => false,
        };
        for export in all.iter().filter(is_unused) {
            self.delete(&export.id).await?;
        }
        Ok(())
    }

    async fn delete(&self, export: &str) -> Result<(), Failure> {
        let clock = self.platform.clock();
        let deadline = clock.now() + DELETE_PATIENCE;
        loop {
            match self.admin.call(&DeleteExport { export: export.to_owned(), dry_run: false }).await {
                Err(failure) if failure.is_temporary() && clock.now() < deadline => clock.sleep(5 * POLL).await,
                Err(failure) if !failure.is_not_found() => {
                    return Err(Failure {
                        message: format!("{}; run bixi export delete {export}", failure.message),
                        ..failure
                    });
                }
                _ => return Ok(()),
            }
        }
    }
}

fn unmount(place: &Path, export: &str) -> Result<(), Failure> {
    if mount_place::mounted_export(place).as_deref() != Some(export) {
        return Ok(());
    }
    let flush = |root: File| {
        // SAFETY: the descriptor is open.
        if unsafe { libc::syncfs(root.as_raw_fd()) } == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
    };
    let flushed = File::open(place).and_then(flush);
    nfs_host::detach(place).map_err(|error| Failure::caused(&format!("cannot unmount {}", place.display()), &error))?;
    flushed.map_err(|error| Failure::caused("the last writes may not be stored", &error))
}

fn boot_id() -> String {
    format!("{:.8}", sysfs::attribute(Path::new("/proc/sys/kernel/random"), "boot_id"))
}

fn shortened(location: &str) -> String {
    let kept = &location[..location.floor_char_boundary(HOLDER_LEN_MAX * 3 / 4)];
    if kept == location { kept.to_owned() } else { format!("{kept}{}", hex_encode(&sha256(location.as_bytes())[..8])) }
}
