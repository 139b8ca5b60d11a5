//! What a server with a file, and without flags, would refuse on this machine. It looks, and creates nothing.
//!
//! A server does not run these checks: it reports the same when it opens the file, directory or port.

use std::ffi::CString;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use cli::failure::Failure;
use node::directories::bootstrap::check_first_redundancy;
use platform::text_file;
use platform::tls::{ClientTls, ServerTls};

use super::keys::{ADMIN_ADDR, Fault, FileConfig, S3_ADDR, ServerSection};

pub fn faults(FileConfig { server, s3, audit, sign_in }: &FileConfig) -> Vec<Fault> {
    let mut faults = of_dirs(server);
    faults.extend(of_addresses(server));
    faults.extend(of_certificate(server));
    faults.extend(audit.dir.iter().filter_map(|dir| Some(Fault::new(&["audit", "dir"], directory(dir).err()?))));
    if audit.roles.is_some() && audit.dir.is_none() && std::env::var_os("BIXI_AUDIT_DIR").is_none() {
        faults.push(Fault::new(&["audit", "roles"], "they need an audit log; set dir in [audit]"));
    }
    let flags = std::env::var("BIXI_NOTIFY").unwrap_or_default();
    let of_authorities =
        |place: &[&str], file: &Option<PathBuf>| Some(Fault::new(place, read_authorities(file.as_ref()?).err()?));
    faults.extend(of_authorities(&["sign_in", "ca_file"], &sign_in.ca_file));
    for (name, issuer) in &s3.issuers {
        faults.extend(of_authorities(&["s3", "issuers", name, "ca_file"], &issuer.ca_file));
    }
    for (name, target) in &s3.notify {
        faults.extend(of_authorities(&["s3", "notify", name, "ca_file"], &target.ca_file));
        if let Some(file) = &target.file {
            faults.extend(appendable(file).err().map(|why| Fault::new(&["s3", "notify", name, "file"], why)));
        } else if target.webhook.is_none()
            && target.broker.is_none()
            && !flags.split(',').any(|flag| flag.starts_with(&format!("{name}=")))
        {
            faults.push(Fault::new(&["s3", "notify", name], "it needs either a webhook or a file, or a broker"));
        }
    }
    faults
}

pub fn read_authorities(file: &Path) -> Result<ClientTls, String> {
    let pem = text_file::read_pem(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    ClientTls::with_roots_pem(&pem).map_err(|error| format!("{}: {error}", file.display()))
}

fn of_dirs(server: &ServerSection) -> Vec<Fault> {
    let mut faults = Vec::new();
    let resolved = |dir: &PathBuf| dir.canonicalize().or_else(|_| std::path::absolute(dir)).ok();
    for (index, dir) in server.dirs.iter().enumerate() {
        let is_repeated = server.dirs[..index].iter().any(|other| resolved(other) == resolved(dir));
        let verdict = if is_repeated { Err(format!("{} is given twice", dir.display())) } else { directory(dir) };
        faults.extend(verdict.err().map(|why| Fault::new(&["server", "dirs", &index.to_string()], why)));
    }
    let is_new = |dir: &PathBuf| !dir.join("identity").exists();
    let is_first_start = !server.dirs.is_empty() && server.dirs.iter().all(is_new);
    if let Some(wanted) = server.redundancy.as_ref().and_then(|text| text.parse().ok())
        && is_first_start
        && std::env::var_os("BIXI_INTERNAL_ADDR").is_none()
        && let Err(why) = check_first_redundancy(wanted, server.dirs.len())
    {
        faults.push(Fault::new(&["server", "redundancy"], why));
    }
    faults
}

/// A port that is in use is no fault: the server may be running.
fn of_addresses(server: &ServerSection) -> Vec<Fault> {
    let s3 = own_addresses(server.s3_addr.as_deref().unwrap_or(S3_ADDR));
    let admin = own_addresses(server.admin_addr.as_deref().unwrap_or(ADMIN_ADDR));
    let collide = |one: &SocketAddr, other: &SocketAddr| {
        let overlap = one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified();
        one.port() != 0 && one.port() == other.port() && overlap
    };
    if s3.iter().flatten().any(|one| admin.iter().flatten().any(|other| collide(one, other))) {
        let key = if server.admin_addr.is_some() { "admin_addr" } else { "s3_addr" };
        return vec![Fault::new(&["server", key], "S3 and the admin API need a port each")];
    }
    let verdicts = [("s3_addr", s3), ("admin_addr", admin)];
    verdicts.into_iter().filter_map(|(key, found)| Some(Fault::new(&["server", key], found.err()?))).collect()
}

fn own_addresses(address: &str) -> Result<Vec<SocketAddr>, String> {
    let resolved = address.to_socket_addrs().map_err(|error| format!("cannot resolve {address}: {error}"))?;
    let own: Vec<_> = resolved.filter(|one| UdpSocket::bind((one.ip(), 0)).is_ok()).collect();
    if own.is_empty() { Err(format!("{address} is not an address of this machine")) } else { Ok(own) }
}

fn of_certificate(server: &ServerSection) -> Vec<Fault> {
    let (Some(cert), Some(key)) = (&server.tls_cert, &server.tls_key) else { return Vec::new() };
    let read = |name, path: &Path| {
        text_file::read_pem(path).map_err(|error| Fault::new(&["server", name], format!("{}: {error}", path.display())))
    };
    match (read("tls_cert", cert), read("tls_key", key)) {
        (Ok(cert), Ok(key)) => {
            let failure = ServerTls::from_pem(&cert, &key).err().map(|error| Failure::caused("with tls_key", &error));
            Vec::from_iter(failure.map(|failure| Fault::new(&["server", "tls_cert"], failure.message)))
        }
        (cert, key) => cert.err().into_iter().chain(key.err()).collect(),
    }
}

/// The server creates a missing directory with those above it.
fn directory(path: &Path) -> Result<(), String> {
    let existing = path.ancestors().find(|above| above.exists()).unwrap_or(Path::new("."));
    if existing.is_dir() { writable(existing) } else { Err(format!("{} is not a directory", existing.display())) }
}

fn appendable(file: &Path) -> Result<(), String> {
    let parent = file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    match (file.exists(), parent.is_dir()) {
        (true, _) if file.is_dir() => Err(format!("{} is a directory", file.display())),
        (true, _) => writable(file),
        (false, true) => writable(parent),
        (false, false) => Err(format!("there is no directory {}", parent.display())),
    }
}

/// Lack of permission is no fault, since the server may run as another user. A read-only file system is one.
fn writable(path: &Path) -> Result<(), String> {
    let name = CString::new(path.as_os_str().as_bytes()).map_err(|error| error.to_string())?;
    // SAFETY: `name` ends with a zero and outlives the call.
    let is_refused = unsafe { libc::access(name.as_ptr(), libc::W_OK) } != 0;
    let error = std::io::Error::last_os_error();
    if is_refused && error.raw_os_error() != Some(libc::EACCES) {
        Err(format!("{}: {error}", path.display()))
    } else {
        Ok(())
    }
}
