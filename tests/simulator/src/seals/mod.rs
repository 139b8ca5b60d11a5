//! Seeds in which one chunk is sealed while few of its copies answer. Each story needs two or three faults in a certain
//! order, which ordinary seeds seldom draw. The seed chooses the number of copies, their roles, and all times.

mod copies;
mod holder;
mod stories;

use std::rc::Rc;
use std::time::Duration;

use platform::injected::InjectedBug;
use platform::sim::Simulation;
use types::redundancy::Redundancy;

use self::copies::Copies;
use crate::checkers::{Checker, Report};
use crate::cluster::Cluster;
use crate::layout::{CHUNKS, METAS, Node};
use crate::shape::{Rates, Shape};

/// Virtual time after which a seed is given up.
const LIMIT: Duration = Duration::from_secs(300);
/// After this long, every store has had a heartbeat answered.
const WARM_UP: Duration = Duration::from_secs(3);

/// What is the matter with the copy that answers the seal.
#[derive(Clone, Copy, Debug)]
pub enum SealStory {
    /// Its disk has come back with an older tail.
    OlderTail,
    /// It is a volume's, and has an older tail. A second copy answers from memory.
    OlderTailOfVolume,
    /// Its disk has come back without it.
    Forgotten,
    /// It was never written, and its writer begins during the seal.
    NeverWritten,
    /// One of its records has rotted.
    Rotten,
    /// After a power cut of all copies one is late, and the others have the same rotten record.
    RottenBesideLateCopy,
    /// It finds a rotten record at its start, and the other copies find another one at theirs.
    RottenAtStart,
    /// One of its records was written over another, whose checksums are therefore sound.
    Misdirected,
    /// It has an append that the others never got.
    Ahead,
    /// The same, and the others answer too.
    AheadOfAnswers,
    /// The same, and its disk is lost after the seal.
    AheadAndLost,
    /// The same, and that append rots after the seal.
    AheadAndRotten,
    /// Its machine has returned a few seconds before.
    Returned,
}

impl SealStory {
    /// Returns the story that exposes an injected bug, if one does.
    pub fn of_bug(bug: InjectedBug) -> Option<SealStory> {
        match bug {
            InjectedBug::OneDiskShortensSeal => Some(SealStory::OlderTailOfVolume),
            InjectedBug::SickDiskCountsAsLost | InjectedBug::OldPlacementNeverWritten => Some(SealStory::Forgotten),
            InjectedBug::NeverWrittenNotFenced => Some(SealStory::NeverWritten),
            InjectedBug::ShortSealDropsOthers => Some(SealStory::Rotten),
            InjectedBug::ShardCutAtRot => Some(SealStory::RottenAtStart),
            InjectedBug::ShortSealTrustsOthers => Some(SealStory::Ahead),
            InjectedBug::SealTakesLongest => Some(SealStory::AheadOfAnswers),
            InjectedBug::NameNotChecked => Some(SealStory::Misdirected),
            InjectedBug::ReturnSealsNothing => Some(SealStory::Returned),
            _ => None,
        }
    }
}

pub fn run(seed: u64, story: SealStory, injected: &[InjectedBug], trace_events: usize) -> Report {
    let shape = Shape {
        policy: Redundancy::Copies(3),
        level: proto::level::CURRENT,
        older: Vec::new(),
        // No random fault is started. With this rate, a store keeps all records in one file.
        rates: Rates { rot: Some(LIMIT), ..Rates::default() },
        // The scrub must not find the damage before the seal does.
        scrub: LIMIT * 100,
        ..Shape::draw(seed, injected, None, trace_events)
    };
    let simulation = Simulation::new(seed, shape.machine.clone());
    simulation.set_faults(false);
    let cluster = Rc::new(Cluster::new(shape, simulation.clone(), crate::nodes::start));
    crate::clock::show(&simulation);
    if let Err(error) = simulation.run(tell(cluster.clone(), story), LIMIT) {
        cluster.violated(Checker::Machine, error.to_string());
    }
    let report = cluster.report(seed, format!("{story:?}"));
    crate::clock::hide();
    cluster.close();
    report
}

async fn tell(cluster: Rc<Cluster>, story: SealStory) {
    (0..METAS).map(Node::Meta).chain((0..CHUNKS).map(Node::Chunk)).for_each(|node| cluster.boot(node));
    let Some(layers) = crate::founding::found(&cluster).await else { return };
    layers.meta.platform().clock().sleep(WARM_UP).await;
    let copies = Copies::grant(&cluster, &layers).await;
    match story {
        SealStory::OlderTail => stories::older_tail(&copies).await,
        SealStory::OlderTailOfVolume => stories::older_tail_of_volume(&cluster, &layers).await,
        SealStory::Forgotten => stories::forgotten(&copies).await,
        SealStory::NeverWritten => stories::never_written(&copies).await,
        SealStory::Rotten => stories::rotten(&copies).await,
        SealStory::RottenBesideLateCopy => stories::rotten_beside_late_copy(&copies).await,
        SealStory::RottenAtStart => stories::rotten_at_start(&copies).await,
        SealStory::Misdirected => stories::misdirected(&copies).await,
        SealStory::Ahead => stories::ahead(&copies).await,
        SealStory::AheadOfAnswers => stories::ahead_of_answers(&copies).await,
        SealStory::AheadAndLost => stories::ahead_and_lost(&copies).await,
        SealStory::AheadAndRotten => stories::ahead_and_rotten(&copies).await,
        SealStory::Returned => stories::returned(&copies).await,
    }
    copies.check_acknowledged().await;
}
