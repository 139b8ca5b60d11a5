//! This machine's kernel as an NFS client. It is called directly, so no package with `mount.nfs` is needed.

#![allow(clippy::disallowed_methods, reason = "it works on the files of this machine's kernel")]

use std::ffi::CString;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use platform::Platform;
use types::export::{is_wire_name, parse_id, public_part};

use crate::failure::Failure;
use crate::flags::Access;
use crate::nvme_host::paths::as_reached;

/// The type that the kernel's table of mounts shows.
const FILE_SYSTEM: &str = "nfs4";
const STANDARD_PORT: &str = "2049";
/// With these, Linux gives up the connection to a dead machine after 30 seconds. By default it waits for longer than its locks last.
const TIMEOUTS: &str = "timeo=100,retrans=2";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The options that the kernel takes as flags. Those without one state a default.
const FLAGS: [(&str, libc::c_ulong); 14] = [
    ("ro", libc::MS_RDONLY),
    ("nosuid", libc::MS_NOSUID),
    ("nodev", libc::MS_NODEV),
    ("noexec", libc::MS_NOEXEC),
    ("sync", libc::MS_SYNCHRONOUS),
    ("noatime", libc::MS_NOATIME),
    ("nodiratime", libc::MS_NODIRATIME),
    ("relatime", 0),
    ("rw", 0),
    ("suid", 0),
    ("dev", 0),
    ("exec", 0),
    ("defaults", 0),
    ("_netdev", 0),
];

/// An NFS port that has answered.
#[derive(Clone, Copy)]
pub struct NfsPort {
    address: SocketAddr,
    /// This machine's address on the way there.
    pub source: IpAddr,
}

impl NfsPort {
    /// The kernel would wait for minutes for a port that does not answer.
    pub async fn probe(platform: &Platform, listener: Option<&str>, access: &Access) -> Result<NfsPort, Failure> {
        let address = as_reached(listener.ok_or_else(|| Failure::conflict("the server has no --nfs-addr"))?, access);
        let stream =
            platform.clock().timeout(PROBE_TIMEOUT, platform.net().connect(&address)).await.ok().and_then(Result::ok);
        let port = stream.and_then(|stream| {
            Some(NfsPort {
                address: stream.peer_addr().parse().ok()?,
                source: stream.local_addr().parse::<SocketAddr>().ok()?.ip(),
            })
        });
        port.ok_or_else(|| {
            Failure::unavailable(format!(
                "the NFS port at {address} does not answer; see the firewall and --nfs-public-addr"
            ))
        })
    }

    /// Mounts the export with this secret name. It blocks, and fails with `NotFound` if the export does not admit this machine.
    pub fn mount(self, name: &str, place: &Path, options: &[String]) -> io::Result<()> {
        let server = self.address.ip();
        let (host, transport) =
            if server.is_ipv6() { (format!("[{server}]"), "tcp6") } else { (server.to_string(), "tcp") };
        let mut data = format!(
            "addr={server},port={},proto={transport},clientaddr={},sec=sys,hard,{TIMEOUTS}",
            self.address.port(),
            self.source
        );
        let mut flags = 0;
        for option in options.iter().flat_map(|option| option.split(',')) {
            match FLAGS.iter().find(|(name, _)| *name == option) {
                Some((_, flag)) => flags |= flag,
                None => data = format!("{data},{option}"),
            }
        }
        let mount_version = |version: &str| {
            let source = CString::new(format!("{host}:/{name}"))?;
            let target = CString::new(place.as_os_str().as_bytes())?;
            let kind = CString::new(FILE_SYSTEM)?;
            let data = CString::new(format!("vers={version},{data}"))?;
            // SAFETY: all strings end with a zero.
            checked(unsafe {
                libc::mount(source.as_ptr(), target.as_ptr(), kind.as_ptr(), flags, data.as_ptr().cast())
            })
        };
        match mount_version("4.2") {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EPROTONOSUPPORT)) => {
                mount_version("4.1")
            }
            mounted => mounted,
        }
    }
}

/// Why this machine cannot mount by NFS. It loads the kernel module first.
pub fn obstacle() -> Option<&'static str> {
    let has_client = || {
        std::fs::read_to_string("/proc/filesystems")
            .is_ok_and(|all| all.split_whitespace().any(|name| name == FILE_SYSTEM))
    };
    // SAFETY: it has no preconditions.
    if unsafe { libc::geteuid() } != 0 {
        return Some("it needs root: use sudo");
    }
    if !has_client() {
        _ = Command::new("modprobe").arg("nfsv4").output();
    }
    (!has_client()).then_some("the kernel module nfsv4 is not loaded: install it, and run modprobe nfsv4")
}

/// Whether the kernel may still use an export. It does also after a lazy unmount while files are open, and through a bind mount.
pub fn uses_export(id: &str) -> bool {
    let file_system_id = format!("{:x}:0", parse_id(id).unwrap_or_default());
    let table = std::fs::read_to_string("/proc/net/nfsfs/volumes").ok();
    table.is_none_or(|table| table.lines().any(|line| line.split_whitespace().nth(4) == Some(&file_system_id)))
}

/// The id of the export that a line of the kernel's `mountinfo` shows, if it is such a mount.
pub fn export_in(line: &str) -> Option<String> {
    let (_, source) = line.split_once(&format!(" - {FILE_SYSTEM} "))?;
    let name = source.split([' ', '/']).nth(1).filter(|name| is_wire_name(name))?;
    Some(public_part(name).to_owned())
}

/// Removes a mount from its place even while files are open, and without asking its server.
pub fn detach(place: &Path) -> io::Result<()> {
    let target = CString::new(place.as_os_str().as_bytes())?;
    // SAFETY: the string ends with a zero.
    checked(unsafe { libc::umount2(target.as_ptr(), libc::MNT_DETACH | libc::UMOUNT_NOFOLLOW) })
}

/// What `mount -t nfs` needs besides the source and the place: nothing, or `-o` with its options and a space.
pub fn options_flag(port: &str, is_read_only: bool) -> String {
    let options = Vec::from_iter(
        (port != STANDARD_PORT)
            .then(|| format!("port={port}"))
            .into_iter()
            .chain(is_read_only.then(|| "ro".to_owned())),
    );
    if options.is_empty() { String::new() } else { format!("-o {} ", options.join(",")) }
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
