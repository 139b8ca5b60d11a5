//! Registers the disks of this process's stores with the metaserver.

use std::cell::RefCell;
use std::rc::Rc;

use chunkserver::service::ChunkService;
use client::meta::{MetaClient, MetaError};
use platform::disk::Disk;
use proto::ask;
use proto::operations::Body;
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::rows::DiskRow;
use types::ids::StoreId;

use super::vitals::ReportedDisk;
use crate::directories::identity::detect_device;

/// A store and the number the metaserver knows its disk by (0 = not registered yet).
pub struct LocalDisk {
    pub store: StoreId,
    /// Its directory, as reactor 0 has it.
    pub dir: Disk,
    pub disk: u64,
    row: DiskRow,
    /// The metaserver refused to register it.
    refused: bool,
    /// Its row has changed and must be registered again.
    stale: bool,
}

pub struct DiskLocation<'a> {
    /// Process name.
    pub node: &'a str,
    pub domain: &'a str,
    pub address: &'a str,
    /// Address of the metaserver replica in the same directory; empty = none.
    pub replica: &'a str,
}

/// The local stores and the state of their registration. Cheap to clone.
#[derive(Clone, Default)]
pub struct RegisteredDisks(Rc<RefCell<Vec<LocalDisk>>>);

impl RegisteredDisks {
    pub fn add(&self, store: StoreId, dir: &Disk, place: &DiskLocation<'_>) {
        let row = DiskRow {
            store: store.0,
            node: place.node.to_owned(),
            domain: place.domain.to_owned(),
            address: place.address.to_owned(),
            path: dir.path().display().to_string(),
            replica: place.replica.to_owned(),
            detected_device: detect_device(dir).into(),
            ..DiskRow::default()
        };
        self.0.borrow_mut().push(LocalDisk { store, dir: dir.clone(), disk: 0, row, refused: false, stale: false });
    }

    /// Whether a store is among them.
    pub fn serves(&self, store: StoreId) -> bool {
        self.0.borrow().iter().any(|member| member.store == store)
    }

    /// The disk of a store; `None` if the metaserver has not registered it.
    pub fn disk_of(&self, store: StoreId) -> Option<u64> {
        let members = self.0.borrow();
        let is_it = |member: &&LocalDisk| member.store == store && member.disk != 0 && !member.refused;
        members.iter().find(is_it).map(|member| member.disk)
    }

    /// Records a new metadata replica in a store's directory, to be registered with the next heartbeat.
    pub fn has_replica(&self, store: StoreId, address: &str) {
        if let Some(member) = self.0.borrow_mut().iter_mut().find(|member| member.store == store) {
            address.clone_into(&mut member.row.replica);
            member.stale = true;
        }
    }

    /// Records that the replica at `address` has left, to be registered with the next heartbeat.
    pub fn has_no_replica(&self, address: &str) {
        if let Some(member) = self.0.borrow_mut().iter_mut().find(|member| member.row.replica == address) {
            member.row.replica.clear();
            member.stale = true;
        }
    }

    /// Has all disks registered again with the next heartbeat: a new feature level may store more of their rows.
    pub fn register_again(&self) {
        self.0.borrow_mut().iter_mut().for_each(|member| member.stale = true);
    }

    pub fn remove(&self, disk: u64) -> Option<LocalDisk> {
        let mut members = self.0.borrow_mut();
        let at = members.iter().position(|member| member.disk == disk)?;
        Some(members.remove(at))
    }

    /// Whether the cluster refused every store here: this node was removed.
    pub fn is_refused(&self) -> bool {
        let members = self.0.borrow();
        !members.is_empty() && members.iter().all(|member| member.refused)
    }

    /// Registers every store that is not yet known. Fails if no leader responds in time, or if a store was declared
    /// lost.
    pub async fn register(&self, meta: &MetaClient) -> Result<(), MetaError> {
        let wanted: Vec<DiskRow> = {
            let members = self.0.borrow();
            let open = members.iter().filter(|member| (member.disk == 0 || member.stale) && !member.refused);
            open.map(|member| member.row.clone()).collect()
        };
        let asks = wanted.into_iter().map(|row| async move {
            let store = row.store;
            (store, meta.bare_command(Body::RegisterDisk(row)).await)
        });
        let answers = futures_util::future::join_all(asks).await;
        let is_refused =
            |answer: &Result<_, MetaError>| matches!(answer, Err(MetaError::Refused { refusal: Refusal::Disk, .. }));
        // A disk that was removed while offline needs its number, so that a heartbeat reply can retire it.
        let known = if answers.iter().any(|(_, answer)| is_refused(answer)) {
            meta.query(ask::Disks).await?
        } else {
            Vec::new()
        };
        for (store, registered) in answers {
            // The list may have changed meanwhile.
            let mut members = self.0.borrow_mut();
            let Some(member) = members.iter_mut().find(|member| member.row.store == store) else { continue };
            match registered {
                Ok(outcome) => (member.disk, member.stale) = (outcome.read::<Registered>().id, false),
                Err(MetaError::Refused { refusal: Refusal::Disk, text }) => {
                    tracing::error!(
                        dir = %member.row.path, %text,
                        "this disk is not taken, the others keep serving; if all are refused, join again with \
                         empty directories and `bixi cluster join`"
                    );
                    let removed = known.iter().find(|entry| entry.row.store == store && entry.row.removed);
                    (member.disk, member.refused) = (removed.map_or(0, |entry| entry.disk), true);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The stores whose disks have a number.
    pub fn reported(&self) -> Vec<ReportedDisk> {
        let reported = |member: &LocalDisk| ReportedDisk {
            store: member.store,
            disk: member.disk,
            filesystem: member.dir.filesystem(),
        };
        self.0.borrow().iter().filter(|member| member.disk != 0).map(reported).collect()
    }

    /// The disk whose directory holds the replica at `address`.
    pub fn beside_replica(&self, address: &str) -> Option<u64> {
        self.0.borrow().iter().find(|member| member.row.replica == address).map(|member| member.disk)
    }

    /// The directories whose stores have not failed.
    pub fn working(&self, service: &ChunkService) -> Vec<Disk> {
        let statuses = service.last_statuses();
        let works = |member: &&LocalDisk| statuses.iter().any(|status| status.id == member.store && !status.is_failed);
        self.0.borrow().iter().filter(works).map(|member| member.dir.clone()).collect()
    }
}
