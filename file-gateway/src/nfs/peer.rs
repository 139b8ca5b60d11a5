//! The other end of a connection.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use client::exports::connections::{Connection, Connections};

/// Only root can send from a port below this.
const UNPRIVILEGED_PORT: u16 = 1024;

pub(super) struct Peer {
    pub address: IpAddr,
    pub has_privileged_port: bool,
    /// Whether `--nfs-allow` names the client. If not, it can only use exports.
    pub may_use_plain_names: bool,
    /// By id, the exports that have admitted it.
    used: RefCell<BTreeMap<u64, Rc<Connection>>>,
}

impl Peer {
    pub fn new(source: SocketAddr, is_allowed: impl FnOnce(IpAddr) -> bool) -> Peer {
        let address = source.ip().to_canonical();
        let has_privileged_port = source.port() < UNPRIVILEGED_PORT;
        Peer { address, has_privileged_port, may_use_plain_names: is_allowed(address), used: RefCell::default() }
    }

    pub fn note_use(&self, export: u64, connections: &Connections) {
        self.used.borrow_mut().entry(export).or_insert_with(|| connections.add(export, self.address, "nfs"));
    }

    pub fn has_used_export(&self) -> bool {
        !self.used.borrow().is_empty()
    }
}
