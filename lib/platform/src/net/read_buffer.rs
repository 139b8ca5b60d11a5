//! The buffer below TLS. rustls asks for 4 KiB at a time, which would be a system call each.
//!
//! It has memory only while it has unread bytes, so a large buffer costs an idle connection nothing.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Stream;
use super::tls_records::{RecordCount, RecordCounter};
use crate::buffer::Buffer;

pub(crate) struct ReadBuffer {
    pub stream: Stream,
    read_len: usize,
    /// What the last read has brought, and how much of it has been taken.
    unread: Option<(Buffer, usize)>,
    counters: Option<Counters>,
}

struct Counters {
    received: RecordCounter,
    sent: RecordCounter,
}

impl ReadBuffer {
    pub fn new(stream: Stream, read_len: usize) -> ReadBuffer {
        ReadBuffer { stream, read_len, unread: None, counters: None }
    }

    /// Counts the records of TLS that pass from now on.
    pub fn counting(self, count: &RecordCount) -> ReadBuffer {
        let counters = Counters { received: RecordCounter::new(count), sent: RecordCounter::new(count) };
        ReadBuffer { counters: Some(counters), ..self }
    }

    /// The first `len` bytes of `parts` have been written.
    fn note_sent(&mut self, parts: &[IoSlice<'_>], mut len: usize) {
        let Some(Counters { sent, .. }) = &mut self.counters else { return };
        for part in parts {
            let written = &part[..len.min(part.len())];
            sent.note(written);
            len -= written.len();
        }
    }
}

impl AsyncRead for ReadBuffer {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (buffer, taken) = match self.unread.take() {
            Some(unread) => unread,
            None => {
                let mut buffer = Buffer::stale(self.read_len);
                let mut room = ReadBuf::new(&mut buffer);
                ready!(Pin::new(&mut self.stream).poll_read(cx, &mut room))?;
                let len = room.filled().len();
                buffer.truncate(len);
                if let Some(Counters { received, .. }) = &mut self.counters {
                    received.note(&buffer);
                }
                (buffer, 0)
            }
        };
        let end = buffer.len().min(taken + out.remaining());
        out.put_slice(&buffer[taken..end]);
        self.unread = (end < buffer.len()).then_some((buffer, end));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadBuffer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let len = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.note_sent(&[IoSlice::new(bytes)], len);
        Poll::Ready(Ok(len))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts))?;
        self.note_sent(parts, len);
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::ReadBuffer;

    #[test]
    fn bytes_keep_their_order_and_memory_is_held_only_while_some_are_unread() {
        crate::run(|platform| async move {
            let (mut writer, reader) = crate::net::pair(&platform);
            let mut reader = ReadBuffer::new(reader, 100);
            let sent = Vec::from_iter(0..=249);
            writer.write_all(&sent).await.expect("room");
            let mut received = vec![0; sent.len()];
            let mut holds_memory = Vec::new();
            for part in received.chunks_mut(50) {
                reader.read_exact(part).await.expect("bytes");
                holds_memory.push(reader.unread.is_some());
            }
            assert_eq!(received, sent);
            assert_eq!(holds_memory, [true, false, true, false, false]);
            drop(writer);
            assert_eq!(reader.read(&mut received).await.expect("its end"), 0);
        });
    }
}
