//! The keys of the configuration file, and a fault in one of them.

use std::path::PathBuf;

use clap::ValueEnum;
use cli::output::log::LogFormat;
use s3_gateway::sign_in_config::SignInConfig;
use serde::{Deserialize, Deserializer};
use telemetry::audit::config::AuditConfig;

pub const S3_ADDR: &str = "127.0.0.1:9000";
pub const ADMIN_ADDR: &str = "127.0.0.1:9001";

/// A configuration file. The fields of these structs are its keys.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileConfig {
    /// What `bixi server` is started with.
    pub server: ServerSection,
    pub s3: s3_gateway::config::Config,
    /// The audit log and the administrator roles.
    pub audit: AuditConfig,
    /// The providers through which people sign in.
    pub sign_in: SignInConfig,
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
    pub threads: Option<node::gateways::reactors::ReactorCount>,
}

pub struct Fault {
    /// The section, the key, and the index of a list's member.
    pub place: Vec<String>,
    /// What is wrong, beginning with the key.
    pub text: String,
    /// What a server does about it.
    pub severity: Severity,
}

/// Whether a server starts with a fault. `bixi config check` refuses all.
///
/// A value that a server cannot heed stops it. One that it can use as it is written, or does not use, gets a warning.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// It does not start.
    Fatal,
    /// It starts, with a warning, only if a flag overrides the value.
    FatalIfUsed,
    /// It starts with a warning, and takes the value as it is.
    Warning,
}

impl Fault {
    /// `why` the value at `place` is refused.
    pub fn new(place: &[&str], why: impl std::fmt::Display) -> Fault {
        let key = place.iter().rfind(|name| name.parse::<usize>().is_err()).unwrap_or(&"");
        let place = place.iter().map(|name| (*name).to_owned()).collect();
        Fault { place, text: format!("{key}: {why}"), severity: Severity::Fatal }
    }

    /// The same fault with another severity.
    pub fn with(self, severity: Severity) -> Fault {
        Fault { severity, ..self }
    }
}

fn log_format<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<LogFormat>, D::Error> {
    let name = String::deserialize(deserializer)?;
    let unknown = |_| serde::de::Error::custom(format!("{name:?} is neither text nor json"));
    LogFormat::from_str(&name, false).map(Some).map_err(unknown)
}
