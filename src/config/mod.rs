//! The configuration file. All its errors are listed at once.
//!
//! `keys` lists what it may have, `document` parses it and knows the lines, `values` judges what it says, and
//! `machine` what it names.
//!
//! Invariant: a value is used as it is written, or named with its line: in an error, or in a server's warning.

// These are the user's files and environment; no cluster decision depends on them.
#![allow(clippy::disallowed_methods)]

mod document;
pub mod keys;
pub mod machine;
mod sign_in;
pub mod values;

use std::path::{Path, PathBuf};

use cli::failure::Failure;
use cli::input::tilde;
use cli::output::printable;
use platform::text_file;

use self::document::Document;
use self::keys::{Fault, FileConfig, Severity};

/// A file that a server can start with.
pub struct Loaded {
    /// What it says. Flags may still complete it.
    pub config: FileConfig,
    /// What is wrong with it all the same, each with file, line and remedy.
    pub warnings: Vec<String>,
}

/// Reads a file for a server, or says all that keeps it from starting. `is_overridden` tells whether a flag takes the
/// place of a key, which is given with its sections.
pub fn load(path: &Path, is_overridden: impl Fn(&[&str]) -> bool) -> Result<Loaded, Failure> {
    let remedy = |fault: &Fault| match fault.severity {
        Severity::Warning => Some("correct or remove it"),
        Severity::FatalIfUsed if is_overridden(&Vec::from_iter(fault.place.iter().map(String::as_str))) => {
            Some("it is overridden, so correct or remove it")
        }
        Severity::Fatal | Severity::FatalIfUsed => None,
    };
    load_and_check(path, |_| Vec::new(), remedy)
}

/// Reads a file, and also refuses what a server with this file alone would refuse on this machine.
pub fn check(path: &Path) -> Result<Loaded, Failure> {
    load_and_check(path, machine::faults, |_| None)
}

/// A fault with a `remedy` is only a warning.
fn load_and_check(
    path: &Path,
    more_faults: fn(&FileConfig) -> Vec<Fault>,
    remedy: impl Fn(&Fault) -> Option<&'static str>,
) -> Result<Loaded, Failure> {
    let text = text_file::read(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => Failure::not_found(format!("there is no file {}", path.display())),
        _ => Failure::failed(format!("cannot read {}: {error}", path.display())),
    })?;
    let (mut config, mut document) = Document::parse::<FileConfig>(&text);
    let mut faults = expand_paths(&mut config);
    faults.extend(values::faults(&config));
    faults.extend(sign_in::faults(&config.sign_in));
    faults.extend(more_faults(&config));
    let shown = |line: usize, text: &str| format!("{}:{line}: {}", path.display(), printable(text));
    let mut warnings = Vec::new();
    for fault in faults {
        match remedy(&fault) {
            Some(remedy) => warnings.push(format!("{}; {remedy}", shown(document.line_of(&fault), &fault.text))),
            None => document.add(vec![fault]),
        }
    }
    let lines = document.errors().map(|(line, text)| shown(line, text));
    let message = lines.collect::<Vec<_>>().join("\nbixi: ");
    if message.is_empty() { Ok(Loaded { config, warnings }) } else { Err(Failure::failed(message)) }
}

fn expand_paths(FileConfig { server, s3, audit, sign_in }: &mut FileConfig) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut expand = |place: &[&str], path: Option<&mut PathBuf>| match path {
        Some(path) if path.as_os_str().is_empty() => faults.push(Fault::new(place, "the path is empty")),
        Some(path) => match tilde::expand(path.clone()) {
            Ok(expanded) => *path = expanded,
            Err(why) => faults.push(Fault::new(place, why)),
        },
        None => {}
    };
    for (index, dir) in server.dirs.iter_mut().enumerate() {
        expand(&["server", "dirs", &index.to_string()], Some(dir));
    }
    expand(&["server", "tls_cert"], server.tls_cert.as_mut());
    expand(&["server", "tls_key"], server.tls_key.as_mut());
    expand(&["audit", "dir"], audit.dir.as_mut());
    expand(&["sign_in", "ca_file"], sign_in.ca_file.as_mut());
    for (name, issuer) in &mut s3.issuers {
        expand(&["s3", "issuers", name, "ca_file"], issuer.ca_file.as_mut());
        expand(&["s3", "issuers", name, "token_file"], issuer.token_file.as_mut());
    }
    for (name, target) in &mut s3.notify {
        expand(&["s3", "notify", name, "ca_file"], target.ca_file.as_mut());
        expand(&["s3", "notify", name, "file"], target.file.as_mut());
    }
    faults.into_iter().map(|fault| fault.with(Severity::FatalIfUsed)).collect()
}
