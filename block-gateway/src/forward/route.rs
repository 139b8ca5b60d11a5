//! The forwarding node's end of a link: a device whose requests go to the volume's owner, whichever node that is.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::volume::{Ownership, VolumeError};
use futures_util::future::join_all;
use platform::worker::{Next, Worker};
use proto::forward::{Close, Forwarded, KeepAlive, Operation, Range, Scan, ScannedRun};
use proto::service::code;
use tokio::sync::{Notify, Semaphore};

use super::locate::{Caller, Found};
use super::{KEEP_ALIVE_HOLD, PIECE_LEN, errors};
use crate::device::{Device, DeviceFuture, Run, Since};
use crate::exports::Export;
use crate::lease::VolumeLease;

const KEEP_ALIVE_TIMEOUT: Duration = KEEP_ALIVE_HOLD.saturating_add(Duration::from_millis(1500));
/// Long, because limits of the volume may hold a request back. Keep-alives find a dead owner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// After the owner had no memory for a request.
const BUSY_PAUSE: Duration = Duration::from_millis(20);
/// Bytes that a link has in flight. Keep-alives share their connection.
const IN_FLIGHT_MAX: usize = 8 << 20;

pub(super) struct Route {
    way: RefCell<Way>,
    way_changed: Notify,
    size: Cell<u64>,
    /// From the owner's last answer.
    ownership: Cell<Ownership>,
    /// Why the owner has lost the volume, if it has said so.
    fenced: RefCell<Option<String>>,
    /// The client has disconnected, and changes of it are in flight.
    is_draining: Cell<bool>,
    room: Semaphore,
}

#[derive(Clone)]
enum Way {
    Linked(Rc<Linked>),
    /// The link has failed, and requests wait.
    Searching,
    /// This node owns the volume now.
    Here(Rc<VolumeLease>),
    /// Every request fails so.
    Ended(VolumeError),
}

/// One generation of the link.
struct Linked {
    caller: Caller,
    address: Rc<str>,
}

/// Where a request was carried out, or is to be.
enum Served {
    There(Forwarded, Bytes),
    Here(Rc<VolumeLease>),
}

/// Ends the route when the client has gone.
struct Closer(Rc<Route>);

/// Stands for the changes of a client that has disconnected.
struct Draining(Rc<Route>);

impl Route {
    /// Serves a client over the link that `caller` has just opened.
    pub(super) fn start(caller: Caller, address: Rc<str>, answer: &Forwarded) -> Export {
        tracing::info!(volume = &*caller.name, owner = &*address, "a client is forwarded to the volume's owner");
        let linked = Rc::new(Linked { caller, address });
        let route = Rc::new(Route {
            way: RefCell::new(Way::Linked(Rc::clone(&linked))),
            way_changed: Notify::new(),
            size: Cell::new(answer.size),
            ownership: Cell::new(Ownership { volume: answer.volume, epoch: answer.epoch }),
            fenced: RefCell::default(),
            is_draining: Cell::new(false),
            room: Semaphore::new(IN_FLIGHT_MAX),
        });
        let platform = linked.caller.registry.meta().platform().clone();
        platform.spawn_worker(LinkKeeper { route: Rc::clone(&route), linked, roll_call: answer.roll_call });
        let (leaving, lease) = (Rc::clone(&route), Box::new(Closer(Rc::clone(&route))));
        Export { device: route, lease, leave: Box::new(move || leaving.leave()) }
    }

    fn leave(self: &Rc<Route>) -> Box<dyn Any> {
        if let Way::Here(held) = self.way() {
            return Box::new(held.leave());
        }
        self.is_draining.set(true);
        Box::new(Draining(Rc::clone(self)))
    }

    fn way(&self) -> Way {
        self.way.borrow().clone()
    }

    fn set_way(&self, way: Way) {
        self.way.replace(way);
        self.way_changed.notify_waiters();
    }

    fn uses(&self, linked: &Rc<Linked>) -> bool {
        matches!(&*self.way.borrow(), Way::Linked(own) if Rc::ptr_eq(own, linked))
    }

    /// Stops using this generation. Its calls may still reach the owner, which refuses them once the link is resumed.
    fn give_up(&self, linked: &Rc<Linked>) {
        if self.uses(linked) {
            self.set_way(Way::Searching);
        }
    }

    /// `None` if the route stops using this generation first.
    async fn while_using<T>(&self, linked: &Rc<Linked>, work: impl Future<Output = T>) -> Option<T> {
        let given_up = async {
            while self.uses(linked) {
                self.way_changed.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = given_up => None,
            done = work => Some(done),
        }
    }

    fn note(&self, answer: &Forwarded) {
        self.size.set(answer.size);
        self.ownership.set(Ownership { volume: answer.volume, epoch: answer.epoch });
    }

    /// Sends a request until an owner has answered it, or this node is the owner.
    async fn send(&self, operation: Operation, payload: Bytes, len: u64) -> Result<Served, VolumeError> {
        // The semaphore is never closed.
        let _room = self.room.acquire_many(len as u32).await;
        loop {
            let linked = match self.way() {
                Way::Linked(linked) => linked,
                Way::Searching => {
                    self.way_changed.notified().await;
                    continue;
                }
                Way::Here(held) => return Ok(Served::Here(held)),
                Way::Ended(error) => return Err(error),
            };
            let call = linked.caller.call(&linked.address, operation.clone(), payload.clone(), REQUEST_TIMEOUT);
            match self.while_using(&linked, call).await {
                Some(Ok((mut answer, data))) => {
                    match answer.error.take().map(|error| errors::decode(error, answer.size)) {
                        Some(VolumeError::Fenced(why)) => {
                            self.fenced.replace(Some(why));
                            self.give_up(&linked);
                        }
                        Some(error) => return Err(error),
                        None => {
                            self.note(&answer);
                            return Ok(Served::There(answer, data));
                        }
                    }
                }
                Some(Err(error)) if error.is_code(code::BUSY) => {
                    linked.caller.registry.meta().platform().clock().sleep(BUSY_PAUSE).await;
                }
                Some(Err(_)) | None => self.give_up(&linked),
            }
        }
    }

    async fn read_piece(&self, range: Range) -> Result<Bytes, VolumeError> {
        match self.send(Operation::Read(range), Bytes::new(), range.len).await? {
            Served::There(_, data) if data.len() as u64 == range.len => Ok(data),
            Served::There(..) => Err(VolumeError::Damaged("the owner has answered a read with another length".into())),
            Served::Here(held) => held.attachment.read(range.start, range.len).await,
        }
    }

    async fn write_piece(&self, start: u64, data: Bytes) -> Result<(), VolumeError> {
        match self.send(Operation::Write(start), data.clone(), data.len() as u64).await? {
            Served::There(..) => Ok(()),
            Served::Here(held) => held.attachment.write(start, data).await,
        }
    }

    /// Cuts a range into the pieces that are forwarded.
    ///
    /// # Errors
    /// It extends beyond the end, so that no piece may be written.
    fn pieces(&self, start: u64, len: u64) -> Result<impl Iterator<Item = Range> + use<>, VolumeError> {
        let (end, size) = (start.saturating_add(len), self.size());
        if end > size {
            return Err(VolumeError::OutOfRange { start, end, size });
        }
        Ok((start..end).step_by(PIECE_LEN as usize).map(move |start| Range { start, len: PIECE_LEN.min(end - start) }))
    }
}

impl Device for Route {
    fn size(&self) -> u64 {
        match &*self.way.borrow() {
            Way::Here(held) => held.attachment.size(),
            _ => self.size.get(),
        }
    }

    fn read(&self, start: u64, len: u64) -> DeviceFuture<'_, Bytes> {
        Box::pin(async move {
            if let Way::Here(held) = self.way() {
                return held.attachment.read(start, len).await;
            }
            let pieces = join_all(self.pieces(start, len)?.map(|piece| self.read_piece(piece))).await;
            match &pieces.into_iter().collect::<Result<Vec<Bytes>, _>>()?[..] {
                [only] => Ok(only.clone()),
                all => Ok(all.concat().into()),
            }
        })
    }

    fn write(&self, start: u64, data: Bytes) -> DeviceFuture<'_, ()> {
        Box::pin(async move {
            if let Way::Here(held) = self.way() {
                return held.attachment.write(start, data).await;
            }
            let write = |piece: Range| {
                let offset = (piece.start - start) as usize;
                self.write_piece(piece.start, data.slice(offset..offset + piece.len as usize))
            };
            // After an error the other pieces are still waited for, or one could land after the client's next write.
            join_all(self.pieces(start, data.len() as u64)?.map(write)).await.into_iter().collect()
        })
    }

    fn clear(&self, start: u64, len: u64) -> DeviceFuture<'_, ()> {
        Box::pin(async move {
            match self.send(Operation::Clear(Range { start, len }), Bytes::new(), 0).await? {
                Served::There(..) => Ok(()),
                Served::Here(held) => held.attachment.clear(start, len).await,
            }
        })
    }

    fn flush(&self) -> Result<(), VolumeError> {
        match self.way() {
            Way::Here(held) => held.attachment.flush(),
            // The owner has made each change durable before it answered.
            _ => Ok(()),
        }
    }

    fn status(&self, start: u64, len: u64, most: usize) -> DeviceFuture<'_, Vec<Run>> {
        let scan = Scan { range: Range { start, len }, runs_max: most as u64, snapshot: 0 };
        let run = |ScannedRun { len, is_set }| Run { len, is_hole: !is_set };
        Box::pin(async move {
            match self.send(Operation::Status(scan), Bytes::new(), 0).await? {
                Served::There(answer, _) => Ok(answer.runs.into_iter().map(run).collect()),
                Served::Here(held) => held.attachment.status(start, len, most).await,
            }
        })
    }

    fn snapshot_number<'a>(&'a self, snapshot: &'a str) -> DeviceFuture<'a, Option<u64>> {
        Box::pin(async move {
            match self.send(Operation::SnapshotNumber(snapshot.to_owned()), Bytes::new(), 0).await? {
                Served::There(answer, _) => Ok(answer.snapshot),
                Served::Here(held) => held.attachment.snapshot_number(snapshot).await,
            }
        })
    }

    fn changed_since(&self, snapshot: u64, start: u64, len: u64, most: usize) -> DeviceFuture<'_, Vec<Since>> {
        let scan = Scan { range: Range { start, len }, runs_max: most as u64, snapshot };
        let run = |ScannedRun { len, is_set }| Since { len, is_changed: is_set };
        Box::pin(async move {
            match self.send(Operation::Changes(scan), Bytes::new(), 0).await? {
                Served::There(answer, _) => Ok(answer.runs.into_iter().map(run).collect()),
                Served::Here(held) => held.attachment.changed_since(snapshot, start, len, most).await,
            }
        })
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.set_way(Way::Ended(VolumeError::Disconnected("the client has gone".into())));
    }
}

impl Drop for Draining {
    fn drop(&mut self) {
        self.0.is_draining.set(false);
    }
}

/// Sends the keep-alives of a link, resumes it when it fails, and closes it after its client.
struct LinkKeeper {
    route: Rc<Route>,
    /// The last generation that an owner has accepted.
    linked: Rc<Linked>,
    roll_call: u64,
}

impl LinkKeeper {
    async fn keep_alive(&mut self) {
        let Linked { caller, address } = &*self.linked;
        let alive = KeepAlive { roll_call: self.roll_call, is_draining: self.route.is_draining.get() };
        let call = caller.call(address, Operation::KeepAlive(alive), Bytes::new(), KEEP_ALIVE_TIMEOUT);
        match self.route.while_using(&self.linked, call).await {
            Some(Ok((answer, _))) => {
                self.route.note(&answer);
                self.roll_call = answer.roll_call;
            }
            Some(Err(_)) | None => self.route.give_up(&self.linked),
        }
    }

    async fn resume(&mut self) {
        let (route, mut caller) = (&self.route, self.linked.caller.clone());
        let found = caller.resume(Rc::clone(&self.linked.address), route.ownership.get()).await;
        let (volume, fenced) = (Rc::clone(&caller.name), route.fenced.take());
        let way = match found {
            Ok(Found::Here(held)) => {
                held.settled().await;
                Way::Here(held)
            }
            Ok(Found::There(address, answer)) => {
                route.note(&answer);
                (self.linked, self.roll_call) = (Rc::new(Linked { caller, address }), answer.roll_call);
                Way::Linked(Rc::clone(&self.linked))
            }
            Err(why) => {
                tracing::warn!(volume = &*volume, why, "a forwarded client cannot go on");
                // After a detach by force a client gets errors, as at the owner.
                Way::Ended(fenced.map_or(VolumeError::Disconnected(why), VolumeError::Fenced))
            }
        };
        if route.is_draining.get() {
            // It may have connected elsewhere by now, so its changes are not repeated.
            route.set_way(Way::Ended(VolumeError::Disconnected("the client has gone".into())));
        } else if matches!(route.way(), Way::Searching) {
            route.set_way(way);
        }
    }
}

impl Worker for LinkKeeper {
    fn name(&self) -> String {
        "volume-forward".into()
    }

    fn state(&self) -> String {
        format!("{}: to {}", self.linked.caller.name, self.linked.address)
    }

    async fn step(&mut self) -> Next {
        match self.route.way() {
            Way::Linked(_) => self.keep_alive().await,
            Way::Searching => self.resume().await,
            Way::Here(_) => return Next::Done,
            Way::Ended(_) => {
                let Linked { caller, address } = &*self.linked;
                // If this is lost, the owner expels the link for its silence.
                let _ = caller.call(address, Operation::Close(Close {}), Bytes::new(), KEEP_ALIVE_TIMEOUT).await;
                return Next::Done;
            }
        }
        Next::Now
    }
}
