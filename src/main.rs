//! `bixi`: one program for everything. Arguments in `args.rs`; what talks to a running server in `cli/`; what is a
//! server in `server.rs` and `dev.rs`.

mod args;
mod bench_disk;
mod cli;
mod dev;
mod node;
mod server;

fn main() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    use_built_in_resolvers();
    std::process::exit(cli::main());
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
