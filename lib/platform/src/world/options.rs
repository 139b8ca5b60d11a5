//! The latencies and fault rates of a simulated world.

use std::time::Duration;

use crate::injected::InjectedBug;
use crate::work::Prices;

/// The shape of a simulated world. The default has latencies but no faults; [`SimOptions::rough`] has both.
/// Probabilities hold for each unit (network) or operation (disk) while faults are on.
#[derive(Clone, Debug)]
pub struct SimOptions {
    /// Delay of a unit between two hosts, least and most. Default 0.1 to 0.5 ms.
    pub net_delay: (Duration, Duration),
    /// Probability that a unit takes 30 times as long.
    pub net_slow: f64,
    /// Probability that a unit is lost.
    pub loss: f64,
    /// Probability that a unit is delivered twice.
    pub duplicate: f64,
    /// Probability that one bit of a unit is flipped.
    pub damage: f64,
    /// Probability that sending a unit resets its connection.
    pub cut: f64,
    /// Time of a read, least and most. Default 30 to 120 us, and 0.5 ns a byte as for writes.
    pub disk_read: (Duration, Duration),
    /// Time of a write, least and most. Default 30 to 120 us.
    pub disk_write: (Duration, Duration),
    /// Time of a flush or a change of names, least and most. Default 30 to 300 us.
    pub disk_flush: (Duration, Duration),
    /// The longest time of work in the metadata's database, such as a read that misses its cache. Default 5 ms.
    pub database_work_max: Duration,
    /// Probability that a disk operation takes 50 times as long.
    pub disk_slow: f64,
    /// Probability that a read fails.
    pub read_fails: f64,
    /// Probability that a write or a change of names fails.
    pub write_fails: f64,
    /// Probability that a flush fails, which poisons the disk for its process.
    pub flush_fails: f64,
    /// Probability that a write is answered as done but never reaches the device.
    pub lose_write: f64,
    /// Size of each disk in bytes. Default 64 GiB; only what is written takes memory.
    pub disk_capacity: u64,
    /// With prices each reactor has a core of its own, and its work takes time. Default: none, and work takes next to no time.
    pub prices: Option<Prices>,
    /// The bugs to inject; see [`crate::Platform::injected`].
    pub injected: Vec<InjectedBug>,
    /// How many events [`Simulation::trace`] keeps. Default 1000; 0 keeps none.
    pub trace_events: usize,
}

impl Default for SimOptions {
    fn default() -> SimOptions {
        let us = Duration::from_micros;
        SimOptions {
            net_delay: (us(100), us(500)),
            net_slow: 0.0,
            loss: 0.0,
            duplicate: 0.0,
            damage: 0.0,
            cut: 0.0,
            disk_read: (us(30), us(120)),
            disk_write: (us(30), us(120)),
            disk_flush: (us(30), us(300)),
            database_work_max: us(5000),
            disk_slow: 0.0,
            read_fails: 0.0,
            write_fails: 0.0,
            flush_fails: 0.0,
            lose_write: 0.0,
            disk_capacity: 64 << 30,
            prices: None,
            injected: Vec::new(),
            trace_events: 1000,
        }
    }
}

impl SimOptions {
    /// Network faults and latency spikes; disks work correctly, so nothing may be lost.
    pub fn rough() -> SimOptions {
        SimOptions {
            net_slow: 0.01,
            loss: 0.01,
            duplicate: 0.01,
            cut: 0.001,
            disk_slow: 0.005,
            ..SimOptions::default()
        }
    }
}
