//! `/dev/fuse`, which the reactor reads and writes itself, so that no request has to cross a thread.
//!
//! Each read returns one whole request, and each write takes one whole reply without waiting.

use std::fs::File;
use std::io::{self, IoSlice, Write};
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::rc::Rc;

use bytes::{BufMut, Bytes};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(super) const WRITE_LEN_MAX: u32 = 1 << 20;
/// The kernel refuses a read that has no room for the largest write and its headers.
const REQUEST_LEN_MAX: usize = WRITE_LEN_MAX as usize + 4096;
const REPLY_HEADER_LEN: usize = 16;
/// Where a request has its id.
const ID_BYTES: Range<usize> = 8..16;
/// `FUSE_NOTIFY_RESEND`, which Linux knows since 6.9.
const RESEND: i32 = 7;
/// An unmounted device reports an error, and does not become readable.
const EVENTS: Interest = Interest::READABLE.add(Interest::ERROR);

/// The number by which a reply or an interrupt names a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct RequestId(pub u64);

pub(super) struct Device {
    file: Rc<AsyncFd<File>>,
    buffer: Vec<u8>,
}

impl Device {
    /// Makes `descriptor` non-blocking. The loop of `fuser` must not run on it afterwards: it would spin, and take requests away.
    pub fn watch(descriptor: BorrowedFd<'_>) -> io::Result<Device> {
        let file = File::from(descriptor.try_clone_to_owned()?);
        // SAFETY: the call takes no pointers.
        if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the watch owns the file, so the descriptor stays open for as long as it is watched.
        let file = unsafe { AsyncFd::register_with_interest(file, EVENTS) }?;
        Ok(Device { file: Rc::new(file), buffer: Vec::new() })
    }

    /// The next request, or `None` once the file system is unmounted or its connection is aborted.
    pub async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            match self.file.async_io(EVENTS, |file| read(file, &mut self.buffer)).await {
                Ok(request) => return Ok(Some(request)),
                Err(error) => match error.raw_os_error() {
                    // With ENOENT, the request was withdrawn while it was read.
                    Some(libc::EINTR | libc::ENOENT) => {}
                    Some(libc::ENODEV | libc::ECONNABORTED) => return Ok(None),
                    _ => return Err(error),
                },
            }
        }
    }

    pub fn reply_to(&self, request: RequestId) -> Reply {
        Reply { file: Some(Rc::clone(&self.file)), request }
    }
}

/// A request that nearly fills the buffer takes it along. Smaller ones are copied, so that they do not keep its memory.
fn read(file: &File, buffer: &mut Vec<u8>) -> io::Result<Bytes> {
    buffer.clear();
    buffer.reserve_exact(REQUEST_LEN_MAX);
    // SAFETY: the buffer has room for so many bytes.
    let len = unsafe { libc::read(file.as_raw_fd(), buffer.as_mut_ptr().cast(), REQUEST_LEN_MAX) };
    let len = usize::try_from(len).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has written so many bytes.
    unsafe { buffer.set_len(len) };
    Ok(if len > REQUEST_LEN_MAX / 8 * 7 { std::mem::take(buffer).into() } else { Bytes::copy_from_slice(buffer) })
}

/// `code` is a negative error number in a reply, and the kind of a notification.
fn header(request: RequestId, code: i32, body_len: usize) -> [u8; REPLY_HEADER_LEN] {
    let mut header = [0; REPLY_HEADER_LEN];
    let mut fields = header.as_mut_slice();
    fields.put_u32_ne((REPLY_HEADER_LEN + body_len) as u32);
    fields.put_i32_ne(code);
    fields.put_u64_ne(request.0);
    header
}

/// Fails every request that waits at this device, also those that a dead process has read and not answered.
pub(super) fn fail_requests(mut file: &File) -> io::Result<()> {
    file.write_all(&header(RequestId(0), RESEND, 0))?;
    let mut buffer = Vec::new();
    while let Ok(request) = read(file, &mut buffer) {
        let Some(id) = request.get(ID_BYTES).and_then(|id| id.try_into().ok()) else { break };
        // Some requests take no reply, and the kernel then refuses it.
        _ = file.write_all(&header(RequestId(u64::from_ne_bytes(id)), -libc::ENOTCONN, 0));
    }
    Ok(())
}

/// The one reply that a request is owed. If it is dropped, the request fails with EIO, so no process waits for ever.
pub(super) struct Reply {
    /// `None` once the reply is sent.
    file: Option<Rc<AsyncFd<File>>>,
    request: RequestId,
}

impl Reply {
    pub fn send(mut self, body: &[u8]) {
        self.write(0, body);
    }

    pub fn fail(mut self, errno: impl Into<i32>) {
        self.write(errno.into(), &[]);
    }

    fn write(&mut self, errno: i32, body: &[u8]) {
        let Some(file) = self.file.take() else { return };
        let header = header(self.request, -errno, body.len());
        // After an unmount or an abort the kernel no longer knows the request.
        if let Err(error) = file.get_ref().write_vectored(&[IoSlice::new(&header), IoSlice::new(body)])
            && !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV))
        {
            tracing::error!(%error, "the kernel has refused a reply");
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.write(libc::EIO, &[]);
    }
}
