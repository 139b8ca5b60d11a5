//! Sets `BIXI_VERSION`, which `bixi --version` prints: the version and, where it is known, the commit.
//!
//! The commit comes from the variable `BIXI_COMMIT`, from `git archive`, or from git. Only this package is compiled again
//! when it changes.
#![allow(clippy::disallowed_methods, reason = "a build script runs in no simulation")]

use std::path::Path;
use std::process::Command;

/// `git archive` puts the commit here, see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%H$";

fn main() {
    println!("cargo::rerun-if-env-changed=BIXI_COMMIT");
    let given = std::env::var("BIXI_COMMIT").ok().filter(|commit| !commit.is_empty());
    let archived = (!ARCHIVED_COMMIT.starts_with('$')).then(|| ARCHIVED_COMMIT.to_owned());
    let suffix = given.or(archived).or_else(checked_out_commit).map(|commit| format!(" ({commit:.10})"));
    println!("cargo::rustc-env=BIXI_VERSION={}{}", env!("CARGO_PKG_VERSION"), suffix.unwrap_or_default());
}

fn checked_out_commit() -> Option<String> {
    // Otherwise git would answer for a repository that these sources happen to lie in.
    if !Path::new(".git").exists() {
        return None;
    }
    // Every commit and checkout adds to the log. A path that does not exist would make cargo run this at each build.
    let watched = ["HEAD", "logs/HEAD"].into_iter().filter_map(|name| git(&["rev-parse", "--git-path", name]));
    for path in watched.filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
