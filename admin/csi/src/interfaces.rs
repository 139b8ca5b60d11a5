//! This machine's own addresses. It reaches a pod from the address of a bridge or tunnel, which no pod has.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use types::network::Network;

/// For each interface that is up, its first address of each family, without loopback and link-local ones. IPv4 comes first.
pub fn own_addresses() -> Vec<Network> {
    let mut first = BTreeMap::new();
    let mut list = std::ptr::null_mut();
    // SAFETY: the list is read only between the call that makes it and the one that frees it, and each name ends with a zero.
    unsafe {
        if libc::getifaddrs(&mut list) == 0 {
            for entry in std::iter::successors(list.as_ref(), |entry| entry.ifa_next.as_ref()) {
                let is_usable = entry.ifa_flags as i32 & (libc::IFF_UP | libc::IFF_LOOPBACK) == libc::IFF_UP;
                if let Some(address) = routable(entry.ifa_addr).filter(|_| is_usable) {
                    first.entry((address.is_ipv6(), CStr::from_ptr(entry.ifa_name).to_owned())).or_insert(address);
                }
            }
            libc::freeifaddrs(list);
        }
    }
    first.values().filter_map(|address| address.to_string().parse().ok()).collect()
}

/// # Safety
/// The pointer is null, or points to an address that is as long as its family says.
unsafe fn routable(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: as the caller promises.
    unsafe {
        match i32::from(address.as_ref()?.sa_family) {
            libc::AF_INET => {
                let address =
                    Ipv4Addr::from(u32::from_be(address.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr));
                (!address.is_link_local()).then_some(address.into())
            }
            libc::AF_INET6 => {
                let address = Ipv6Addr::from(address.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr);
                (!address.is_unicast_link_local()).then_some(address.into())
            }
            _ => None,
        }
    }
}
