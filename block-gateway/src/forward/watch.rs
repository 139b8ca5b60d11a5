//! At the owner: expels a link whose node is silent, and hands the volume over to a node that is its only user. A slow
//! owner also hands it over to one of several.

use std::rc::{Rc, Weak};
use std::time::Duration;

use platform::worker::{Next, StepResult, Worker};

use crate::links::Link;
use crate::registry::Registry;

/// The volume's owner checks each link at this interval. It counts checks instead of time, so that after a stall of
/// its own it does not take a forwarding node for silent.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const SILENT_CHECKS_MAX: u32 = 10;
/// A volume is handed over after so many checks at which it was better off at another node.
const CHECKS_BEFORE_HAND_OVER: u32 = 3;

pub(super) struct LinkWatch {
    registry: Registry,
    link: Weak<Link>,
    checks_to_leave: u32,
}

impl LinkWatch {
    pub(super) fn start(registry: &Registry, link: &Rc<Link>) {
        let watch = LinkWatch { registry: registry.clone(), link: Rc::downgrade(link), checks_to_leave: 0 };
        registry.meta().platform().spawn_worker(watch);
    }

    /// Whether all clients of the link's volume are of nodes that could take it: of one, unless this machine is slow.
    fn should_leave(&self, link: &Link) -> bool {
        let links = self.registry.links().of(&link.held);
        let is_slow = self.registry.meta().is_machine_slow();
        Rc::strong_count(&link.held) == links.len()
            && links.iter().all(|other| other.may_take() && (is_slow || other.node == link.node))
            && link.held.attachment.volume().ended().is_none()
    }
}

impl Worker for LinkWatch {
    fn name(&self) -> String {
        "volume-link".into()
    }

    fn state(&self) -> String {
        self.link.upgrade().map(|link| format!("{}: a client of {}", link.held.name, link.node)).unwrap_or_default()
    }

    async fn step(&mut self) -> StepResult {
        let Some(link) = self.link.upgrade() else { return Ok(Next::Done) };
        let registry = &self.registry;
        let name = &link.held.name;
        let links = registry.links();
        if !links.is_open(&link) {
            return Ok(Next::Done);
        }
        link.silent_checks.set(link.silent_checks.get() + 1);
        if link.silent_checks.get() > SILENT_CHECKS_MAX {
            links.expel(&link);
            return Ok(Next::Done);
        }
        self.checks_to_leave = if self.should_leave(&link) { self.checks_to_leave + 1 } else { 0 };
        if self.checks_to_leave > CHECKS_BEFORE_HAND_OVER {
            let close_links = || {
                let should_leave = links.is_open(&link) && self.should_leave(&link);
                if should_leave {
                    tracing::info!(volume = name, node = link.node, "volume is handed over to a node of its clients");
                    links.of(&link.held).iter().for_each(|link| links.close(link));
                }
                should_leave
            };
            registry.hand_over(&link.held, close_links).await;
        }
        Ok(Next::After(CHECK_PERIOD))
    }
}
