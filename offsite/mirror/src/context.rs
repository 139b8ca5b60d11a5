//! What the workers, the port and an operator's commands of one process share. It lives on one reactor.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use client::object::Objects;
use client::trees::TreeClient;
use client::volume::VolumeContext;
use platform::Platform;
use platform::clock::Clock;
use proto::site::query::AskReports;
use proto::site::questions;
use proto::tree::errno::Errno;
use proto::tree::mounts::MountInfo;
use tokio::sync::Notify;
use types::ids::BucketId;

use crate::error::{Result, SiteError};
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
    /// Has the mounts of a tree commit what they have completed, and names the first few that did not answer.
    pub async fn flush_mounts(&self, tree: BucketId) -> Result<Vec<String>> {
        const PATIENCE: Duration = Duration::from_secs(30);
        const NAMED_MAX: usize = 5;
        match TreeClient::new(self.volumes.meta.clone(), tree, PATIENCE).flush_mounts().await {
            Ok(missed) => Ok(missed.iter().take(NAMED_MAX).map(MountInfo::label).collect()),
            // A tree in the trash has no mounts.
            Err(Errno::Stale) => Ok(Vec::new()),
            Err(errno) => Err(SiteError::Conflict(format!("the mounts of a tree cannot be asked: {errno}"))),
        }
    }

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
