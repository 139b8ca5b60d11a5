//! Sends the keep-alives of a link, finds the volume's owner again when the link fails, and closes the link after its client.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::volume::VolumeError;
use platform::worker::{Next, StepResult, Worker};
use proto::forward::{Close, KeepAlive, Operation};

use super::locate::Owner;
use super::route::{Linked, Route, RouteState};
use crate::links::KEEP_ALIVE_HOLD;

const KEEP_ALIVE_TIMEOUT: Duration = KEEP_ALIVE_HOLD.saturating_add(Duration::from_millis(1500));

/// Runs for as long as its route leads to another node.
pub(super) struct LinkMonitor {
    route: Rc<Route>,
    /// The last generation of the link that an owner has accepted. If there is none, it holds the address to try first.
    linked: Rc<Linked>,
    roll_call: u64,
}

impl LinkMonitor {
    pub(super) fn start(route: &Rc<Route>, linked: Rc<Linked>) {
        let platform = linked.caller.registry.meta().platform().clone();
        platform.spawn_worker(LinkMonitor { route: Rc::clone(route), linked, roll_call: 0 });
    }

    async fn keep_alive(&mut self) {
        let Linked { caller, address } = &*self.linked;
        let is_slow = caller.registry.meta().is_machine_slow();
        let alive = KeepAlive { roll_call: self.roll_call, is_draining: self.route.is_draining(), is_slow };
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
        let route = &self.route;
        let mut caller = self.linked.caller.clone();
        let found = caller.resume(Rc::clone(&self.linked.address), route.ownership()).await;
        let fenced = route.take_fenced();
        route.resumed(match found {
            Ok(Owner::Here(held)) => {
                held.settled().await;
                RouteState::Here(held)
            }
            Ok(Owner::There(address, answer)) => {
                route.note(&answer);
                // A different owner numbers its roll calls (liveness checks of links) from the start, so reset the last
                // number seen.
                (self.linked, self.roll_call) = (Rc::new(Linked { caller, address }), 0);
                RouteState::Linked(Rc::clone(&self.linked))
            }
            Err(why) => {
                tracing::warn!(volume = &*caller.name, why, "a client cannot go on at the volume's next owner");
                RouteState::Ended(fenced.map_or(VolumeError::Disconnected(why), VolumeError::Fenced))
            }
        });
    }
}

impl Worker for LinkMonitor {
    fn name(&self) -> String {
        "volume-forward".into()
    }

    fn state(&self) -> String {
        format!("{}: to {}", self.linked.caller.name, self.linked.address)
    }

    async fn step(&mut self) -> StepResult {
        match self.route.state() {
            RouteState::Linked(_) => self.keep_alive().await,
            RouteState::Searching => self.resume().await,
            RouteState::Here(_) => return Ok(Next::Done),
            RouteState::Ended(_) => {
                let Linked { caller, address } = &*self.linked;
                // If this call is lost, the owner drops the link once it misses the keep-alives.
                let _ = caller.call(address, Operation::Close(Close {}), Bytes::new(), KEEP_ALIVE_TIMEOUT).await;
                return Ok(Next::Done);
            }
        }
        // The route starts another monitor if it must leave this node again.
        Ok(if matches!(self.route.state(), RouteState::Here(_)) { Next::Done } else { Next::Now })
    }
}
