//! Machines and drives as they were last reported: a dead disk can no longer tell its serial number.

use std::collections::BTreeMap;

use i18n::{Sentence, sentence};
use proto::query::DiskEntry;
use serde::{Deserialize, Serialize};

use super::survey::Survey;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Inventory {
    machines: BTreeMap<String, KnownMachine>,
    disks: BTreeMap<u64, KnownDisk>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownMachine {
    pub host: String,
    pub address: String,
    pub admin: String,
    started_ms: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownDisk {
    pub device: String,
    pub bay: String,
    pub serial: String,
    pub model: String,
    /// When it was first seen out of service, and why.
    pub death: Option<(u64, Sentence)>,
}

impl Inventory {
    /// Returns the changes, as sentences for events.
    pub(super) fn observe(&mut self, now_ms: u64, survey: &Survey) -> Vec<Sentence> {
        [self.observe_machines(survey), self.observe_disks(now_ms, survey)].concat()
    }

    pub(super) fn machine(&self, name: &str) -> KnownMachine {
        self.machines.get(name).cloned().unwrap_or_default()
    }

    pub(super) fn machine_at(&self, address: &str) -> Option<String> {
        self.machines.iter().find(|(_, known)| known.address == address).map(|(name, _)| name.clone())
    }

    pub(super) fn disk(&self, disk: u64) -> KnownDisk {
        self.disks.get(&disk).cloned().unwrap_or_default()
    }

    /// Names a disk so that an operator can find it.
    pub(super) fn name(&self, entry: &DiskEntry) -> Sentence {
        let KnownDisk { bay, serial, .. } = self.disk(entry.disk);
        let disk = entry.disk;
        let machine = &entry.row.node;
        match (bay.is_empty(), serial.is_empty()) {
            (_, true) => sentence!("disk.at_path", disk = disk, machine = machine, path = entry.row.path),
            (true, _) => {
                sentence!("disk.with_serial", disk = disk, machine = machine, path = entry.row.path, serial = serial)
            }
            _ => sentence!("disk.in_bay", disk = disk, machine = machine, bay = bay, serial = serial),
        }
    }

    fn observe_machines(&mut self, survey: &Survey) -> Vec<Sentence> {
        let gone = self.machines.extract_if(.., |name, _| !survey.machines.contains_key(name));
        let mut changes: Vec<_> = gone.map(|(name, _)| sentence!("event.machine_left", machine = name)).collect();
        for server in survey.health.servers.iter().filter(|server| survey.machines.contains_key(&server.node)) {
            let host = server.host.clone();
            let address = server.address.clone();
            let admin = server.admin.clone();
            let known = KnownMachine { host, address, admin, started_ms: server.started_ms };
            if self.machines.insert(server.node.clone(), known).is_none_or(|old| old.started_ms != server.started_ms) {
                changes.push(sentence!("event.machine_started", machine = server.node, version = server.version));
            }
        }
        changes
    }

    fn observe_disks(&mut self, now_ms: u64, survey: &Survey) -> Vec<Sentence> {
        let mut before = std::mem::take(&mut self.disks);
        let mut changes = Vec::new();
        let is_first = before.is_empty();
        for entry in &survey.disks {
            let is_new = !is_first && !before.contains_key(&entry.disk);
            let mut known = before.remove(&entry.disk).unwrap_or_default();
            if let Some(store) = survey.store(entry).filter(|store| !store.device.is_empty()).cloned() {
                (known.device, known.bay, known.serial, known.model) =
                    (store.device, store.bay, store.serial, store.model);
            }
            if !entry.is_awaited {
                known.death = cause_of_death(survey, entry).map(|cause| match known.death.take() {
                    Some(first) if first.1.code == "died.failed" => first,
                    first => (first.map_or(now_ms, |(since_ms, _)| since_ms), sentence!(cause)),
                });
            }
            self.disks.insert(entry.disk, known);
            changes.extend(is_new.then(|| sentence!("event.disk_added", disk = self.name(entry))));
        }
        changes.extend(before.into_keys().map(|disk| sentence!("event.disk_removed", disk = disk)));
        changes
    }
}

fn cause_of_death(survey: &Survey, entry: &DiskEntry) -> Option<&'static str> {
    match entry {
        _ if entry.is_working() || entry.is_starting => None,
        DiskEntry { failed: true, .. } => Some("died.failed"),
        _ if survey.is_hanging(entry) => Some("died.hangs"),
        DiskEntry { alive: true, .. } => Some("died.given_up"),
        _ if survey.machines[&entry.row.node] => Some("died.missing"),
        _ => Some("died.machine"),
    }
}
