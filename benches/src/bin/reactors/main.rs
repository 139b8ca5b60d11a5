//! Measures how S3 scales with the reactors of a process. It alternates between one reactor and one for each core, with
//! six stores and `ec:4+2`.
//!
//! Each reactor also runs the clients of its own connections, so no core is lost to another process, and the clients'
//! work grows with the server's. The stores are in memory by default, so that no disk limits the uploads.
//!
//! Run: `cargo run --release -p bixi-benches --bin reactors [DIR]`

#![allow(clippy::disallowed_methods, reason = "a benchmark makes its own directories and reads its processor time")]

mod load;
mod server;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use platform::Platform;

use self::load::{WORKLOADS, Workload};
use self::server::Server;

const ROUNDS: usize = 3;
const WINDOW: Duration = Duration::from_millis(1500);
/// The unit of times in `/proc/self/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Clone, Copy)]
struct Figure {
    per_second: f64,
    busy_cores: f64,
}

fn main() {
    let parent = std::env::args_os().nth(1).map_or_else(|| PathBuf::from("/dev/shm"), PathBuf::from);
    let cores = std::thread::available_parallelism().map_or(2, |cores| cores.get().clamp(2, 32));
    let rounds: Vec<[Vec<Figure>; 2]> = (0..ROUNDS).map(|_| [1, cores].map(|count| round(&parent, count))).collect();
    println!("| requests a second (busy cores) | 1 reactor | {cores} reactors | ratio |\n|---|---|---|---|");
    for (row, workload) in WORKLOADS.iter().enumerate() {
        let [one, all] = [0, 1].map(|column| median(rounds.iter().map(|round| round[column][row]).collect()));
        let cell = |figure: Figure| format!("{:.0} ({:.1})", figure.per_second, figure.busy_cores);
        println!("| {} | {} | {} | {:.2} |", workload.title, cell(one), cell(all), all.per_second / one.per_second);
    }
}

/// All workloads on a fresh server.
fn round(parent: &Path, reactors: usize) -> Vec<Figure> {
    let dir = parent.join(format!("bixi-reactors-{}", platform::run(async |platform| platform.random().next_u64())));
    let figures = platform::run(async |platform| {
        let server = Server::start(&platform, &dir, reactors).await;
        let mut figures = Vec::new();
        for workload in WORKLOADS {
            figures.push(measure(&platform, &server, workload).await);
        }
        server.stop().await;
        figures
    });
    std::fs::remove_dir_all(&dir).expect("the directory is ours");
    figures
}

async fn measure(platform: &Platform, server: &Server, workload: Workload) -> Figure {
    let clock = platform.clock();
    let endpoints = &server.endpoints;
    let connections = workload.connections.div_ceil(endpoints.len());
    let run = async |duration: Duration| -> u64 {
        let end = clock.now() + duration;
        let loads = endpoints.iter().map(|at| at.call(platform, move |at| workload.run(at, connections, end)));
        join_all(loads).await.into_iter().map(|requests| requests.expect("the reactor runs")).sum()
    };
    workload.prepare(&endpoints[0].at_home(platform)).await;
    run(WINDOW / 5).await;
    let began = clock.now();
    let used = processor_seconds();
    let requests = run(WINDOW).await;
    let seconds = clock.now().saturating_since(began).as_secs_f64();
    Figure { per_second: requests as f64 / seconds, busy_cores: (processor_seconds() - used) / seconds }
}

fn median(mut figures: Vec<Figure>) -> Figure {
    figures.sort_by(|one, other| one.per_second.total_cmp(&other.per_second));
    figures[figures.len() / 2]
}

/// User and system time of all threads.
fn processor_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux has it");
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks = after_name.split_whitespace().skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok());
    ticks.sum::<f64>() / TICKS_PER_SECOND
}
