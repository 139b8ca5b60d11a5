//! What differs from seed to seed.

use platform::injected::InjectedBug;

use crate::draw::Draw;

#[derive(Debug)]
pub struct Shape {
    /// Whether operators fail over. Without failovers they only switch over, and no write may diverge.
    pub has_failovers: bool,
    /// With failovers: the link often breaks in a switchover, and then the operators of both sites fail over.
    pub has_broken_switchovers: bool,
    /// Each site also runs the workers of a distant server.
    pub has_distant_workers: bool,
    /// Whether the distant server's workers are held up whenever they send a page, for so long that other workers take
    /// over their datasets.
    pub has_many_holds: bool,
    /// Whether the distant server owns one of the group's two volumes.
    pub has_distant_owner: bool,
    /// The flat bucket keeps versions.
    pub has_versions: bool,
    /// Bytes a second; 0 = no limit. Under a limit, a diff is half applied for most of the time.
    pub bandwidth: u64,
    /// One site is restored from an image of itself.
    pub has_rollback: bool,
    /// A tenant fills a bucket that has a quota, a lifecycle rule and damaged objects.
    pub has_tenant: bool,
}

impl Shape {
    /// With a `profile`, it has what exposes that bug.
    pub fn draw(draw: &Draw, profile: Option<InjectedBug>) -> Shape {
        use InjectedBug::*;
        let chance = |probability: f64, exposed: &[InjectedBug]| {
            draw.chance(probability) || profile.is_some_and(|bug| exposed.contains(&bug))
        };
        let is_limited = chance(0.3, &[StepNotChecked, FailoverWithoutUndo]);
        let has_failovers = chance(0.7, &[EpochsWithoutParity, FailoverWithoutUndo, RejoinKeepsNothing]);
        let has_distant_workers = chance(0.5, &[StepNotChecked, KeptRowUnindexed]);
        Shape {
            has_failovers,
            has_broken_switchovers: has_failovers && chance(0.3, &[EpochsWithoutParity]),
            has_distant_workers,
            has_many_holds: has_distant_workers && chance(0.2, &[StepNotChecked]),
            has_distant_owner: chance(0.4, &[GroupNotHeld]),
            has_versions: !is_limited && draw.chance(0.4),
            bandwidth: if is_limited { draw.between(30_000, 100_000) } else { 0 },
            has_rollback: profile.is_none() && draw.chance(0.35),
            has_tenant: profile.is_none() && !is_limited && draw.chance(0.4),
        }
    }
}
