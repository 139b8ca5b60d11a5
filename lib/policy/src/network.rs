//! Ranges of IP addresses in CIDR notation.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

/// `10.0.0.0/8`, `2001:db8::/32`, or one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Network(IpNet);

impl Network {
    /// `None` if the text is no range.
    pub fn parse(text: &str) -> Option<Network> {
        // The parser of `IpNet` would accept octets with leading zeroes, which other programs read as octal.
        let range = match text.split_once('/') {
            Some((address, prefix_bits)) => IpNet::new(address.parse().ok()?, prefix_bits.parse().ok()?).ok()?,
            None => IpNet::from(text.parse::<IpAddr>().ok()?),
        };
        Some(Network(range))
    }

    /// An IPv4 address that is mapped into IPv6 counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Whether S3 counts access from the whole range as public.
    pub(crate) fn is_broad(&self) -> bool {
        self.0.prefix_len() < if self.0.addr().is_ipv4() { 8 } else { 32 }
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Network, String> {
        Network::parse(text.trim())
            .ok_or_else(|| format!("{text:?} is neither an IP address nor a range like 10.0.0.0/8"))
    }
}
