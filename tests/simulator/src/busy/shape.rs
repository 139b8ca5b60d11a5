//! What a busy seed draws. Rates, echoes and objects are about an eighth of those of a cluster at 100 Mbit/s, so that times are
//! the same and a seed is cheap.

use std::time::Duration;

use platform::injected::InjectedBug;
use platform::sim::{Link, ProcessorQuota};
use types::redundancy::Redundancy;

use crate::draw::Draw;
use crate::scarcity::QUOTA_PER_PERIOD;

/// A link that is not the limit is this many times as fast as one that is.
const QUICK_FACTOR: u64 = 20;

/// What the cluster is short of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortage {
    /// All links have the same rate.
    Links,
    /// The links are quick, and some or all machines have a fifth of a core.
    Processors,
    LinksAndProcessors,
    /// The link of the only gateway is slower than the others.
    GatewayLink,
    /// All links have the same rate, and that of the only gateway carries nothing for two to three seconds.
    StalledGateway,
}

impl Shortage {
    /// The shortage that exposes a bug, if one does.
    pub fn of_bug(bug: InjectedBug) -> Option<Shortage> {
        match bug {
            InjectedBug::OwnQueueBlamesPeer => Some(Shortage::Links),
            InjectedBug::GrantCrowdsOneMachine => Some(Shortage::StalledGateway),
            _ => None,
        }
    }

    pub fn of_seed(seed: u64) -> Shortage {
        use Shortage::{GatewayLink, Links, LinksAndProcessors, Processors, StalledGateway};
        *Draw::new(seed ^ 0x7368_6f72).pick(&[
            Links,
            Links,
            Links,
            Processors,
            LinksAndProcessors,
            GatewayLink,
            StalledGateway,
        ])
    }

    /// Whether no machine differs from the others by more than its load.
    pub(super) fn is_only_load(self) -> bool {
        !matches!(self, Shortage::GatewayLink | Shortage::StalledGateway)
    }
}

/// The kinds of requests that fill the links.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    Upload,
    Download,
    VolumeWrite,
    FileWrite,
}

#[derive(Debug)]
pub(super) struct BusyShape {
    pub shortage: Shortage,
    pub machine_count: usize,
    pub disks_each: u64,
    pub policy: Redundancy,
    /// The machines that have clients.
    pub gateways: Vec<usize>,
    /// The link that is the limit. Where processors are, requests come at its rate.
    pub link: Link,
    /// The machines that are short of processor time.
    pub throttled: Vec<usize>,
    pub quota: ProcessorQuota,
    /// Requests come this many times as fast as the link carries them.
    pub overload: f64,
    /// They end when the link has work for this long. A verdict takes up to five seconds.
    pub length: Duration,
    /// Each request is of one of these kinds.
    pub mix: Vec<Kind>,
}

impl BusyShape {
    pub fn draw(draw: &Draw, shortage: Shortage) -> BusyShape {
        let machine_count = *draw.pick(&[3, 3, 3, 3, 3, 3, 4, 5]);
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        let (disks_each, policy) =
            *draw.pick(&[(1, Redundancy::Copies(3)), (2, Redundancy::Copies(3)), (2, stripes), (2, stripes)]);
        let some_or_all = |is_all: bool| match is_all {
            true => (0..machine_count).collect(),
            false => vec![draw.below(machine_count as u64) as usize],
        };
        let gateways = some_or_all(shortage.is_only_load() && draw.chance(0.3));
        let has_quotas = matches!(shortage, Shortage::Processors | Shortage::LinksAndProcessors);
        let bytes_per_s = match shortage {
            // At the lower rates the machine's echoes are slow enough for a verdict.
            Shortage::GatewayLink => draw.between(400_000, 1_500_000),
            _ => draw.between(1_000_000, 1_600_000),
        };
        let mut mix = vec![Kind::Upload];
        for kind in [Kind::Download, Kind::VolumeWrite, Kind::FileWrite] {
            mix.extend(std::iter::repeat_n(kind, *draw.pick(&[0, 0, 1, 3])));
        }
        BusyShape {
            shortage,
            machine_count,
            disks_each,
            policy,
            gateways,
            link: Link { bytes_per_s, queue: draw.millis(2, 50) },
            throttled: if has_quotas { some_or_all(draw.chance(0.5)) } else { Vec::new() },
            quota: ProcessorQuota {
                per_period: QUOTA_PER_PERIOD,
                per_poll: Duration::from_micros(draw.between(10, 60)),
                // The link's rate is two to ten times what the quota pays for.
                per_byte: QUOTA_PER_PERIOD * 10 * draw.between(2, 10) as u32 / bytes_per_s as u32,
            },
            overload: if shortage == Shortage::Processors { 1.0 } else { *draw.pick(&[2.0, 4.0, 10.0, 10.0]) },
            length: draw.millis(6000, 8000),
            mix,
        }
    }

    pub fn link_of(&self, machine: usize) -> Link {
        let is_quick = match self.shortage {
            Shortage::Processors => true,
            Shortage::GatewayLink => !self.gateways.contains(&machine),
            _ => false,
        };
        Link { bytes_per_s: self.link.bytes_per_s * if is_quick { QUICK_FACTOR } else { 1 }, ..self.link }
    }

    /// The most bytes that a request of `len` bytes has to move between machines.
    pub fn needed_bytes(&self, kind: Kind, len: usize) -> u64 {
        let policy = match kind {
            Kind::Download => return len as u64,
            Kind::Upload => self.policy,
            Kind::VolumeWrite | Kind::FileWrite => self.policy.small().policy,
        };
        // Of more than three machines, the writer's may get no shard.
        let remote_shards = policy.shards() - if self.machine_count == 3 { policy.shards() / 3 } else { 0 };
        (len * remote_shards / policy.needed()) as u64
    }
}
