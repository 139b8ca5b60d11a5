//! Ranges of IP addresses, as people write them.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A range of addresses: `10.0.0.0/8`, `fd00::/64`, or one address.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    address: IpAddr,
    prefix_len: u32,
}

impl Network {
    /// Its address, if it has just one.
    pub fn only_address(self) -> Option<IpAddr> {
        (self.prefix_len == if self.address.is_ipv4() { 32 } else { 128 }).then_some(self.address)
    }

    pub fn contains(self, address: IpAddr) -> bool {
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

impl fmt::Display for Network {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.address, self.prefix_len)
    }
}
