//! Holds what a gateway's large bodies have not hashed yet, so that they share the lanes of vector registers for MD5.
//!
//! A thread of the hashing pool takes [`ROUND_LEN`] bytes from each of up to [`LANES`] bodies, round after round. It works while every
//! body has bytes waiting, while the lanes are full, or while a body waits for its hash. So a lone body never waits for others. A second
//! thread helps when more bodies have bytes than fit the lanes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use crypto::md5_lanes::{self, LANES};
use platform::Platform;
use platform::shared::Shared;
use tokio::sync::oneshot;

const ROUND_LEN: usize = 256 << 10;
/// Fewer bodies do not wait for each other. On some processors the lanes take twice as long as one plain hash.
const GATHERED_MIN: usize = 3;

#[derive(Clone, Default)]
pub struct Md5Queue(Shared<Bodies>);

#[derive(Default)]
struct Bodies {
    backlogs: BTreeMap<BodyId, Backlog>,
    threads: usize,
    /// Numbers both the bodies and their waits.
    last_number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BodyId(u64);

struct Backlog {
    /// `None` while a thread has it.
    stream: Option<md5_lanes::Stream>,
    pieces: VecDeque<Bytes>,
    /// It includes the bytes that a thread has.
    len: usize,
    waiter: Option<Waiter>,
}

struct Waiter {
    number: u64,
    wanted_len: usize,
    done: oneshot::Sender<()>,
}

/// One body's part of a round.
struct Job {
    body: BodyId,
    stream: md5_lanes::Stream,
    pieces: Vec<Bytes>,
}

/// The place of one body in the queue. Others wait for its bytes until it is dropped.
pub struct QueuedBody {
    queue: Md5Queue,
    platform: Platform,
    body: BodyId,
}

impl Backlog {
    fn is_ready(&self) -> bool {
        self.stream.is_some() && !self.pieces.is_empty()
    }

    fn take_job(&mut self, body: BodyId) -> Option<Job> {
        let mut job = Job { body, stream: self.stream.take()?, pieces: Vec::new() };
        let mut left = ROUND_LEN;
        while left > 0
            && let Some(mut piece) = self.pieces.pop_front()
        {
            if piece.len() > left {
                self.pieces.push_front(piece.split_off(left));
            }
            left -= piece.len();
            job.pieces.push(piece);
        }
        Some(job)
    }

    fn take_back(&mut self, job: Job) {
        self.len -= job.pieces.iter().map(Bytes::len).sum::<usize>();
        self.stream = Some(job.stream);
        if let Some(waiter) = self.waiter.take_if(|waiter| self.len <= waiter.wanted_len) {
            // The request may have been cancelled.
            let _ = waiter.done.send(());
        }
    }
}

impl Bodies {
    /// How many bodies could go into rounds now. It is 0 while they had better wait for more.
    fn due_count(&self) -> usize {
        let ready = || self.backlogs.values().filter(|backlog| backlog.is_ready());
        let count = ready().count();
        let all = self.backlogs.len();
        let is_due = all < GATHERED_MIN || count >= all.min(LANES) || ready().any(|backlog| backlog.waiter.is_some());
        if is_due { count } else { 0 }
    }

    /// Returns whether the caller must start a thread.
    fn add_thread_if_needed(&mut self) -> bool {
        let is_needed = self.due_count() > LANES * self.threads;
        self.threads += usize::from(is_needed);
        is_needed
    }

    /// Ends a thread's round, and returns its next one: first the bodies that have waited longest, then those with the most bytes. The
    /// thread must end if there are none.
    fn next_round(&mut self, ended: Vec<Job>) -> Vec<Job> {
        for job in ended {
            if let Some(backlog) = self.backlogs.get_mut(&job.body) {
                backlog.take_back(job);
            }
        }
        let count = self.due_count().min(LANES);
        self.threads -= usize::from(count == 0);
        let mut ready = Vec::from_iter(self.backlogs.iter_mut().filter(|(_, backlog)| backlog.is_ready()));
        ready.sort_by_key(|(_, one)| (one.waiter.as_ref().map_or(u64::MAX, |waiter| waiter.number), Reverse(one.len)));
        ready.into_iter().take(count).filter_map(|(body, backlog)| backlog.take_job(*body)).collect()
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Md5Queue {
    pub fn enter(&self, platform: &Platform, stream: md5_lanes::Stream) -> QueuedBody {
        let mut bodies = self.0.lock();
        let body = BodyId(bodies.next_number());
        bodies.backlogs.insert(body, Backlog { stream: Some(stream), pieces: VecDeque::new(), len: 0, waiter: None });
        QueuedBody { queue: self.clone(), platform: platform.clone(), body }
    }

    fn work(&self) {
        let mut round = self.0.lock().next_round(Vec::new());
        while !round.is_empty() {
            let mut streams = Vec::from_iter(round.iter().map(|job| job.stream.clone()));
            let pieces = Vec::from_iter(round.iter().map(|job| Vec::from_iter(job.pieces.iter().map(Bytes::as_ref))));
            let lanes = streams.iter_mut().zip(&pieces).map(|(stream, pieces)| md5_lanes::Job { stream, pieces });
            md5_lanes::update_all(&mut Vec::from_iter(lanes));
            round.iter_mut().zip(streams).for_each(|(job, stream)| job.stream = stream);
            round = self.0.lock().next_round(round);
        }
    }
}

impl QueuedBody {
    /// Returns how many bytes are then waiting to be hashed.
    pub fn add(&self, pieces: &[Bytes]) -> usize {
        self.change(|backlog| {
            backlog.pieces.extend(pieces.iter().filter(|piece| !piece.is_empty()).cloned());
            backlog.len += pieces.iter().map(Bytes::len).sum::<usize>();
            backlog.len
        })
    }

    /// Waits until at most `wanted_len` bytes are left to be hashed. They no longer wait for those of other bodies.
    pub async fn catch_up(&self, wanted_len: usize) {
        let (done, answer) = oneshot::channel();
        let number = self.queue.0.lock().next_number();
        self.change(|backlog| {
            backlog.waiter = (backlog.len > wanted_len).then_some(Waiter { number, wanted_len, done })
        });
        // The sender is dropped at once if there is nothing to wait for.
        let _ = answer.await;
    }

    /// The hash of all that was added.
    pub async fn finish(self) -> md5_lanes::Stream {
        self.catch_up(0).await;
        self.change(|backlog| backlog.stream.take()).expect("no thread has a body without bytes")
    }

    fn change<T>(&self, change: impl FnOnce(&mut Backlog) -> T) -> T {
        let mut bodies = self.queue.0.lock();
        let result = change(bodies.backlogs.get_mut(&self.body).expect("it stays until this is dropped"));
        let needs_thread = bodies.add_thread_if_needed();
        drop(bodies);
        if needs_thread {
            // A separate task, because it also hashes other bodies, even if this one is given up.
            let queue = self.queue.clone();
            let pool = self.platform.hashing_pool().clone();
            self.platform.tasks().spawn(async move { pool.run(move || queue.work()).await });
        }
        result
    }
}

impl Drop for QueuedBody {
    fn drop(&mut self) {
        self.queue.0.lock().backlogs.remove(&self.body);
    }
}

#[cfg(test)]
mod tests {
    use crypto::hash::md5;

    use super::*;

    const BYTES: &[u8] = &[7; 1000];

    fn enter(queue: &Md5Queue, platform: &Platform, count: usize) -> Vec<QueuedBody> {
        Vec::from_iter((0..count).map(|_| queue.enter(platform, md5_lanes::Stream::default())))
    }

    #[test]
    fn hashing_begins_once_all_bodies_have_bytes_or_the_lanes_are_full_and_at_once_for_one_or_two() {
        for (all, begins_at) in [(1, 1), (2, 1), (3, 3), (LANES, LANES), (LANES + 3, LANES)] {
            platform::run(move |platform| async move {
                let queue = Md5Queue::default();
                let bodies = enter(&queue, &platform, all);
                for (count, body) in (1..=begins_at).zip(&bodies) {
                    body.add(&[Bytes::from_static(BYTES)]);
                    assert_eq!(queue.0.lock().threads, usize::from(count == begins_at), "{count} of {all}");
                }
                for body in bodies.into_iter().take(begins_at) {
                    assert_eq!(body.finish().await.finish(), md5(BYTES));
                }
            });
        }
    }

    #[test]
    fn body_that_cannot_wait_takes_the_others_along_for_as_long_as_it_needs() {
        platform::run(|platform| async move {
            let queue = Md5Queue::default();
            let bodies = enter(&queue, &platform, 3);
            for body in &bodies[..2] {
                body.add(&[Bytes::from(vec![7; 3 * ROUND_LEN])]);
            }
            bodies[0].catch_up(ROUND_LEN).await;
            assert_eq!(Vec::from_iter(bodies.iter().map(|body| body.add(&[]))), [ROUND_LEN, ROUND_LEN, 0]);
        });
    }
}
