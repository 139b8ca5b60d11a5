//! Calls to the other site: `rpc` over mutual TLS, with certificates that belong to the link and not to either cluster.

pub mod credentials;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::accounts::Accounts;
use client::meta::MetaClient;
use proto::service::{Answer, Request};
use proto::site::link::{PeerDataset, PeerQuestion, SiteAnswer, SiteRequest};
use proto::site::query::{AskDatasets, Progress};
use proto::site::rows::{LinkCredentials, PeerRow, Role, SiteRow};
use rpc::call::{CallError, Reply};
use rpc::peers::Peers;
use tokio::sync::Semaphore;
use types::ids::{ClusterId, DatasetId, StoreId};

use crate::error::{Result, SiteError};
use crate::metadata::Metadata;

/// Bytes travel on connections of their own, so that they delay no other call, and fill a long pipe.
const BULK_CONNECTIONS: usize = 4;
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(30);
/// The most reads in flight on a link, whatever the number of transfers. That many still complete within their timeout
/// at 2 Mbit/s.
const READS_MAX: usize = 32;
const READ_TIMEOUT: Duration = Duration::from_secs(150);
/// An upper bound on the number of datasets that a site may list.
const DATASETS_MAX: usize = 1_000_000;

/// Caches the link to the other site for as long as the site's row names the same link.
pub(crate) struct Links {
    meta: Metadata,
    accounts: Accounts,
    open: RefCell<Option<Rc<Link>>>,
}

pub(crate) struct Link {
    id: u64,
    own_cluster: u64,
    /// This site's feature level, as it was last read.
    own_level: Cell<u64>,
    pub peer: PeerRow,
    control: Peers,
    bulk: Vec<Peers>,
    /// The address that answered last.
    address_index: Cell<usize>,
    read_count: Cell<usize>,
    read_places: Semaphore,
}

/// What the peer says about itself.
pub(crate) struct Survey {
    pub addresses: Vec<String>,
    /// By id.
    pub datasets: Vec<PeerDataset>,
    pub progress: Vec<Progress>,
    /// Absent if the peer is below feature level 26.
    pub coverage: Option<proto::site::rows::Coverage>,
}

impl Survey {
    pub fn find(&self, id: DatasetId) -> Option<&PeerDataset> {
        self.datasets.binary_search_by_key(&id, |dataset| dataset.id()).ok().map(|index| &self.datasets[index])
    }

    /// The groups that have a member for which neither site is the primary. This happens because the members of a
    /// promoted group become primary one by one.
    pub fn unsettled_groups(&self, is_standby_here: impl Fn(DatasetId) -> bool) -> BTreeSet<String> {
        let members = self.datasets.iter().filter(|peer| !peer.group.is_empty() && !peer.is_deleted);
        let unsettled = members.filter(|peer| peer.role() == Role::Standby && is_standby_here(peer.id()));
        unsettled.map(|peer| peer.group.clone()).collect()
    }
}

impl Links {
    pub fn new(meta: &MetaClient, accounts: &Accounts) -> Links {
        Links { meta: Metadata(meta.clone()), accounts: accounts.clone(), open: RefCell::default() }
    }

    pub async fn of(&self, site: &SiteRow) -> Result<Rc<Link>> {
        let peer = site.peer.as_ref().ok_or_else(SiteError::unpaired)?;
        let open = self.open.borrow().clone().filter(|link| link.id == site.link && link.peer == *peer);
        let link = match open {
            Some(link) => link,
            None => {
                let own = credentials::open(&self.accounts, site).await?;
                Rc::new(Link::new(&self.meta.0, site.link, &own, peer.clone())?)
            }
        };
        self.open.replace(Some(Rc::clone(&link)));
        link.own_level.set(self.meta.feature_level().await?);
        Ok(link)
    }
}

impl Link {
    pub fn new(meta: &MetaClient, id: u64, own: &LinkCredentials, peer: PeerRow) -> Result<Link> {
        let tls = credentials::tls(id, own, &peer.authority)?;
        let connections =
            || Peers::secured(meta.platform().clone(), ClusterId(id), own.secret.clone(), Some(tls.clone()));
        Ok(Link {
            id,
            own_cluster: meta.peers().cluster().0,
            own_level: Cell::new(0),
            control: connections(),
            bulk: (0..BULK_CONNECTIONS).map(|_| connections()).collect(),
            // The workers of this site spread over the peer's nodes.
            address_index: Cell::new(meta.platform().random().below(peer.addresses.len().max(1) as u64) as usize),
            read_count: Cell::new(0),
            read_places: Semaphore::new(READS_MAX),
            peer,
        })
    }

    /// Whether this site had a feature level when the link was last looked up.
    pub fn has_own_level(&self, level: u64) -> bool {
        self.own_level.get() >= level
    }

    pub async fn ask(&self, question: PeerQuestion) -> Result<SiteAnswer> {
        Ok(self.call(&self.control, question, TIMEOUT).await?.0)
    }

    /// Sends a request to the other site whose reply is bulk data.
    pub async fn read(&self, question: PeerQuestion) -> Result<Bytes> {
        let _place = self.read_places.acquire().await;
        let turn = self.read_count.replace(self.read_count.get().wrapping_add(1));
        Ok(self.call(&self.bulk[turn % BULK_CONNECTIONS], question, READ_TIMEOUT).await?.1)
    }

    pub async fn survey(&self) -> Result<Survey> {
        let mut survey = Survey { addresses: Vec::new(), datasets: Vec::new(), progress: Vec::new(), coverage: None };
        loop {
            let after = survey.datasets.last().map_or(0, |dataset| dataset.id);
            let (page, _) =
                self.call(&self.control, PeerQuestion::Survey(AskDatasets { after }), SURVEY_TIMEOUT).await?;
            let is_in_order = [after]
                .into_iter()
                .chain(page.datasets.iter().map(|dataset| dataset.id))
                .is_sorted_by(|one, next| one < next);
            if !is_in_order || page.has_more && page.datasets.is_empty() || survey.datasets.len() > DATASETS_MAX {
                return Err(SiteError::malformed_answer());
            }
            if after == 0 {
                (survey.addresses, survey.progress) = (page.peer.unwrap_or_default().addresses, page.progress);
                survey.coverage = page.coverage;
            }
            survey.datasets.extend(page.datasets);
            if !page.has_more {
                return Ok(survey);
            }
        }
    }

    async fn call(&self, peers: &Peers, question: PeerQuestion, timeout: Duration) -> Result<(SiteAnswer, Bytes)> {
        let cluster = self.own_cluster;
        let feature_level = self.own_level.get();
        let request = Request::Site(Box::new(SiteRequest { cluster, feature_level, question: Some(question) }));
        let first = self.address_index.get();
        let count = self.peer.addresses.len();
        let mut error = SiteError::malformed_answer();
        for index in (first..first + count).map(|index| index % count) {
            let address = &self.peer.addresses[index];
            match peers.call(address, StoreId(0), peers.new_request(), request.clone(), Bytes::new(), timeout).await {
                Ok(Reply { answer: Answer::Site(answer), payload })
                    if answer.peer.as_ref().is_some_and(|peer| peer.cluster == self.peer.cluster) =>
                {
                    self.address_index.set(index);
                    return Ok((*answer, payload));
                }
                Ok(_) => error = SiteError::Unreachable(format!("{address} is not site {}", self.peer.name)),
                Err(refused @ CallError::Refused(_)) => {
                    error = SiteError::of_call(&self.peer.name, refused);
                    if !matches!(error, SiteError::Unavailable(_) | SiteError::Unreadable(_)) {
                        break;
                    }
                }
                Err(silent) => error = SiteError::of_call(&self.peer.name, silent),
            }
            self.address_index.set((index + 1) % count);
        }
        Err(error)
    }
}
