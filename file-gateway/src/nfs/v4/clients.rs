//! The clients that use this gateway, and their rows.
//!
//! Anybody may introduce a client, so a new one is kept only in memory, among a bounded number. It is stored when it first uses an
//! export, and from then on counts for the export's account.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::meta::{MetaClient, MetaError};
use platform::clock::Instant;
use platform::worker::{Next, StepResult, Worker};
use proto::ask;
use proto::export::ExportRow;
use proto::nfs::{AskNfsClients, BeginNfsSession, LEASE, NamedNfsClient, NfsClientRow, NfsOrigin, NfsOwner, PAGE};
use proto::operations::Body;
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::tree::errno::Errno;
use types::ids::Partition;
use types::names::ROOT_ACCOUNT;
use types::network::Network;

use super::client::Client;
use super::session::{ChannelLimits, Session, SessionId};
use super::status::{Result, Status, require};

const UNSTORED_MAX: usize = 1024;
const UNSTORED_OF_ORIGIN_MAX: usize = 64;
const REPORT_PERIOD: Duration = Duration::from_secs(2);
/// After this time without an answered report, a call waits for one, so that a gateway that is cut off prolongs no lease.
const RENEWAL_TRUSTED: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(in crate::nfs) struct Clients {
    meta: MetaClient,
    stored: RefCell<BTreeMap<u64, Rc<Client>>>,
    unstored: RefCell<BTreeMap<u64, Rc<Client>>>,
}

impl Clients {
    pub fn new(meta: &MetaClient) -> Clients {
        Clients { meta: meta.clone(), stored: RefCell::default(), unstored: RefCell::default() }
    }

    /// EXCHANGE_ID: finds the client of an owner, or makes one.
    pub(super) async fn introduce(&self, origin: &NfsOrigin, name: &[u8], verifier: u64) -> Result<Rc<NfsClientRow>> {
        let digest =
            crypto::hash::sha256(&[origin.address.as_bytes(), &[origin.has_privileged_port.into()], name].concat());
        let owner = NfsOwner { origin: origin.clone(), digest: digest.into() };
        let mut stored = self.meta.query(ask::NfsClientOf(owner.clone())).await.map_err(|_| Status::DELAY)?.pop();
        if let Some(row) = stored.take_if(|row| row.verifier == verifier) {
            return Ok(Rc::new(row));
        }
        let mut unstored = self.unstored.borrow_mut();
        if let Some(row) = unstored.range(owner.ids()).map(|(_, client)| client.row()).find(|row| row.owner == owner) {
            if row.verifier == verifier {
                return Ok(row);
            }
            unstored.remove(&row.id);
        }
        make_room(&mut unstored, origin);
        let id = owner.ids().start() + self.meta.platform().random().below(u32::MAX.into());
        let client = Rc::new(Client::new(NfsClientRow { id, owner, verifier, ..NfsClientRow::default() }, self.now()));
        client.predecessor.set(stored.map(|row| row.id));
        unstored.insert(id, Rc::clone(&client));
        Ok(client.row())
    }

    /// CREATE_SESSION. When it returns, no call of an earlier session can change anything, on any gateway.
    pub(super) async fn begin_session(
        &self,
        origin: &NfsOrigin,
        begin: BeginNfsSession,
        limits: ChannelLimits,
    ) -> Result<Rc<Session>> {
        let client = self.load(origin, begin.client).await?;
        let _changing = client.changing.lock().await;
        if let Some(session) = client.session().filter(|_| client.row().sequence == begin.sequence) {
            return Ok(session);
        }
        let next = client.row().with_session(begin.sequence).ok_or(Status::SEQ_MISORDERED)?;
        if let Some(id) = client.predecessor.get() {
            self.remove_row(id).await?;
            client.predecessor.take();
        }
        let mut generation = next.generation;
        if client.is_stored() {
            generation = self.command(Body::BeginNfsSession(begin)).await.map_err(|refusal| match refusal {
                Refusal::Replaced => Status::SEQ_MISORDERED,
                Refusal::Tree(Errno::Stale) => Status::STALE_CLIENTID,
                _ => Status::DELAY,
            })?;
            self.renew(&[Rc::clone(&client)]).await;
        } else {
            client.observe(next);
        }
        let id = SessionId { client: begin.client, nonce: self.meta.platform().random().next_u64() };
        let session = Rc::new(Session::new(id, generation, limits));
        client.begin_session(Rc::clone(&session));
        Ok(session)
    }

    /// Finds a session, and notes that its client is alive.
    pub(super) fn session(&self, origin: &NfsOrigin, id: SessionId) -> Result<(Rc<Client>, Rc<Session>)> {
        let client = self.find(id.client).filter(|client| client.row().admits(origin)).ok_or(Status::BADSESSION)?;
        let session = client.session().filter(|session| session.id == id).ok_or(Status::BADSESSION)?;
        client.heard_at.set(self.now());
        Ok((client, session))
    }

    /// Stores a client that is about to use an export or a plain name, unless it has a row.
    pub(super) async fn store(&self, client: &Rc<Client>, export: Option<&ExportRow>) -> Result<()> {
        let _changing = client.changing.lock().await;
        if client.is_stored() {
            return Ok(());
        }
        // The node of a claim reaches a Service from one or another of its addresses, depending on where the gateway runs.
        let networks = export.iter().filter(|export| !export.holder.is_empty()).flat_map(|export| &export.networks);
        let row = NfsClientRow {
            account: export.map_or(ROOT_ACCOUNT.into(), |export| export.account.clone()),
            other_addresses: networks
                .filter_map(|text| Some(text.parse::<Network>().ok()?.only_address()?.to_string()))
                .collect(),
            ..NfsClientRow::clone(&client.row())
        };
        match self.command(Body::RegisterNfsClient(row.clone())).await {
            Ok(holder) => {
                self.unstored.borrow_mut().remove(&row.id);
                self.stored.borrow_mut().insert(row.id, Rc::clone(client));
                client.observe(NfsClientRow { holder, ..row });
                Ok(())
            }
            Err(Refusal::Quota) => Err(Errno::Quota.into()),
            // The client finds out by its next CREATE_SESSION which row it has.
            Err(_) => {
                self.forget(client);
                Err(Status::BADSESSION)
            }
        }
    }

    /// DESTROY_CLIENTID.
    pub(super) async fn destroy(&self, origin: &NfsOrigin, id: u64) -> Result<()> {
        let client = self.load(origin, id).await?;
        require(client.session().is_none(), Status::CLIENTID_BUSY)?;
        if client.is_stored() {
            self.remove_row(id).await?;
        }
        self.forget(&client);
        Ok(())
    }

    pub(super) async fn renew_if_overdue(&self, client: &Rc<Client>) {
        if client.is_stored() && self.now().saturating_since(client.renewed_at.get()) > RENEWAL_TRUSTED {
            self.renew(&[Rc::clone(client)]).await;
        }
    }

    /// Reports stored clients to the leader, and learns what has become of them.
    pub(super) async fn renew(&self, clients: &[Rc<Client>]) {
        let asked_at = self.now();
        let ids = clients.iter().map(|client| client.row().id).collect();
        let mut rows = self.rows(AskNfsClients { ids, renews: true }).await;
        for client in clients {
            client.renewed_at.set(asked_at);
            rows.remove(&client.row().id).map_or_else(|| self.forget(client), |row| client.observe(row));
        }
    }

    /// A client with its present row.
    async fn load(&self, origin: &NfsOrigin, id: u64) -> Result<Rc<Client>> {
        let unstored = self.unstored.borrow().get(&id).cloned();
        if let Some(client) = unstored.filter(|client| client.row().admits(origin)) {
            return Ok(client);
        }
        let row = self.rows(AskNfsClients { ids: vec![id], renews: false }).await.remove(&id);
        let row = row.filter(|row| row.admits(origin)).ok_or(Status::STALE_CLIENTID)?;
        let client = Rc::clone(
            self.stored.borrow_mut().entry(id).or_insert_with(|| Rc::new(Client::new(row.clone(), self.now()))),
        );
        client.observe(row);
        client.heard_at.set(self.now());
        Ok(client)
    }

    /// It waits for a leader without limit. After an error, Linux would introduce itself anew or pause for long.
    async fn rows(&self, ask: AskNfsClients) -> BTreeMap<u64, NfsClientRow> {
        loop {
            match self.meta.query(ask::NfsClients(ask.clone())).await {
                Ok(rows) => return rows.into_iter().map(|row| (row.id, row)).collect(),
                Err(_) => self.meta.platform().clock().sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn remove_row(&self, id: u64) -> Result<()> {
        self.command(Body::EndNfsClient(NamedNfsClient { id })).await.map_err(|_| Status::DELAY)?;
        self.find(id).inspect(|client| self.forget(client));
        Ok(())
    }

    /// Returns the number in the outcome. A command is sent again while that is unknown, which is safe for each of these.
    async fn command(&self, body: Body) -> std::result::Result<u64, Refusal> {
        loop {
            match self.meta.command(Partition(0), body.clone()).await {
                Ok(outcome) => return Ok(outcome.read::<Registered>().id),
                Err(MetaError::Refused { refusal, .. }) => return Err(refusal),
                Err(_) => self.meta.platform().clock().sleep(RETRY_PAUSE).await,
            }
        }
    }

    fn find(&self, id: u64) -> Option<Rc<Client>> {
        [&self.stored, &self.unstored].into_iter().find_map(|clients| clients.borrow().get(&id).cloned())
    }

    fn forget(&self, client: &Client) {
        client.end_session();
        self.stored.borrow_mut().remove(&client.row().id);
        self.unstored.borrow_mut().remove(&client.row().id);
    }

    fn now(&self) -> Instant {
        self.meta.platform().clock().now()
    }
}

/// The worker that reports the clients that this gateway hears from, and drops the sessions of those that have left.
pub(in crate::nfs) struct LeaseRenewal(pub Rc<Clients>);

impl Worker for LeaseRenewal {
    fn name(&self) -> String {
        "nfs-lease-renewal".into()
    }

    fn state(&self) -> String {
        format!("{} clients of version 4", self.0.stored.borrow().len())
    }

    async fn step(&mut self) -> StepResult {
        let now = self.0.now();
        for clients in [&self.0.stored, &self.0.unstored] {
            clients.borrow_mut().retain(|_, client| {
                Rc::strong_count(client) > 1 || now.saturating_since(client.heard_at.get()) < 2 * LEASE
            });
        }
        let heard: Vec<_> = self.0.stored.borrow().values().filter(|client| client.needs_renewal()).cloned().collect();
        for page in heard.chunks(PAGE) {
            self.0.renew(page).await;
        }
        Ok(Next::After(REPORT_PERIOD))
    }
}

/// A machine that introduces many clients pushes out only its own.
fn make_room(unstored: &mut BTreeMap<u64, Rc<Client>>, origin: &NfsOrigin) {
    let is_own = |client: &Client| client.row().owner.origin == *origin;
    let has_too_many = unstored.values().filter(|client| is_own(client)).count() >= UNSTORED_OF_ORIGIN_MAX;
    if has_too_many || unstored.len() >= UNSTORED_MAX {
        let oldest =
            unstored.iter().min_by_key(|(_, client)| (!is_own(client), client.heard_at.get())).map(|(id, _)| *id);
        oldest.and_then(|id| unstored.remove(&id));
    }
}
