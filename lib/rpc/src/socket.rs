//! The stream of an open connection, shared by the task that reads frames and the one that writes them. It knows how far its
//! bytes have come, and charges them to the link's share for background work.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crypto::mac::FrameMac;
use platform::Platform;
use platform::link_share::{Direction, Transfer};
use platform::net::Stream;
use proto::background::{Rank, RepairShare};
use proto::traffic_class::TrafficClass;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use types::ids::ClusterId;

use crate::handshake::Opened;
use crate::wire::{Gathered, Incoming, Outgoing, WireError, read_head, read_rest};

/// The time of a shorter frame says nothing about the link.
const TIMED_BYTES_MIN: usize = 32 << 10;
/// The kernel is asked after these pauses whether it has delivered a background frame: the first, and the longest.
const DELIVERY_PAUSE_MIN: Duration = Duration::from_millis(1);
const DELIVERY_PAUSE_MAX: Duration = Duration::from_millis(16);
/// A frame of [`TrafficClass::Copying`] is held back for this long at most. Both ends together stay well below its timeout.
const HELD_MAX: Duration = Duration::from_millis(1500);
/// A frame that is not delivered in this time has a peer that is gone.
const DELIVERY_PATIENCE: Duration = Duration::from_secs(10);

pub(crate) struct Socket {
    platform: Platform,
    cluster: ClusterId,
    stream: RefCell<Stream>,
    send_key: Option<FrameMac>,
    receive_key: Option<FrameMac>,
    /// On the serving side, that of the last request.
    class: Cell<TrafficClass>,
    /// An older caller sends all classes over one connection, which must then never be held back.
    has_served_metadata: Cell<bool>,
    written_bytes: Cell<u64>,
    read_bytes: Cell<u64>,
    is_inside_frame: Cell<bool>,
}

/// How far the bytes of a connection have come.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flow {
    /// The other machine has acknowledged about this many.
    pub delivered_bytes: u64,
    pub arrived_bytes: u64,
    /// Some have arrived that this process has had no time to read.
    pub has_unread: bool,
    /// The payload of a frame has begun to arrive, and has not ended.
    pub is_inside_frame: bool,
}

impl Socket {
    pub fn new(platform: &Platform, cluster: ClusterId, opened: Opened, class: TrafficClass) -> Socket {
        if matches!(class, TrafficClass::Writes | TrafficClass::VolumeWrites) {
            opened.stream.send_in_bulk();
        }
        Socket {
            platform: platform.clone(),
            cluster,
            stream: RefCell::new(opened.stream),
            send_key: opened.send,
            receive_key: opened.receive,
            class: Cell::new(class),
            has_served_metadata: Cell::new(false),
            written_bytes: Cell::new(0),
            read_bytes: Cell::new(0),
            is_inside_frame: Cell::new(false),
        }
    }

    pub fn class(&self) -> TrafficClass {
        self.class.get()
    }

    /// The serving side learns a connection's class from its requests.
    pub fn note_request(&self, class: TrafficClass) {
        if self.class.replace(class) != class && class == TrafficClass::LargeReads && !self.has_served_metadata.get() {
            self.stream.borrow().send_in_bulk();
        }
        self.has_served_metadata.update(|has_served| has_served || class == TrafficClass::Metadata);
    }

    pub fn local_addr(&self) -> String {
        self.stream.borrow().local_addr()
    }

    /// It costs two system calls, so only a call that is late asks for it.
    pub fn flow(&self) -> Flow {
        let backlog = self.stream.borrow().backlog();
        Flow {
            delivered_bytes: self.written_bytes.get().saturating_sub(backlog.undelivered_bytes),
            arrived_bytes: self.read_bytes.get() + backlog.unread_bytes,
            has_unread: backlog.unread_bytes > 0,
            is_inside_frame: self.is_inside_frame.get(),
        }
    }

    pub async fn read_frame(&self) -> Result<Incoming, WireError> {
        let mut stream = self;
        let head = read_head(&mut stream, self.cluster).await?;
        let len = head.payload_len();
        let transfer = self.begin_transfer(Direction::In, len);
        self.is_inside_frame.set(true);
        let frame = read_rest(&mut stream, head, self.receive_key.as_ref()).await?;
        self.is_inside_frame.set(false);
        self.charge(Direction::In, transfer, len);
        Ok(frame)
    }

    /// Writes what is queued until the queue closes. `is_wanted` hears of each frame's call and of the offset in the stream at which
    /// the frame would end, and may leave it out.
    pub async fn write_queued(
        &self,
        queue: &mut mpsc::Receiver<Outgoing>,
        is_wanted: impl Fn(u64, u64) -> bool,
    ) -> Result<(), WireError> {
        let mut next = queue.recv().await;
        while let Some(first) = next {
            if self.class.get() == TrafficClass::Copying {
                self.wait_for_share().await;
            }
            let start = self.written_bytes.get();
            let gathered =
                Gathered::from(first, queue, self.send_key.as_ref(), |call, end| is_wanted(call, start + end));
            let len = gathered.len();
            let transfer = self.begin_transfer(Direction::Out, len);
            gathered.write(&mut { self }).await?;
            next = None;
            if transfer.is_some() {
                tokio::select! {
                    biased;
                    frame = queue.recv() => next = frame,
                    _ = self.platform.clock().timeout(DELIVERY_PATIENCE, self.wait_for_delivery()) => {}
                }
            }
            let is_abandoned = |_: &Transfer| next.is_none() && self.is_delivering();
            self.charge(Direction::Out, transfer.filter(|transfer| !is_abandoned(transfer)), len);
            if next.is_none() {
                next = queue.recv().await;
            }
        }
        Ok(())
    }

    /// Jobs on chunks wait before they call. Copying has no such place, so its requests and answers are held here.
    async fn wait_for_share(&self) {
        if self.is_held_to_share() {
            let clock = self.platform.clock();
            let share = RepairShare::default().thousandths(Rank::Repair);
            clock.sleep(self.platform.meters().link_share.wait_for(share, clock.now()).min(HELD_MAX)).await;
        }
    }

    fn is_held_to_share(&self) -> bool {
        let meters = self.platform.meters();
        match self.class.get() {
            _ if self.has_served_metadata.get() => false,
            TrafficClass::Background => true,
            // The mirror reads its shards as a client does, so it must not yield to those reads alone.
            TrafficClass::Copying => {
                meters.is_serving_clients() && meters.link_share.has_waiting_clients(self.platform.clock().now())
            }
            _ => false,
        }
    }

    fn is_delivering(&self) -> bool {
        self.stream.borrow().backlog().undelivered_bytes >= TIMED_BYTES_MIN as u64
    }

    /// A write returns as soon as the kernel has its bytes, long before a slow link has carried them.
    async fn wait_for_delivery(&self) {
        let mut pause = DELIVERY_PAUSE_MIN;
        while self.is_delivering() {
            self.platform.clock().sleep(pause).await;
            pause = (pause * 2).min(DELIVERY_PAUSE_MAX);
        }
    }

    fn begin_transfer(&self, direction: Direction, len: usize) -> Option<Transfer> {
        // The last frame may still be on its way, so the time of a short one behind it counts too.
        let is_timed = || len >= TIMED_BYTES_MIN || matches!(direction, Direction::Out) && self.is_delivering();
        (self.is_held_to_share() && is_timed())
            .then(|| self.platform.meters().link_share.begin_transfer(direction, self.platform.clock().now()))
    }

    fn charge(&self, direction: Direction, transfer: Option<Transfer>, len: usize) {
        let meters = self.platform.meters();
        let now = || self.platform.clock().now();
        if let Some(transfer) = transfer {
            // The bytes of clients outside the cluster use the same link.
            if meters.is_serving_clients() {
                meters.link_share.note_client(now());
            }
            meters.link_share.end_transfer(transfer, len as u64, now());
        } else if len > 0 && self.class.get().carries_client_data() {
            meters.link_share.count_client_bytes(direction, len as u64, now());
        }
    }

    fn count_written(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(len)) = written {
            self.written_bytes.update(|bytes| bytes + len as u64);
        }
        written
    }
}

impl AsyncRead for &Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let read = Pin::new(&mut *self.stream.borrow_mut()).poll_read(cx, out);
        self.read_bytes.update(|bytes| bytes + (out.filled().len() - before) as u64);
        read
    }
}

impl AsyncWrite for &Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.count_written(Pin::new(&mut *self.stream.borrow_mut()).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.count_written(Pin::new(&mut *self.stream.borrow_mut()).poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.borrow().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_shutdown(cx)
    }
}
