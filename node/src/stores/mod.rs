//! Opens the stores of a process, each on a reactor.

mod echoes;
pub mod registration;
pub mod vitals;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use chunkserver::service::ChunkService;
use chunkserver::store::config::StoreConfig;
use platform::Platform;
use platform::reactor::Reactor;
use tokio::sync::oneshot;
use types::ids::StoreId;

use super::NodeError;
use crate::directories::identity::{DataDir, SLOT};
use crate::resources::memory;

pub const SCRUB_DAYS: f64 = 14.0;
/// A store that needs longer to open goes on in the background, so that the heartbeats begin.
const OPEN_PATIENCE: Duration = Duration::from_secs(2);
/// How long [`wait_until_open`] waits at most, and how often it looks.
const READY_PATIENCE: Duration = Duration::from_secs(30);
const READY_POLL: Duration = Duration::from_millis(20);

/// What the stores of a process are started with.
#[derive(Clone, Copy)]
pub struct StoreSettings {
    pub config: StoreConfig,
    /// Each store reads all its data once within this time; `None` turns the scrub off.
    pub scrub: Option<Duration>,
}

impl StoreSettings {
    /// Returns the settings for this machine, with a scrub round of `scrub_days`; 0 turns the scrub off. Fails if
    /// `scrub_days` is negative or not a number.
    pub fn new(scrub_days: f64) -> Result<StoreSettings, NodeError> {
        let cycle = Duration::try_from_secs_f64(scrub_days * 86_400.0)
            .ok()
            .filter(|cycle| !cycle.is_zero() || scrub_days == 0.0)
            .ok_or_else(|| NodeError { text: format!("--scrub-days {scrub_days} is no number of days"), exit: 2 })?;
        let tables_bytes = memory::shares().tables;
        let config =
            StoreConfig { slot_size: SLOT, tables_bytes, lists_bytes: 2 * tables_bytes, ..StoreConfig::default() };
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
        let platform = platform.clone();
        let service = ChunkService::default();
        Stores { platform, service, others: others.into(), started: Rc::default(), settings }
    }

    pub fn service(&self) -> &ChunkService {
        &self.service
    }

    /// Opens the store of a directory and serves it. If that takes long, it returns while the store is still starting;
    /// a later failure is logged, and leaves the disk silent.
    pub async fn start(&self, data_dir: &DataDir) -> Result<StoreId, NodeError> {
        let Some(identity) = &data_dir.identity else { return Err(NodeError::new("directory without identity")) };
        let id = identity.store;
        let disk = data_dir.disk.share();
        let service = self.service.clone();
        let StoreSettings { config, scrub } = self.settings;
        let config = StoreConfig { feature_level: identity.feature_level, ..config };
        service.expect(id, self.platform.clock().now());
        let open = move |platform: &Platform| {
            let disk = disk.open(platform);
            let platform = platform.clone();
            async move {
                let store = service.open(&platform, disk, id, config).await.map_err(|error| error.to_string())?;
                store.start_maintenance();
                if let Some(cycle) = scrub {
                    store.start_scrub(cycle);
                }
                Ok(id)
            }
        };
        let platform = self.platform.clone();
        let reactor = self.next_reactor().cloned();
        let path = data_dir.disk.path().to_owned();
        let (sender, receiver) = oneshot::channel();
        self.platform.tasks().spawn(async move {
            let opened: Result<StoreId, String> = match reactor {
                Some(reactor) => platform.run_on(&reactor, open).await.unwrap_or_else(|ended| Err(ended.to_string())),
                None => open(&platform).await,
            };
            let opened = opened.map_err(|error| NodeError::new(format!("store in {}: {error}", path.display())));
            if let Err(Err(error)) = sender.send(opened) {
                tracing::error!(%error, "this directory is not served; its chunks are read from the others");
            }
        });
        if let Ok(Ok(opened)) = self.platform.clock().timeout(OPEN_PATIENCE, receiver).await {
            return opened;
        }
        tracing::info!(dir = %data_dir.disk.path().display(), "this store is still starting; it is served once it is open");
        Ok(id)
    }

    /// Chooses the reactor for the next store. `None` stands for reactor 0.
    fn next_reactor(&self) -> Option<&Reactor> {
        let turn = self.started.replace(self.started.get() + 1);
        let index = platform::reactor::storing(1 + self.others.len()).cycle().nth(turn)?;
        self.others.get(index.checked_sub(1)?)
    }
}

/// Waits a while for the stores that are starting, so that a process that says it is ready usually has all its disks.
/// Returns whether there were any.
pub async fn wait_until_open(platform: &Platform, service: &ChunkService) -> bool {
    let clock = platform.clock();
    let began = platform.clock().now();
    let mut has_waited = false;
    while !service.starting(clock.now()).is_empty() && clock.now().saturating_since(began) < READY_PATIENCE {
        clock.sleep(READY_POLL).await;
        has_waited = true;
    }
    has_waited
}
