//! The forms of host names and addresses. Nothing is resolved here.

use std::net::{IpAddr, Ipv6Addr};

/// Whether `text` is a name in the DNS, and no IP address or a mistyped one.
pub fn is_host_name(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let is_dotted_number = name.contains('.') && name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    name.len() <= 253 && name.split('.').all(is_label) && !is_dotted_number
}

/// Whether `text` is a host name or an IP address.
pub fn is_host(text: &str) -> bool {
    is_host_name(text) || ip_address(text).is_some()
}

/// Takes `HOST:PORT` apart.
pub fn host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':').filter(|(host, _)| is_host(host))?;
    Some((host, port.parse().ok()?))
}

/// Whether `text` is a `HOST:PORT` that another machine can be told to connect to.
pub fn is_reachable(text: &str) -> bool {
    host_and_port(text).is_some_and(|(host, port)| port != 0 && ip_address(host).is_none_or(|ip| !ip.is_unspecified()))
}

/// Whether `text` is `HOST` or `HOST:PORT`, as a URL has it.
pub fn is_authority(text: &str) -> bool {
    is_host(text) || host_and_port(text).is_some_and(|(_, port)| port != 0)
}

/// An IPv6 address may have brackets and a zone.
fn ip_address(host: &str) -> Option<IpAddr> {
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    let without_zone = bare.split_once('%').map_or(bare, |(address, _)| address);
    host.parse().ok().or_else(|| without_zone.parse::<Ipv6Addr>().ok().map(IpAddr::V6))
}
