//! One TCP connection: records in (RFC 5531, section 11), replies out in the order in which they are ready.
//!
//! Each call is a task that outlives the connection, so that a retransmission finds its results. A stall ends both.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use client::file::stalls::StallCount;
use nfs3_types::rpc::fragment_header;
use platform::Platform;
use platform::connection_limiter::Permit;
use platform::net::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::call;
use super::peer::Peer;
use super::request::IO_LEN_MAX;
use super::service::Service;

/// The largest write with its headers.
const RECORD_LEN_MAX: usize = IO_LEN_MAX as usize + 4096;
const FRAGMENTS_MAX: usize = 1024;
/// Calls of one connection in flight. Beyond that it is not read.
const CALLS_MAX: usize = 32;
/// A client that does not take a reply within this time is disconnected, since it holds permits that others need.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that may use no plain names is disconnected if no export has admitted it after this time.
const UNNAMED: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    pub platform: Platform,
    pub service: Rc<Service>,
    /// Shared by all connections.
    pub all_calls: Arc<Semaphore>,
    pub peer: Rc<Peer>,
    pub permit: Permit,
    /// The gateway's stall count at the time when the connection was accepted.
    pub stalls_before: StallCount,
}

struct Reply {
    header: Vec<u8>,
    results: Bytes,
    _admission: OwnedSemaphorePermit,
}

impl Connection {
    pub async fn run(&self, stream: Stream) -> io::Result<()> {
        if !self.peer.may_use_plain_names && !self.service.exports.are_any().await {
            tracing::warn!(
                peer = stream.peer_addr(),
                "an NFS client was refused: --nfs-allow does not name its address"
            );
            return Ok(());
        }
        let (reader, writer) = tokio::io::split(stream);
        let (replies, queue) = mpsc::channel(CALLS_MAX);
        let serving = async {
            tokio::select! {
                biased;
                () = self.permit.evicted() => Ok(()),
                () = self.stays_unnamed() => Err(io::Error::other("it has named no export")),
                result = self.send(BufWriter::new(writer), queue) => result,
                result = self.receive(BufReader::new(reader), replies) => result,
            }
        };
        self.service.stalls.unless_stalled(self.stalls_before, serving).await.unwrap_or(Ok(()))
    }

    async fn stays_unnamed(&self) {
        if !self.service.serves_plain_names(&self.peer) {
            self.platform.clock().sleep(UNNAMED).await;
            if !self.peer.has_used_export() {
                return;
            }
        }
        std::future::pending().await
    }

    async fn receive(&self, mut reader: BufReader<ReadHalf<Stream>>, replies: Sender<Reply>) -> io::Result<()> {
        while let Ok(slot) = replies.clone().reserve_owned().await {
            let record = read_record(&mut reader).await?;
            let (xid, call) = call::decode(record).ok_or_else(|| io::Error::other("a record is not an RPC call"))?;
            self.permit.waits(self.platform.clock().now());
            let Ok(admission) = Arc::clone(&self.all_calls).acquire_owned().await else { break };
            let service = Rc::clone(&self.service);
            let peer = Rc::clone(&self.peer);
            let platform = self.platform.clone();
            let stalls_before = self.stalls_before;
            self.platform.tasks().spawn(async move {
                let _timer = platform.meters().files.start(platform.clock());
                let (rejection, results) = match call {
                    Ok(call) => (None, service.serve(&peer, xid, call, stalls_before).await),
                    Err(rejection) => (Some(rejection), Some(Bytes::new())),
                };
                let Some(results) = results else { return };
                slot.send(Reply { header: call::reply_header(xid, rejection), results, _admission: admission });
            });
        }
        Ok(())
    }

    async fn send(&self, mut writer: BufWriter<WriteHalf<Stream>>, mut queue: Receiver<Reply>) -> io::Result<()> {
        while let Some(reply) = queue.recv().await {
            let mark = fragment_header::new((reply.header.len() + reply.results.len()) as u32, true).into_xdr_buf();
            let mut record = Buf::chain(&mark[..], &reply.header[..]).chain(&reply.results[..]);
            let sending = async {
                writer.write_all_buf(&mut record).await?;
                writer.flush().await
            };
            self.platform.clock().timeout(SEND_TIMEOUT, sending).await.map_err(io::Error::other)??;
        }
        Ok(())
    }
}

async fn read_record(reader: &mut BufReader<ReadHalf<Stream>>) -> io::Result<Bytes> {
    let mut record = Vec::new();
    for _ in 0..FRAGMENTS_MAX {
        let fragment = fragment_header { header: reader.read_u32().await? };
        let len = fragment.fragment_length() as usize;
        let total_len = record.len() + len;
        if total_len > RECORD_LEN_MAX {
            break;
        }
        record.reserve(len);
        let mut body = (&mut *reader).take(len as u64);
        while record.len() < total_len {
            if body.read_buf(&mut record).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if fragment.eof() {
            return Ok(record.into());
        }
    }
    Err(io::Error::other("a record is too long or has too many fragments"))
}
