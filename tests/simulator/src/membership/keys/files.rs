//! Checks the key files on the disks of all machines, and the keyrings of their processes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use node::directories::root_key::FILE;
use node::directories::root_key_file::{KeyName, StoredKey};

use super::nodes::Nodes;
use super::service::foreign_key;
use crate::checkers::Checker;
use crate::membership::site::Machine;

#[derive(Default)]
pub(super) struct KeyFiles {
    /// Every key that was seen on a disk of a node.
    seen: RefCell<BTreeSet<KeyName>>,
    /// How often an operator has asked for a new root key.
    pub rotation_count: Cell<usize>,
}

impl KeyFiles {
    /// What must hold at every moment: each file opens, and no key has appeared that no operator has asked for.
    pub fn check(&self, nodes: &Nodes, machines: &[&Machine]) {
        let violated = |what: String| nodes.site.violated(Checker::Secrets, what);
        for machine in machines.iter().filter(|machine| machine.is_set_up.get()) {
            for (file, stored) in stored_keys(nodes, machine) {
                self.seen.borrow_mut().insert(stored.name());
                if let StoredKey::Wrapped(wrapped) = &stored {
                    let key = nodes.service.open(&wrapped.bytes).and_then(|text| RootKey::parse(&text).ok());
                    if key.is_none_or(|key| key.name() != wrapped.name) {
                        violated(format!("{file} of {} can never be unwrapped", machine.name));
                    }
                }
            }
            let keyring = nodes.serving(machine).map(|node| node.service.root_keys.store.keyring().clone());
            if keyring.is_some_and(|keyring| keyring.named(&foreign_key().name()).is_some()) {
                violated(format!("{} uses a key that the service has returned by mistake", machine.name));
            }
        }
        let seen = self.seen.borrow();
        if seen.len() > 1 + self.rotation_count.get() {
            violated(format!(
                "a new root key was made: {:?}",
                Vec::from_iter(seen.iter().map(|name| hex_encode(name)))
            ));
        }
    }
}

/// The name of a file that holds a root key plain, if the machine has one.
pub(super) fn plain_file(nodes: &Nodes, machine: &Machine) -> Option<String> {
    stored_keys(nodes, machine).into_iter().find(|(_, stored)| !stored.is_wrapped()).map(|(file, _)| file)
}

/// The key files of a machine, with their second copies.
fn stored_keys(nodes: &Nodes, machine: &Machine) -> Vec<(String, StoredKey)> {
    let simulation = &nodes.site.simulation;
    let mut found = Vec::new();
    for dir in &machine.dirs {
        let image = simulation.disk_image(&machine.name, dir);
        for (file, _) in simulation.disk_files(&machine.name, dir).into_iter().filter(|(file, _)| file.contains(FILE)) {
            let bytes = image.file(&file).unwrap_or_default();
            let line = bytes.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
            found.extend(StoredKey::parse(line).ok().map(|stored| (format!("{}/{file}", dir.display()), stored)));
        }
    }
    found
}
