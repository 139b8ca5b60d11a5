//! The configuration file, and `bixi config check`, which lists all its errors at once.
//!
//! `document` parses it and knows the lines, `values` judges what it says, and `machine` what it names.
//!
//! Invariant: a value is used as it is written, or refused with its line.

mod document;
mod machine;
pub mod values;

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use s3_gateway::audit::config::AuditConfig;
use serde::{Deserialize, Deserializer};
use serde_json::json;

use self::document::Document;
use super::failure::Failure;
use super::output::{print_json, print_line, printable};
use super::{home, text_file};
use crate::args::{LogFormat, Output};

/// A configuration file. The fields of these structs are its keys.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileConfig {
    /// What `bixi server` is started with.
    pub server: ServerSection,
    /// The S3 gateway.
    pub s3: s3_gateway::config::Config,
    /// The audit log and the administrator roles.
    pub audit: AuditConfig,
}

/// `[server]`: flags and environment win over it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerSection {
    /// Directories to store in. Default: none, they must be named somewhere.
    pub dirs: Vec<PathBuf>,
    /// Where S3 is served. Default 127.0.0.1:9000.
    pub s3_addr: Option<String>,
    /// Where health, metrics and the admin API are served. Default 127.0.0.1:9001.
    pub admin_addr: Option<String>,
    /// copies:N or ec:K+M. Default: by the number of directories.
    pub redundancy: Option<String>,
    /// Certificate chain in PEM. Default: none, plain HTTP.
    pub tls_cert: Option<PathBuf>,
    /// Its private key in PEM.
    pub tls_key: Option<PathBuf>,
    /// text or json. Default text.
    #[serde(deserialize_with = "log_format")]
    pub log_format: Option<LogFormat>,
    /// Buckets to create at the start. Default: none.
    pub buckets: Vec<String>,
    /// Threads that serve requests. Default: that of `--threads`.
    pub threads: Option<crate::node::reactors::ReactorCount>,
}

/// Something wrong with a value.
pub struct Fault {
    /// The section, the key, and the index of a list's member.
    place: Vec<String>,
    /// What is wrong, beginning with the key.
    text: String,
}

impl Fault {
    fn new(place: &[&str], why: impl std::fmt::Display) -> Fault {
        let key = place.iter().rfind(|name| name.parse::<usize>().is_err()).unwrap_or(&"");
        Fault { place: place.iter().map(|name| (*name).to_owned()).collect(), text: format!("{key}: {why}") }
    }
}

/// Reads a file, or says all that is wrong with it. Flags may still complete it.
pub fn load(path: &Path) -> Result<FileConfig, Failure> {
    load_and_check(path, |_| Vec::new())
}

/// Runs `bixi config check`: also refuses what a server with this file alone would refuse on this machine.
pub fn check(file: Option<PathBuf>, output: Output) -> Result<(), Failure> {
    let named = file.or_else(|| std::env::var_os("BIXI_CONFIG").map(PathBuf::from));
    let path = home::expand(named.unwrap_or_else(|| PathBuf::from("bixi.toml"))).map_err(Failure::usage)?;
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
        Some(path) => match home::expand(path.clone()) {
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

fn log_format<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<LogFormat>, D::Error> {
    let name = String::deserialize(deserializer)?;
    let unknown = |_| serde::de::Error::custom(format!("{name:?} is neither text nor json"));
    LogFormat::from_str(&name, false).map(Some).map_err(unknown)
}
