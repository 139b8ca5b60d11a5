//! Where disks are reached, and which of them answer slowly or not at all.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::clock::Instant;
use proto::ask;
use proto::traffic_class::TrafficClass;
use types::ids::StoreId;

use crate::meta::grants::Avoid;
use crate::meta::{MetaClient, MetaError};
use crate::speeds::Speeds;

/// How long a disk that failed is avoided.
const AVOID: Duration = Duration::from_secs(5);
/// The map is fetched again at most this often.
const REFRESH: Duration = Duration::from_millis(200);

#[derive(Clone)]
struct DiskAddress {
    address: String,
    store: StoreId,
    distance: Distance,
}

/// What lies between this process and a disk, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Distance {
    SameProcess,
    SameMachine,
    Network,
}

/// The last of the calls to a disk that have failed since one succeeded.
#[derive(Clone, Copy)]
struct Failed {
    at: Instant,
    /// The store has said so itself, or a call has failed that began after another one had. One call without an answer, or
    /// several at the same time, may be the fault of this machine's own link.
    is_certain: bool,
    /// One of the calls has timed out on a full link, where its connection may only have waited to send a lost packet again.
    is_on_full_link: bool,
}

struct DiskMapState {
    meta: MetaClient,
    places: RefCell<BTreeMap<u64, DiskAddress>>,
    failed: RefCell<BTreeMap<u64, Failed>>,
    /// When an append last waited for a disk's machine alone.
    straggled: RefCell<BTreeMap<u64, Instant>>,
    speeds: RefCell<Speeds>,
    demoted: Cell<u64>,
    fetched: Cell<Instant>,
    /// A background refresh is running.
    refreshing: Cell<bool>,
}

/// The disks as this process sees them. Cheap to clone.
#[derive(Clone)]
pub struct DiskMap(Rc<DiskMapState>);

impl DiskMap {
    /// An empty map; it is fetched when the first disk is looked up.
    pub fn new(meta: MetaClient) -> DiskMap {
        DiskMap(Rc::new(DiskMapState {
            meta,
            places: RefCell::new(BTreeMap::new()),
            failed: RefCell::new(BTreeMap::new()),
            straggled: RefCell::default(),
            speeds: RefCell::default(),
            demoted: Cell::new(0),
            fetched: Cell::new(Instant(0)),
            refreshing: Cell::new(false),
        }))
    }

    /// Returns the address and store of a disk, and fetches the disk map if the disk is unknown. Returns `None` for a
    /// disk that does not exist.
    ///
    /// Fails if no leader answers in time.
    #[boxed(?Send)]
    pub async fn place(&self, disk: u64) -> Result<Option<(String, StoreId)>, MetaError> {
        if let Some(found) = self.known(disk) {
            return Ok(Some(found));
        }
        self.refresh().await?;
        Ok(self.known(disk))
    }

    fn known(&self, disk: u64) -> Option<(String, StoreId)> {
        self.0.places.borrow().get(&disk).map(|place| (place.address.clone(), place.store))
    }

    pub async fn refresh(&self) -> Result<(), MetaError> {
        let now = self.0.meta.platform().clock().now();
        if self.0.fetched.get().0 > 0 && now.saturating_since(self.0.fetched.get()) < REFRESH {
            return Ok(());
        }
        let disks = self.0.meta.query(ask::Disks).await?;
        self.0.fetched.set(self.0.meta.platform().clock().now());
        let peers = self.0.meta.peers();
        let own_address = peers.local_addr(TrafficClass::Metadata);
        let distance_to = |address: &str| match own_address.as_deref() {
            _ if peers.is_in_process(address) => Distance::SameProcess,
            Some(own) if host_of(own) == host_of(address) => Distance::SameMachine,
            _ => Distance::Network,
        };
        let places = disks.into_iter().map(|entry| {
            let distance = distance_to(&entry.row.address);
            (entry.disk, DiskAddress { address: entry.row.address, store: StoreId(entry.row.store), distance })
        });
        *self.0.places.borrow_mut() = places.collect();
        Ok(())
    }

    /// Refreshes the map in the background, so that the caller does not wait for the metaserver. Called when a disk is
    /// not where the map says.
    pub fn refresh_in_background(&self) {
        if self.0.refreshing.replace(true) {
            return;
        }
        let this = self.clone();
        let refreshing = self.0.meta.platform().tasks().spawn(async move {
            if let Err(error) = this.refresh().await {
                tracing::debug!(%error, "map of the disks could not be fetched");
            }
            this.0.refreshing.set(false);
        });
        refreshing.detach();
    }

    /// The store of this disk has refused a call because it has failed or is full.
    pub fn mark_failed(&self, disk: u64) {
        let at = self.0.meta.platform().clock().now();
        self.0.failed.borrow_mut().insert(disk, Failed { at, is_certain: true, is_on_full_link: false });
    }

    /// A call to this disk that started at `began` got no answer.
    pub fn mark_unanswered(&self, disk: u64, began: Instant) {
        let mut failed = self.0.failed.borrow_mut();
        let is_certain = failed.get(&disk).is_some_and(|last| last.is_certain || last.at <= began);
        let is_on_full_link = failed.get(&disk).is_some_and(|last| last.is_on_full_link);
        failed.insert(disk, Failed { at: self.0.meta.platform().clock().now(), is_certain, is_on_full_link });
    }

    /// Like [`DiskMap::mark_unanswered`], for a call that has timed out while this process waited for the network.
    pub(crate) fn mark_timed_out_on_full_link(&self, disk: u64, began: Instant) {
        self.mark_unanswered(disk, began);
        self.0.failed.borrow_mut().entry(disk).and_modify(|last| last.is_on_full_link = true);
    }

    /// Records that a call to this disk succeeded.
    pub fn mark_healthy(&self, disk: u64) {
        if !self.0.failed.borrow().is_empty() {
            self.0.failed.borrow_mut().remove(&disk);
        }
    }

    /// Whether this disk failed a moment ago.
    pub fn is_suspect(&self, disk: u64) -> bool {
        let failed = self.0.failed.borrow();
        let now = self.0.meta.platform().clock().now();
        failed.get(&disk).is_some_and(|last| now.saturating_since(last.at) < AVOID)
    }

    /// Whether this disk failed recently, and later than `moment`.
    pub fn failed_since(&self, disk: u64, moment: Instant) -> bool {
        self.is_suspect(disk) && self.0.failed.borrow().get(&disk).is_some_and(|last| last.at > moment)
    }

    pub(crate) fn distance(&self, disk: u64) -> Distance {
        self.0.places.borrow().get(&disk).map_or(Distance::Network, |place| place.distance)
    }

    /// Whether two disks are known to be on one machine.
    pub(crate) fn share_machine(&self, one: u64, other: u64) -> bool {
        let places = self.0.places.borrow();
        places.get(&one).zip(places.get(&other)).is_some_and(|(one, other)| one.address == other.address)
    }

    /// An append has waited for this disk's machine alone. The disk counts as slow until the leader has had time to judge it.
    pub(crate) fn mark_straggler(&self, disk: u64) {
        self.0.straggled.borrow_mut().insert(disk, self.0.meta.platform().clock().now());
    }

    fn is_straggler(&self, disk: u64) -> bool {
        self.0.straggled.borrow().get(&disk).is_some_and(|at| self.0.meta.platform().clock().now() < *at + AVOID)
    }

    /// Records the latency of an append, which is all that is known of the speed of an older node's disks.
    pub fn note_append(&self, disk: u64, took: Duration) {
        if self.0.meta.sick_parts().is_some_and(|parts| parts.unmeasured_disks.is_empty() && !parts.is_partial) {
            return;
        }
        let now = self.0.meta.platform().clock().now();
        if let Some(slow) = self.0.speeds.borrow_mut().note(disk, took, now)
            && !self.0.meta.is_disk_judged(disk)
        {
            self.0.demoted.set(self.0.demoted.get() + 1);
            tracing::warn!(
                disk,
                usual_ms = slow.usual.as_millis() as u64,
                others_ms = slow.others.as_secs_f64() * 1000.0,
                rest_s = slow.backoff.as_secs(),
                "disk is slow, new chunks are written elsewhere"
            );
        }
    }

    /// Whether this disk is avoided because it, its machine or the link to it is slow or silent.
    pub fn is_slow(&self, disk: u64) -> bool {
        let meta = &self.0.meta;
        meta.is_disk_sick(disk)
            || self.is_straggler(disk)
            || !meta.is_disk_judged(disk) && self.0.speeds.borrow().is_slow(disk, meta.platform().clock().now())
    }

    /// How often a disk was found to be slow since the start.
    pub fn demoted(&self) -> u64 {
        self.0.demoted.get() + self.0.meta.slowed_count()
    }

    /// Whether lost packets of one connection can explain the failures of all these disks. Their machine then gets another try, on a
    /// new connection if the timeout has closed the old one. A disk that hangs behind a full link looks the same, and gets that try too.
    fn are_behind_one_stalled_connection(&self, disks: &[u64]) -> bool {
        let failures = self.0.failed.borrow();
        let stalled = disks.iter().find(|disk| failures[disk].is_on_full_link);
        stalled.is_some_and(|stalled| disks.iter().all(|disk| self.share_machine(*stalled, *disk)))
    }

    /// The disks that new chunks should avoid.
    pub fn avoid(&self) -> Avoid {
        let now = self.0.meta.platform().clock().now();
        let failures = self.0.failed.borrow();
        let mut failed: Vec<u64> = failures.keys().copied().filter(|disk| self.is_suspect(*disk)).collect();
        let mut doubtful: Vec<u64> = failed.iter().copied().filter(|disk| !failures[disk].is_certain).collect();
        if self.are_behind_one_stalled_connection(&doubtful) {
            failed.retain(|disk| !doubtful.contains(disk));
            doubtful.clear();
        }
        let slow = self.0.speeds.borrow().slow(now).filter(|disk| !self.0.meta.is_disk_judged(*disk)).collect();
        let mut sick = self.0.meta.sick_parts().map(|parts| parts.slow_disks.clone()).unwrap_or_default();
        sick.extend(self.0.straggled.borrow().keys().filter(|disk| self.is_straggler(**disk)));
        Avoid { failed, doubtful, slow, sick, ..Avoid::default() }
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _port)| host)
}
