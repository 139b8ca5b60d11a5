//! The history of requests to volumes and their responses, by granule, and its check.
//!
//! ```text
//! volume: ....[area 0]..........[area 1]....page border....[area 2]...
//!              granules of 509 bytes, or of one block
//! ```
//!
//! A write that is not answered, or answered with an error, stays open in the history until another owner
//! has the volume.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use platform::buffer::Buffer;

use super::registers::{self, ANY, Op, OpKind, Verdict, is_cut};
use crate::content::content;

pub const AREA: usize = 96;
pub const AREA_COUNT: usize = 3;
pub const GRANULES: usize = AREA * AREA_COUNT;
pub const SIZE: u64 = (8 << 20) + (1 << 20) + 77;

/// How large the granules of a seed are, and where they lie.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Geometry {
    pub granule: u64,
    /// Where areas begin: near the first byte, and across two borders of index pages.
    areas: [u64; AREA_COUNT],
    /// Granules of one request at most.
    pub request_max: u64,
}

impl Geometry {
    /// A granule is a prime number of bytes, so that writes are aligned with neither blocks nor pages.
    pub const TINY: Geometry =
        Geometry { granule: 509, areas: [1_009, (4 << 20) - 20_011, (8 << 20) - 30_011], request_max: 24 };
    /// Writes are large enough for stripes. They may be cut between two blocks, and nowhere else.
    pub const BLOCKS: Geometry =
        Geometry { granule: 4096, areas: [4096, (4 << 20) - (160 << 10), (8 << 20) - (240 << 10)], request_max: 48 };

    /// Where a granule begins.
    pub fn place(self, granule: usize) -> u64 {
        self.areas[granule / AREA] + (granule % AREA) as u64 * self.granule
    }

    /// The bytes of a value in so many granules from `first` on.
    pub fn bytes_of(self, value: u64, first: usize, count: usize) -> Bytes {
        let mut out = Buffer::zeroed(count * self.granule as usize);
        for (number, granule) in out.chunks_mut(self.granule as usize).enumerate() {
            let body = content(word(value, first + number), granule.len() - 8);
            granule[..8].copy_from_slice(&value.to_le_bytes());
            granule[8..].copy_from_slice(&body);
        }
        out.freeze()
    }

    /// Decodes the values of granules from `first` on; 0 stands for zeroes. If a granule holds bytes that were never
    /// written, its number is returned as the error.
    pub fn values_of(self, bytes: &[u8], first: usize) -> Result<Vec<u64>, usize> {
        let granules = bytes.chunks_exact(self.granule as usize).enumerate();
        granules
            .map(|(number, granule)| {
                if granule.iter().all(|byte| *byte == 0) {
                    return Ok(0);
                }
                let mut value = [0; 8];
                value.copy_from_slice(&granule[..8]);
                let value = u64::from_le_bytes(value);
                let good = value != 0 && granule[8..] == content(word(value, first + number), granule.len() - 8)[..];
                if good { Ok(value) } else { Err(first + number) }
            })
            .collect()
    }
}

fn word(value: u64, granule: usize) -> u64 {
    value.wrapping_mul(1_000_003).wrapping_add(granule as u64)
}

/// What a write put into its granules.
#[derive(Clone, Debug)]
enum Values {
    One(u64),
    Each(Vec<u64>),
}

#[derive(Clone, Debug)]
struct Write {
    first: usize,
    count: usize,
    values: Values,
    start: u64,
    end: Option<u64>,
    until: Option<u64>,
    /// The owner's epoch; `None` for a rollback.
    epoch: Option<u64>,
    /// A response arrived, possibly an error.
    answered: bool,
}

#[derive(Clone, Debug)]
struct Read {
    first: usize,
    values: Vec<u64>,
    start: u64,
    end: u64,
}

#[derive(Clone, Debug)]
pub struct Snap {
    pub name: String,
    pub start: u64,
    /// When the snapshot was first known to exist.
    pub end: Option<u64>,
    /// The values read from it, by granule; `None` if not read yet.
    pub content: Vec<Option<u64>>,
    /// Its deletion was requested.
    pub may_be_deleted: bool,
}

#[derive(Clone, Debug)]
pub struct VolumeHistory {
    pub name: String,
    /// The volume and snapshot that it was cloned of.
    pub origin: Option<(usize, usize)>,
    pub snaps: Vec<Snap>,
    /// Its deletion was requested.
    pub may_be_deleted: bool,
    writes: Vec<Write>,
    reads: Vec<Read>,
}

#[derive(Clone, Copy, Debug)]
pub struct Handle {
    volume_index: usize,
    write: usize,
}

#[derive(Default)]
pub struct Volumes {
    pub histories: RefCell<Vec<VolumeHistory>>,
    values: Cell<u64>,
}

impl Volumes {
    /// A number that was not given out before.
    pub fn number(&self) -> u64 {
        self.values.set(self.values.get() + 1);
        self.values.get()
    }

    pub fn add(&self, name: String, origin: Option<(usize, usize)>) {
        let volume_index =
            VolumeHistory { name, origin, snaps: vec![], may_be_deleted: false, writes: vec![], reads: vec![] };
        self.histories.borrow_mut().push(volume_index);
    }

    /// A write of one value begins.
    pub fn begin(&self, volume_index: usize, epoch: u64, first: usize, count: usize, value: u64, now: u64) -> Handle {
        self.begin_any(volume_index, Some(epoch), first, count, Values::One(value), now)
    }

    /// Starts a rollback, as a write of the snapshot's known values.
    pub fn begin_rollback(&self, volume_index: usize, values: Vec<u64>, now: u64) -> Handle {
        self.begin_any(volume_index, None, 0, GRANULES, Values::Each(values), now)
    }

    fn begin_any(
        &self,
        volume_index: usize,
        epoch: Option<u64>,
        first: usize,
        count: usize,
        values: Values,
        now: u64,
    ) -> Handle {
        let mut histories = self.histories.borrow_mut();
        let writes = &mut histories[volume_index].writes;
        writes.push(Write { first, count, values, start: now, end: None, until: None, epoch, answered: false });
        Handle { volume_index, write: writes.len() - 1 }
    }

    /// Records a write's response: done, or failed with an unknown effect.
    pub fn end(&self, handle: Handle, is_done: bool, now: u64) {
        let mut histories = self.histories.borrow_mut();
        let volume_index = &mut histories[handle.volume_index];
        let write = &mut volume_index.writes[handle.write];
        write.answered = true;
        write.end = is_done.then_some(now);
        let start = write.start;
        let is_rollback = write.epoch.is_none();
        if is_done && is_rollback {
            // Earlier writes have taken effect by now or never will, except other rollbacks still in flight.
            let is_over = |other: &&mut Write| other.start < start && (other.epoch.is_some() || other.answered);
            for other in volume_index.writes.iter_mut().filter(is_over) {
                other.until.get_or_insert(now);
            }
        }
    }

    /// Records that the owner of `epoch`, which asked at `start`, has attached the volume. Returns how many writes of
    /// earlier owners were in flight.
    pub fn owned(&self, volume_index: usize, epoch: u64, start: u64, now: u64) -> usize {
        let mut histories = self.histories.borrow_mut();
        let mut under_way = 0;
        for write in &mut histories[volume_index].writes {
            let is_older = match write.epoch {
                Some(other) => other < epoch,
                None => write.answered && write.start < start,
            };
            if is_older && write.until.is_none() {
                under_way += usize::from(!write.answered && write.count > 0);
                write.until = Some(now);
            }
        }
        under_way
    }

    /// A read was answered.
    pub fn read(&self, volume_index: usize, first: usize, values: Vec<u64>, start: u64, end: u64) {
        self.histories.borrow_mut()[volume_index].reads.push(Read { first, values, start, end });
    }

    /// Records a read of a snapshot. Returns the granule and both values if an earlier read saw a different one.
    pub fn read_snapshot(
        &self,
        volume_index: usize,
        snap: usize,
        first: usize,
        values: &[u64],
    ) -> Option<(usize, u64, u64)> {
        let mut histories = self.histories.borrow_mut();
        let content = &mut histories[volume_index].snaps[snap].content;
        let mut other = None;
        for (granule, value) in (first..).zip(values) {
            match content[granule] {
                Some(known) if known != *value => other = other.or(Some((granule, known, *value))),
                _ => content[granule] = Some(*value),
            }
        }
        other
    }

    pub fn count(&self) -> usize {
        self.histories.borrow().iter().map(|volume_index| volume_index.writes.len() + volume_index.reads.len()).sum()
    }

    /// Checks the whole history. Returns the violations, and how many granules were too hard to decide.
    pub fn judge(&self) -> (Vec<String>, u64) {
        let histories = self.histories.borrow();
        let mut wrong = Vec::new();
        let mut too_hard = 0;
        for volume_index in histories.iter() {
            let initial = |granule: usize| match volume_index.origin {
                Some((parent, snap)) => histories[parent].snaps[snap].content[granule].unwrap_or(ANY),
                None => 0,
            };
            let ops: Vec<Vec<Op>> = (0..GRANULES).map(|granule| volume_index.ops(granule)).collect();
            for (granule, ops) in ops.iter().enumerate() {
                let known = volume_index.snaps.iter().filter_map(|snap| snap.as_read(granule));
                let mut all: Vec<Op> = ops.iter().copied().chain(known).collect();
                all.sort_by_key(|op| op.start);
                match registers::check(initial(granule), &all) {
                    Verdict::Possible => {}
                    Verdict::TooHard => too_hard += 1,
                    Verdict::Impossible(at) => {
                        let what = all[at];
                        let about = all.iter().filter(|op| op.start <= what.end.unwrap_or(u64::MAX));
                        let about: Vec<String> = about.rev().take(12).map(log_event).collect();
                        wrong.push(format!(
                            "volume {}, granule {granule}: nothing explains {}; before it, last first: {}",
                            volume_index.name,
                            log_event(&what),
                            about.join(", ")
                        ));
                    }
                }
            }
            for snap in &volume_index.snaps {
                let Some(upto) = snap.end else { continue };
                let registers: Vec<(u64, Vec<Op>, u64)> = (0..GRANULES)
                    .filter_map(|granule| Some((initial(granule), ops[granule].clone(), snap.content[granule]?)))
                    .collect();
                if !registers.is_empty() && !is_cut(&registers, snap.start, upto) {
                    wrong.push(format!(
                        "snapshot {}@{} is of no moment between its asking and its answer",
                        volume_index.name, snap.name
                    ));
                }
            }
        }
        (wrong, too_hard)
    }
}

fn log_event(op: &Op) -> String {
    let seconds = |at: u64| format!("{:.3}", at as f64 / 1e9);
    let upto = match (op.end, op.until) {
        (Some(end), _) => seconds(end),
        (None, Some(until)) => format!("? up to {}", seconds(until)),
        (None, None) => "?".to_owned(),
    };
    format!("{:?} {}..{upto}", op.what, seconds(op.start))
}

impl Snap {
    /// A snapshot acts as a read at some moment between its request and its response.
    fn as_read(&self, granule: usize) -> Option<Op> {
        let what = OpKind::Read(self.content[granule]?);
        Some(Op { what, start: self.start, end: Some(self.end?), until: None })
    }
}

impl VolumeHistory {
    /// A snapshot's content, if all of it has been read.
    pub fn known(&self, snap: usize) -> Option<Vec<u64>> {
        self.snaps[snap].content.iter().copied().collect()
    }

    fn ops(&self, granule: usize) -> Vec<Op> {
        let writes = self.writes.iter().filter(|write| (write.first..write.first + write.count).contains(&granule));
        let writes = writes.map(|write| {
            let value = match &write.values {
                Values::One(value) => *value,
                Values::Each(values) => values[granule - write.first],
            };
            Op { what: OpKind::Write(value), start: write.start, end: write.end, until: write.until }
        });
        let reads = self.reads.iter().filter(|read| (read.first..read.first + read.values.len()).contains(&granule));
        let reads = reads.map(|read| Op {
            what: OpKind::Read(read.values[granule - read.first]),
            start: read.start,
            end: Some(read.end),
            until: None,
        });
        let mut ops: Vec<Op> = writes.chain(reads).collect();
        ops.sort_by_key(|op| op.start);
        ops
    }
}

#[cfg(test)]
mod tests {
    use super::{AREA, GRANULES, Geometry, SIZE, Volumes};

    #[test]
    fn granules_tell_what_they_hold() {
        for geometry in [Geometry::TINY, Geometry::BLOCKS] {
            let granule = geometry.granule;
            let bytes = geometry.bytes_of(9, 5, 3);
            assert_eq!(geometry.values_of(&bytes, 5), Ok(vec![9, 9, 9]));
            assert_eq!(geometry.values_of(&bytes, 6), Err(6), "the bytes of other granules");
            let mut bad = bytes.to_vec();
            bad[granule as usize + 100] ^= 1;
            assert_eq!(geometry.values_of(&bad, 5), Err(6));
            assert_eq!(geometry.values_of(&vec![0; granule as usize], 0), Ok(vec![0]));
            assert!(geometry.areas.windows(2).all(|pair| pair[0] + AREA as u64 * granule < pair[1]));
            assert!(geometry.place(GRANULES - 1) + granule < SIZE);
        }
    }

    #[test]
    fn what_the_next_owner_does_not_find_is_impossible() {
        let story = |seen: u64, clone_sees: u64| {
            let volumes = Volumes::default();
            volumes.add("v".into(), None);
            let lost = volumes.begin(0, 1, 3, 2, 77, 5);
            volumes.end(lost, false, 8);
            let kept = volumes.begin(0, 1, 4, 1, 78, 10);
            volumes.end(kept, true, 12);
            volumes.owned(0, 2, 20, 30);
            volumes.read(0, 3, vec![seen, 78], 31, 32);
            let snap = super::Snap {
                name: "s".into(),
                start: 40,
                end: Some(41),
                content: vec![None; GRANULES],
                may_be_deleted: false,
            };
            volumes.histories.borrow_mut()[0].snaps.push(snap);
            assert_eq!(volumes.read_snapshot(0, 0, 3, &[seen, 78]), None);
            volumes.add("c".into(), Some((0, 0)));
            volumes.read(1, 4, vec![clone_sees], 50, 51);
            volumes.judge().0.len()
        };
        assert_eq!((story(0, 78), story(77, 78)), (0, 0));
        assert_eq!(story(76, 78), 2, "as it is read, and in the snapshot");
        assert_eq!(story(0, 0), 1);
    }
}
