//! How long a read would wait for each disk, judged by this reactor's last reads from it. No IO, no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;

/// No read leaves its machine to save less than this.
const WAIT_MIN: Duration = Duration::from_millis(5);
/// Another disk must promise to answer this many times as soon.
const ADVANTAGE: u32 = 2;
/// What is older says nothing about a disk's queue.
const MEMORY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ReadQueues(BTreeMap<u64, Queue>);

#[derive(Default)]
struct Queue {
    running_count: u32,
    measured: Option<Measured>,
}

#[derive(Clone, Copy)]
struct Measured {
    /// What one read adds to the wait, smoothed. It includes the network, and the reads of other processes.
    each: Duration,
    at: Instant,
}

/// A read that has begun, for [`ReadQueues::end`].
#[derive(Clone, Copy)]
pub(super) struct QueuedRead {
    disk: u64,
    /// The reads of that disk when it began, including itself.
    place: u32,
    began: Instant,
}

impl ReadQueues {
    pub fn begin(&mut self, disk: u64, now: Instant) -> QueuedRead {
        let queue = self.0.entry(disk).or_default();
        queue.running_count += 1;
        QueuedRead { disk, place: queue.running_count, began: now }
    }

    /// It is also for a read that was given up.
    pub fn end(&mut self, read: QueuedRead, now: Instant) {
        let queue = self.0.entry(read.disk).or_default();
        let took = now.saturating_since(read.began) / read.place;
        let each = queue.each(now).map_or(took, |before| (before * 3 + took) / 4);
        queue.running_count -= 1;
        queue.measured = Some(Measured { each, at: now });
    }

    /// Whether a read should go to the disk `far` although `near` has the same bytes. A far disk of which nothing is known gets one
    /// read, which measures it.
    pub fn is_worth_a_detour(&self, near: u64, far: u64, now: Instant) -> bool {
        let Some(here) = self.0.get(&near).and_then(|queue| queue.wait(now)).filter(|wait| *wait > WAIT_MIN) else {
            return false;
        };
        self.0.get(&far).is_none_or(|queue| match queue.wait(now) {
            Some(there) => there * ADVANTAGE < here,
            None => queue.running_count == 0,
        })
    }
}

impl Queue {
    fn each(&self, now: Instant) -> Option<Duration> {
        self.measured.filter(|measured| now < measured.at + MEMORY).map(|measured| measured.each)
    }

    fn wait(&self, now: Instant) -> Option<Duration> {
        Some(self.each(now)? * (self.running_count + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: usize = 0;

    /// Returns how many of 3,000 reads each of three disks gets, and how long all take. A disk takes `disk_time` for one read after
    /// the other, and the far ones lie behind `network_time`.
    fn spread(at_once: usize, disk_times: [Duration; 3], network_time: Duration) -> ([usize; 3], Duration) {
        let mut queues = ReadQueues::default();
        let mut counts = [0; 3];
        let mut free_at = [Instant(0); 3];
        let mut running: Vec<(Instant, QueuedRead)> = Vec::new();
        let mut now = Instant(0);
        for number in 0..3000 {
            if running.len() == at_once {
                running.sort_by_key(|(end, _)| *end);
                let (end, read) = running.remove(0);
                now = end;
                queues.end(read, now);
            }
            let mut far = [1 + number % 2, 2 - number % 2].into_iter();
            let disk = far.find(|far| queues.is_worth_a_detour(NEAR as u64, *far as u64, now)).unwrap_or(NEAR);
            free_at[disk] = free_at[disk].max(now) + disk_times[disk];
            let end = free_at[disk] + if disk == NEAR { Duration::ZERO } else { network_time };
            running.push((end, queues.begin(disk as u64, now)));
            counts[disk] += 1;
        }
        (counts, now.saturating_since(Instant(0)))
    }

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn quick_disk_keeps_all_reads_on_its_machine() {
        assert_eq!(spread(8, [ms(1) / 2; 3], ms(1)).0, [3000, 0, 0]);
    }

    #[test]
    fn single_reads_of_a_hard_disk_leave_only_to_measure_the_others() {
        let (counts, _) = spread(1, [ms(10); 3], ms(1));
        assert!(counts[NEAR] > 2950, "{counts:?}");
    }

    #[test]
    fn many_reads_use_all_three_hard_disks() {
        let (counts, took) = spread(16, [ms(10); 3], ms(1));
        assert!(took < ms(10) * 3000 * 2 / 5, "{counts:?} in {took:?}");
    }

    #[test]
    fn disk_that_others_keep_busy_is_left() {
        let (counts, _) = spread(1, [ms(60), ms(10), ms(10)], ms(1));
        assert!(counts[NEAR] < 50, "{counts:?}");
    }

    #[test]
    fn full_link_is_no_way_around_a_queue() {
        let (counts, _) = spread(8, [ms(2); 3], ms(80));
        assert!(counts[NEAR] > 2950, "{counts:?}");
    }
}
