//! Opens the stores of a process, each on a reactor.

pub mod registration;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::service::ChunkService;
use chunkserver::store::Store;
use chunkserver::store::config::StoreConfig;
use platform::Platform;
use platform::reactor::Reactor;
use types::ids::StoreId;

use super::NodeError;
use crate::directories::identity::{DataDir, SLOT};
use crate::resources::memory;

pub const SCRUB_DAYS: f64 = 14.0;

/// What the stores of a process are started with.
#[derive(Clone, Copy)]
pub struct StoreSettings {
    pub config: StoreConfig,
    /// Each store reads all its data once within this time; `None` turns the scrub off.
    pub scrub: Option<Duration>,
}

impl StoreSettings {
    /// For this machine, with a scrub round of `scrub_days`; 0 turns it off.
    ///
    /// # Errors
    /// `scrub_days` is negative or not a number.
    pub fn new(scrub_days: f64) -> Result<StoreSettings, NodeError> {
        let cycle = Duration::try_from_secs_f64(scrub_days * 86_400.0)
            .map_err(|_| NodeError { text: format!("--scrub-days {scrub_days} is no number of days"), exit: 2 })?;
        let config = StoreConfig { slot_size: SLOT, tables_bytes: memory::shares().tables, ..StoreConfig::default() };
        Ok(StoreSettings { config, scrub: (!cycle.is_zero()).then_some(cycle) })
    }
}

/// The stores of a process, as reactor 0 sees them. Cheap to clone.
#[derive(Clone)]
pub struct Stores {
    platform: Platform,
    service: ChunkService,
    /// Reactors 1 and up.
    others: Rc<[Reactor]>,
    /// How many stores have been given a reactor.
    started: Rc<Cell<usize>>,
    settings: StoreSettings,
}

impl Stores {
    pub fn new(platform: &Platform, others: &[Reactor], settings: StoreSettings) -> Stores {
        let (platform, service) = (platform.clone(), ChunkService::default());
        Stores { platform, service, others: others.into(), started: Rc::default(), settings }
    }

    pub fn service(&self) -> &ChunkService {
        &self.service
    }

    /// Opens the store of a directory and serves it.
    pub async fn start(&self, data_dir: &DataDir) -> Result<StoreId, NodeError> {
        let Some(identity) = &data_dir.identity else { return Err(NodeError::new("directory without identity")) };
        let (id, disk, service) = (identity.store, data_dir.disk.share(), self.service.clone());
        let StoreSettings { config, scrub } = self.settings;
        let open = move |platform: &Platform| {
            let (disk, platform) = (disk.open(platform), platform.clone());
            async move {
                let store = Store::open(platform, disk, id, config).await.map_err(|error| error.to_string())?;
                service.add(store.clone());
                store.start_maintenance();
                if let Some(cycle) = scrub {
                    store.start_scrub(cycle);
                }
                Ok(id)
            }
        };
        let opened: Result<StoreId, String> = match self.next_reactor() {
            Some(reactor) => self.platform.run_on(reactor, open).await?,
            None => open(&self.platform).await,
        };
        opened.map_err(|error| NodeError::new(format!("store in {}: {error}", data_dir.disk.path().display())))
    }

    /// `None` is reactor 0.
    fn next_reactor(&self) -> Option<&Reactor> {
        let turn = self.started.replace(self.started.get() + 1);
        let index = platform::reactor::storing(1 + self.others.len()).cycle().nth(turn)?;
        self.others.get(index.checked_sub(1)?)
    }
}
