//! The S3 port of a drill, on which its clones have their real names.
//!
//! The address is in the metadata, so the port comes back after a restart. Every server tries it, and those that have it serve.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use mirror::context::SiteContext;
use platform::net::Listener;
use platform::stop::Stop;
use platform::worker::{Next, StepResult, Worker};
use s3_gateway::gateway::Gateway;
use s3_gateway::server::port::PortKind;

use super::ChunkLayer;
use crate::NodeError;

const RETRY: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct DrillPort {
    site: Rc<SiteContext>,
    chunks: ChunkLayer,
    /// The ordinary gateway, whose settings the drill's takes.
    gateway: Rc<Gateway>,
    /// Empty while nothing is served.
    address: Rc<RefCell<String>>,
    stop: Stop,
}

impl DrillPort {
    /// Follows the site's drills for as long as the process lives.
    pub fn spawn(site: &Rc<SiteContext>, chunks: &ChunkLayer, gateway: &Rc<Gateway>) -> DrillPort {
        let port = DrillPort {
            site: Rc::clone(site),
            chunks: chunks.clone(),
            gateway: Rc::clone(gateway),
            address: Rc::default(),
            stop: Stop::default(),
        };
        gateway.platform.spawn_worker(port.clone()).detach();
        port
    }

    /// Checks that this server can listen on `address`, and fails if it cannot.
    pub async fn check(&self, address: &str) -> Result<(), NodeError> {
        if address.is_empty() || *self.address.borrow() == address {
            return Ok(());
        }
        if !address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok_and(|port| port != 0)) {
            return Err(NodeError::new(format!("{address:.100} is not HOST:PORT with a port of 1 to 65535")));
        }
        self.listen(address).await.map(drop)
    }

    /// Waits a while for this server to serve at the address, or nowhere if that is empty.
    pub async fn comes_to_serve(&self, address: &str) -> bool {
        let clock = self.gateway.platform.clock();
        let waiting = async {
            while *self.address.borrow() != address {
                clock.sleep(POLL).await;
            }
        };
        clock.timeout(PATIENCE, waiting).await.is_ok()
    }

    async fn listen(&self, address: &str) -> Result<Listener, NodeError> {
        let listening = self.gateway.platform.net().listen(address).await;
        listening.map_err(|error| NodeError::new(format!("this server cannot listen on {address:.100}: {error}")))
    }

    async fn serve(&mut self, address: String) -> Result<(), NodeError> {
        let platform = &self.gateway.platform;
        let listener = self.listen(&address).await?;
        let objects = self.gateway.objects.for_drill(self.chunks.writer.clone(), self.chunks.reader.clone());
        self.stop = Stop::default();
        let gateway = Rc::new(Gateway::new(platform, objects, self.gateway.config.clone(), self.stop.clone()));
        platform.tasks().spawn(async move {
            if let Err(error) = s3_gateway::server::accept::serve(PortKind::S3, gateway, Vec::new(), listener).await {
                tracing::error!(%error, "the drill's S3 port is not served any more");
            }
        });
        self.address.replace(address);
        Ok(())
    }
}

impl Worker for DrillPort {
    fn name(&self) -> String {
        "drill-port".into()
    }

    fn state(&self) -> String {
        match self.address.borrow().as_str() {
            "" => "closed".into(),
            address => format!("serves {address}"),
        }
    }

    async fn step(&mut self) -> StepResult {
        let served = self.address.borrow().clone();
        let wanted = self.site.other_drill_address(&served).await;
        self.stop.begin();
        self.address.take();
        if !wanted.is_empty()
            && let Err(error) = self.serve(wanted).await
        {
            tracing::debug!(%error, "the drill's S3 port is not served here");
            return Ok(Next::After(RETRY));
        }
        Ok(Next::Now)
    }
}
