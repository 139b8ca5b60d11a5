//! Gives memory back to the system while the process serves next to nothing.

use std::time::Duration;

use client::chunk::reader::ChunkReader;
use platform::worker::{Next, StepResult, Worker};

const PERIOD: Duration = Duration::from_secs(5);
/// A period with fewer requests and cache lookups than this is idle.
const IDLE_REQUESTS: u64 = 10;
/// Idle periods before memory is released. A short pause between two jobs keeps the cache warm.
const IDLE_PERIODS: u32 = 8;
/// The release is repeated in the next periods, because the other reactors and the metadata free their memory by their
/// own clocks.
const REPEATS: u32 = 3;
/// The bytes that the read cache keeps while the process is idle.
const IDLE_CACHE_BYTES: usize = 16 << 20;

/// The worker that releases memory. Each reactor has one, because each has its own pool of buffers.
pub struct MemoryRelease {
    reader: ChunkReader,
    requests: u64,
    idle_periods: u32,
}

impl MemoryRelease {
    /// For the reactor of `reader`.
    pub fn new(reader: &ChunkReader) -> MemoryRelease {
        MemoryRelease { reader: reader.clone(), requests: 0, idle_periods: 0 }
    }

    fn requests_so_far(&self) -> u64 {
        let meters = self.reader.platform().meters();
        let (hits, misses) = self.reader.cache().counts();
        let services = [&meters.s3, &meters.volume_reads, &meters.volume_writes, &meters.files];
        hits + misses + services.iter().map(|meter| meter.histogram().count()).sum::<u64>()
    }
}

impl Worker for MemoryRelease {
    fn name(&self) -> String {
        "memory-release".to_owned()
    }

    fn state(&self) -> String {
        format!("idle for {} s", (PERIOD * self.idle_periods).as_secs())
    }

    async fn step(&mut self) -> StepResult {
        let requests = self.requests_so_far();
        self.idle_periods = if requests < self.requests + IDLE_REQUESTS { self.idle_periods + 1 } else { 0 };
        self.requests = requests;
        if self.idle_periods >= IDLE_PERIODS && self.idle_periods % IDLE_PERIODS <= REPEATS {
            self.reader.cache().shrink_to(IDLE_CACHE_BYTES).await;
            platform::buffer::release_pooled();
            self.reader.platform().blocking_pool().run(platform::allocator::release_freed).await;
        }
        Ok(Next::After(PERIOD))
    }
}
