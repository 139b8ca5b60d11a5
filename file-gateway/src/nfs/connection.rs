//! One TCP connection: records in (RFC 5531, section 11), replies out in the order in which they are ready.
//!
//! Each call is a task that outlives the connection, so that a retransmission finds its results. A stall ends the connection
//! and the calls of version 3.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use client::file::stalls::StallCount;
use client::tenants::registry::HostMeter;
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
use super::metering::MeteredCall;
use super::peer::Peer;
use super::request::RECORD_LEN_MAX;
use super::service::Service;
use super::start_tls::{KeyUse, StartTls};

const SHORT_RECORD_LEN: usize = 16 << 10;
/// A call of version 4 of up to this length is skipped and refused if it is too long. A longer one ends its connection.
const SKIPPED_LEN_MAX: usize = 16 << 20;
/// This has the headers of a call and its SEQUENCE.
const HEAD_LEN: usize = 2048;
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
    pub permit: Permit,
    /// The gateway's stall count at the time when the connection was accepted.
    pub stalls_before: StallCount,
}

/// The two directions of a connection.
struct Channel {
    reader: BufReader<ReadHalf<Stream>>,
    writer: WriteHalf<Stream>,
    /// The first call, if it has been read to see whether it asks for TLS.
    first: Option<Record>,
    /// `None` without TLS.
    key_use: Option<KeyUse>,
}

struct Record {
    bytes: Bytes,
    /// So many further bytes were not kept, because the record is too long.
    skipped_len: usize,
    _memory: Option<Portion>,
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
    metered: MeteredCall,
    memory: Portion,
    deadline: Instant,
}

impl Connection {
    pub async fn run(&self, stream: Stream, mut peer: Peer) -> io::Result<()> {
        if !peer.may_use_plain_names && !self.service.admission.exports.are_any().await {
            tracing::warn!(
                peer = stream.peer_addr(),
                "an NFS client was refused: --nfs-allow does not name its address"
            );
            return Ok(());
        }
        let clock = self.platform.clock();
        let mut named_by = clock.now() + UNNAMED;
        let mut channel = Channel::new(stream, None);
        if let Some(tls) = &self.service.tls {
            let probe = self.read_probe(tls, &mut channel);
            if let Some(xid) = self.while_wanted(&peer, named_by, probe).await? {
                // A stall does not interrupt the handshake, since Linux would pass that failure on to its programs.
                channel = self.unless_evicted(channel.inside_tls(tls, xid)).await?;
                peer.origin.has_tls = true;
                named_by = clock.now() + UNNAMED;
            }
        }
        let peer = Rc::new(peer);
        let Channel { reader, writer, first, key_use } = channel;
        let (replies, queue) = mpsc::channel(CALLS_MAX);
        let serving = async {
            tokio::select! {
                biased;
                result = self.send(BufWriter::new(writer), queue, key_use) => result,
                result = self.receive(&peer, reader, first, replies) => result,
            }
        };
        self.while_wanted(&peer, named_by, serving).await
    }

    /// Fails if the connection is evicted, the gateway stalls, or the client needs an export and has named none by `named_by`.
    async fn while_wanted<T>(
        &self,
        peer: &Peer,
        named_by: Instant,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let while_named = async {
            tokio::select! {
                biased;
                () = self.stays_unnamed(peer, named_by) => Err(io::Error::other("it has named no export")),
                result = work => result,
            }
        };
        let result = self.service.stalls.unless_stalled(self.stalls_before, self.unless_evicted(while_named)).await;
        result.unwrap_or_else(|| Err(io::Error::other("the gateway has stalled")))
    }

    async fn unless_evicted<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::select! {
            biased;
            () = self.permit.evicted() => Err(io::Error::other("another connection needs its place")),
            result = work => result,
        }
    }

    async fn stays_unnamed(&self, peer: &Peer, named_by: Instant) {
        if !self.service.admission.serves_plain_names(peer) {
            self.platform.clock().sleep_until(named_by).await;
            if !peer.is_known.get() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads the first record. Returns its transaction id if it is a probe to accept, and otherwise leaves it in `channel`.
    async fn read_probe(&self, tls: &StartTls, channel: &mut Channel) -> io::Result<Option<u32>> {
        let record = self.next_record(&mut channel.reader, &self.service.anonymous_meter()).await?;
        if let Some(xid) = call::tls_probe(&record.bytes) {
            if !tls.lacks_level().await {
                return Ok(Some(xid));
            }
            tracing::warn!("an NFS client was refused TLS, which needs `bixi cluster finalize`");
        }
        channel.first = Some(record);
        Ok(None)
    }

    async fn next_record(&self, reader: &mut BufReader<ReadHalf<Stream>>, meter: &HostMeter) -> io::Result<Record> {
        reader.fill_buf().await?;
        self.platform.clock().timeout(SEND_TIMEOUT, read_record(reader, meter)).await.map_err(io::Error::other)?
    }

    /// The same for a record after the first. Where TLS is offered, none of them may ask for it.
    async fn later_record(&self, reader: &mut BufReader<ReadHalf<Stream>>, meter: &HostMeter) -> io::Result<Record> {
        let record = self.next_record(reader, meter).await?;
        if self.service.tls.is_some() && call::tls_probe(&record.bytes).is_some() {
            return Err(io::Error::other("only the first call may ask for TLS"));
        }
        Ok(record)
    }

    async fn receive(
        &self,
        peer: &Rc<Peer>,
        mut reader: BufReader<ReadHalf<Stream>>,
        mut first: Option<Record>,
        replies: Sender<Option<Reply>>,
    ) -> io::Result<()> {
        let clock = self.platform.clock();
        let mut last_known = self.service.anonymous_meter();
        while let Ok(slot) = replies.clone().reserve_owned().await {
            let Record { bytes: record, skipped_len, _memory } = match first.take() {
                Some(record) => record,
                None => self.later_record(&mut reader, &last_known).await?,
            };
            let record_len = record.len();
            let (xid, call) = call::decode(record).ok_or_else(|| io::Error::other("a record is not an RPC call"))?;
            let mut call = call.and_then(|call| self.service.check_transport(peer, call));
            if let Ok(Call { procedure: Procedure::Compound(compound), .. }) = &mut call {
                compound.record_len += skipped_len;
            }
            self.permit.waits(self.platform.clock().now());
            let procedure = call.as_ref().ok().map(|call| &call.procedure);
            if matches!(procedure, Some(Procedure::Compound(compound)) if compound.is_impossible()) {
                return Err(io::Error::other("a COMPOUND announces more operations than it has words"));
            }
            let known = match &call {
                Ok(call) => self.service.receive(peer, call).await,
                Err(_) => None,
            };
            if let Some(known) = known.as_ref().filter(|known| known.tenant.is_account || !last_known.tenant.is_account)
            {
                self.permit.belongs_to(known.tenant.holder);
                last_known = known.clone();
            }
            let meter = known.unwrap_or_else(|| self.service.anonymous_meter());
            let memory = meter.memory(record_len + procedure.map_or(0, Procedure::results_len));
            let received = ReceivedCall {
                deadline: clock.now() + BEGIN_PATIENCE,
                metered: MeteredCall::begin(clock, meter.clone(), procedure.map_or((0, 0), Procedure::transfer)),
                memory: clock.timeout(BEGIN_PATIENCE, memory).await.map_err(io::Error::other)?,
                xid,
                call,
            };
            let running = self.answer(peer, received, replies.clone());
            self.platform.tasks().spawn(async move {
                slot.send(running.await);
            });
        }
        Ok(())
    }

    /// A call that still waits for its turn when the connection ends is dropped, since its client may have gone to another node.
    fn answer(
        &self,
        peer: &Rc<Peer>,
        received: ReceivedCall,
        replies: Sender<Option<Reply>>,
    ) -> impl Future<Output = Option<Reply>> + use<> {
        let ReceivedCall { xid, call, mut metered, memory, deadline } = received;
        let service = Rc::clone(&self.service);
        let peer = Rc::clone(peer);
        let platform = self.platform.clone();
        let all_calls = Arc::clone(&self.all_calls);
        let stalls_before = self.stalls_before;
        async move {
            let turn = async {
                metered.wait_for_turn().await;
                let share = service.call_shares.take(metered.holder(), 1).await;
                Some((share, all_calls.acquire_owned().await.ok()?))
            };
            let (share, admission) = tokio::select! {
                biased;
                turn = turn => turn?,
                () = replies.closed() => return None,
                () = platform.clock().sleep_until(deadline) => return None,
            };
            let _timer = platform.meters().files.start(platform.clock());
            let (rejection, results) = match async { service.check_version(call?).await }.await {
                Ok(call) => (None, service.serve(&peer, xid, call, &mut metered, stalls_before).await?),
                Err(rejection) => (Some(rejection), Bytes::new()),
            };
            Some(Reply {
                header: call::reply_header(xid, rejection),
                results,
                _admission: admission,
                _portions: [share, memory],
            })
        }
    }

    /// A call without a reply ends the connection. So does a key that is used up: the client connects again, and repeats the
    /// calls that were not answered.
    async fn send(
        &self,
        mut writer: BufWriter<WriteHalf<Stream>>,
        mut queue: Receiver<Option<Reply>>,
        key_use: Option<KeyUse>,
    ) -> io::Result<()> {
        while let Some(Some(reply)) = queue.recv().await {
            let mark = fragment_header::new((reply.header.len() + reply.results.len()) as u32, true).into_xdr_buf();
            let mut record = Buf::chain(&mark[..], &reply.header[..]).chain(&reply.results[..]);
            let sending = async {
                writer.write_all_buf(&mut record).await?;
                writer.flush().await
            };
            self.platform.clock().timeout(SEND_TIMEOUT, sending).await.map_err(io::Error::other)??;
            if key_use.as_ref().is_some_and(KeyUse::is_exhausted) {
                return self
                    .platform
                    .clock()
                    .timeout(SEND_TIMEOUT, writer.shutdown())
                    .await
                    .map_err(io::Error::other)?;
            }
        }
        Ok(())
    }
}

impl Channel {
    fn new(stream: Stream, key_use: Option<KeyUse>) -> Channel {
        let (reader, writer) = tokio::io::split(stream);
        Channel { reader: BufReader::new(reader), writer, first: None, key_use }
    }

    /// Anybody on the way could have added bytes behind the probe, so they must never count as sent inside TLS.
    async fn inside_tls(self, tls: &StartTls, xid: u32) -> io::Result<Channel> {
        if !self.reader.buffer().is_empty() {
            return Err(io::Error::other("bytes follow the probe for TLS"));
        }
        let (stream, key_use) = tls.accept(xid, self.reader.into_inner().unsplit(self.writer)).await?;
        Ok(Channel::new(stream, Some(key_use)))
    }
}

/// Its account is not known yet, so a long record takes memory of the account of the call before it.
async fn read_record(reader: &mut BufReader<ReadHalf<Stream>>, meter: &HostMeter) -> io::Result<Record> {
    let mut memory = None;
    let mut record = Vec::new();
    let mut skipped_len = 0;
    for _ in 0..FRAGMENTS_MAX {
        let fragment = fragment_header { header: reader.read_u32().await? };
        let len = fragment.fragment_length() as usize;
        let total_len = record.len() + skipped_len + len;
        if total_len > SKIPPED_LEN_MAX {
            break;
        }
        let is_too_long = total_len > RECORD_LEN_MAX;
        let kept_len = if is_too_long { total_len.min(HEAD_LEN).max(record.len()) } else { total_len };
        if kept_len > SHORT_RECORD_LEN && memory.is_none() {
            memory = Some(meter.unasked_memory(if fragment.eof() { kept_len } else { RECORD_LEN_MAX }).await);
        }
        let mut body = (&mut *reader).take((kept_len - record.len()) as u64);
        record.reserve(kept_len - record.len());
        while record.len() < kept_len {
            if body.read_buf(&mut record).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if is_too_long && !call::may_be_compound(&record) {
                return Err(io::Error::other("a record is too long"));
            }
        }
        if is_too_long {
            if !call::may_be_compound(&record) {
                break;
            }
            let rest_len = (total_len - kept_len - skipped_len) as u64;
            if tokio::io::copy_buf(&mut (&mut *reader).take(rest_len), &mut tokio::io::sink()).await? < rest_len {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            skipped_len = total_len - kept_len;
        }
        if fragment.eof() {
            return Ok(Record { bytes: record.into(), skipped_len, _memory: memory });
        }
    }
    Err(io::Error::other("a record is too long or has too many fragments"))
}
