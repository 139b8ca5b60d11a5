//! Fills a stopped test cluster to any size in minutes, without writing the data. `make scale` runs on such clusters;
//! docs/internals/scale.md says what is real in them and what is not.
//!
//! ```text
//! replicas   runs the metadata replicas until they have applied the same log, and stops them
//! commands   applies commands once, past the log, and writes the resulting rows to every replica
//! chunks     full sealed chunks, and the objects that refer to them
//! objects    small objects that can be read
//! names      empty volumes and trees
//! stores     enters the chunks' shards into the stores' indexes, over sparse files
//! load       random PUTs and GETs among those objects, once the cluster runs again
//! checkpoint the pauses of one such store while it writes a new base
//! ```
//!
//! The rows are in no log. A run that is interrupted leaves replicas that differ: delete that cluster.

#![allow(clippy::disallowed_methods, reason = "a tool for real directories, which is never simulated")]

mod checkpoint;
mod chunks;
mod commands;
mod directories;
mod load;
mod names;
mod objects;
mod replicas;
mod stores;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser};
use platform::Platform;
use proto::keys;
use serde_json::{Value, json};
use types::size::parse_size;

use self::checkpoint::CheckpointArgs;
use self::commands::Commands;
use self::load::LoadArgs;
use self::stores::Stores;

/// Every failure ends the program with its text.
type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Fabricates large clusters for measurements. Never use it on a cluster that you want to keep.
#[derive(Parser)]
#[command(name = "fabricate", version)]
enum Action {
    /// Add chunks and objects to the empty bucket `fabricated` of a stopped cluster
    Fill(FillArgs),
    /// Measure PUTs or GETs at random keys among the fabricated objects of a running cluster
    Load(LoadArgs),
    /// Measure the pauses of a store that deletes shards and writes a new base
    Checkpoint(CheckpointArgs),
}

#[derive(Args)]
struct FillArgs {
    /// All data directories of all nodes
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// Full chunks of the cluster's redundancy, spread evenly over its disks
    #[arg(long, default_value_t = 0)]
    chunks: u64,
    /// The chunks are compressed to a third; otherwise they are known not to compress
    #[arg(long)]
    compressed: bool,
    /// Small objects, whose bytes lie in the metadata
    #[arg(long, default_value_t = 0)]
    objects: u64,
    /// Bytes of each small object, 64 KiB at most; they do not compress
    #[arg(long, default_value = "100", value_parser = parse_size)]
    object_bytes: u64,
    /// Empty volumes
    #[arg(long, default_value_t = 0)]
    volumes: u64,
    /// Empty tree buckets
    #[arg(long, default_value_t = 0)]
    trees: u64,
    /// Also measure how long one thread takes to hash a state
    #[arg(long)]
    hash: bool,
    /// Leave the stores as they are; the cluster will find the chunks' shards missing
    #[arg(long)]
    metadata_only: bool,
}

fn main() -> ExitCode {
    let action = Action::parse();
    let done = platform::run(|platform| async move {
        match action {
            Action::Fill(args) => fill(&platform, &args).await,
            Action::Load(args) => load::measure(&platform, &args).await,
            Action::Checkpoint(args) => checkpoint::measure(&platform, &args).await,
        }
    });
    match done {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("fabricate: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn fill(platform: &Platform, args: &FillArgs) -> Fallible<Value> {
    if args.object_bytes > objects::BYTES_MAX {
        return Err("--object-bytes is 64 KiB at most".into());
    }
    let data_dirs = directories::open(platform, &args.dirs).await?;
    let states = replicas::equal_states(platform, &data_dirs).await?;
    let mut commands = Commands::new(states.clone(), platform.clock().unix_ms())?;
    let disks = commands.numbered(keys::table::DISK)?;
    let fills_stores = args.chunks > 0 && !args.metadata_only;
    let stores = fills_stores.then(|| Stores::find(&disks, &data_dirs)).transpose()?;
    let placed = chunks::add(&mut commands, platform.random(), args.chunks, args.compressed)?;
    objects::add(&mut commands, platform.random(), args.objects, args.object_bytes as usize)?;
    names::add_volumes(&mut commands, args.volumes)?;
    names::add_trees(&mut commands, args.trees)?;
    let began = platform.clock().now();
    let hash = args.hash.then(|| states[0].hash()).transpose()?;
    let hash_seconds = hash.map(|_| platform.clock().now().saturating_since(began).as_secs_f64());
    replicas::flush_and_close(platform, &states).await?;
    replicas::finish_compactions(&data_dirs).await?;
    if let Some(stores) = stores {
        stores.add(platform, &placed).await?;
    }
    let shards: BTreeMap<u64, usize> = placed.by_disk.iter().map(|(disk, shards)| (*disk, shards.len())).collect();
    Ok(
        json!({ "replicas": states.len(), "shard_bytes": placed.len_bytes, "shards_by_disk": shards, "hash_seconds": hash_seconds }),
    )
}
