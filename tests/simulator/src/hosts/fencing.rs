//! Exports are deleted while their clients write and nodes fail. Once a deletion has returned, no write through that export lands.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use client::volume;
use proto::volume::Qos;

use super::nbd_guest::{Guest, WRITE};
use super::site::{NODES, Site, VOLUME, registry};
use crate::checkers::Checker;

const ROUNDS: u64 = 4;
/// In the last round the owner misses the deletion for so long, and goes on writing until it is fenced. Random faults rarely do that.
const OWNER_CUT_OFF: Duration = Duration::from_secs(10);
/// Long enough for all writes that were waiting anywhere.
const AFTERMATH: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(100);

pub async fn tell(site: Rc<Site>) {
    let operator = registry(&site.cluster, &site.driver, "operator");
    for block in 0..ROUNDS {
        let cuts_owner_off = block == ROUNDS - 1;
        // A limit keeps writes waiting in the owner.
        let limit =
            (!cuts_owner_off && site.draw.chance(0.4)).then_some(Qos { iops: 40, burst_s: 1, ..Qos::default() });
        volume::set_qos(&site.meta, VOLUME, limit).await.expect("a leader");
        let (export, name) = site.export().await;
        let sent = Rc::new(Cell::new(0));
        // Half of the time another client attaches the volume first, so that the writer's node most likely has to
        // forward.
        let _first = match site.draw.chance(0.5) {
            true => Guest::open(&site.driver, site.draw.pick::<&str>(&NODES), VOLUME).await.ok(),
            false => None,
        };
        let writer = site.driver.tasks().spawn(write_for_ever(Rc::clone(&site), name, block, Rc::clone(&sent)));
        let faulty = Rc::clone(&site);
        let fault = site.driver.tasks().spawn(async move {
            faulty.sleep(faulty.draw.millis(500, 2000)).await;
            if cuts_owner_off {
                faulty.cut_owner_from_metadata(OWNER_CUT_OFF).await;
            } else {
                faulty.suffer_aimed_fault().await;
            }
        });
        site.sleep(site.draw.millis(500, 3000)).await;

        site.delete(export).await;

        let sent_before = sent.get();
        let mut attempt = 0;
        // A snapshot is taken instead of a read, because a read would wait behind the writes that the rate limit holds
        // back.
        while operator.take_snapshot(VOLUME, &format!("{block}-{attempt}")).await.is_err() {
            attempt += 1;
            site.sleep(PAUSE).await;
        }
        fault.await.expect("the task");
        writer.abort();
        site.sleep(AFTERMATH).await;
        let then = read_anywhere(&site, &format!("{VOLUME}@{block}-{attempt}"), block).await;
        let now = read_anywhere(&site, VOLUME, block).await;
        if now != then || now > sent_before {
            let what = format!(
                "{sent_before} writes were sent when the export ended; number {then} had landed, and now {now} has"
            );
            site.cluster.violated(Checker::Volumes, what);
        }
    }
}

/// Writes rising numbers through an export, without waiting for replies, at any node that lets it in.
async fn write_for_ever(site: Rc<Site>, name: String, block: u64, sent: Rc<Cell<u64>>) {
    loop {
        let writing = async {
            let mut guest = Guest::open(&site.driver, site.draw.pick::<&str>(&NODES), &name).await?;
            for _ in 0..2500 {
                sent.set(sent.get() + 1);
                site.cluster.counts.operations.update(|count| count + 1);
                guest.send(WRITE, block, sent.get()).await?;
                site.sleep(site.draw.millis(1, 6)).await;
            }
            io::Result::Ok(())
        };
        _ = site.driver.clock().timeout(Duration::from_secs(20), writing).await;
        site.sleep(PAUSE).await;
    }
}

async fn read_anywhere(site: &Site, name: &str, block: u64) -> u64 {
    loop {
        let reading =
            async { Guest::open(&site.driver, site.draw.pick::<&str>(&NODES), name).await?.read(block).await };
        if let Ok(Ok(number)) = site.driver.clock().timeout(Duration::from_secs(8), reading).await {
            return number;
        }
        site.sleep(PAUSE).await;
    }
}
