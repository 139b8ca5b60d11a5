//! The configuration file, and `bixi config check`, which lists all its errors at once.
//!
//! `keys` lists what it may have, `document` parses it and knows the lines, `values` judges what it says, and
//! `machine` what it names.
//!
//! Invariant: a value is used as it is written, or refused with its line.

mod document;
pub mod keys;
mod machine;
pub mod values;

use std::path::{Path, PathBuf};

use serde_json::json;

use self::document::Document;
use self::keys::{Fault, FileConfig};
use super::failure::Failure;
use super::output::{print_json, print_line, printable};
use super::{text_file, tilde};
use crate::args::Output;

/// Reads a file, or says all that is wrong with it. Flags may still complete it.
pub fn load(path: &Path) -> Result<FileConfig, Failure> {
    load_and_check(path, |_| Vec::new())
}

/// Runs `bixi config check`: also refuses what a server with this file alone would refuse on this machine.
pub fn check(file: Option<PathBuf>, output: Output) -> Result<(), Failure> {
    let named = file.or_else(|| std::env::var_os("BIXI_CONFIG").map(PathBuf::from));
    let path = tilde::expand(named.unwrap_or_else(|| PathBuf::from("bixi.toml"))).map_err(Failure::usage)?;
    let loaded = load_and_check(&path, machine::faults);
    if output == Output::Json {
        let errors: Vec<&str> = match &loaded {
            Ok(_) => Vec::new(),
            Err(failure) => failure.message.split("\nbixi: ").collect(),
        };
        print_json(&json!({"schema": 1, "file": path.display().to_string(), "errors": errors}))?;
    }
    loaded?;
    if output == Output::Table { print_line(&format!("{}: fine", path.display())) } else { Ok(()) }
}

fn load_and_check(path: &Path, more_faults: fn(&FileConfig) -> Vec<Fault>) -> Result<FileConfig, Failure> {
    let text = text_file::read(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => Failure::not_found(format!("there is no file {}", path.display())),
        _ => Failure::failed(format!("cannot read {}: {error}", path.display())),
    })?;
    let (mut config, mut document) = Document::parse::<FileConfig>(&text);
    document.add(expand_paths(&mut config));
    document.add(values::faults(&config));
    document.add(more_faults(&config));
    let lines = document.errors().map(|(line, text)| format!("{}:{line}: {}", path.display(), printable(text)));
    let message = lines.collect::<Vec<_>>().join("\nbixi: ");
    if message.is_empty() { Ok(config) } else { Err(Failure::failed(message)) }
}

fn expand_paths(FileConfig { server, s3, audit }: &mut FileConfig) -> Vec<Fault> {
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
    for (name, target) in &mut s3.notify {
        expand(&["s3", "notify", name, "file"], target.file.as_mut());
    }
    faults
}
