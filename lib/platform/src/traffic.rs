//! What the kernel knows about the bytes on their way: those that wait in one connection, and those that a machine's link carries.

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

/// The bytes of a connection that the kernel holds.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Backlog {
    /// They were written here, and the other machine has not acknowledged them.
    pub undelivered_bytes: u64,
    /// They have arrived, and were not read here.
    pub unread_bytes: u64,
}

/// The bytes that a machine's link has carried so far, for all of its programs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Traffic {
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

impl Backlog {
    pub(crate) fn of_socket(socket: &impl AsRawFd) -> Backlog {
        Backlog {
            undelivered_bytes: queue_len(socket, libc::TIOCOUTQ as _),
            unread_bytes: queue_len(socket, libc::FIONREAD as _),
        }
    }
}

impl Traffic {
    /// That of the device which has `local_addr`. It blocks, since a machine with many containers has thousands of devices.
    pub(crate) fn of_address(local_addr: SocketAddr) -> Option<Traffic> {
        let ip = Some(local_addr.ip().to_canonical()).filter(|ip| !ip.is_loopback())?;
        traffic_of(&device_with(ip)?, &std::fs::read_to_string("/proc/net/dev").ok()?)
    }
}

fn queue_len(socket: &impl AsRawFd, request: libc::Ioctl) -> u64 {
    let mut len: libc::c_int = 0;
    // SAFETY: the descriptor is open while `socket` lives, and both requests write one `int`.
    let is_known = unsafe { libc::ioctl(socket.as_raw_fd(), request, &raw mut len) } == 0;
    u64::try_from(len).ok().filter(|_| is_known).unwrap_or(0)
}

fn device_with(ip: IpAddr) -> Option<String> {
    let mut list = std::ptr::null_mut();
    // SAFETY: the call writes one pointer.
    if unsafe { libc::getifaddrs(&raw mut list) } != 0 {
        return None;
    }
    // SAFETY: each pointer is null or names an entry of the list, which lives until it is freed below.
    let mut entries = std::iter::successors(unsafe { list.as_ref() }, |entry| unsafe { entry.ifa_next.as_ref() });
    let entry = entries.find(|entry| address_of(entry) == Some(ip));
    // SAFETY: every entry has a name that ends with a zero.
    let label = entry.map(|entry| unsafe { CStr::from_ptr(entry.ifa_name) }.to_string_lossy().into_owned());
    // SAFETY: the list came from `getifaddrs`, and nothing refers to it any more.
    unsafe { libc::freeifaddrs(list) };
    // A further address of a device may have a label such as `eth0:1`.
    Some(label?.split(':').next()?.to_owned())
}

fn address_of(entry: &libc::ifaddrs) -> Option<IpAddr> {
    // SAFETY: an entry's address is null, or a structure of the family that it names.
    unsafe {
        match libc::c_int::from(entry.ifa_addr.as_ref()?.sa_family) {
            libc::AF_INET => {
                Some(entry.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr.to_ne_bytes().into())
            }
            libc::AF_INET6 => {
                Some(entry.ifa_addr.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr.into())
            }
            _ => None,
        }
    }
}

/// Each line of the `table` has a device, eight counters of what it has received, and eight of what it has sent (proc_net(5)).
fn traffic_of(device: &str, table: &str) -> Option<Traffic> {
    let (_, counters) =
        table.lines().filter_map(|line| line.split_once(':')).find(|(name, _)| name.trim() == device)?;
    let counter = |index: usize| counters.split_whitespace().nth(index)?.parse().ok();
    Some(Traffic { received_bytes: counter(0)?, sent_bytes: counter(8)? })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn counters_are_those_of_the_device_that_has_the_address() {
        let table =
            "Inter-| Receive | Transmit\n  eth01: 1 0 0 0 0 0 0 0 2 0\n   eth0:70 1 0 0 0 0 0 0 90 1\n bad: 5\n";
        assert_eq!(traffic_of("eth0", table), Some(Traffic { sent_bytes: 90, received_bytes: 70 }));
        assert_eq!([traffic_of("bad", table), traffic_of("eth1", table)], [None, None]);
        assert_eq!(device_with(Ipv4Addr::LOCALHOST.into()).as_deref(), Some("lo"));
        assert_eq!(device_with(Ipv4Addr::BROADCAST.into()), None);
    }

    #[test]
    fn bytes_that_the_peer_does_not_read_stay_in_the_backlogs() {
        crate::run(async |platform| {
            let listener = platform.net().listen("127.0.0.1:0").await.unwrap();
            let mut sender = platform.net().connect(&listener.local_addr()).await.unwrap();
            let mut receiver = listener.accept().await.unwrap();
            let written = sender.write(&vec![0; 64 << 20]).await.unwrap() as u64;
            receiver.read_u8().await.unwrap();
            let undelivered = sender.backlog().undelivered_bytes;
            let unread = receiver.backlog().unread_bytes;
            assert!(undelivered > 0 && unread > 0 && undelivered + unread >= written - 1);
        });
    }
}
