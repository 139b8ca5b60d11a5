//! One TCP connection: records in (RFC 5531, section 11), replies out in the order in which they are ready.
//!
//! Each call is a task that outlives the connection, so that a retransmission finds its results. A stall ends both.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use client::file::stalls::StallCount;
use client::tenants::registry::HostMeter;
use client::tenants::tenant::MeteredRequest;
use nfs3_types::nfs3::{nfsstat3, post_op_attr};
use nfs3_types::rpc::fragment_header;
use platform::Platform;
use platform::clock::Instant;
use platform::connection_limiter::Permit;
use platform::fair_budget::Portion;
use platform::net::Stream;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::call::{self, Call, Procedure, Rejection};
use super::errors::Status;
use super::peer::Peer;
use super::request::{IO_LEN_MAX, Request};
use super::service::Service;
use super::xdr::Reader;

/// The largest write with its headers.
const RECORD_LEN_MAX: usize = IO_LEN_MAX as usize + 4096;
const SHORT_RECORD_LEN: usize = 16 << 10;
const FRAGMENTS_MAX: usize = 1024;
/// Calls of one connection in flight. Beyond that it is not read.
const CALLS_MAX: usize = 32;
/// A client that does not finish a call or take a reply within this time is disconnected, since it holds permits that others need.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// A call that could not begin within this time ends its connection, since its client may send it again elsewhere.
const BEGIN_PATIENCE: Duration = Duration::from_secs(25);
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
    _portions: [Portion; 2],
}

struct ReceivedCall {
    xid: u32,
    call: Result<Call, Rejection>,
    metered: MeteredRequest,
    memory: Portion,
    deadline: Instant,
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

    async fn receive(&self, mut reader: BufReader<ReadHalf<Stream>>, replies: Sender<Option<Reply>>) -> io::Result<()> {
        let clock = self.platform.clock();
        let mut meter = self.service.meter(&self.peer, None).await;
        while let Ok(slot) = replies.clone().reserve_owned().await {
            reader.fill_buf().await?;
            let (record, _buffer) =
                clock.timeout(SEND_TIMEOUT, read_record(&mut reader, &meter)).await.map_err(io::Error::other)??;
            let record_len = record.len();
            let (xid, call) = call::decode(record).ok_or_else(|| io::Error::other("a record is not an RPC call"))?;
            self.permit.waits(self.platform.clock().now());
            let (handle, request) = match &call {
                Ok(Call { procedure: Procedure::File { handle, request, .. }, .. }) => {
                    (Some(&handle[..]), Some(&**request))
                }
                _ => (None, None),
            };
            meter = self.service.meter(&self.peer, handle).await;
            if handle.is_some() {
                self.permit.belongs_to(meter.tenant.holder);
            }
            let memory = meter.memory(record_len + request.map_or(0, Request::results_len));
            let received = ReceivedCall {
                deadline: clock.now() + BEGIN_PATIENCE,
                metered: meter.begin(clock),
                memory: clock.timeout(BEGIN_PATIENCE, memory).await.map_err(io::Error::other)?,
                xid,
                call,
            };
            let running = self.answer(received, replies.clone());
            self.platform.tasks().spawn(async move {
                slot.send(running.await);
            });
        }
        Ok(())
    }

    /// A call that still waits for its turn when the connection ends is dropped, since its client may have gone to another node.
    fn answer(
        &self,
        received: ReceivedCall,
        replies: Sender<Option<Reply>>,
    ) -> impl Future<Output = Option<Reply>> + use<> {
        let ReceivedCall { xid, call, mut metered, memory, deadline } = received;
        let service = Rc::clone(&self.service);
        let peer = Rc::clone(&self.peer);
        let platform = self.platform.clone();
        let all_calls = Arc::clone(&self.all_calls);
        let stalls_before = self.stalls_before;
        async move {
            let (number, (bytes_in, bytes_out)) = match &call {
                Ok(Call { procedure: Procedure::File { number, request, .. }, .. }) => {
                    (Some(*number), request.transfer())
                }
                _ => (None, (0, 0)),
            };
            let turn = async {
                let is_refused = metered.admit_transfer(bytes_in, bytes_out).await.is_err();
                metered.set_transferred(0, 0);
                let share = service.call_shares.take(metered.holder(), 1).await;
                Some((is_refused, share, all_calls.acquire_owned().await.ok()?))
            };
            let (is_refused, share, admission) = tokio::select! {
                            biased;
                            turn = turn => turn?,
                            () = replies.closed() => return None,
            () = platform.clock().sleep_until(deadline) => return None,
                        };
            let _timer = platform.meters().files.start(platform.clock());
            let (rejection, results) = match (call, number.filter(|_| is_refused)) {
                // The client keeps its unwritten data, and tries again until the account is resumed.
                (_, Some(number)) => (None, Status(nfsstat3::NFS3ERR_JUKEBOX).encode(number).into()),
                (Ok(call), None) => (None, service.serve(&peer, xid, call, stalls_before).await?),
                (Err(rejection), None) => (Some(rejection), Bytes::new()),
            };
            if let Some(bytes_read) = bytes_read(&results, bytes_out) {
                metered.set_transferred(bytes_in, bytes_read);
            }
            Some(Reply {
                header: call::reply_header(xid, rejection),
                results,
                _admission: admission,
                _portions: [share, memory],
            })
        }
    }

    /// A call without a reply ends the connection.
    async fn send(
        &self,
        mut writer: BufWriter<WriteHalf<Stream>>,
        mut queue: Receiver<Option<Reply>>,
    ) -> io::Result<()> {
        while let Some(Some(reply)) = queue.recv().await {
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

/// The bytes of a file in the results of a call that has asked for so many. `None` if the call has failed.
fn bytes_read(results: &Bytes, asked: u64) -> Option<u64> {
    let mut reader = Reader(results.clone());
    reader.word().filter(|status| *status == nfsstat3::NFS3_OK as u32)?;
    if asked == 0 {
        return Some(0);
    }
    reader.fixed::<post_op_attr>()?;
    reader.word().map(u64::from)
}

/// Its account is not known yet, so a long record takes memory of the account of the call before it.
async fn read_record(
    reader: &mut BufReader<ReadHalf<Stream>>,
    meter: &HostMeter,
) -> io::Result<(Bytes, Option<Portion>)> {
    let mut memory = None;
    let mut record = Vec::new();
    for _ in 0..FRAGMENTS_MAX {
        let fragment = fragment_header { header: reader.read_u32().await? };
        let len = fragment.fragment_length() as usize;
        let total_len = record.len() + len;
        if total_len > RECORD_LEN_MAX {
            break;
        }
        if total_len > SHORT_RECORD_LEN && memory.is_none() {
            memory = Some(meter.unasked_memory(if fragment.eof() { total_len } else { RECORD_LEN_MAX }).await);
        }
        record.reserve(len);
        let mut body = (&mut *reader).take(len as u64);
        while record.len() < total_len {
            if body.read_buf(&mut record).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if fragment.eof() {
            return Ok((record.into(), memory));
        }
    }
    Err(io::Error::other("a record is too long or has too many fragments"))
}
