//! Writes the replies of a connection whose requests run concurrently.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// Frames smaller than this are joined into one write.
const JOINED_MAX: usize = 64 << 10;

/// A reply on its way out, with the shares of the connection's limits that its request holds until it is written.
pub(crate) struct PendingReply<S> {
    pub frames: Vec<Bytes>,
    pub shares: S,
}

/// Sends replies as they come: those that wait together go out together.
pub(crate) async fn send_replies<W: AsyncWrite + Unpin, S>(
    mut writer: W,
    mut replies: mpsc::UnboundedReceiver<PendingReply<S>>,
) -> io::Result<()> {
    let mut joined = Vec::new();
    let mut shares = Vec::new();
    while let Some(owed) = replies.recv().await {
        let mut next = Some(owed);
        while let Some(PendingReply { frames, shares: own }) = next {
            shares.push(own);
            for frame in frames {
                if frame.len() >= JOINED_MAX {
                    writer.write_all(&joined).await?;
                    joined.clear();
                    writer.write_all(&frame).await?;
                } else {
                    joined.extend_from_slice(&frame);
                }
            }
            if joined.is_empty() {
                shares.clear();
            }
            next = if joined.len() < JOINED_MAX { replies.try_recv().ok() } else { None };
        }
        writer.write_all(&joined).await?;
        joined.clear();
        writer.flush().await?;
        shares.clear();
    }
    writer.shutdown().await
}
