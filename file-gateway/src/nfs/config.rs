//! Which clients are served, and with which rights.

use std::net::IpAddr;
use std::str::FromStr;

#[derive(Clone, Debug)]
pub struct Config {
    /// The networks whose clients are served; empty = loopback only.
    pub allowed: Vec<Network>,
    /// User and group 0 are treated as 65534.
    pub squashes_root: bool,
    pub connections_max: usize,
    pub plain_names: PlainNames,
}

/// Which trees clients mount as `/BUCKET`. Such a client has shown no key.
#[derive(Clone, Debug)]
pub enum PlainNames {
    /// Those of the root account, and of the accounts that have these keys: system administrators create trees in their own.
    OfOperator {
        access_keys: Vec<String>,
    },
    Off,
}

impl Config {
    pub(super) fn allows(&self, client: IpAddr) -> bool {
        match &self.allowed[..] {
            [] => client.is_loopback(),
            networks => networks.iter().any(|network| network.contains(client)),
        }
    }
}

/// A range of addresses: `10.0.0.0/8`, `fd00::/64`, or one address.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    address: IpAddr,
    prefix_len: u32,
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        let common_len = match (self.address, address) {
            (IpAddr::V4(ours), IpAddr::V4(theirs)) => (ours.to_bits() ^ theirs.to_bits()).leading_zeros(),
            (IpAddr::V6(ours), IpAddr::V6(theirs)) => (ours.to_bits() ^ theirs.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_len >= self.prefix_len
    }
}

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Network, Self::Err> {
        const EXPECTED: &str = "expected an address or a network such as 10.0.0.0/24";
        let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let address: IpAddr = address.parse().map_err(|_| EXPECTED)?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix_len = prefix.map_or(Ok(bits), str::parse).ok().filter(|len| *len <= bits).ok_or(EXPECTED)?;
        Ok(Network { address, prefix_len })
    }
}
