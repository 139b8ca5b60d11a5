//! NFS clients raise a counter under a lock, and write to files of their own, while their gateways fail.
//!
//! No two clients hold the lock, every read finds the last acknowledged write, and no call fails. In some seeds one more client falls
//! silent while it holds the lock: that must last for a lease, and its next write must be refused.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use file_gateway::nfs::v4::status::{Result, Status};
use proto::nfs::LEASE;

use super::nfs_client::{NfsClient, OpenFile};
use super::site::Site;
use crate::checkers::{Checker, OPERATIONS_MIN};

const FAULTS_FOR: Duration = Duration::from_secs(58);
const COUNTER: &str = "counter";

struct SharedFiles {
    site: Rc<Site>,
    export: String,
    count: Cell<u64>,
    is_locked: Cell<bool>,
    /// The gateway of the client that has written last.
    busy_node: Cell<Option<&'static str>>,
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
        is_over: Cell::new(false),
    });
    let clients = Vec::from_iter((0..*site.draw.pick(&[2, 3])).map(|number| {
        let files = Rc::clone(&files);
        site.driver.tasks().spawn(async move { files.expect_success(files.work(format!("client{number}")).await) })
    }));
    let end = site.driver.clock().now() + FAULTS_FOR;
    while site.driver.clock().now() < end || site.cluster.counts.operations.get() < OPERATIONS_MIN {
        site.sleep(site.draw.millis(0, 1500)).await;
        match files.busy_node.get() {
            Some(node) => site.suffer_fault_of(node).await,
            None => site.suffer_fault().await,
        }
    }
    site.sleep(site.draw.millis(2000, 4000)).await;
    files.is_over.set(true);
    for client in clients {
        client.await.expect("the task");
    }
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

    async fn outlive_lease(&self) -> Result<()> {
        let [mut silent, mut other] = ["silent", "other"].map(|name| NfsClient::new(&self.site, name.into()));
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
        Ok(())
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
