//! This machine's kernel as an NFS client. It is called directly, so no package with `mount.nfs` is needed.

#![allow(clippy::disallowed_methods, reason = "it works on the files of this machine's kernel")]

use std::ffi::CString;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use admin_api::exports::{ExportAccess, NfsTls};
use platform::Platform;
use platform::net::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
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

/// A call of NULL with the credentials AUTH_TLS, after its record mark (RFC 9289).
const TLS_PROBE: [u32; 11] = [0x8000_0028, 1, 0, 2, 100_003, 4, 0, 7, 0, 0, 0];
/// The beginning of a reply that accepts it. A refusal has at least as many words.
const TLS_ACCEPTED: [u32; 4] = [0x8000_0020, 1, 1, 0];

/// How a client protects its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    /// It does not.
    Plain,
    /// By TLS, in which the server shows a certificate.
    Tls,
    /// By TLS, in which the client shows one too.
    MutualTls,
}

impl Transport {
    /// The least that a port accepts.
    pub fn of_port(tls: Option<NfsTls>) -> Transport {
        match tls {
            None | Some(NfsTls::Optional) => Transport::Plain,
            Some(NfsTls::Required) => Transport::Tls,
            Some(NfsTls::Mutual) => Transport::MutualTls,
        }
    }

    /// The least that both an export and its port accept.
    pub fn of_export(found: &ExportAccess) -> Transport {
        match Transport::of_port(found.nfs_tls) {
            Transport::Plain if found.export.tls => Transport::Tls,
            transport => transport,
        }
    }

    /// What is missing, if the kernel has failed to mount with this error because of TLS.
    pub fn explain(self, error: &io::Error) -> Option<&'static str> {
        match (self, error.raw_os_error()?) {
            (Transport::Plain, _) => None,
            (_, libc::EINVAL) => Some("the kernel refuses the mount options; NFS over TLS needs Linux 6.5 or later"),
            (_, libc::ESRCH) => {
                Some("NFS over TLS needs tlshd, which is not running: install ktls-utils, and start tlshd")
            }
            (Transport::Tls, libc::EACCES) => Some(
                "the TLS handshake failed: tlshd needs the kernel module tls, and must trust the server's certificate \
                 for the name or address that is mounted; see its log",
            ),
            (Transport::MutualTls, libc::EACCES | libc::EPERM) => Some(
                "the TLS handshake failed: tlshd needs the kernel module tls and a certificate that --nfs-client-ca accepts, \
                 and must trust the server's certificate for the name or address that is mounted; see its log",
            ),
            _ => None,
        }
    }

    fn option(self) -> Option<&'static str> {
        match self {
            Transport::Plain => None,
            Transport::Tls => Some("xprtsec=tls"),
            Transport::MutualTls => Some("xprtsec=mtls"),
        }
    }
}

/// An NFS port that has answered.
#[derive(Clone)]
pub struct NfsPort {
    address: SocketAddr,
    /// The name or address by which it was found. With TLS, the server's certificate must be issued for it.
    host: String,
    /// How it is mounted.
    pub transport: Transport,
    /// This machine's address on the way there.
    pub source: IpAddr,
}

impl NfsPort {
    /// The kernel would wait for minutes for a port that does not answer.
    pub async fn probe(
        platform: &Platform,
        listener: Option<&str>,
        transport: Transport,
        access: &Access,
    ) -> Result<NfsPort, Failure> {
        let address = as_reached(listener.ok_or_else(|| Failure::conflict("the server has no --nfs-addr"))?, access);
        let stream =
            platform.clock().timeout(PROBE_TIMEOUT, platform.net().connect(&address)).await.ok().and_then(Result::ok);
        let port = stream.as_ref().and_then(|stream| {
            Some(NfsPort {
                host: address.rsplit_once(':')?.0.to_owned(),
                transport,
                address: stream.peer_addr().parse().ok()?,
                source: stream.local_addr().parse::<SocketAddr>().ok()?.ip(),
            })
        });
        let (Some(port), Some(stream)) = (port, stream) else {
            return Err(Failure::unavailable(format!(
                "the NFS port at {address} does not answer; see the firewall and --nfs-public-addr"
            )));
        };
        // A port may also close the connection unread, as long as it has no export for this machine.
        if transport != Transport::Plain
            && matches!(platform.clock().timeout(PROBE_TIMEOUT, offers_tls(stream)).await, Ok(Ok(false)))
        {
            return Err(Failure::conflict(format!("the NFS port at {address} has no TLS; its server needs --nfs-tls")));
        }
        Ok(port)
    }

    /// Mounts the export with this secret name. It blocks, and fails with `NotFound` if the export does not admit this machine.
    pub fn mount(&self, name: &str, place: &Path, options: &[String]) -> io::Result<()> {
        let server = self.address.ip();
        let (host, protocol) =
            if server.is_ipv6() { (format!("[{server}]"), "tcp6") } else { (server.to_string(), "tcp") };
        let mut data = format!(
            "addr={server},port={},proto={protocol},clientaddr={},sec=sys,hard,{TIMEOUTS}",
            self.address.port(),
            self.source
        );
        let host = if self.transport == Transport::Plain { &host } else { &self.host };
        data.extend(self.transport.option().map(|option| format!(",{option}")));
        let mut flags = 0;
        for option in options.iter().flat_map(|option| option.split(',')) {
            if self.transport != Transport::Plain && evades_tls(option) {
                return Err(io::ErrorKind::InvalidInput.into());
            }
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
pub fn options_flag(port: &str, transport: Transport, is_read_only: bool) -> String {
    let mut options = Vec::from_iter((port != STANDARD_PORT).then(|| format!("port={port}")));
    // Without a version, mount.nfs falls back to version 3, and then sends the secret name in plain text.
    options.extend(transport.option().map(|option| format!("vers=4,{option}")));
    options.extend(is_read_only.then(|| "ro".to_owned()));
    if options.is_empty() { String::new() } else { format!("-o {} ", options.join(",")) }
}

/// Whether a mount option would send the export's name in plain text, as the MOUNT call of the versions before 4 does.
fn evades_tls(option: &str) -> bool {
    match option.split_once('=') {
        Some(("vers" | "nfsvers", version)) => !version.starts_with('4'),
        Some(("xprtsec", policy)) => policy == "none",
        _ => matches!(option, "v2" | "v3"),
    }
}

async fn offers_tls(mut stream: Stream) -> io::Result<bool> {
    stream.write_all(TLS_PROBE.map(u32::to_be_bytes).as_flattened()).await?;
    let mut reply = TLS_ACCEPTED.map(|_| [0; 4]);
    stream.read_exact(reply.as_flattened_mut()).await?;
    Ok(reply.map(u32::from_be_bytes) == TLS_ACCEPTED)
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::evades_tls;

    #[test]
    fn options_that_would_send_the_name_in_plain_text_are_recognised() {
        assert!(["vers=3", "nfsvers=3", "v3", "xprtsec=none"].into_iter().all(evades_tls));
        assert!(!["vers=4.1", "nfsvers=4", "xprtsec=mtls", "nconnect=3", "ro"].into_iter().any(evades_tls));
    }
}
