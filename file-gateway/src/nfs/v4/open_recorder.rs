//! Stores the opens of this gateway's clients in the background, all in one command a second. An open that is closed before that costs nothing.
//!
//! Until an open is stored, this gateway's mount keeps its file. The close of a stored open is answered only once it is stored, because nobody
//! would send it again. Updates are sent one command at a time, so they are applied in their order.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use platform::clock::{Clock, Instant};
use platform::worker::{Next, StepResult, Worker};
use proto::nfs::PAGE;
use proto::nfs_opens::{NfsOpen, NfsOpenKey, OpenChange, OpenUpdate, RecordNfsOpens};
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::tree::errno::Errno;
use tokio::sync::{Mutex, RwLock};

use super::clients::Clients;
use super::status::{Result, Status};
use crate::nfs::open_tree::FileHold;
use crate::nfs::served_file::ServedFile;

const PERIOD: Duration = Duration::from_secs(1);
/// A younger update waits for the next period.
const AGE_MIN: Duration = Duration::from_millis(500);

pub(in crate::nfs) struct OpenRecorder {
    clock: Clock,
    clients: Rc<Clients>,
    /// By open and session generation.
    pending: RefCell<BTreeMap<(NfsOpenKey, u64), PendingUpdate>>,
    sending: Mutex<()>,
    /// Each OPEN holds it in shared mode from its look at the denials until its update is pending.
    pub(super) admitting: RwLock<()>,
}

struct PendingUpdate {
    open: NfsOpen,
    change: OpenChange,
    since: Instant,
    /// Otherwise the open has no row, and a close need not be sent.
    may_be_stored: bool,
    _hold: Option<FileHold>,
}

impl OpenRecorder {
    pub fn new(clock: &Clock, clients: Rc<Clients>) -> OpenRecorder {
        let (pending, sending, admitting) = Default::default();
        OpenRecorder { clock: clock.clone(), clients, pending, sending, admitting }
    }

    /// `may_be_stored` matters only if no update of this open is pending. A close then is always sent.
    pub(super) fn note(&self, file: &ServedFile, mut open: NfsOpen, mut change: OpenChange, may_be_stored: bool) {
        if !self.clients.stores_opens() {
            return;
        }
        let hold = (change != OpenChange::Close).then(|| file.tree.hold(open.key.inode));
        let mut pending = self.pending.borrow_mut();
        let earlier = pending.remove(&(open.key, open.generation));
        let may_be_stored = match &earlier {
            Some(earlier) => earlier.may_be_stored || change == OpenChange::Close && may_be_stored,
            None => may_be_stored || change == OpenChange::Close,
        };
        match (change, earlier.as_ref().map(|earlier| (earlier.change, earlier.open.shares))) {
            (OpenChange::Close, _) if !may_be_stored => return,
            (OpenChange::Add | OpenChange::Resume, Some((OpenChange::Close, _))) => change = OpenChange::Replace,
            (OpenChange::Add | OpenChange::Resume, Some((before, shares))) => {
                open.shares = open.shares.with(shares);
                change = if before == OpenChange::Resume { change } else { before };
            }
            _ => {}
        }
        let since = earlier.map_or(self.clock.now(), |earlier| earlier.since);
        pending.insert((open.key, open.generation), PendingUpdate { open, change, since, may_be_stored, _hold: hold });
    }

    /// Stores all pending updates.
    pub async fn flush(&self) {
        let _sending = self.sending.lock().await;
        self.send_pending(|_| true).await;
    }

    /// Returns when the close of this open is stored, if that is needed. Young opens are left, since each would then need a commit to close.
    pub(super) async fn store_close(&self, open: NfsOpen) {
        if self.pending.borrow().contains_key(&(open.key, open.generation)) {
            let _sending = self.sending.lock().await;
            self.send_pending(|update| matches!(update.change, OpenChange::Close | OpenChange::Replace)).await;
        }
    }

    /// Stores all pending updates, and then this one.
    pub(super) async fn store_now(&self, open: NfsOpen, change: OpenChange) -> Result<()> {
        let _sending = self.sending.lock().await;
        self.send_pending(|_| true).await;
        self.send(vec![OpenUpdate { open, change: change.into() }]).await.map_err(|refusal| match refusal {
            Refusal::Tree(Errno::WouldBlock) => Status::SHARE_DENIED,
            Refusal::Tree(errno) => errno.into(),
            _ => Status::DELAY,
        })
    }

    async fn send_pending(&self, is_due: impl Fn(&PendingUpdate) -> bool) {
        let due = Vec::from_iter(self.pending.borrow_mut().extract_if(.., |_, update| is_due(update)));
        for page in due.chunks(PAGE) {
            let updates = page.iter().map(|(_, update)| OpenUpdate { open: update.open, change: update.change.into() });
            if let Err(refusal) = self.send(updates.collect()).await {
                tracing::warn!(?refusal, "opens of NFS clients were not stored");
            }
        }
    }

    async fn send(&self, updates: Vec<OpenUpdate>) -> std::result::Result<(), Refusal> {
        self.clients.command(Body::RecordNfsOpens(RecordNfsOpens { updates })).await.map(drop)
    }
}

pub(in crate::nfs) struct OpenRecording(pub Rc<OpenRecorder>);

impl Worker for OpenRecording {
    fn name(&self) -> String {
        "nfs-open-recording".into()
    }

    fn state(&self) -> String {
        format!("{} opens and closes wait", self.0.pending.borrow().len())
    }

    async fn step(&mut self) -> StepResult {
        let _sending = self.0.sending.lock().await;
        let now = self.0.clock.now();
        self.0.send_pending(|update| now >= update.since + AGE_MIN).await;
        Ok(Next::After(PERIOD))
    }
}
