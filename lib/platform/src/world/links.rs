//! The machines of the simulated network: which hosts share one, the rates on the way between them, and what their links carry.
//!
//! A machine's link is permanent. A limit is a fault, which is lifted later. A machine is named by one of its hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::arrivals::ByteCounter;
use super::bottleneck::{Bottleneck, Passage};
use super::host_id::HostId;
use crate::traffic::Traffic;

/// The link of a machine. Each direction has this rate and this queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Link {
    pub bytes_per_s: u64,
    /// How long a packet waits at most behind those of all connections, when the link is full.
    pub queue: Duration,
}

/// One direction of a part of the network that can have a rate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NetworkSegment {
    OutOf(HostId),
    Into(HostId),
    Between { from: HostId, to: HostId },
}

#[derive(Default)]
pub(crate) struct Links {
    /// A host that is absent here is a machine of its own.
    machines: BTreeMap<HostId, HostId>,
    /// By the segments of machines.
    permanent: BTreeMap<NetworkSegment, Bottleneck>,
    /// By the segments of hosts.
    limits: BTreeMap<NetworkSegment, Bottleneck>,
    carried: BTreeMap<NetworkSegment, ByteCounter>,
}

impl Links {
    pub(crate) fn place(&mut self, host: HostId, machine: HostId) {
        self.machines.insert(host, self.machine_of(machine));
    }

    pub(crate) fn machine_of(&self, host: HostId) -> HostId {
        self.machines.get(&host).copied().unwrap_or(host)
    }

    pub(crate) fn set_link(&mut self, host: HostId, link: Link) {
        for segment in self.both_directions(host) {
            self.permanent.insert(segment, Bottleneck::with_queue(link.bytes_per_s, link.queue.as_nanos() as u64));
        }
    }

    pub(crate) fn stall(&mut self, host: HostId, now: u64, until: u64) {
        for segment in self.both_directions(host) {
            self.permanent.get_mut(&segment).expect("only a machine with a link can stall").stall(now, until);
        }
    }

    pub(crate) fn limit(&mut self, segment: NetworkSegment, bytes_per_s: u64) {
        self.limits.insert(segment, Bottleneck::new(bytes_per_s));
    }

    /// Returns whether there were any. The units that wait for them have passed them at `now`.
    pub(crate) fn lift_limits(&mut self, now: u64) -> bool {
        let limits = std::mem::take(&mut self.limits);
        limits.values().for_each(|limit| limit.release(now));
        !limits.is_empty()
    }

    /// How long a packet waits in the fullest queue between two hosts, nanoseconds. `None` if nothing on its way has a rate.
    pub(crate) fn queue_delay(&mut self, now: u64, from: HostId, to: HostId) -> Option<u64> {
        let mut longest = None;
        self.along(from, to, |bottleneck| longest = longest.max(Some(bottleneck.queue_delay(now))));
        longest
    }

    /// Queues a unit of `len` bytes at each bottleneck between two hosts.
    pub(crate) fn enqueue(&mut self, now: u64, connection: u64, from: HostId, to: HostId, len: usize) -> Vec<Passage> {
        let mut passages = Vec::new();
        self.along(from, to, |bottleneck| passages.push(bottleneck.enqueue(now, connection, len)));
        passages
    }

    /// The counters of the links between two hosts. `None` within one machine.
    pub(crate) fn counters(&mut self, from: HostId, to: HostId) -> Option<[ByteCounter; 2]> {
        Some(self.links_between(from, to)?.map(|segment| self.carried.entry(segment).or_default().clone()))
    }

    /// What the connections of the host's machine have counted so far.
    pub(crate) fn traffic(&self, host: HostId) -> Traffic {
        let counted = |segment| self.carried.get(&segment).map_or(0, |counter| counter.get());
        let [sent_bytes, received_bytes] = self.both_directions(host).map(counted);
        Traffic { sent_bytes, received_bytes }
    }

    fn both_directions(&self, host: HostId) -> [NetworkSegment; 2] {
        let machine = self.machine_of(host);
        [NetworkSegment::OutOf(machine), NetworkSegment::Into(machine)]
    }

    fn links_between(&self, from: HostId, to: HostId) -> Option<[NetworkSegment; 2]> {
        let [from, to] = [from, to].map(|host| self.machine_of(host));
        (from != to).then_some([NetworkSegment::OutOf(from), NetworkSegment::Into(to)])
    }

    fn along(&mut self, from: HostId, to: HostId, mut visit: impl FnMut(&mut Bottleneck)) {
        if from == to || (self.limits.is_empty() && self.permanent.is_empty()) {
            return;
        }
        for segment in [NetworkSegment::OutOf(from), NetworkSegment::Between { from, to }, NetworkSegment::Into(to)] {
            self.limits.get_mut(&segment).map(&mut visit);
        }
        for segment in self.links_between(from, to).into_iter().flatten() {
            self.permanent.get_mut(&segment).map(&mut visit);
        }
    }
}
