//! Measures for how long a full store holds up its reactor while it deletes shards and writes a new base.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use chunkserver::store::Store;
use clap::Args;
use futures_util::future::join3;
use platform::Platform;
use serde_json::{Value, json};
use types::ids::PlacementId;

use crate::{Fallible, directories, stores};

const TICK: Duration = Duration::from_millis(1);
/// How many shards are deleted at once, which is what the leader asks of a hard disk.
const DELETED_AT_ONCE: usize = 16;
const DELETE_PAUSE: Duration = Duration::from_millis(250);

#[derive(Args)]
pub struct CheckpointArgs {
    /// A data directory of a stopped node. It loses some of its shards
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

pub async fn measure(platform: &Platform, args: &CheckpointArgs) -> Fallible<Value> {
    let data_dir = directories::open(platform, std::slice::from_ref(&args.dir)).await?.remove(0);
    let identity = data_dir.identity.as_ref().ok_or("the directory belongs to no cluster")?;
    let store = stores::open(platform, &data_dir.disk, identity).await?;
    let clock = platform.clock();
    let shards = store.shard_count();
    let is_done = Cell::new(false);
    let began = clock.now();
    let rewrite = async {
        let written = store.fabricate(std::iter::empty()).await;
        is_done.set(true);
        written.map(|()| clock.now().saturating_since(began))
    };
    let (took, deleted, pause) =
        join3(rewrite, keep_deleting(platform, &store, &is_done), longest_pause(platform, &is_done)).await;
    deleted?;
    Ok(json!({ "shards": shards, "seconds": took?.as_secs_f64(), "longest_pause_ms": pause.as_secs_f64() * 1e3 }))
}

async fn keep_deleting(platform: &Platform, store: &Store, is_done: &Cell<bool>) -> Fallible {
    while !is_done.get() {
        let names = store.list(PlacementId(0), DELETED_AT_ONCE);
        store.delete(&Vec::from_iter(names.iter().map(|name| PlacementId(name.placement)))).await?;
        platform.clock().sleep(DELETE_PAUSE).await;
    }
    Ok(())
}

/// By how much a timer on this reactor is late at most.
async fn longest_pause(platform: &Platform, is_done: &Cell<bool>) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_done.get() {
        let due = platform.clock().now() + TICK;
        platform.clock().sleep_until(due).await;
        longest = longest.max(platform.clock().now().saturating_since(due));
    }
    longest
}
