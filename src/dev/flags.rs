//! The flags of `bixi dev`, and of rotating certificates.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::Args;
use cli::flags::ChangeArgs;

/// `bixi cluster rotate-certificates`.
#[derive(Args, Clone, Debug)]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true).args(["data", "authority"])))]
pub struct RotateArgs {
    /// The directory of `bixi dev`, or a directory of the cluster node whose certificate is to be rotated
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Rotate the certificate authority too (takes half a minute): on all nodes of a running cluster, or with --data
    /// for `bixi dev`. Certificates of the old authority become invalid
    #[arg(long)]
    pub authority: bool,
    #[command(flatten)]
    pub change: ChangeArgs,
}

/// `bixi dev --data DIR`.
#[derive(Args, Clone, Debug)]
pub struct DevArgs {
    /// Where the cluster lives; the same directory brings the same cluster back
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Metaservers: 1 or 3 [default: 3]
    #[arg(long, value_name = "N")]
    pub meta: Option<u32>,
    /// Chunkservers [default: 6]
    #[arg(long, value_name = "N")]
    pub chunk: Option<u32>,
    /// Zones that metaservers and chunkservers are assigned to round-robin; data then survives the loss of any zone, if
    /// there are enough
    #[arg(long, value_name = "N")]
    pub zones: Option<u32>,
    /// copies:N or ec:K+M; by default by the number of chunkservers
    #[arg(long, value_name = "POLICY")]
    pub redundancy: Option<String>,
    /// Where S3 is served; a free port by default
    #[arg(long, value_name = "HOST:PORT")]
    pub s3_addr: Option<String>,
    /// Where health, metrics and the admin API are served; a free port by default
    #[arg(long, value_name = "HOST:PORT")]
    pub admin_addr: Option<String>,
    /// Where volumes are exported by NBD; a free port by default
    #[arg(long, value_name = "HOST:PORT")]
    pub nbd_addr: Option<String>,
    /// Also run a second cluster, "west", in DIR/west, as the standby of this one, "east"
    #[arg(long)]
    pub second_site: bool,
    /// The range from which a new cluster takes its ports
    #[arg(long, value_name = "FIRST-LAST", env = "BIXI_DEV_PORTS", default_value = DEV_PORTS, value_parser = port_range)]
    pub ports: RangeInclusive<u16>,
}

/// The default ports, which are below the ephemeral range of Linux. A client could hold an ephemeral port when a
/// process restarts, and a client of the dead process could even connect to itself.
const DEV_PORTS: &str = "24000-31999";

fn port_range(text: &str) -> Result<RangeInclusive<u16>, String> {
    match text.split_once('-').map(|(first, last)| (first.parse(), last.parse())) {
        Some((Ok(first), Ok(last))) if 0 < first && first <= last => Ok(first..=last),
        _ => Err(format!("expected two ports in rising order, such as {DEV_PORTS}")),
    }
}
