//! `--nfs-addr`: its flags, its start, and its lines in the banner.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use admin_api::exports::NfsTls;
use clap::{Args, ValueEnum};
use cli::failure::Failure;
use cli::nfs_host::{self, Transport};
use file_gateway::nfs::budgets::Budgets;
use file_gateway::nfs::config::{Config, PlainNames, TlsConfig};
use file_gateway::nfs::gateway::Gateway;
use file_gateway::nfs::handles::HandleKey;
use file_gateway::nfs::server;
use node::NodeError;
use node::gateways::reactors::ClientStack;
use platform::net::Listener;
use platform::reactor::remote::Remote;
use platform::stop::Stop;
use platform::tls::rpc::{RECORDS_MAX, RpcTls};
use proto::protection::PortTls;
use telemetry::audit::trail::Trail;
use types::network::Network;

/// The flags of `bixi server` for NFS.
#[derive(Args, Clone, Debug)]
pub struct NfsArgs {
    /// Serve exports, and the root account's tree buckets as /BUCKET, over NFS 3, 4.1 and 4.2 at this address; off by default
    #[arg(long, value_name = "IP:PORT", env = "BIXI_NFS_ADDR")]
    pub nfs_addr: Option<SocketAddr>,
    /// Where clients reach NFS, if not at --nfs-addr: an address that moves between the nodes, or a Service
    #[arg(long, value_name = "HOST:PORT", env = "BIXI_NFS_PUBLIC_ADDR", requires = "nfs_addr")]
    pub nfs_public_addr: Option<String>,
    /// Serve /BUCKET to NFS clients of this network, and trust the user ids they send. May be repeated [default: loopback]
    #[arg(long, value_name = "CIDR", requires = "nfs_addr", value_delimiter = ',')]
    pub nfs_allow: Vec<Network>,
    /// Let root on NFS clients act as root, not as user 65534
    #[arg(long, requires = "nfs_addr")]
    pub nfs_no_root_squash: bool,
    /// Serve NFS inside TLS too (xprtsec=tls), with the certificate of --tls-cert; =required: only inside it
    #[arg(long, value_enum, value_name = "MODE", env = "BIXI_NFS_TLS", requires = "nfs_addr")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "optional")]
    pub nfs_tls: Option<NfsTlsMode>,
    /// Accept only NFS clients with a certificate from these authorities (PEM), and so no plain ones
    #[arg(long, value_name = "FILE", env = "BIXI_NFS_CLIENT_CA", requires = "nfs_tls")]
    pub nfs_client_ca: Option<PathBuf>,
    /// For tests: close a connection after fewer records of TLS
    #[arg(long, hide = true, value_name = "N", requires = "nfs_tls")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=RECORDS_MAX))]
    pub nfs_tls_records: Option<u64>,
}

/// Whether the NFS port takes plain calls beside TLS.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum NfsTlsMode {
    /// Plain clients reach all but the exports with --tls
    Optional,
    /// Plain clients reach nothing
    Required,
}

impl NfsArgs {
    /// The certificate can also come from the configuration file, so the parser of the flags cannot check this.
    pub fn check(&self, certificate: Option<&PathBuf>) -> Result<(), Failure> {
        if self.nfs_tls.is_some() && certificate.is_none() {
            return Err(Failure::usage("--nfs-tls needs a certificate: give --tls-cert and --tls-key"));
        }
        Ok(())
    }

    /// What the port demands of its clients; `None` if it has no TLS.
    pub fn tls(&self) -> Option<NfsTls> {
        Some(match self.nfs_tls? {
            _ if self.nfs_client_ca.is_some() => NfsTls::Mutual,
            NfsTlsMode::Required => NfsTls::Required,
            NfsTlsMode::Optional => NfsTls::Optional,
        })
    }

    /// The same, for the report on this server's protection.
    pub fn port_tls(&self) -> PortTls {
        match self.tls() {
            None => PortTls::Off,
            Some(NfsTls::Optional) => PortTls::Optional,
            Some(NfsTls::Required | NfsTls::Mutual) => PortTls::Required,
        }
    }

    /// The gateway's settings.
    pub fn config(
        &self,
        connections_max: usize,
        plain_names: PlainNames,
        node: &str,
        trail: &Arc<Trail>,
        certificate: Option<RpcTls>,
    ) -> Config {
        Config {
            tls: certificate.map(|certificate| TlsConfig {
                certificate,
                is_required: self.port_tls() == PortTls::Required,
                records_max: self.nfs_tls_records.unwrap_or(RECORDS_MAX),
            }),
            allowed: self.nfs_allow.clone(),
            squashes_root: !self.nfs_no_root_squash,
            connections_max,
            plain_names,
            node: node.to_owned(),
            trail: Arc::clone(trail),
        }
    }
}

/// Serves NFS on the reactor of `first`, or on the `others` if there are many. Fails if the process is stopping.
pub async fn spawn(
    listener: Listener,
    first: &ClientStack,
    others: &[Remote<ClientStack>],
    secret: &[u8],
    config: Config,
    stop: &Stop,
) -> Result<(), NodeError> {
    let platform = first.meta.platform();
    // Handles from before a recovery of the metadata are stale: their clients have cached what may be lost.
    let secret = match first.meta.peers().incarnation().own() {
        0 => secret.to_vec(),
        incarnation => [secret, &incarnation.to_le_bytes()].concat(),
    };
    if platform::reactor::storing(others.len() + 1).contains(&0) {
        let ClientStack { meta, objects, .. } = first.clone();
        platform.tasks().spawn(server::serve(listener, meta, objects, HandleKey::new(&secret), config, stop.clone()));
        return Ok(());
    }
    let budgets = Budgets::new(config.connections_max);
    let mut gateways = Vec::new();
    for stack in others {
        let key = HandleKey::new(&secret);
        let config = config.clone();
        let budgets = budgets.clone();
        let stop = stop.clone();
        let start = async move |ClientStack { meta, objects, .. }| {
            Remote::new(meta.platform(), Gateway::spawn(meta.clone(), objects, key, config, budgets, stop))
        };
        gateways.push(stack.call(platform, start).await?);
    }
    platform.tasks().spawn(server::spread(platform.clone(), listener, gateways, stop.clone()));
    Ok(())
}

/// The commands that mount an export.
pub fn mount_commands(address: &str, tls: Option<NfsTls>) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let host = if matches!(host, "0.0.0.0" | "[::]") { "HOST" } else { host };
    let transport = Transport::of_port(tls);
    let options = nfs_host::options_flag(port, transport, false);
    if transport != Transport::Plain {
        return format!("\nMount a tree bucket by NFS:\n\n  sudo mount -t nfs {options}{host}:/BUCKET PLACE\n");
    }
    let command = format!("sudo mount -t nfs -o vers=3,tcp,port={port},mountport={port}");
    format!(
        "\nMount a tree bucket by NFS:\n\
         \n  sudo mount -t nfs {options}{host}:/BUCKET PLACE  # with locks between clients\
         \n  {command},nolock,noacl {host}:/BUCKET PLACE  # Linux\
         \n  {command},locallocks {host}:/BUCKET PLACE  # macOS\n"
    )
}
