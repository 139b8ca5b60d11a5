//! The sessions of a mount. It joins the tree in each of them before it changes anything, and so learns of an eviction.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use proto::level;
use proto::operations::Body;
use proto::tree::change::{Caller, Change};
use proto::tree::errno::Errno;
use proto::tree::mounts::{Join, SavedChanges};

use super::{Result, SendError, TreeClient, classify};
use crate::meta::MetaError;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Shared by all clones of a [`TreeClient`].
#[derive(Default)]
pub(super) struct Registration {
    is_mounted: Cell<bool>,
    writes_back: Cell<bool>,
    place: RefCell<String>,
    /// The last session in which the mount has joined.
    joined: Cell<u64>,
    /// The last session in which the cluster's feature level was too low for that.
    too_old: Cell<u64>,
    /// The sessions under which the tree may know the mount.
    sessions: RefCell<BTreeSet<u64>>,
    is_evicted: Cell<bool>,
    joining: tokio::sync::Mutex<()>,
}

impl TreeClient {
    /// Sets the directory that operators are shown for a mount which is started afterwards.
    pub fn set_place(&self, place: String) {
        self.registration.place.replace(place);
    }

    /// Whether this mount has learnt that an operator has evicted it.
    pub fn is_evicted(&self) -> bool {
        self.registration.is_evicted.get()
    }

    pub(crate) fn set_mounted(&self, is_mounted: bool) {
        self.registration.is_mounted.set(is_mounted);
        self.registration.writes_back.set(self.queue().is_some());
    }

    /// Whether commands in this session may use what feature level 27 has added.
    pub(crate) fn has_joined(&self, session: u64) -> bool {
        session != 0 && session <= self.registration.joined.get()
    }

    /// The process's session, registering one if it has none. Fails with EIO on a mount that is evicted.
    pub(crate) async fn session(&self) -> Result<u64> {
        loop {
            let session = self.process_session().await?;
            if !self.must_join(session)? {
                return Ok(session);
            }
            self.meta.platform().clock().timeout(self.timeout, self.join(session)).await.map_err(|_| Errno::Io)??;
        }
    }

    /// Tells operators of saved changes. This is the one command that an evicted mount still sends.
    pub(crate) async fn note_saved(&self, saved: SavedChanges) -> Result<()> {
        self.require_level(level::DURABLE_DELEGATIONS).await?;
        let saved = SavedChanges { session: self.registration.joined.get(), ..saved };
        let body = Body::ChangeTree(self.body(&Caller::default(), Change::NoteSaved(saved)));
        loop {
            match self.send(self.process_session().await?, 0, body.clone()).await {
                Err(SendError::NotApplied) => {}
                noted => return Ok(noted.map(drop)?),
            }
        }
    }

    async fn process_session(&self) -> Result<u64> {
        let clock = self.meta.platform().clock();
        let deadline = clock.now() + self.timeout;
        loop {
            match self.meta.register().await {
                Err(MetaError::Unavailable(_)) if clock.now() < deadline => {}
                registered => return Ok(registered.map_err(classify)?),
            }
        }
    }

    fn must_join(&self, session: u64) -> Result<bool> {
        let own = &self.registration;
        if own.is_evicted.get() {
            return Err(Errno::Io);
        }
        let is_too_old = own.too_old.get() == session && self.level.seen() < level::DURABLE_DELEGATIONS;
        Ok(own.is_mounted.get() && own.joined.get() != session && !is_too_old)
    }

    /// Makes one attempt. The caller looks again whether its session has joined.
    #[boxed(?Send)]
    async fn join(&self, session: u64) -> Result<()> {
        let own = &self.registration;
        let _turn = own.joining.lock().await;
        if self.meta.session() != session || !self.must_join(session)? {
            return Ok(());
        }
        while self.level.has(level::DURABLE_DELEGATIONS).await.is_err() {
            self.meta.platform().clock().sleep(RETRY_PAUSE).await;
        }
        if self.level.seen() < level::DURABLE_DELEGATIONS {
            own.too_old.set(session);
            own.sessions.replace([session].into());
            return Ok(());
        }
        own.sessions.borrow_mut().insert(session);
        let earlier_sessions = own.sessions.borrow().range(..session).copied().collect();
        let join = Join { earlier_sessions, writes_back: own.writes_back.get(), place: own.place.borrow().clone() };
        match self.change_in(session, Change::Join(join)).await {
            Ok(_) => {
                own.joined.set(session);
                own.sessions.replace([session].into());
            }
            Err(SendError::Refused(Errno::NotPermitted)) => {
                tracing::error!("an operator has evicted this mount; all changes fail until it is mounted again");
                own.is_evicted.set(true);
            }
            Err(SendError::Refused(errno)) => return Err(errno),
            Err(SendError::NotApplied | SendError::Unknown) => {}
        }
        Ok(())
    }
}
