//! Opens the stores of a process, each on a reactor.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::service::ChunkService;
use chunkserver::store::Store;
use chunkserver::store::config::StoreConfig;
use platform::Platform;
use platform::reactor::Reactor;
use types::ids::StoreId;

use super::identity::{DataDir, SLOT};
use super::{NodeError, memory};

/// The default of `--scrub-days`.
pub const SCRUB_DAYS: f64 = 14.0;

/// The stores of a process, as reactor 0 sees them. Cheap to clone.
#[derive(Clone)]
pub struct Stores {
    platform: Platform,
    service: ChunkService,
    /// Reactors 1 and up.
    others: Rc<[Reactor]>,
    /// How many stores have been given a reactor.
    started: Rc<Cell<usize>>,
    scrub: Option<Duration>,
}

impl Stores {
    /// Each store reads all its data once within `scrub`.
    pub fn new(platform: &Platform, others: &[Reactor], scrub: Option<Duration>) -> Stores {
        let (platform, service) = (platform.clone(), ChunkService::default());
        Stores { platform, service, others: others.into(), started: Rc::default(), scrub }
    }

    /// Where they are served.
    pub fn service(&self) -> &ChunkService {
        &self.service
    }

    /// Opens the store of a directory and serves it.
    ///
    /// # Errors
    /// A disk error.
    pub async fn start(&self, data_dir: &DataDir) -> Result<StoreId, NodeError> {
        let Some(identity) = &data_dir.identity else { return Err(NodeError::new("directory without identity")) };
        let (id, disk, service, scrub) = (identity.store, data_dir.disk.share(), self.service.clone(), self.scrub);
        let tables_bytes = usize::try_from(memory::shares().tables).unwrap_or(usize::MAX);
        let config = StoreConfig { slot_size: SLOT, tables_bytes, ..StoreConfig::default() };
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

/// The duration of a scrub round; `None` turns the scrub off.
///
/// # Errors
/// `days` is negative or not a number.
pub fn scrub_cycle(days: f64) -> Result<Option<Duration>, NodeError> {
    let cycle = Duration::try_from_secs_f64(days * 86_400.0)
        .map_err(|_| NodeError { text: format!("--scrub-days {days} is no number of days"), exit: 2 })?;
    Ok((!cycle.is_zero()).then_some(cycle))
}
