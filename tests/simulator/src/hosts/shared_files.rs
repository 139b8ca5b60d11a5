//! NFS clients raise a counter under a lock, and write to files of their own, while their gateways fail.
//!
//! No two clients hold the lock, every read finds the last acknowledged write, and no call fails. In some seeds one more client falls
//! silent while it holds the lock: that must last for a lease, and its next write must be refused.
//!
//! Further clients keep files open that others delete. Such a file lives until it is closed or its client's lease ends, and no longer.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use file_gateway::nfs::v4::status::{Result, Status};
use proto::nfs::LEASE;

use super::nfs_client::{NfsClient, OpenFile};
use super::site::{NODES, Site};
use crate::checkers::{Checker, OPERATIONS_MIN};

const FAULTS_FOR: Duration = Duration::from_secs(58);
const COUNTER: &str = "counter";
/// An open survives the failure of its gateway once it has lasted this long there.
const OPEN_IS_STORED_AFTER: Duration = Duration::from_secs(2);
/// Longer than the session of a dead gateway protects deleted files.
const PURGED_WITHIN: Duration = Duration::from_secs(180);

struct SharedFiles {
    site: Rc<Site>,
    export: String,
    count: Cell<u64>,
    is_locked: Cell<bool>,
    /// The gateway of the client that has written last.
    busy_node: Cell<Option<&'static str>>,
    /// By node: how many faults have begun or ended. It is odd during one.
    fault_marks: BTreeMap<&'static str, Cell<u64>>,
    is_over: Cell<bool>,
}

pub async fn tell(site: Rc<Site>) {
    let export = site.serve_tree().await;
    let files = Rc::new(SharedFiles {
        site: Rc::clone(&site),
        export,
        count: Cell::new(0),
        is_locked: Cell::new(false),
        busy_node: Cell::new(None),
        fault_marks: NODES.into_iter().map(|node| (node, Cell::new(0))).collect(),
        is_over: Cell::new(false),
    });
    let keepers = [0, 1].map(|number| {
        let files = Rc::clone(&files);
        site.driver.tasks().spawn(async move {
            let mut keeper = NfsClient::new(&files.site, format!("keeper{number}"));
            files.expect_success(files.keep_deleted_files(&mut keeper, number).await);
            keeper
        })
    });
    let clients = Vec::from_iter((0..*site.draw.pick(&[2, 3])).map(|number| {
        let files = Rc::clone(&files);
        site.driver.tasks().spawn(async move { files.expect_success(files.work(format!("client{number}")).await) })
    }));
    let end = site.driver.clock().now() + FAULTS_FOR;
    while site.driver.clock().now() < end || site.cluster.counts.operations.get() < OPERATIONS_MIN {
        site.sleep(site.draw.millis(0, 1500)).await;
        let node = files.busy_node.get().unwrap_or(site.draw.pick::<&str>(&NODES));
        files.fault_marks[node].update(|mark| mark + 1);
        site.suffer_fault_of(node).await;
        files.fault_marks[node].update(|mark| mark + 1);
    }
    site.sleep(site.draw.millis(2000, 4000)).await;
    files.is_over.set(true);
    for client in clients {
        client.await.expect("the task");
    }
    let mut alive = Vec::new();
    for keeper in keepers {
        alive.push(keeper.await.expect("the task"));
    }
    files.expect_success(files.await_purge(&mut alive).await);
    if site.draw.chance(0.05) {
        files.expect_success(files.outlive_lease().await);
    }
}

impl SharedFiles {
    async fn work(&self, name: String) -> Result<()> {
        let mut client = NfsClient::new(&self.site, name.clone());
        let counter = client.open(&self.export, COUNTER).await?;
        let own = client.open(&self.export, &name).await?;
        let mut written = 0;
        while !self.is_over.get() {
            let locked = self.lock(&mut client, &counter).await?;
            self.expect("the lock had another holder", self.is_locked.replace(true), false);
            self.expect(COUNTER, client.read(&locked).await?, self.count.get());
            self.busy_node.set(Some(client.node()));
            self.site.sleep(self.site.draw.millis(0, 800)).await;
            client.write(&locked, self.count.get() + 1).await?;
            self.count.update(|count| count + 1);
            self.is_locked.set(false);
            client.unlock(locked).await?;

            self.expect(&name, client.read(&own).await?, written);
            self.site.sleep(self.site.draw.millis(0, 1600)).await;
            written += 1;
            client.write(&own, written).await?;
        }
        Ok(())
    }

    async fn keep_deleted_files(&self, keeper: &mut NfsClient, number: u32) -> Result<()> {
        let mut remover = NfsClient::new(&self.site, format!("remover{number}"));
        let draw = &self.site.draw;
        for round in (1..).take_while(|_| !self.is_over.get()) {
            let name = format!("kept{number}-{round}");
            let node = keeper.node();
            let mark = self.fault_marks[node].get();
            let file = keeper.open(&self.export, &name).await?;
            let is_at_first_node = keeper.node() == node;
            if draw.chance(0.5) {
                self.site.sleep(draw.millis(0, 1000)).await;
                keeper.close(file).await?;
                remover.remove(&self.export, &name).await?;
                continue;
            }
            let opened_at = self.site.driver.clock().now();
            keeper.write(&file, round).await?;
            self.site.sleep(draw.millis(0, 2000)).await;
            remover.remove(&self.export, &name).await?;
            self.site.sleep((opened_at + OPEN_IS_STORED_AFTER).saturating_since(self.site.driver.clock().now())).await;
            let is_promised = is_at_first_node && mark.is_multiple_of(2) && self.fault_marks[node].get() == mark;
            match self.use_deleted_file(keeper, &file, round).await {
                Err(Status::STALE) if !is_promised => {}
                used => self.expect(&name, used, Ok(())),
            }
            keeper.close(file).await?;
        }
        Ok(())
    }

    async fn use_deleted_file(&self, keeper: &mut NfsClient, file: &OpenFile, first: u64) -> Result<()> {
        for written in (first..).take(*self.site.draw.pick(&[1, 2, 5])) {
            self.site.sleep(self.site.draw.millis(0, 4000)).await;
            self.expect("a deleted file", keeper.read(file).await?, written);
            keeper.write(file, written + 1).await?;
        }
        Ok(())
    }

    /// The clients renew their leases meanwhile, so that an open which is left behind would last.
    async fn await_purge(&self, clients: &mut [NfsClient]) -> Result<()> {
        let end = self.site.driver.clock().now() + PURGED_WITHIN;
        while self.site.deleted_files().await != (0, 0) && self.site.driver.clock().now() < end {
            self.site.sleep(Duration::from_secs(2)).await;
            for client in &mut *clients {
                client.remove(&self.export, "missing").await?;
            }
        }
        self.expect("deleted files that are left, and their bytes", self.site.deleted_files().await, (0, 0));
        Ok(())
    }

    async fn outlive_lease(&self) -> Result<()> {
        let [mut silent, mut other] = ["silent", "other"].map(|name| NfsClient::new(&self.site, name.into()));
        let abandoned = silent.open(&self.export, "abandoned").await?;
        silent.write(&abandoned, 1).await?;
        other.remove(&self.export, "abandoned").await?;
        let counter = silent.open(&self.export, COUNTER).await?;
        let lost = self.lock(&mut silent, &counter).await?;
        let last_call = self.site.driver.clock().now();
        silent.read(&lost).await?;
        self.site.sleep(LEASE * 9 / 10).await;
        let of_other = other.open(&self.export, COUNTER).await?;
        let taken = self.lock(&mut other, &of_other).await?;
        self.expect("the lease had ended", self.site.driver.clock().now() >= last_call + LEASE, true);
        self.expect("a write under the lost lock", silent.write(&lost, u64::MAX).await, Err(Status::EXPIRED));
        other.unlock(taken).await?;
        let locked = self.lock(&mut silent, &counter).await?;
        self.expect(COUNTER, silent.read(&locked).await?, self.count.get());
        self.await_purge(&mut [silent, other]).await
    }

    async fn lock(&self, client: &mut NfsClient, file: &OpenFile) -> Result<OpenFile> {
        loop {
            match client.lock(file).await {
                Err(Status::DENIED) => self.site.sleep(self.site.draw.millis(50, 500)).await,
                locked => return locked,
            }
        }
    }

    fn expect_success(&self, result: Result<()>) {
        self.expect("a call", result, Ok(()));
    }

    fn expect<T: PartialEq + std::fmt::Debug>(&self, what: &str, found: T, expected: T) {
        if found != expected {
            self.site.cluster.violated(Checker::Files, format!("{what}: {found:?} instead of {expected:?}"));
        }
    }
}
