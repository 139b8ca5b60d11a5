//! The first stage of startup: merges and checks the settings, and binds the ports. No directory is touched yet.

use std::error::Error as _;
use std::time::Duration;

use platform::Platform;
use platform::net::Listener;
use s3_gateway::http::egress::Url;
use s3_gateway::trace::export::traces_url;
use types::redundancy::Redundancy;

use super::certificate::Certificate;
use super::notify::NotifyTargets;
use super::provision::Provision;
use crate::args::ServerArgs;
use crate::cli::failure::Failure;
use crate::node::naming::check_address;
use crate::node::{NodeError, gateways};

/// The default of `--s3-addr`.
pub const S3_ADDR: &str = "127.0.0.1:9000";
/// The default of `--admin-addr`.
pub const ADMIN_ADDR: &str = "127.0.0.1:9001";

/// Flags, environment and configuration file, merged and checked.
pub struct Settings {
    /// The arguments, completed from the file.
    pub args: ServerArgs,
    /// The S3 gateway's settings.
    pub s3: s3_gateway::config::Config,
    /// `--redundancy`, if given.
    pub redundancy: Option<Redundancy>,
    /// `--trash-days`.
    pub trash_keep: Duration,
    /// The root user's key and `--bucket`.
    pub provision: Provision,
    /// Where events go.
    pub notify: NotifyTargets,
}

impl Settings {
    /// Reads the configuration file, if there is one, and checks the result.
    pub fn load(args: ServerArgs) -> Result<Settings, Failure> {
        let (args, mut s3) = merged(args)?;
        s3.domains.extend(args.s3_domain.iter().cloned());
        s3.normalise_domains();
        s3.region = args.s3_region.clone().unwrap_or(s3.region);
        if !is_region(&s3.region) {
            return Err(Failure::usage(format!("the region {:?} is not 1 to 63 of a-z, 0-9 and '-'", s3.region)));
        }
        let redundancy = args.redundancy.as_deref().map(str::parse::<Redundancy>).transpose();
        let redundancy = redundancy.map_err(|error| Failure::usage(error.to_string()))?;
        let trash_keep = gateways::trash_keep(args.trash_days)?;
        args.contact.iter().try_for_each(|address| check_address("--contact", address))?;
        let provision = Provision::load(&args.bucket)?;
        s3.outbound_allow.extend(args.outbound_allow.iter().cloned());
        s3.audit.dir = args.audit_dir.clone().or(s3.audit.dir);
        if s3.audit.roles.is_some() && s3.audit.dir.is_none() {
            return Err(Failure::usage("[audit.roles] needs an audit log; set dir in [audit], or --audit-dir"));
        }
        merge_urls(&args, &mut s3)?;
        let notify = NotifyTargets::load(&args.notify, &mut s3)?;
        Ok(Settings { args, notify, s3, redundancy, trash_keep, provision })
    }
}

/// The ports for clients, bound but not served yet.
pub struct Listeners {
    /// `--s3-addr`.
    pub s3: Listener,
    /// `--admin-addr`.
    pub admin: Listener,
    /// `--nbd-addr`, if given.
    pub nbd: Option<Listener>,
    /// `--nfs-addr`, if given.
    pub nfs: Option<Listener>,
    /// The certificate for S3 and NBD.
    pub certificate: Certificate,
}

impl Listeners {
    /// Binds the ports and loads their certificate.
    pub async fn bind(platform: &Platform, args: &ServerArgs) -> Result<Listeners, NodeError> {
        let s3 = listen(platform, args.s3_addr.as_deref().unwrap_or(S3_ADDR), "--s3-addr").await?;
        let admin = listen(platform, args.admin_addr.as_deref().unwrap_or(ADMIN_ADDR), "--admin-addr").await?;
        let nbd = match &args.nbd_addr {
            Some(address) => Some(listen(platform, address, "--nbd-addr").await?),
            None => None,
        };
        let nfs = match args.nfs.nfs_addr {
            Some(address) => Some(listen(platform, &address.to_string(), "--nfs-addr").await?),
            None => None,
        };
        Ok(Listeners { s3, admin, nbd, nfs, certificate: Certificate::load(args)? })
    }
}

/// Binds `address`; an error names the `flag` that sets it.
pub async fn listen(platform: &Platform, address: &str, flag: &str) -> Result<Listener, NodeError> {
    platform.net().listen(address).await.map_err(|error| {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        match address.parse::<std::net::SocketAddr>() {
            Ok(_) => NodeError::new(format!("{error}{cause}; is another server running? choose another with {flag}")),
            Err(_) => NodeError { text: format!("{error}{cause}; {flag} takes IP:PORT"), exit: 2 },
        }
    })
}

/// Checks `--public-url` and `--otlp-endpoint`. An empty value turns the setting off.
fn merge_urls(args: &ServerArgs, s3: &mut s3_gateway::config::Config) -> Result<(), Failure> {
    for (flag, setting) in [(&args.public_url, &mut s3.public_url), (&args.otlp_endpoint, &mut s3.otlp_endpoint)] {
        let url = flag.as_ref().or(setting.as_ref()).filter(|url| !url.is_empty());
        *setting = url.map(|url| url.trim_end_matches('/').to_owned());
    }
    // Signatures cover the path, so a proxy cannot serve S3 below a prefix.
    let is_host = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte));
    let is_origin = |url: &str| Url::parse(url).is_ok() && url.split_once("://").is_some_and(|(_, rest)| is_host(rest));
    if !s3.public_url.as_deref().is_none_or(is_origin) {
        return Err(Failure::usage("--public-url takes http://HOST[:PORT] or https://HOST[:PORT], without a path"));
    }
    let endpoint = s3.otlp_endpoint.as_deref().map(traces_url).transpose();
    endpoint.map(drop).map_err(|error| Failure::usage(format!("--otlp-endpoint: {error}")))
}

/// Clients write it into host names and signatures.
fn is_region(text: &str) -> bool {
    let fine = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(fine)
}

/// Flags and environment win over the file.
pub fn merged(mut args: ServerArgs) -> Result<(ServerArgs, s3_gateway::config::Config), Failure> {
    let Some(path) = &args.config else { return Ok((args, s3_gateway::config::Config::default())) };
    let file = crate::cli::config::load(path)?;
    let section = file.server;
    if args.dirs.is_empty() {
        args.dirs = section.dirs;
    }
    if args.bucket.is_empty() {
        args.bucket = section.buckets;
    }
    args.s3_addr = args.s3_addr.or(section.s3_addr);
    args.admin_addr = args.admin_addr.or(section.admin_addr);
    args.redundancy = args.redundancy.or(section.redundancy);
    args.tls_cert = args.tls_cert.or(section.tls_cert);
    args.threads = args.threads.or(section.threads);
    args.tls_key = args.tls_key.or(section.tls_key);
    Ok((args, s3_gateway::config::Config { audit: file.audit, ..file.s3 }))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::merged;
    use crate::args::{Cli, Command};

    #[test]
    #[expect(clippy::disallowed_methods, reason = "an operator's file")]
    fn a_flag_wins_over_the_file_also_at_its_default_value() {
        let file = std::env::temp_dir().join(format!("bixi-merged-{}.toml", std::process::id()));
        std::fs::write(&file, "[server]\ns3_addr = \"0.0.0.0:9000\"\nadmin_addr = \"0.0.0.0:9001\"\n").expect("a file");
        let path = file.display().to_string();
        let cli = Cli::parse_from(["bixi", "server", "x", "--config", &path, "--s3-addr", "127.0.0.1:9000"]);
        let Command::Server(args) = cli.command else { panic!("a server was asked for") };
        let merged = merged(*args).map(|(args, _)| (args.s3_addr, args.admin_addr));
        std::fs::remove_file(&file).expect("cleared");
        assert_eq!(merged.expect("a good file"), (Some("127.0.0.1:9000".into()), Some("0.0.0.0:9001".into())));
    }
}
