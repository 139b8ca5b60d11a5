//! The congestion control of connections that send much within one site.
//!
//! BBR sizes its window by the shortest round trip that it has seen. When a link is full in the other direction, acknowledgements
//! wait in that queue for many such round trips, and the connection leaves half of its own direction unused. CUBIC's window grows
//! to cover the wait. Any other algorithm was chosen for this network by its operator, and stays.

use std::io;
use std::os::fd::AsRawFd;

const REPLACEMENT: &[u8] = b"cubic";
/// The kernel's `TCP_CA_NAME_MAX`.
const NAME_MAX: usize = 16;

pub(super) fn replace_bbr(socket: &impl AsRawFd) {
    if algorithm(socket).is_ok_and(|name| name.starts_with(b"bbr"))
        && let Err(error) = set_algorithm(socket, REPLACEMENT)
    {
        tracing::debug!(%error, "a connection keeps BBR, and is slow while its link is full in the other direction");
    }
}

/// Its name, padded with zeros.
fn algorithm(socket: &impl AsRawFd) -> io::Result<[u8; NAME_MAX]> {
    let mut name = [0; NAME_MAX];
    let mut len = NAME_MAX as libc::socklen_t;
    // SAFETY: the descriptor is open while `socket` lives, and the kernel writes at most `len` bytes to `name`.
    let got = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_CONGESTION,
            name.as_mut_ptr().cast(),
            &mut len,
        )
    };
    if got == 0 { Ok(name) } else { Err(io::Error::last_os_error()) }
}

fn set_algorithm(socket: &impl AsRawFd, name: &[u8]) -> io::Result<()> {
    let len = name.len() as libc::socklen_t;
    // SAFETY: the descriptor is open while `socket` lives, and the kernel reads `len` bytes of `name`.
    let set = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_CONGESTION, name.as_ptr().cast(), len)
    };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::{algorithm, replace_bbr, set_algorithm};

    #[test]
    fn only_bbr_is_replaced() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a socket");
        set_algorithm(&socket, b"reno").expect("every kernel has it");
        replace_bbr(&socket);
        assert!(algorithm(&socket).expect("a name").starts_with(b"reno\0"));
        // Not every kernel has both, or lets every user choose them.
        let has_both = set_algorithm(&socket, b"cubic").is_ok() && set_algorithm(&socket, b"bbr").is_ok();
        replace_bbr(&socket);
        assert!(!has_both || algorithm(&socket).expect("a name").starts_with(b"cubic\0"));
    }
}
