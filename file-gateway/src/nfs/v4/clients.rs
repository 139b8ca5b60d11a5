//! The clients that use this gateway, and their rows.
//!
//! Anybody may introduce a client, so a new one is kept only in memory, among a bounded number. It is stored when it first uses an
//! export, and from then on counts for the export's account.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use client::meta::{MetaClient, MetaError};
use platform::clock::Instant;
use platform::injected::InjectedBug;
use platform::worker::{Next, StepResult, Worker};
use proto::export::ExportRow;
use proto::nfs::{AskNfsClients, BeginNfsSession, LEASE, NamedNfsClient, NfsClientRow, NfsOrigin, NfsOwner, PAGE};
use proto::operations::Body;
use proto::outcome::Registered;
use proto::refusal::Refusal;
use proto::tree::errno::Errno;
use proto::{ask, level};
use types::ids::Partition;
use types::names::ROOT_ACCOUNT;
use types::network::Network;

use super::arguments::Introduction;
use super::client::{Client, Reclaim};
use super::session::{ChannelLimits, Session, SessionId, SessionStanding};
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
    /// The cluster is known to have the feature level for stored opens and shared generations.
    stores_opens: Cell<bool>,
}

impl Clients {
    pub fn new(meta: &MetaClient) -> Clients {
        Clients {
            meta: meta.clone(),
            stored: RefCell::default(),
            unstored: RefCell::default(),
            stores_opens: Cell::new(false),
        }
    }

    pub(super) fn stores_opens(&self) -> bool {
        self.stores_opens.get()
    }

    /// EXCHANGE_ID: finds the client of an owner, or makes one. The cases are those of RFC 8881, section 18.35.4.
    pub(super) async fn introduce(
        &self,
        origin: &NfsOrigin,
        uid: u32,
        asked: &Introduction,
    ) -> Result<Rc<NfsClientRow>> {
        let Introduction { verifier, owner: ref name, is_update } = *asked;
        let flags = u8::from(origin.has_privileged_port) | u8::from(origin.has_tls) << 1;
        let digest = crypto::hash::sha256(&[origin.address.as_bytes(), &[flags], name].concat());
        let owner = NfsOwner { origin: origin.clone(), digest: digest.into() };
        let stored =
            self.meta.query(ask::NfsClientOf(owner.clone())).await.map_err(|_| Status::DELAY)?.pop().map(Rc::new);
        let in_memory = Vec::from_iter(self.unstored.borrow().range(owner.ids()).map(|(_, client)| client.row()));
        let (confirmed, unconfirmed): (Vec<_>, Vec<_>) =
            in_memory.into_iter().filter(|row| row.owner == owner).partition(|row| row.generation > 0);
        let confirmed = Vec::from_iter(stored.into_iter().chain(confirmed));
        let present = confirmed.iter().find(|row| row.verifier == verifier).or(confirmed.last());
        match present {
            None => require(!is_update, Status::NOENT)?,
            Some(row) if row.principal.is_some_and(|principal| principal != uid) => {
                require(!is_update, Status::PERM)?;
                let is_in_use = row.may_hold_locks || self.find(row.id).is_none_or(|client| client.has_session());
                require(!is_in_use, Status::CLID_INUSE)?;
            }
            Some(row) if row.verifier == verifier => return Ok(Rc::clone(row)),
            Some(_) => require(!is_update, Status::NOT_SAME)?,
        }
        let mut unstored = self.unstored.borrow_mut();
        unconfirmed.iter().for_each(|row| drop(unstored.remove(&row.id)));
        make_room(&mut unstored, origin);
        let id = owner.ids().start() + self.meta.platform().random().below(u32::MAX.into());
        let row = NfsClientRow { id, owner, verifier, principal: Some(uid), ..NfsClientRow::default() };
        let client = Rc::new(Client::new(row, self.now()));
        client.predecessors.replace(confirmed.iter().map(|row| row.id).collect());
        unstored.insert(id, Rc::clone(&client));
        Ok(client.row())
    }

    /// CREATE_SESSION. When it returns, no call of a session at another gateway can change anything, nor one of a session that has ended.
    pub(super) async fn begin_session(
        &self,
        origin: &NfsOrigin,
        uid: u32,
        mut begin: BeginNfsSession,
        limits: ChannelLimits,
    ) -> Result<Rc<Session>> {
        self.learn_level().await;
        let client = self.load(origin, begin.client).await?;
        let _changing = client.changing.lock().await;
        if let Some(session) = client.repeated_session(begin.sequence) {
            return Ok(session);
        }
        let before = client.row();
        if self.stores_opens() && client.prepare_to_share() {
            begin.shared_generation = before.session_generation;
        }
        let next = before.with_session(begin).ok_or(Status::SEQ_MISORDERED)?;
        require(before.generation > 0 || before.principal == Some(uid), Status::CLID_INUSE)?;
        require(limits.is_usable(), Status::TOOSMALL)?;
        let predecessors = client.predecessors.borrow().clone();
        for id in predecessors {
            self.remove(id).await?;
        }
        client.predecessors.take();
        let mut generation = next.session_generation;
        if client.is_stored() {
            generation = self.command(Body::BeginNfsSession(begin)).await.map_err(|refusal| match refusal {
                Refusal::Replaced => Status::SEQ_MISORDERED,
                Refusal::Tree(Errno::Stale) => Status::STALE_CLIENTID,
                _ => Status::DELAY,
            })?;
            self.renew(&[Rc::clone(&client)]).await;
            if client.reclaim.get() == Reclaim::Pending && generation != begin.shared_generation {
                client.reclaim.set(Reclaim::Unknown);
            }
        } else {
            client.observe(next);
        }
        let id = SessionId::new(begin.client, generation, self.meta.platform().random().next_u64() as u32);
        if client.arrival.get() == 0 || client.own_generation.get() != before.session_generation {
            client.arrival.set(generation);
        }
        let session = Rc::new(Session::new(id, generation, client.arrival.get(), limits));
        if client.is_stored() {
            session.standing.set(SessionStanding::Fenced);
        }
        client.begin_session(begin.sequence, Rc::clone(&session));
        Ok(session)
    }

    /// Finds a session, and notes that its client is alive.
    pub(super) fn session(&self, origin: &NfsOrigin, id: SessionId) -> Result<(Rc<Client>, Rc<Session>)> {
        let client = self.find(id.client).filter(|client| client.row().admits(origin)).ok_or(Status::BADSESSION)?;
        let session = client.session(id).ok_or(Status::BADSESSION)?;
        client.heard_at.set(self.now());
        Ok((client, session))
    }

    /// Like [`Clients::session`], but it fails only when the session has ended at every gateway. A client that is told so abandons the
    /// session's calls. If it then went back to the session's gateway, its next session would share the generation of those calls.
    pub(super) async fn session_or_fence(
        &self,
        origin: &NfsOrigin,
        id: SessionId,
    ) -> Result<(Rc<Client>, Rc<Session>)> {
        loop {
            let found = self.session(origin, id);
            let is_own = |client: Rc<Client>| id.is_of_generation(client.own_generation.get());
            if found.is_ok() || self.find(id.client).is_some_and(is_own) || !self.learn_level().await {
                return found;
            }
            let row = self.rows(AskNfsClients { ids: vec![id.client], renews: false }).await.remove(&id.client);
            let Some(row) = row.filter(|row| row.admits(origin) && id.is_of_generation(row.session_generation)) else {
                return found;
            };
            if self.meta.platform().injected(InjectedBug::NfsLeftSessionShared) {
                return found;
            }
            let begin = BeginNfsSession { client: row.id, sequence: row.sequence, shared_generation: 0 };
            match self.command(Body::BeginNfsSession(begin)).await {
                Err(Refusal::Replaced) => {}
                Ok(_) | Err(Refusal::Tree(Errno::Stale)) => return found,
                Err(_) => return Err(Status::DELAY),
            }
        }
    }

    /// Stores a client that is about to use an export or a plain name, unless it has a row.
    pub(super) async fn store(&self, client: &Rc<Client>, export: Option<&ExportRow>) -> Result<()> {
        let _changing = client.changing.lock().await;
        if client.is_stored() {
            return Ok(());
        }
        // The node of a claim reaches a Service from one or another of its addresses, depending on where the gateway runs.
        let networks = export.iter().filter(|export| !export.holder.is_empty()).flat_map(|export| &export.networks);
        let mut row = NfsClientRow {
            account: export.map_or(ROOT_ACCOUNT.into(), |export| export.account.clone()),
            other_addresses: networks
                .filter_map(|text| Some(text.parse::<Network>().ok()?.only_address()?.to_string()))
                .collect(),
            ..NfsClientRow::clone(&client.row())
        };
        if self.stores_opens() {
            row.has_reclaimed = client.reclaim.get() == Reclaim::Complete;
            row.settled_generation = row.session_generation;
        } else {
            row.principal = None;
        }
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
        require(!client.has_session(), Status::CLIENTID_BUSY)?;
        self.remove(id).await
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
            let has_expired = client.row().generation == 0 && self.now() > client.heard_at.get() + LEASE;
            return require(!has_expired, Status::STALE_CLIENTID).map(|()| client);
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

    /// Returns [`Clients::stores_opens`], after it has asked the leader if need be.
    async fn learn_level(&self) -> bool {
        while !self.stores_opens() {
            match self.meta.query(ask::Cluster).await {
                Ok(cluster) if cluster.as_ref().is_some_and(|row| row.feature_level >= level::NFS_OPENS) => {
                    self.stores_opens.set(true)
                }
                Ok(_) => return false,
                Err(_) => self.meta.platform().clock().sleep(RETRY_PAUSE).await,
            }
        }
        true
    }

    async fn remove(&self, id: u64) -> Result<()> {
        if !self.unstored.borrow().contains_key(&id) {
            self.command(Body::EndNfsClient(NamedNfsClient { id })).await.map_err(|_| Status::DELAY)?;
        }
        self.find(id).inspect(|client| self.forget(client));
        Ok(())
    }

    /// Returns the number in the outcome. A command is sent again while that is unknown, which is safe for each of these.
    pub(super) async fn command(&self, body: Body) -> std::result::Result<u64, Refusal> {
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
        client.end_all_sessions();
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
            self.0.learn_level().await;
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
