//! What the workers, the port and an operator's commands of one process share. It lives on one reactor.

use std::cell::RefCell;
use std::rc::Rc;

use client::object::Objects;
use client::volume::VolumeContext;
use platform::Platform;
use platform::clock::Clock;
use proto::site::query::AskReports;
use proto::site::questions;
use tokio::sync::Notify;

use crate::link::Links;
use crate::link::credentials::Issuer;
use crate::metadata::Metadata;

pub struct SiteContext {
    pub meta: Metadata,
    pub objects: Objects,
    pub volumes: VolumeContext,
    pub(crate) links: Links,
    /// Where the other site reaches this process; empty if it does not.
    pub(crate) address: String,
    pub(crate) issuer: Issuer,
    /// Makes this process's workers look at the datasets at once.
    pub(crate) changed: Notify,
    /// Where a drill's clones are to be served; empty if nowhere.
    drill_address: RefCell<String>,
    drill_changed: Notify,
}

impl SiteContext {
    pub fn new(objects: &Objects, volumes: &VolumeContext, address: String, issuer: Issuer) -> Rc<SiteContext> {
        Rc::new(SiteContext {
            meta: Metadata(volumes.meta.clone()),
            objects: objects.clone(),
            // Use a distinct owner name, because a volume is taken over at once from an owner of the same name.
            volumes: VolumeContext { owner: format!("{} (mirror)", volumes.owner), ..volumes.clone() },
            links: Links::new(&volumes.meta, objects.accounts()),
            address,
            issuer,
            changed: Notify::new(),
            drill_address: RefCell::default(),
            drill_changed: Notify::new(),
        })
    }

    pub fn volumes(&self) -> &VolumeContext {
        &self.volumes
    }

    /// Waits until a drill's clones are to be served elsewhere than at `served`. An empty address means nowhere.
    pub async fn other_drill_address(&self, served: &str) -> String {
        while *self.drill_address.borrow() == served {
            self.drill_changed.notified().await;
        }
        self.drill_address.borrow().clone()
    }

    /// Makes the workers of all servers look at the datasets, and ask for snapshots without waiting for the interval.
    pub(crate) async fn wake_workers(&self) {
        if let Err(error) = self.meta.ask(questions::Reports(AskReports { report: None, wakes: true })).await {
            tracing::debug!(%error, "the other servers' workers will look at their usual time");
        }
        self.changed.notify_waiters();
    }

    pub(crate) fn note_drill_address(&self, address: &str) {
        if self.drill_address.replace(address.to_owned()) != address {
            self.drill_changed.notify_waiters();
        }
    }

    pub fn platform(&self) -> &Platform {
        self.meta.0.platform()
    }

    pub fn clock(&self) -> &Clock {
        self.platform().clock()
    }

    pub fn cluster(&self) -> u64 {
        self.meta.0.peers().cluster().0
    }
}
