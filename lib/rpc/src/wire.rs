//! Frames on a stream: a write has whole frames; a reader bounds every length before it allocates.

use bytes::{Buf, BufMut, Bytes};
use crypto::mac::FrameMac;
use platform::buffer::Buffer;
use proto::error::CodecError;
use proto::frame::{FrameHeader, FrameKind, HEADER_LEN, PROTOCOL_VERSION, payload_checksum, set_mac};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use types::checksum::crc64_after;
use types::ids::{ClusterId, RequestId, StoreId};

/// A broken connection.
#[derive(Debug, Error)]
pub(crate) enum WireError {
    #[error("connection closed")]
    Closed,
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Codec(#[from] CodecError),
    #[error("frame of another cluster ({0})")]
    Cluster(ClusterId),
    #[error("frame is not authentic")]
    Mac,
    #[error("{0}")]
    Tls(#[from] platform::tls::TlsError),
    #[error("handshake: {0}")]
    Handshake(&'static str),
}

/// A frame to send.
pub(crate) struct Outgoing {
    pub kind: FrameKind,
    pub cluster: ClusterId,
    pub store: StoreId,
    pub call: u64,
    pub request: RequestId,
    pub deadline_ms: u32,
    pub message: Vec<u8>,
    pub payload: Bytes,
}

/// A frame that arrived, checked.
pub(crate) struct Incoming {
    pub header: FrameHeader,
    pub message: Vec<u8>,
    pub payload: Bytes,
}

/// A message or payload up to this length is copied into one buffer with its header.
const COPY_MAX: usize = 16 << 10;

/// A write takes no further frame once it has this many bytes.
const GATHERED_MAX: usize = 48 << 10;

/// Bytes of a payload that are checked when they have arrived: few enough to be in the processor's cache still.
const CHECKED_AT_ONCE: usize = 64 << 10;

pub(crate) async fn write_frame<W: AsyncWrite + Unpin>(
    stream: &mut W,
    frame: Outgoing,
    mac: Option<&FrameMac>,
) -> Result<(), WireError> {
    let mut gathered = Gathered::default();
    gathered.add(frame, mac);
    gathered.write(stream).await
}

/// The frames of one write.
#[derive(Default)]
pub(crate) struct Gathered {
    copied: Vec<u8>,
    /// That of the last frame, if it is too large to be copied.
    message: Vec<u8>,
    /// That of the last frame, if it or its message is too large to be copied.
    payload: Bytes,
}

impl Gathered {
    /// Frames that wait at the same moment share a write; a lone one never waits. `is_wanted` hears of each frame's call and of
    /// the offset in the write at which the frame would end, and may leave it out.
    pub fn from(
        first: Outgoing,
        queue: &mut mpsc::Receiver<Outgoing>,
        mac: Option<&FrameMac>,
        is_wanted: impl Fn(u64, u64) -> bool,
    ) -> Gathered {
        let mut gathered = Gathered::default();
        for frame in std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok())) {
            let end = gathered.len() + HEADER_LEN + frame.message.len() + frame.payload.len();
            if is_wanted(frame.call, end as u64) {
                gathered.add(frame, mac);
            }
            if gathered.len() > gathered.copied.len() || gathered.len() >= GATHERED_MAX {
                break;
            }
        }
        gathered
    }

    pub fn len(&self) -> usize {
        self.copied.len() + self.message.len() + self.payload.len()
    }

    pub async fn write<W: AsyncWrite + Unpin>(self, stream: &mut W) -> Result<(), WireError> {
        stream
            .write_all_buf(&mut Buf::chain(self.copied.as_slice(), self.message.as_slice()).chain(self.payload))
            .await?;
        // Flush, because TLS may have buffered part of the write.
        stream.flush().await?;
        Ok(())
    }

    /// No frame may follow one that is not copied whole.
    fn add(&mut self, frame: Outgoing, mac: Option<&FrameMac>) {
        let header = header_of(&frame, mac);
        let Outgoing { mut message, mut payload, .. } = frame;
        if message.len().max(payload.len()) > COPY_MAX {
            self.payload = std::mem::take(&mut payload);
        }
        if message.len() > COPY_MAX {
            self.message = std::mem::take(&mut message);
        }
        self.copied.reserve(HEADER_LEN + message.len() + payload.len());
        for part in [&header[..], &message, &payload] {
            self.copied.extend_from_slice(part);
        }
    }
}

fn header_of(frame: &Outgoing, mac: Option<&FrameMac>) -> [u8; HEADER_LEN] {
    let header = FrameHeader {
        versions: (PROTOCOL_VERSION, PROTOCOL_VERSION),
        kind: frame.kind,
        cluster: frame.cluster,
        store: frame.store,
        call: frame.call,
        request: frame.request,
        deadline_ms: frame.deadline_ms,
        message_len: frame.message.len() as u32,
        payload_len: frame.payload.len() as u32,
        payload_crc: payload_checksum(&frame.payload),
        mac: [0; 16],
    };
    let mut bytes = header.encode(&frame.message);
    if let Some(mac) = mac {
        let tag = mac.tag(&[&bytes[..64], &frame.message]);
        set_mac(&mut bytes, tag);
    }
    bytes
}

/// A frame up to its payload, whose length is verified.
pub(crate) struct Head {
    bytes: [u8; HEADER_LEN],
    header: FrameHeader,
    message: Vec<u8>,
}

impl Head {
    pub fn payload_len(&self) -> usize {
        self.header.payload_len as usize
    }
}

pub(crate) async fn read_frame<R: AsyncRead + Unpin>(
    stream: &mut R,
    cluster: ClusterId,
    mac: Option<&FrameMac>,
) -> Result<Incoming, WireError> {
    let head = read_head(stream, cluster).await?;
    read_rest(stream, head, mac).await
}

pub(crate) async fn read_head<R: AsyncRead + Unpin>(stream: &mut R, cluster: ClusterId) -> Result<Head, WireError> {
    let mut head = [0u8; HEADER_LEN];
    match stream.read_exact(&mut head).await {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Err(WireError::Closed),
        Err(error) => return Err(error.into()),
    }
    let header = FrameHeader::decode(&head)?;
    if header.cluster != cluster {
        return Err(WireError::Cluster(header.cluster));
    }
    let message = read_without_zeroing(stream, header.message_len as usize).await?;
    // With a damaged length, all later frames would pass for a payload that keeps arriving.
    if header.payload_len > 0 {
        FrameHeader::verify(&head, &message, header.payload_crc)?;
    }
    Ok(Head { bytes: head, header, message })
}

async fn read_without_zeroing<R: AsyncRead + Unpin>(stream: &mut R, len: usize) -> std::io::Result<Vec<u8>> {
    let mut room = Vec::with_capacity(len).limit(len);
    while room.has_remaining_mut() {
        if stream.read_buf(&mut room).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(room.into_inner())
}

pub(crate) async fn read_rest<R: AsyncRead + Unpin>(
    stream: &mut R,
    Head { bytes: head, header, message }: Head,
    mac: Option<&FrameMac>,
) -> Result<Incoming, WireError> {
    let mut payload = Bytes::new();
    let mut payload_crc = 0;
    if header.payload_len > 0 {
        let mut buffer = Buffer::stale(header.payload_len as usize);
        for part in buffer.chunks_mut(CHECKED_AT_ONCE) {
            stream.read_exact(part).await?;
            payload_crc = crc64_after(payload_crc, part);
        }
        payload = buffer.freeze();
    }
    FrameHeader::verify(&head, &message, payload_crc)?;
    if let Some(mac) = mac
        && !mac.verify(&[&head[..64], &message], &header.mac)
    {
        return Err(WireError::Mac);
    }
    Ok(Incoming { header, message, payload })
}

#[cfg(test)]
mod tests {
    use std::io::{self, IoSlice};
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use futures_util::FutureExt;

    use super::*;

    /// A test writer that records each write call separately.
    #[derive(Default)]
    struct Writes(Vec<Vec<u8>>);

    impl AsyncWrite for Writes {
        fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            parts: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let write: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
            let len = write.len();
            self.0.push(write);
            Poll::Ready(Ok(len))
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn frame(call: u64, len: usize) -> Outgoing {
        Outgoing {
            kind: FrameKind::Request,
            cluster: ClusterId(1),
            store: StoreId(0),
            call,
            request: RequestId(0),
            deadline_ms: 0,
            message: vec![1, 2],
            payload: vec![call as u8; len].into(),
        }
    }

    #[test]
    fn damaged_length_of_a_payload_is_seen_before_the_payload_is_awaited() {
        let mut bytes = Vec::new();
        write_frame(&mut bytes, frame(1, 0), None).now_or_never().expect("nothing waits").expect("written");
        // The third byte of `payload_len`.
        bytes[50] ^= 1;
        let read = read_head(&mut &bytes[..], ClusterId(1)).now_or_never();
        assert!(matches!(read, Some(Err(WireError::Codec(_)))));
    }

    #[test]
    fn message_and_payload_arrive_whether_they_are_copied_or_not_and_never_in_part() {
        let lens = [0, 1, COPY_MAX, COPY_MAX + 1];
        for (message_len, payload_len) in lens.into_iter().flat_map(|one| lens.map(|other| (one, other))) {
            let sent = Outgoing { message: vec![9; message_len], ..frame(1, payload_len) };
            let mut bytes = Vec::new();
            write_frame(&mut bytes, sent, None).now_or_never().expect("nothing waits").expect("written");
            let read =
                |mut bytes: &[u8]| read_frame(&mut bytes, ClusterId(1), None).now_or_never().expect("nothing waits");
            let Incoming { message, payload, .. } = read(&bytes).expect("whole");
            assert_eq!((message, payload.to_vec()), (vec![9; message_len], vec![1; payload_len]));
            assert!(read(&bytes[..bytes.len() - 1]).is_err());
        }
    }

    #[test]
    fn wanted_frames_that_wait_together_share_bounded_writes_and_keep_their_order() {
        let lens = [0, 100, COPY_MAX + 1, COPY_MAX, COPY_MAX, COPY_MAX, 5, COPY_MAX + 1, 0];
        let (queue, mut queued) = mpsc::channel(lens.len());
        for (call, len) in (0..).zip(lens) {
            assert!(queue.try_send(frame(call, len)).is_ok());
        }
        drop(queue);
        let mut writes = Writes::default();
        while let Ok(first) = queued.try_recv() {
            let gathered = Gathered::from(first, &mut queued, None, |call, _| call != 7);
            gathered.write(&mut writes).now_or_never().expect("nothing waits").expect("written");
        }
        let calls_of = |mut write: &[u8]| {
            let mut calls = Vec::new();
            while let Some(Ok(frame)) = read_frame(&mut write, ClusterId(1), None).now_or_never() {
                let call = frame.header.call;
                assert_eq!(frame.payload, vec![call as u8; lens[call as usize]]);
                calls.push(call);
            }
            calls
        };
        let calls: Vec<Vec<u64>> = writes.0.iter().map(|write| calls_of(write)).collect();
        assert_eq!(calls, [vec![0, 1, 2], vec![3, 4, 5], vec![6, 8]]);
    }
}
