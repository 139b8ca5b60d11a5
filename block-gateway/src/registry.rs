//! The volumes that this reactor has attached. A volume is attached when its first client connects and detached shortly
//! after the last one disconnects. All clients of a process share one device, so each sees the others' acknowledged
//! writes. `VOLUME@SNAPSHOT` is a read-only device.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::rc::{Rc, Weak};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use client::chunk::reader::ChunkReader;
use client::chunk::shards::Shards;
use client::exports::connections::Connections;
use client::meta::MetaClient;
use client::volume::{
    AttachOptions, Counts, Ownership, SnapshotId, Volume, VolumeContext, VolumeError, list, named, snapshots,
};
use lru::LruCache;
use platform::clock::Instant;
use proto::volume::{SnapshotRow, VolumeRow};
use types::ids::VolumeId;
use types::volume::split_snapshot;

use crate::attachment::{Attachment, GatewayContext, SnapshotDevice};
use crate::lease::{Lease, VolumeLease};
use crate::links::Links;

/// A client that comes back within this time finds its volume attached.
const LINGER: Duration = Duration::from_secs(1);
/// How long a volume that was handed over is left to the node that is to take it.
const RESERVED: Duration = Duration::from_secs(2);
/// How long the forwarded clients of the last owner need to find the next one.
const RESUMING: Duration = Duration::from_millis(300);
/// Snapshots whose indexes are kept.
const RECENT_MAX: NonZeroUsize = NonZeroUsize::new(8).unwrap();

struct RegistryState {
    context: Rc<GatewayContext>,
    slots: RefCell<BTreeMap<String, Rc<Slot>>>,
    /// Recently opened snapshots, kept for their indexes.
    recent: RefCell<LruCache<SnapshotId, Rc<SnapshotDevice>>>,
    /// All snapshots that are open.
    frozen: RefCell<BTreeMap<SnapshotId, Weak<SnapshotDevice>>>,
    /// The clients that other nodes forward.
    links: Links,
    connections: Connections,
}

/// The state of a volume name that is or was recently in use.
#[derive(Default)]
struct Slot {
    attached: tokio::sync::Mutex<Option<Rc<Attachment>>>,
    leases: RefCell<Weak<VolumeLease>>,
    /// After handing the volume over to another node, this process does not attach it again before this time.
    reserved_until: Cell<Option<Instant>>,
}

/// The volumes of a reactor. Cheap to clone.
#[derive(Clone)]
pub struct Registry(Rc<RegistryState>);

fn stopping() -> VolumeError {
    VolumeError::Unavailable("this process is stopping".into())
}

impl Registry {
    /// `owner` names this process to others.
    pub fn new(meta: MetaClient, shards: Shards, reader: ChunkReader, owner: &str) -> Registry {
        let connections = Connections::new(&meta, owner);
        let volumes = VolumeContext { meta, shards, reader, owner: owner.to_owned() };
        let context = Rc::new(GatewayContext { volumes, closing: Cell::new(false) });
        Registry(Rc::new(RegistryState {
            context,
            slots: RefCell::default(),
            recent: RefCell::new(LruCache::new(RECENT_MAX)),
            frozen: RefCell::default(),
            links: Links::default(),
            connections,
        }))
    }

    /// The names of all volumes.
    ///
    /// Fails if no metaserver leader answers in time.
    #[boxed(?Send)]
    pub async fn names(&self) -> Result<Vec<String>, VolumeError> {
        Ok(list(self.meta()).await?.into_iter().map(|row| row.name).collect())
    }

    /// The size of a volume, which need not be attached, or of a snapshot.
    ///
    /// Fails if there is no such volume or snapshot, or if no metaserver leader answers in time.
    #[boxed(?Send)]
    pub async fn size_of(&self, name: &str) -> Result<u64, VolumeError> {
        let meta = self.meta();
        let Some((volume, snapshot)) = split_snapshot(name) else { return Ok(named(meta, name).await?.size) };
        let all = snapshots(meta, named(meta, volume).await?.id()).await?;
        let found = all.into_iter().find(|row| !row.hidden && row.name == snapshot);
        found.map(|row| row.size).ok_or_else(|| VolumeError::NotFound(format!("there is no snapshot {name}")))
    }

    /// The names of a volume's snapshots, oldest first. If `name` is a snapshot, only the snapshots before it are
    /// listed.
    ///
    /// Fails if there is no such volume, or if no metaserver leader answers in time.
    #[boxed(?Send)]
    pub async fn snapshots_of(&self, name: &str) -> Result<Vec<String>, VolumeError> {
        let (volume, upto) = split_snapshot(name).map_or((name, None), |(volume, upto)| (volume, Some(upto)));
        let all = snapshots(self.meta(), named(self.meta(), volume).await?.id()).await?;
        let shown = all.into_iter().filter(|row| !row.hidden).map(|row| row.name);
        Ok(shown.take_while(|name| Some(name.as_str()) != upto).collect())
    }

    /// Attaches a volume if necessary, or opens a snapshot.
    ///
    /// Fails if there is no such volume, if another process owns it, or if its chunks are unavailable.
    #[boxed(?Send)]
    pub async fn open(&self, name: &str) -> Result<Lease, VolumeError> {
        if let Some((volume, snapshot)) = split_snapshot(name) {
            return Ok(Lease::of_snapshot(self.frozen(volume, snapshot).await?));
        }
        self.attach(name, AttachOptions::default()).await.map(Lease::of_volume)
    }

    /// Attaches a volume, unless it is attached here.
    pub(crate) async fn attach(&self, name: &str, options: AttachOptions) -> Result<Rc<VolumeLease>, VolumeError> {
        if self.is_closing() {
            return Err(stopping());
        }
        let slot = Rc::clone(self.0.slots.borrow_mut().entry(name.to_owned()).or_default());
        let mut attached = slot.attached.lock().await;
        if let Some(held) = self.lease_of(name, &slot, &mut attached).await {
            return Ok(held);
        }
        if self.is_closing() {
            return Err(stopping());
        }
        if slot.reserved_until.get().is_some_and(|until| self.meta().platform().clock().now() < until) {
            return Err(VolumeError::Busy(format!("volume {name} is being handed over to another node")));
        }
        match Attachment::new(&self.0.context, name, options).await {
            Ok(attachment) => Ok(self.first_lease(name, &slot, attached.insert(Rc::new(attachment)))),
            Err(error) => {
                self.forget(name, &slot);
                Err(error)
            }
        }
    }

    /// A lease on a volume if it is attached here. Waits for an attach or detach that is under way; callers are served
    /// in the order in which they came.
    pub(crate) async fn attached(&self, name: &str) -> Option<Rc<VolumeLease>> {
        let slot = self.0.slots.borrow().get(name).cloned()?;
        let mut attached = slot.attached.lock().await;
        let held = self.lease_of(name, &slot, &mut attached).await;
        if held.is_none() {
            self.forget(name, &slot);
        }
        held.filter(|_| !self.is_closing())
    }

    /// Called after an attach for a new client. It gives the forwarded clients of the previous owner, which `before`
    /// names, time to resume before new clients are admitted.
    pub(crate) fn await_clients_of(&self, before: &VolumeRow, held: &VolumeLease) {
        if !before.owner.is_empty() && before.owner != self.owner() {
            held.attachment.succession.admits_from.set(Some(self.meta().platform().clock().now() + RESUMING));
        }
    }

    /// Lets a new client in, see [`Links::admit`]. Clients of the last owner that waited for the attach resume first.
    pub(crate) async fn admit(&self, held: &Rc<VolumeLease>) -> Result<(), VolumeError> {
        self.attached(&held.name).await;
        self.0.links.admit(held).await
    }

    /// Returns a lease on the volume if it is attached here. An attachment that has lost its volume is forgotten
    /// instead.
    async fn lease_of(
        &self,
        name: &str,
        slot: &Slot,
        attached: &mut Option<Rc<Attachment>>,
    ) -> Option<Rc<VolumeLease>> {
        let held = slot.leases.borrow().upgrade();
        if let Some(held) = held
            && held.attachment.is_alive().await
        {
            return Some(held);
        }
        attached.take_if(|attachment| attachment.volume().ended().is_some());
        attached.as_ref().map(|attachment| self.first_lease(name, slot, attachment))
    }

    fn first_lease(&self, name: &str, slot: &Slot, attachment: &Rc<Attachment>) -> Rc<VolumeLease> {
        let registry = self.clone();
        let own_name = name.to_owned();
        let start_lingering = move || {
            let own = registry.clone();
            let name = own_name.clone();
            registry.meta().platform().tasks().spawn(async move { own.linger(&name).await });
        };
        let held = Rc::new(VolumeLease::new(name, attachment, Box::new(start_lingering)));
        *slot.leases.borrow_mut() = Rc::downgrade(&held);
        held
    }

    /// Detaches a volume so that another node can take it, provided that `close_clients` returns true. `close_clients` runs
    /// while no client can be added.
    pub(crate) async fn hand_over(&self, held: &Rc<VolumeLease>, close_clients: impl FnOnce() -> bool) {
        let Some(slot) = self.0.slots.borrow().get(&held.name).cloned() else { return };
        let clock = self.meta().platform().clock();
        {
            let mut attached = slot.attached.lock().await;
            let is_current = attached.as_ref().is_some_and(|attachment| Rc::ptr_eq(attachment, &held.attachment));
            if !is_current || !close_clients() {
                return;
            }
            let leases = slot.leases.take();
            if self.meta().is_machine_slow() {
                // Running writes and a checkpoint would take long here. The next owner's seals decide which writes count.
                held.attachment.give_up().await;
            } else if let Err(error) = held.detach().await {
                tracing::warn!(volume = held.name, %error, "volume is not handed over");
                // The volume stays attached, and its clients resume on this node.
                slot.leases.replace(leases);
                return;
            }
            attached.take();
            slot.reserved_until.set(Some(clock.now() + RESERVED));
        }
        // The slot must outlive the reservation.
        clock.sleep(RESERVED).await;
    }

    async fn frozen(&self, volume: &str, snapshot: &str) -> Result<Rc<SnapshotDevice>, VolumeError> {
        let meta = self.meta();
        let of = named(meta, volume).await?.id();
        let row = snapshots(meta, of).await?.into_iter().find(|row| !row.hidden && row.name == snapshot);
        let row = row.ok_or_else(|| VolumeError::NotFound(format!("there is no snapshot {volume}@{snapshot}")))?;
        // Identify the snapshot by volume number, because another volume may have had the same name before.
        let wanted = SnapshotId { volume: of, number: row.number };
        let known = self.0.recent.borrow().peek(&wanted).cloned();
        let frozen = match known {
            Some(known) => known,
            None => Rc::new(SnapshotDevice::new(&self.0.context, volume, snapshot).await?),
        };
        {
            let mut all = self.0.frozen.borrow_mut();
            all.retain(|_, one| one.strong_count() > 0);
            all.insert(frozen.snapshot.id(), Rc::downgrade(&frozen));
        }
        self.0.recent.borrow_mut().put(frozen.snapshot.id(), Rc::clone(&frozen));
        Ok(frozen)
    }

    /// Whether a client of this process reads a snapshot, or one of the volume if none is named.
    pub fn is_read(&self, volume: VolumeId, snapshot: Option<u64>) -> bool {
        let recent = self.0.recent.borrow();
        let is_meant = |id: &SnapshotId| id.volume == volume && snapshot.is_none_or(|number| id.number == number);
        let kept = |id: &SnapshotId| usize::from(recent.contains(id));
        self.0.frozen.borrow().iter().any(|(id, one)| is_meant(id) && one.strong_count() > kept(id))
    }

    /// The bytes unique to each snapshot of a volume, see [`client::volume::unique`].
    ///
    /// # Errors No such volume, an index cannot be read.
    #[boxed(?Send)]
    pub async fn unique(&self, name: &str) -> Result<BTreeMap<u64, u64>, VolumeError> {
        let VolumeContext { meta, reader, .. } = &self.0.context.volumes;
        client::volume::unique(meta, reader, name).await
    }

    /// Takes a snapshot of a volume that may be attached here or elsewhere.
    ///
    /// # Errors
    /// See [`client::volume::take_snapshot`].
    #[boxed(?Send)]
    pub async fn take_snapshot(&self, name: &str, snapshot: &str) -> Result<SnapshotRow, VolumeError> {
        let held = self.0.slots.borrow().get(name).and_then(|slot| slot.leases.borrow().upgrade());
        match held.map(|held| held.attachment.volume()).filter(|volume| volume.ended().is_none()) {
            Some(volume) => volume.take_snapshot(snapshot).await,
            None => client::volume::take_snapshot(&self.0.context.volumes, name, snapshot).await,
        }
    }

    /// Changes the size of a volume that may be attached here or elsewhere. Shrinking past stored data requires
    /// `discard`.
    ///
    /// # Errors
    /// See [`client::volume::resize`].
    #[boxed(?Send)]
    pub async fn resize(&self, name: &str, size: u64, discard: bool) -> Result<VolumeRow, VolumeError> {
        // Detach an unused volume first, or the linger timer might do so in the middle of the resize.
        self.release(name).await;
        client::volume::resize(&self.0.context.volumes, name, size, discard).await
    }

    /// See [`client::damage::accept_loss_of_volume`].
    #[boxed(?Send)]
    pub async fn accept_loss(&self, name: &str) -> Result<types::range_set::RangeSet, VolumeError> {
        self.release(name).await;
        client::damage::accept_loss_of_volume(&self.0.context.volumes, name).await
    }

    /// Rolls a volume back to a snapshot. Clients that connect meanwhile wait.
    ///
    /// Fails if the volume is attached, or if there is no such snapshot.
    #[boxed(?Send)]
    pub async fn roll_back(&self, name: &str, snapshot: &str) -> Result<(), VolumeError> {
        let slot = Rc::clone(self.0.slots.borrow_mut().entry(name.to_owned()).or_default());
        let mut attached = slot.attached.lock().await;
        if slot.leases.borrow().upgrade().is_some() {
            return Err(VolumeError::Busy(format!("volume {name} is attached here")));
        }
        self.detach(&mut attached).await;
        let done = client::volume::roll_back(&self.0.context.volumes, name, snapshot).await;
        self.forget(name, &slot);
        done
    }

    /// Detaches a volume by force, whichever process owns it. Its clients get errors; acknowledged writes are kept.
    ///
    /// # Errors
    /// No such volume, its chunks are unavailable.
    #[boxed(?Send)]
    pub async fn take_away(&self, name: &str) -> Result<(), VolumeError> {
        Volume::attach(&self.0.context.volumes, name, true, None).await?.detach().await
    }

    /// Like [`Registry::take_away`], but only if the volume still has the ownership `owner`.
    pub(crate) async fn take_from(&self, name: &str, owner: Ownership) -> Result<(), VolumeError> {
        Volume::attach(&self.0.context.volumes, name, true, Some(owner)).await?.detach().await
    }

    /// IO counters of each attached volume.
    pub fn counts(&self) -> Vec<(String, Counts)> {
        let slots = self.0.slots.borrow();
        let of = |slot: &Slot| Some(slot.attached.try_lock().ok()?.as_ref()?.counts());
        slots.iter().filter_map(|(name, slot)| Some((name.clone(), of(slot)?))).collect()
    }

    /// What the volumes that are attached here have written to open chunks.
    pub(crate) fn unsealed_bytes(&self) -> u64 {
        let slots = self.0.slots.borrow();
        let of = |slot: &Slot| Some(slot.attached.try_lock().ok()?.as_ref()?.volume().filled());
        slots.values().filter_map(|slot| of(slot)).flat_map(BTreeMap::into_values).sum()
    }

    /// Returns [`Volume::filled`] for a volume that is attached here.
    pub fn filled(&self, name: &str) -> BTreeMap<u64, u64> {
        let slots = self.0.slots.borrow();
        let held = slots.get(name).and_then(|slot| slot.leases.borrow().upgrade());
        held.map(|held| held.attachment.volume().filled()).unwrap_or_default()
    }

    pub fn meta(&self) -> &MetaClient {
        &self.0.context.volumes.meta
    }

    /// The name of this process in the rows of its volumes.
    pub(crate) fn owner(&self) -> &str {
        &self.0.context.volumes.owner
    }

    pub(crate) fn links(&self) -> &Links {
        &self.0.links
    }

    /// The clients that have come through exports.
    pub(crate) fn connections(&self) -> &Connections {
        &self.0.connections
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.0.context.closing.get()
    }

    /// Detaches a volume after [`LINGER`], unless a client has opened it again.
    async fn linger(&self, name: &str) {
        self.meta().platform().clock().sleep(LINGER).await;
        self.release(name).await;
    }

    /// Detaches a volume at once, unless a client has it.
    #[boxed(?Send)]
    pub async fn release(&self, name: &str) {
        let Some(slot) = self.0.slots.borrow().get(name).cloned() else { return };
        let mut attached = slot.attached.lock().await;
        if slot.leases.borrow().upgrade().is_some() {
            return;
        }
        self.detach(&mut attached).await;
        self.forget(name, &slot);
    }

    /// Removes the slot if only the caller uses it. Clients choose the names, so the map must not keep them all.
    fn forget(&self, name: &str, slot: &Rc<Slot>) {
        if Rc::strong_count(slot) == 2 {
            self.0.slots.borrow_mut().remove(name);
        }
    }

    async fn detach(&self, attached: &mut Option<Rc<Attachment>>) {
        let Some(attachment) = attached.take() else { return };
        let volume = attachment.volume();
        if let Err(error) = volume.detach().await {
            tracing::warn!(volume = volume.name(), %error, "volume is not detached; the next owner takes it over");
        }
    }

    /// Detaches all volumes at shutdown.
    #[boxed(?Send)]
    pub async fn close(&self) {
        self.0.context.closing.set(true);
        self.0.links.close_all();
        let slots: Vec<Rc<Slot>> = self.0.slots.borrow().values().cloned().collect();
        for slot in slots {
            let mut attached = slot.attached.lock().await;
            self.detach(&mut attached).await;
        }
    }
}
