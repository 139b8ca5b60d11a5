//! The transmission phase: requests run concurrently, their replies go out as they are ready.
//!
//! A change is durable before its reply, so a flush covers what was replied before it, on every connection. Bytes under
//! way are bounded for each connection and each account: a request holds its share from before its payload is read until its
//! reply is written, so the server stops reading from a client that does not read its replies.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::tenants::registry::HostMeter;
use client::tenants::tenant::MeteredRequest;
use client::volume::VolumeError;
use platform::Platform;
use platform::buffer::Buffer;
use platform::stop::Stop;
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, mpsc};

use super::handshake::{CHANGED_SINCE, Terms};
use super::wire::{self, Headers, Request, chunk, cmd, cmd_flag, errno};
use crate::device::{Device, Fault, Run};
use crate::exports::Export;
use crate::replies::{PendingReply, send_replies};

/// Requests of a connection in flight at once.
const REQUESTS_MAX: usize = 256;
/// Bytes of a connection's requests in flight at once, KiB.
const BUDGET_KIB: u32 = 64 << 10;
/// Bytes read at a time; larger payloads are read in place.
const READ_LEN: usize = 64 << 10;
/// The most runs in one block status reply.
const RUNS_MAX: usize = 64 << 10;
/// How long outstanding replies are still sent after the client has ended its session.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// A request that has waited this long for memory is dropped with its connection. Its client may have sent it again elsewhere.
const MEMORY_PATIENCE: Duration = Duration::from_secs(25);
/// How long a client is given to close its end when the process is about to end.
const LAST_BYTES: Duration = Duration::from_secs(1);

struct Connection {
    device: Rc<dyn Device>,
    headers: Headers,
    contexts: Vec<Context>,
    /// Begun when a request was not admitted.
    hang_up: Stop,
}

/// A metadata context: what block status reports about a range.
#[derive(Clone, Copy, Debug)]
enum Context {
    /// Reports whether a range holds data or is a hole that reads as zeroes.
    Allocation,
    /// Whether it has changed since the snapshot of that number; `None`: it was gone before the session began.
    ChangedSince(Option<u64>),
}

impl Context {
    /// Resolves the snapshot's name now, so that a later reuse of the name has no effect.
    async fn of(device: &dyn Device, name: &str) -> Context {
        let Some(snapshot) = name.strip_prefix(CHANGED_SINCE) else { return Context::Allocation };
        match device.snapshot_number(snapshot).await {
            Ok(number) => Context::ChangedSince(number),
            Err(error) => {
                tracing::warn!(snapshot, %error, "a client is told that everything has changed");
                Context::ChangedSince(None)
            }
        }
    }
}

/// Changes of a connection in flight, also when its client has gone.
#[derive(Default)]
struct Changes {
    count: Cell<usize>,
    /// After a disconnect: the guard that the next client of the device waits for.
    drain_guard: RefCell<Option<Box<dyn Any>>>,
}

struct InFlightChange(Rc<Changes>);

impl InFlightChange {
    fn begin(changes: &Rc<Changes>) -> InFlightChange {
        changes.count.set(changes.count.get() + 1);
        InFlightChange(Rc::clone(changes))
    }
}

impl Drop for InFlightChange {
    fn drop(&mut self) {
        self.0.count.set(self.0.count.get() - 1);
        if self.0.count.get() == 0 {
            self.0.drain_guard.borrow_mut().take();
        }
    }
}

type Reply = Result<Vec<Bytes>, Refusal>;

enum Refusal {
    /// The protocol's number, and a text.
    Error(u32, String),
    /// The connection is closed without a reply. QEMU then repeats the request, whereas it passes an error to its guest.
    HangUp,
}

impl From<VolumeError> for Refusal {
    fn from(error: VolumeError) -> Refusal {
        match error {
            VolumeError::Disconnected(_) => Refusal::HangUp,
            error => Refusal::Error(wire::errno_of(Fault::from(&error)), error.to_string()),
        }
    }
}

/// Serves requests until the client ends the session or breaks the protocol, or until shutdown. At shutdown the
/// requests already received are completed and the connection is closed. Refusing them with ESHUTDOWN would be simpler,
/// but QEMU reports that to its guest as a disk error, whereas it reconnects after a close.
pub(super) async fn run<S>(
    platform: &Platform,
    stream: S,
    export: Export,
    terms: Terms,
    meter: HostMeter,
    stop: &Stop,
) -> io::Result<()>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    // Requests that came together are read together.
    let mut reader = tokio::io::BufReader::with_capacity(READ_LEN, reader);
    let (send, replies) = mpsc::unbounded_channel();
    let mut writing = platform.tasks().spawn(send_replies(writer, replies));
    let mut contexts = Vec::with_capacity(terms.contexts.len());
    for name in &terms.contexts {
        contexts.push(Context::of(&*export.device, name).await);
    }
    let connection = Rc::new(Connection {
        device: Rc::clone(&export.device),
        headers: terms.headers,
        contexts,
        hang_up: Stop::default(),
    });
    let budget = Arc::new(Semaphore::new(BUDGET_KIB as usize));
    let slots = Arc::new(Semaphore::new(REQUESTS_MAX));
    let changes = Rc::new(Changes::default());
    let mut head = vec![0; terms.headers.request_len()];
    let mut disconnected = Box::pin(disconnected(Rc::clone(&connection), &meter));
    let ended = loop {
        let read = tokio::select! {
            biased;
            // Buffered requests arrived before the shutdown and are still served.
            () = stop.begun(), if reader.buffer().is_empty() => break Ok(()),
            _ = &mut disconnected => break Ok(()),
            read = reader.read_exact(&mut head) => read,
        };
        match read {
            Ok(_) => {}
            // Hung up between two requests.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break Ok(()),
            Err(error) => break Err(error),
        }
        let Some(request) = Request::parse(&head, terms.headers) else {
            break Err(io::Error::new(io::ErrorKind::InvalidData, "no request begins so"));
        };
        if request.cmd == cmd::DISC {
            break Ok(());
        }
        let metered = meter.begin(platform.clock());
        let receiving = async {
            let slot = Arc::clone(&slots).acquire_owned().await.map_err(io::Error::other)?;
            let room = Arc::clone(&budget).acquire_many_owned(share_kib(&request)).await.map_err(io::Error::other)?;
            let memory = platform.clock().timeout(MEMORY_PATIENCE, meter.memory(room.num_permits() << 10)).await;
            let memory = memory.map_err(|_| {
                io::Error::new(io::ErrorKind::TimedOut, "the clients of its account do not read their replies")
            })?;
            Ok(((slot, room, memory), payload(&mut reader, &request, terms.headers).await?))
        };
        let received = tokio::select! {
            biased;
            received = receiving => received,
            _ = &mut disconnected => break Ok(()),
        };
        let (shares, payload) = match received {
            Ok((shares, Some(payload))) => (shares, payload),
            Ok((shares, None)) => {
                let text = "more bytes than a request has";
                let frames = vec![Bytes::from(wire::plain_reply(terms.headers, &request, errno::EINVAL, text))];
                let _ = send.send(PendingReply { frames, shares });
                // The next request could be found only by reading the whole payload.
                break Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            Err(error) => break Err(error),
        };
        let connection = Rc::clone(&connection);
        let send = send.clone();
        let is_change = matches!(request.cmd, cmd::WRITE | cmd::TRIM | cmd::WRITE_ZEROES);
        let underway = is_change.then(|| InFlightChange::begin(&changes));
        platform.tasks().spawn(async move {
            let frames = connection.reply(&request, payload, metered).await;
            drop(underway);
            // The send fails only if the client has disconnected, which ends the reply writer.
            let _ = send.send(PendingReply { frames, shares });
        });
    };
    if changes.count.get() > 0 {
        *changes.drain_guard.borrow_mut() = Some((export.leave)());
    }
    // What is in flight is carried out and answered first.
    let written = async {
        let _ = slots.acquire_many(REQUESTS_MAX as u32).await;
        drop(send);
        (&mut writing).await.unwrap_or(Ok(()))
    };
    let written = match platform.clock().timeout(DRAIN_TIMEOUT, written).await {
        Ok(written) => written,
        Err(_) => {
            writing.abort();
            Err(io::Error::new(io::ErrorKind::TimedOut, "the last replies were not read in two minutes"))
        }
    };
    drop(export.lease);
    if stop.is_begun() {
        // A socket that is closed with unread requests in it is reset, and the last replies may be lost with it.
        let mut rest = vec![0; READ_LEN];
        let unread = async { while matches!(reader.read(&mut rest).await, Ok(1..)) {} };
        let _ = platform.clock().timeout(LAST_BYTES, unread).await;
    }
    ended.and(written)
}

async fn disconnected(connection: Rc<Connection>, meter: &HostMeter) {
    tokio::select! {
        biased;
        _ = connection.device.disconnected() => {}
        () = meter.tenant.suspended() => {}
        () = connection.hang_up.begun() => {}
    }
}

/// What a request holds of its connection's budget: about what it, or its reply, takes of memory.
fn share_kib(request: &Request) -> u32 {
    let has_payload = request.flags & cmd_flag::PAYLOAD_LEN != 0;
    let len = match request.cmd {
        // A block status request with a payload has its range in that payload, so reserve the maximum.
        cmd::BLOCK_STATUS if has_payload => wire::PAYLOAD_MAX,
        // These commands transfer no data in either direction, whatever their length.
        cmd::TRIM | cmd::WRITE_ZEROES | cmd::CACHE if !has_payload => 0,
        _ => request.len.min(wire::PAYLOAD_MAX),
    };
    (len >> 10).max(1) as u32
}

/// Reads a request's payload; `None` if it is too large.
async fn payload<R: tokio::io::AsyncRead + Unpin>(
    reader: &mut R,
    request: &Request,
    headers: Headers,
) -> io::Result<Option<Bytes>> {
    let says_so = headers == Headers::Extended && request.flags & cmd_flag::PAYLOAD_LEN != 0;
    if request.cmd != cmd::WRITE && !says_so {
        return Ok(Some(Bytes::new()));
    }
    if request.len > wire::PAYLOAD_MAX {
        return Ok(None);
    }
    // The buffer is not zeroed, so that a large allocation is not touched before its bytes arrive.
    let mut bytes = Buffer::stale(request.len as usize);
    reader.read_exact(&mut bytes).await?;
    Ok(Some(bytes.freeze()))
}

impl Connection {
    async fn reply(&self, request: &Request, payload: Bytes, mut metered: MeteredRequest) -> Vec<Bytes> {
        let checked = self.check(request);
        let len_of = |command| if checked.is_ok() && request.cmd == command { request.len } else { 0 };
        let admitted = metered.admit_transfer(len_of(cmd::WRITE), len_of(cmd::READ)).await;
        let reply = match admitted.inspect_err(|_| self.hang_up.begin()).map_err(|_| Refusal::HangUp).and(checked) {
            Ok(()) => self.carry_out(request, payload).await,
            Err(refusal) => Err(refusal),
        };
        match reply.inspect_err(|_| metered.set_transferred(0, 0)) {
            Ok(frames) => frames,
            Err(Refusal::HangUp) => Vec::new(),
            Err(Refusal::Error(number, text)) => {
                tracing::debug!(
                    command = request.cmd,
                    offset = request.offset,
                    len = request.len,
                    text,
                    "request refused"
                );
                vec![Bytes::from(wire::plain_reply(self.headers, request, number, &text))]
            }
        }
    }

    async fn carry_out(&self, request: &Request, payload: Bytes) -> Reply {
        let device = &self.device;
        let offset = request.offset;
        let len = request.len;
        match request.cmd {
            cmd::READ => return self.read(request).await,
            cmd::BLOCK_STATUS => return self.block_status(request, &payload).await,
            cmd::WRITE => device.write(offset, payload).await?,
            cmd::TRIM | cmd::WRITE_ZEROES => device.clear(offset, len).await?,
            cmd::FLUSH => device.flush()?,
            _ => {}
        }
        Ok(vec![Bytes::from(wire::plain_reply(self.headers, request, 0, ""))])
    }

    /// Validates the command, its flags and its range.
    fn check(&self, request: &Request) -> Result<(), Refusal> {
        let invalid = |text: &str| Err(Refusal::Error(errno::EINVAL, text.to_owned()));
        let extended = self.headers == Headers::Extended;
        let structured = self.headers >= Headers::Structured;
        let mut flags = match request.cmd {
            cmd::READ => cmd_flag::FUA | if structured { cmd_flag::DF } else { 0 },
            // With extended headers it should say that it has a payload; QEMU's client does not.
            cmd::WRITE => cmd_flag::FUA | if extended { cmd_flag::PAYLOAD_LEN } else { 0 },
            cmd::FLUSH | cmd::CACHE | cmd::TRIM => cmd_flag::FUA,
            cmd::WRITE_ZEROES => cmd_flag::FUA | cmd_flag::NO_HOLE | cmd_flag::FAST_ZERO,
            cmd::BLOCK_STATUS => cmd_flag::FUA | cmd_flag::REQ_ONE | if extended { cmd_flag::PAYLOAD_LEN } else { 0 },
            _ => return invalid("unknown command"),
        };
        if request.cmd == cmd::BLOCK_STATUS && self.contexts.is_empty() {
            return invalid("no context was agreed on");
        }
        flags = request.flags & !flags;
        if flags != 0 {
            return invalid("flags that the command does not have");
        }
        if request.cmd == cmd::FLUSH {
            return if request.offset == 0 && request.len == 0 { Ok(()) } else { invalid("a flush has no range") };
        }
        let has_payload = request.cmd == cmd::BLOCK_STATUS && request.flags & cmd_flag::PAYLOAD_LEN != 0;
        let len = if has_payload { 0 } else { request.len };
        let changes = matches!(request.cmd, cmd::WRITE | cmd::WRITE_ZEROES | cmd::TRIM);
        if changes && self.device.is_read_only() {
            return Err(Refusal::Error(errno::EPERM, "a snapshot can only be read".into()));
        }
        let end = request.offset.checked_add(len);
        if end.is_none_or(|end| end > self.device.size()) {
            let number =
                if matches!(request.cmd, cmd::WRITE | cmd::WRITE_ZEROES) { errno::ENOSPC } else { errno::EINVAL };
            return Err(Refusal::Error(number, format!("beyond the end at {}", self.device.size())));
        }
        if request.cmd == cmd::READ && len > wire::PAYLOAD_MAX {
            return invalid("more than a read answers");
        }
        if request.cmd == cmd::BLOCK_STATUS && len == 0 && !has_payload {
            return invalid("a status of nothing");
        }
        Ok(())
    }

    async fn read(&self, request: &Request) -> Reply {
        let start = request.offset;
        let len = request.len;
        if self.headers == Headers::Simple {
            let bytes = self.device.read(start, len).await?;
            return Ok(vec![Bytes::from(wire::simple_reply(request.cookie, 0)), bytes]);
        }
        if len == 0 {
            return Ok(vec![Bytes::from(wire::chunk_header(self.headers, request, chunk::NONE, true, 0))]);
        }
        let runs = match request.flags & cmd_flag::DF {
            0 => self.device.status(start, len, usize::MAX).await?,
            _ => vec![Run { len, is_hole: false }],
        };
        let bytes = match runs[..] {
            [Run { is_hole: true, .. }] => Bytes::new(),
            _ => self.device.read(start, len).await?,
        };
        let mut frames = Vec::new();
        let mut at = 0;
        for (number, run) in runs.iter().enumerate() {
            let is_last = number + 1 == runs.len();
            let place = (start + at).to_be_bytes();
            if run.is_hole {
                frames.push(Bytes::from(wire::chunk_header(self.headers, request, chunk::OFFSET_HOLE, is_last, 12)));
                frames.push(Bytes::from([&place[..], &(run.len as u32).to_be_bytes()].concat()));
            } else {
                let kind = chunk::OFFSET_DATA;
                frames.push(Bytes::from(wire::chunk_header(self.headers, request, kind, is_last, 8 + run.len)));
                frames.push(Bytes::copy_from_slice(&place));
                frames.push(bytes.slice(at as usize..(at + run.len) as usize));
            }
            at += run.len;
        }
        Ok(frames)
    }

    async fn block_status(&self, request: &Request, payload: &Bytes) -> Reply {
        let invalid = |text: &str| Err(Refusal::Error(errno::EINVAL, text.to_owned()));
        let mut len = request.len;
        let mut wanted: Vec<u32> = (1..=self.contexts.len() as u32).collect();
        if request.flags & cmd_flag::PAYLOAD_LEN != 0 {
            // The payload holds the length of the range to report on, followed by the ids of the wanted contexts.
            if payload.len() < 8 || !payload.len().is_multiple_of(4) {
                return invalid("a payload of another length");
            }
            let (first, ids) = payload.split_at(8);
            len = first.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
            let ids: Vec<u32> = ids.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect();
            let mut once = ids.clone();
            once.sort_unstable();
            once.dedup();
            if once.len() < ids.len() || !ids.iter().all(|id| wanted.contains(id)) {
                return invalid("contexts that were not agreed on");
            }
            wanted = ids;
            if len == 0 || request.offset.checked_add(len).is_none_or(|end| end > self.device.size()) {
                return invalid("a status of nothing, or beyond the end");
            }
        }
        if wanted.is_empty() {
            return Ok(vec![Bytes::from(wire::chunk_header(self.headers, request, chunk::NONE, true, 0))]);
        }
        let mut frames = Vec::new();
        for (place, id) in wanted.iter().enumerate() {
            let most = if request.flags & cmd_flag::REQ_ONE != 0 { 1 } else { RUNS_MAX };
            let runs = self.runs(self.contexts[*id as usize - 1], request.offset, len, most).await?;
            let body = self.status_body(*id, &runs);
            let is_extended = self.headers == Headers::Extended;
            let kind = if is_extended { chunk::BLOCK_STATUS_EXT } else { chunk::BLOCK_STATUS };
            let is_last = place + 1 == wanted.len();
            let header = wire::chunk_header(self.headers, request, kind, is_last, body.len() as u64);
            frames.extend([Bytes::from(header), Bytes::from(body)]);
        }
        Ok(frames)
    }

    /// Returns at most `most` pairs of length and state that `context` reports for the beginning of a range.
    async fn runs(&self, context: Context, start: u64, len: u64, most: usize) -> Result<Vec<(u64, u32)>, Refusal> {
        Ok(match context {
            Context::ChangedSince(None) => vec![(len, 1)],
            Context::ChangedSince(Some(snapshot)) => {
                let runs = self.device.changed_since(snapshot, start, len, most).await?;
                runs.iter().map(|run| (run.len, u32::from(run.is_changed))).collect()
            }
            Context::Allocation => {
                let runs = self.device.status(start, len, most).await?;
                // A hole that reads as zeroes, or bytes.
                runs.iter().map(|run| (run.len, if run.is_hole { 3 } else { 0 })).collect()
            }
        })
    }

    fn status_body(&self, id: u32, runs: &[(u64, u32)]) -> Vec<u8> {
        let is_extended = self.headers == Headers::Extended;
        let mut body = id.to_be_bytes().to_vec();
        if is_extended {
            body.extend_from_slice(&(runs.len() as u32).to_be_bytes());
        }
        for (len, state) in runs {
            if is_extended {
                body.extend_from_slice(&len.to_be_bytes());
                body.extend_from_slice(&u64::from(*state).to_be_bytes());
            } else {
                // Runs are at most as long as the request, whose length has 32 bits here.
                body.extend_from_slice(&(*len as u32).to_be_bytes());
                body.extend_from_slice(&state.to_be_bytes());
            }
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use super::share_kib;
    use super::wire::{self, Request, cmd, cmd_flag};

    #[test]
    fn a_request_holds_what_it_carries_and_not_what_it_names() {
        let share = |cmd, flags| share_kib(&Request { flags, cmd, cookie: 0, offset: 0, len: 1 << 30 });
        let most = (wire::PAYLOAD_MAX >> 10) as u32;
        assert_eq!([share(cmd::READ, 0), share(cmd::WRITE, 0)], [most, most]);
        assert_eq!([share(cmd::TRIM, 0), share(cmd::WRITE_ZEROES, 0), share(cmd::CACHE, 0)], [1, 1, 1]);
        assert_eq!(
            [share(cmd::TRIM, cmd_flag::PAYLOAD_LEN), share(cmd::BLOCK_STATUS, cmd_flag::PAYLOAD_LEN)],
            [most, most]
        );
    }
}
