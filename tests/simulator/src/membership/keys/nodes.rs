//! The processes of the machines, and the way by which the story has a running node do something.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use client::meta::MetaClient;
use client::object::Objects;
use node::NodeError;
use node::directories::key_source::KeySource;
use node::gateways::{self, ChunkLayer, reactors};
use node::membership::founding::NodeOptions;
use node::membership::incarnation;
use node::membership::service::NodeService;
use node::startup::local_node::{LocalNode, NodeConfig};
use node::startup::storage::Storage;
use platform::Platform;

use super::service::Service;
use crate::checkers::Checker;
use crate::membership::machine::{self, TRANSIENT};
use crate::membership::site::{Machine, Site};

pub(super) const CHECK_EVERY: Duration = Duration::from_secs(4);
pub(super) const POLL: Duration = Duration::from_millis(100);

/// A process that serves.
pub(super) struct Node {
    pub service: NodeService,
    pub objects: Objects,
}

impl Node {
    pub fn meta(&self) -> &MetaClient {
        &self.service.meta
    }
}

pub(super) struct Nodes {
    pub site: Rc<Site>,
    pub service: Rc<Service>,
    /// The machines whose next start has the key service.
    pub with_service: RefCell<BTreeSet<String>>,
    started: RefCell<BTreeMap<String, Rc<Node>>>,
}

impl Nodes {
    pub fn new(site: Rc<Site>) -> Nodes {
        Nodes { site, service: Rc::default(), with_service: RefCell::default(), started: RefCell::default() }
    }

    pub fn serving(&self, machine: &Machine) -> Option<Rc<Node>> {
        machine.serving.borrow().as_ref()?;
        self.started.borrow().get(&machine.name).cloned()
    }

    /// Ends the cycles of references.
    pub fn forget(&self) {
        self.started.take();
    }

    /// Runs `work` in the machine's process. `None` if there is none, or if it ends first.
    pub async fn on<T: 'static>(
        &self,
        machine: &Machine,
        work: impl AsyncFnOnce(Rc<Node>) -> T + 'static,
    ) -> Option<T> {
        let node = self.serving(machine)?;
        let result = Rc::new(RefCell::new(None));
        let own_node = Rc::clone(&node);
        let own_result = Rc::clone(&result);
        node.meta().platform().tasks().spawn(async move { own_result.replace(Some(work(own_node).await)) }).detach();
        while result.borrow().is_none() && self.serving(machine).is_some_and(|now| Rc::ptr_eq(&now, &node)) {
            self.site.simulation.platform().clock().sleep(POLL).await;
        }
        self.site.operations.update(|count| count + 1);
        result.take()
    }

    /// The machine's process, until it dies or gives up.
    pub async fn run(self: Rc<Self>, machine: Rc<Machine>, platform: Platform) {
        let result = match machine.is_set_up.get() {
            false => self.set_up(&machine, &platform).await,
            true => self.serve(&machine, &platform).await,
        };
        match result {
            Ok(()) => {}
            Err(error) if error.exit == TRANSIENT => self.site.log(&format!("{} gives up: {error}", machine.name)),
            Err(error) => self.site.violated(Checker::Service, format!("{} needs an operator: {error}", machine.name)),
        }
        machine.serving.take();
        machine.has_exited.set(true);
    }

    fn key_source(&self, machine: &Machine) -> KeySource {
        match self.with_service.borrow().contains(&machine.name) {
            true => KeySource::Wrapper { wrapper: self.service.clone(), check_every: CHECK_EVERY },
            false => KeySource::Directories,
        }
    }

    async fn set_up(&self, machine: &Machine, platform: &Platform) -> Result<(), NodeError> {
        let internal = format!("{}:7000", machine.name);
        let key_source = self.key_source(machine);
        let options = NodeOptions { name: Some(machine.name.clone()), internal, key_source, ..NodeOptions::default() };
        machine::set_up_with(&self.site, machine, platform, options).await
    }

    async fn serve(&self, machine: &Rc<Machine>, platform: &Platform) -> Result<(), NodeError> {
        let config = NodeConfig { key_source: self.key_source(machine), ..machine::config(machine) };
        let (local, port) = LocalNode::open(platform, &config).await?;
        let work = async {
            let others = reactors::start_others(platform, machine.reactors.try_into().map_err(NodeError::new)?)?;
            let storage = Storage::start(platform, &config, &local, port, &others).await?;
            let registered = storage.register(&config, &local).await?;
            let service =
                storage.node_service.clone().ok_or_else(|| NodeError::conflict("it is no node of a cluster"))?;
            let layer = ChunkLayer::new(&storage.meta, 0);
            let objects =
                gateways::objects(&storage.meta, &layer, &registered.cluster, registered.policy, registered.voters);
            let token = service.token(1).await?;
            self.site.tokens.borrow_mut().push(token);
            self.started.borrow_mut().insert(machine.name.clone(), Rc::new(Node { service, objects }));
            machine.serving.replace(Some(storage.replicas.clone()));
            self.site.log(&format!("{} serves", machine.name));
            std::future::pending::<Result<(), NodeError>>().await
        };
        incarnation::unless_superseded(&local.peers, &local.data_dirs, work).await.map(drop)
    }
}
