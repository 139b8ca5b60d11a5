//! Faults of the metaservers' directories. Crashes and slow disks come at any time; real damage is
//! done to one replica at a time, and to the next one only when that one is whole again, because more
//! than a minority of damaged replicas is not promised to be survived.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use metaserver::server::MetaServer;
use platform::fault::DiskFault;
use platform::sim::DiskImage;
use proto::ask;
use proto::disk::vote_state::VoteState;

use super::Faults;
use crate::damage::Damage;
use crate::layout::{METAS, Node};
use crate::nodes::meta::{DIR, VOTE_STATE};

/// Coverage marks at which a power cut is most dangerous.
pub const PLACES: [&str; 14] = [
    "log write under way",
    "snapshot begins",
    "snapshot page written",
    "snapshot written",
    "snapshot fetched",
    "snapshot in place",
    "state flushed",
    "log segment removed",
    "log written, vote state not",
    "vote state written",
    "recovering replica has all log ends",
    "log segment archived",
    "log segment kept for reuse",
    "old log entries are read",
];

/// An older image of a metaserver's directory, which a fault can put back.
pub(super) struct Copied {
    image: DiskImage,
    /// The latest (Raft id, log sequence) seen in the vote state.
    said: (u64, u64),
    /// How often the position in the vote state has changed since the image was taken.
    marks: u32,
}

impl Faults {
    pub(super) fn start_metadata(self: &Rc<Faults>) {
        let rates = self.cluster.shape.rates.clone();
        self.every(rates.meta_flush_fails, Faults::meta_flush_fails);
        self.every(rates.meta_trap, Faults::meta_trap);
        if rates.meta_damage.is_some() {
            self.every(rates.meta_damage, Faults::meta_damage);
            let this = self.clone();
            self.spawn(async move {
                while this.on.get() {
                    this.wait(Duration::from_secs(1)).await;
                    this.look_at_copies();
                }
            });
        }
    }

    fn meta_flush_fails(self: &Rc<Faults>) {
        let index = self.below(METAS);
        let node = Node::Meta(index);
        if !self.cluster.is_up(node) {
            return;
        }
        self.cluster.excuse(index);
        if self.cluster.draw.chance(0.3) {
            return self.meta_writes_fail(node);
        }
        self.cluster.fault("flushes of a metaserver fail", &format!("flushes of {} fail", node.name()));
        self.simulation().disk_fault(&node.name(), DIR, DiskFault::FlushFails);
        let lasts = self.cluster.draw.millis(500, 8000);
        let this = Rc::clone(self);
        self.spawn(async move {
            this.wait(lasts).await;
            // The start of a period without faults has already cured the disk, and no further fault is allowed in it.
            if this.calm.get() || !this.on.get() {
                return this.restart_if_poisoned(index).await;
            }
            this.cluster.crash(node);
            this.simulation().disk_fault(&node.name(), DIR, DiskFault::Healthy);
            this.back_later(node, this.cluster.draw.millis(1, 2000));
        });
    }

    /// A replica may notice a failed flush only after its disk is cured. Its process must still be restarted.
    async fn restart_if_poisoned(&self, index: usize) {
        self.wait(Duration::from_secs(5)).await;
        let why = self.cluster.metas()[index].as_ref().and_then(|meta| meta.replica().stopped());
        if why.is_some_and(|why| why.contains("since a flush failed")) {
            self.cluster.boot(Node::Meta(index));
        }
    }

    /// Unlike a failed flush, a failed write leaves the disk usable, so the process starts its replica again by itself.
    fn meta_writes_fail(self: &Rc<Faults>, node: Node) {
        self.cluster.fault("writes of a metaserver fail", &format!("writes of {} fail", node.name()));
        self.simulation().disk_fault(&node.name(), DIR, DiskFault::WriteFails);
        self.later(self.cluster.draw.millis(500, 4000), move |this| {
            this.simulation().disk_fault(&node.name(), DIR, DiskFault::Healthy);
        });
    }

    /// Takes copies of directories now and then, and watches how far their logs have come since.
    fn look_at_copies(&self) {
        for index in 0..METAS {
            let image = self.simulation().disk_image(&Node::Meta(index).name(), DIR);
            let Some(vote_state) = image.file(VOTE_STATE).and_then(|bytes| VoteState::decode(&bytes).ok()) else {
                continue;
            };
            let said = (vote_state.raft_id, vote_state.sequence);
            let mut copies = self.copies.borrow_mut();
            match &mut copies[index] {
                Some(copied) if copied.said.0 == said.0 && !self.cluster.draw.chance(0.03) => {
                    copied.marks += u32::from(copied.said.1 != said.1);
                    copied.said = said;
                }
                place => *place = Some(Copied { image, said, marks: 0 }),
            }
        }
    }

    fn meta_damage(self: &Rc<Faults>) {
        if self.damaged.get().is_some() {
            return;
        }
        let index = self.below(METAS);
        let damage = *self.cluster.draw.pick(&self.cluster.shape.damages);
        let node = Node::Meta(index);
        // The replica is crashed first. Damage done while it runs would be found only at its next start anyway.
        self.cluster.crash(node);
        self.back_later(node, self.cluster.draw.millis(10, 4000));
        if !self.do_damage(index, damage) {
            return;
        }
        self.cluster.fault("damage to a metaserver", &format!("damage to {}: {damage:?}", node.name()));
        self.damaged.set(Some(index));
        let this = self.clone();
        self.spawn(async move {
            // The replica must be found healthy twice in a row, so that what the replicas know has also reached their
            // disks.
            let mut times = 0;
            while this.on.get() && times < 2 {
                this.wait(Duration::from_millis(500)).await;
                times = if this.is_whole(index).await { times + 1 } else { 0 };
            }
            this.damaged.set(None);
        });
    }

    /// Returns whether anything was done.
    fn do_damage(&self, index: usize, damage: Damage) -> bool {
        let name = Node::Meta(index).name();
        let simulation = self.simulation();
        let state = self.cluster.state(index);
        let copies = self.copies.borrow();
        match damage {
            Damage::RotInLog => self.rot_log(&name, false),
            Damage::RotAtEnd => self.rot_log(&name, true),
            Damage::OldLog => {
                // Unless the vote state has advanced twice since, the copy may equal the current log.
                let Some(copied) = copies[index].as_ref().filter(|copied| copied.marks >= 2) else { return false };
                simulation.restore_files(&name, DIR, &copied.image, |file| file.starts_with("log-"));
                true
            }
            Damage::OldVoteState => {
                let Some(copied) = &copies[index] else { return false };
                simulation.restore_files(&name, DIR, &copied.image, |file| file == VOTE_STATE);
                true
            }
            Damage::NoVoteState => {
                simulation.restore_files(&name, DIR, &DiskImage::default(), |file| file == VOTE_STATE);
                true
            }
            Damage::RottenVoteState => {
                let offset = self.cluster.draw.below(72);
                let bit = self.cluster.draw.below(8) as u8;
                simulation.disk_fault(&name, DIR, DiskFault::RotBit { file: VOTE_STATE.into(), offset, bit });
                true
            }
            Damage::Emptied => {
                simulation.wipe_disk(&name, DIR);
                state.wipe();
                true
            }
            Damage::OnlyState => {
                simulation.wipe_disk(&name, DIR);
                true
            }
            Damage::NoState => {
                state.wipe();
                true
            }
            Damage::RottenState => {
                state.rot();
                true
            }
        }
    }

    fn rot_log(&self, name: &str, at_end: bool) -> bool {
        let draw = &self.cluster.draw;
        let blocks = crate::damage::log_blocks(self.simulation(), name, DIR);
        let last = 3.min(blocks.len());
        let (from, to) = if at_end { (blocks.len() - last, blocks.len()) } else { (0, blocks.len() - last) };
        if from >= to {
            return false;
        }
        let hit = Cell::new(false);
        for _ in 0..draw.between(1, 3) {
            let (file, block) = blocks[from + draw.below((to - from) as u64) as usize].clone();
            let offset = block * 4096 + draw.below(*draw.pick(&[80, 300, 4096]));
            let rot = DiskFault::RotBit { file, offset, bit: draw.below(8) as u8 };
            self.simulation().disk_fault(name, DIR, rot);
            hit.set(true);
        }
        hit.get()
    }

    /// Whether the replica votes and holds all that was committed when this was asked.
    async fn is_whole(&self, index: usize) -> bool {
        // Once the leader has answered, it has applied everything committed before.
        if self.meta.query(ask::Cluster).await.is_err() {
            return false;
        }
        let metas = self.cluster.metas();
        let (Some(leader), Some(Some(meta))) = (self.cluster.leader(), metas.get(index)) else { return false };
        let replica = meta.replica();
        let voters = leader.replica().voters();
        // A replica that does not know of a new voter may be unable to find a leader without the old ones.
        let agreed = |meta: &Option<MetaServer>| {
            meta.as_ref().is_some_and(|meta| meta.replica().stopped().is_none() && meta.replica().voters() == voters)
        };
        metas.iter().all(agreed)
            && !replica.is_recovering()
            && voters.len() == METAS
            && voters.contains(&replica.raft_id())
            && replica.applied() >= leader.replica().applied()
    }
}
