//! A remote whose lease this process has, as the workers that use it see it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mirror::context::SiteContext;
use mirror::throttle::Throttle;
use proto::remote::rows::RemoteRow;
use tokio::sync::{Mutex, Notify};

use crate::error::Result;
use crate::remote::secrets::RemoteSecrets;
use crate::remote::store::Remote;
use crate::remote::times::RetryTimes;
use crate::remote_metadata::RemoteMetadata;

pub(crate) struct Lease {
    pub site: Rc<SiteContext>,
    pub secrets: RemoteSecrets,
    /// Its commands are refused once another process has the lease.
    pub meta: RemoteMetadata,
    pub times: RetryTimes,
    /// A backup holds this while it runs, and so does the dropping of snapshots when the disks are nearly full.
    pub snapshots: Mutex<()>,
    /// A job has ended, which may have found the remote down or up again.
    pub needs_probe: Cell<bool>,
    /// All transfers to and from the remote share its bandwidth.
    throttle: Rc<Throttle>,
    /// The remote's row, and the cluster clock when it was read.
    last_read: RefCell<(RemoteRow, u64)>,
    was_read: Notify,
}

impl Lease {
    pub fn new(site: Rc<SiteContext>, secrets: RemoteSecrets, meta: RemoteMetadata, times: RetryTimes) -> Lease {
        Lease {
            site,
            secrets,
            meta,
            times,
            snapshots: Mutex::new(()),
            needs_probe: Cell::new(false),
            throttle: Rc::default(),
            last_read: RefCell::default(),
            was_read: Notify::new(),
        }
    }

    /// Passes the remote's row on to the workers, each time it has been read.
    pub fn publish(&self, row: &RemoteRow, clock_ms: u64) {
        self.throttle.set_limit(row.access.bandwidth);
        self.last_read.replace((row.clone(), clock_ms));
        self.was_read.notify_one();
    }

    pub fn row(&self) -> RemoteRow {
        self.last_read.borrow().0.clone()
    }

    /// Waits for a row that this function has not returned yet, and returns it with the cluster clock. Only one worker calls it.
    pub async fn next_row(&self) -> (RemoteRow, u64) {
        self.was_read.notified().await;
        self.last_read.borrow().clone()
    }

    /// Makes a client of the remote with the address and the key that `row` has.
    pub async fn open(&self, row: &RemoteRow) -> Result<Rc<Remote>> {
        let remote = Remote::patient(self.site.platform(), self.secrets.config_of(row).await?)?;
        Ok(Rc::new(remote.sharing(&self.throttle)))
    }
}
