//! The other end of a connection, and the record of what it uses.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use client::exports::connections::{Connection, Connections};
use platform::Platform;
use proto::export::ListedExport;
use proto::nfs::NfsOrigin;
use telemetry::audit::attachment::{Attachment, Host};
use telemetry::audit::trail::{LogFailing, Trail};
use types::ids::BucketId;

use super::config::Config;

/// Only root can send from a port below this.
const UNPRIVILEGED_PORT: u16 = 1024;
const SESSIONS_MAX: usize = 256;
const PROTOCOL: &str = "nfs";

pub(super) struct Peer {
    pub address: IpAddr,
    pub origin: NfsOrigin,
    /// Whether `--nfs-allow` names the client. If not, it can only use exports.
    pub may_use_plain_names: bool,
    /// An export has admitted it, or its client of version 4 on an earlier connection.
    pub is_known: Cell<bool>,
    /// The nonces of the last sessions of version 4 that have used this connection.
    sessions: RefCell<VecDeque<u64>>,
    /// What it calls itself in its credentials.
    name: OnceCell<String>,
    exports: RefCell<BTreeMap<u64, (Rc<Connection>, Attachment)>>,
    plain_trees: RefCell<BTreeMap<BucketId, Attachment>>,
    platform: Platform,
    trail: Arc<Trail>,
}

impl Peer {
    pub fn new(platform: &Platform, source: SocketAddr, config: &Config) -> Peer {
        let address = source.ip().to_canonical();
        let has_privileged_port = source.port() < UNPRIVILEGED_PORT;
        Peer {
            address,
            origin: NfsOrigin { address: address.to_string(), has_privileged_port, has_tls: false },
            may_use_plain_names: config.allows(address),
            is_known: Cell::new(false),
            sessions: RefCell::default(),
            name: OnceCell::new(),
            exports: RefCell::default(),
            plain_trees: RefCell::default(),
            platform: platform.clone(),
            trail: Arc::clone(&config.trail),
        }
    }

    pub fn bind_session(&self, nonce: u64) {
        if !self.has_session(nonce) {
            let mut sessions = self.sessions.borrow_mut();
            sessions.truncate(SESSIONS_MAX - 1);
            sessions.push_front(nonce);
        }
    }

    pub fn has_session(&self, nonce: u64) -> bool {
        self.sessions.borrow().contains(&nonce)
    }

    pub fn note_name(&self, name: &[u8]) {
        if !name.is_empty() {
            self.name.get_or_init(|| String::from_utf8_lossy(name).into_owned());
        }
    }

    pub fn note_use(&self, export: &ListedExport, connections: &Connections) -> Result<(), LogFailing> {
        if let Entry::Vacant(entry) = self.exports.borrow_mut().entry(export.row.id) {
            let attachment = self.host().attach_export(export)?;
            entry.insert((connections.add(export.row.id, self.address, PROTOCOL), attachment));
            self.is_known.set(true);
        }
        Ok(())
    }

    pub fn note_plain_use(&self, bucket: BucketId, name: &str) -> Result<(), LogFailing> {
        if let Entry::Vacant(entry) = self.plain_trees.borrow_mut().entry(bucket) {
            entry.insert(self.host().attach_plain(name)?);
        }
        Ok(())
    }

    /// The client as the audit log shows it.
    pub fn host(&self) -> Host<'_> {
        let name = self.name.get().map_or("", String::as_str);
        Host { trail: &self.trail, platform: &self.platform, protocol: PROTOCOL, address: self.address, name }
    }
}
