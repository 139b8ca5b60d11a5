//! `bixi`: one program for everything. Each module imports only those after it.
//!
//! - `commands`: the command line, one folder or file for each noun;
//! - `dev`, `server`: the commands that are servers;
//! - `protection_flags`, `key_command`: the flags for encrypted disks and for the service that wraps the root key;
//! - `config`: the configuration file;
//! - `host`: how a mount, an attached volume or a backup reaches the cluster with a certificate of its own.
//!
//! What all commands share lies in `admin/cli`.

mod commands;

mod dev;
mod server;

mod config;

mod host;
mod key_command;
mod protection_flags;

use std::io::Write;

fn main() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    use_built_in_resolvers();
    exit_without_handlers(commands::main());
}

/// Ends the process without running exit handlers. Those destroy RocksDB's static tables, which a thread that is still
/// opening, flushing or closing a replica would then read. All that is stored is crash-safe, so no thread is waited for.
fn exit_without_handlers(code: i32) -> ! {
    // Standard output may be closed already, and nothing is left to report that to.
    let _ = std::io::stdout().flush();
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(code) }
}

/// A static glibc would load the machine's name service modules, which belong to another glibc and may crash it.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn use_built_in_resolvers() {
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const libc::c_char, services: *const libc::c_char) -> libc::c_int;
    }
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files")] {
        // SAFETY: both strings end with a zero, and no lookup has begun.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
