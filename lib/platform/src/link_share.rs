//! The share of a machine's link that background work gets beside clients.
//!
//! The rate of a link is not known, so the share is one of time, as for a disk. The time in which background bytes are on their way
//! is divided between them and the clients' bytes of that time. The next background work waits until its part is down to the share.

use std::time::Duration;

use crate::clock::Instant;
use crate::shared::Shared;

/// Without a client for this long, background work has the whole link.
const CLIENTS_LINGER: Duration = Duration::from_secs(1);
/// All background work together gets the share of its highest rank, until that has not asked for this long.
const SHARE_LINGERS: Duration = Duration::from_secs(3);
/// A transfer may be long because of the link at its other end, so it holds back all others for this long at most.
const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub enum Direction {
    Out,
    In,
}

/// The account of one process, for all of its reactors.
#[derive(Clone, Default)]
pub struct LinkShare(Shared<Account>);

/// Background bytes that are on their way. A transfer that is never ended, because its peer has died, costs nothing.
pub struct Transfer {
    direction: Direction,
    began: Instant,
    moved_before: Moved,
}

#[derive(Default)]
struct Account {
    by_direction: [Usage; 2],
    clients_until: Instant,
    clients_wait_until: Instant,
    /// The highest share that work has lately asked for, and when. There is no limit until some work has asked.
    thousandths: Option<u32>,
    share_asked: Instant,
}

#[derive(Default)]
struct Usage {
    moved: Moved,
    /// Transfers overlap, and each moment is charged once.
    charged_until: Instant,
    free_at: Instant,
}

#[derive(Clone, Copy, Default)]
struct Moved {
    background_bytes: u64,
    client_bytes: u64,
}

impl LinkShare {
    pub fn note_client(&self, now: Instant) {
        self.0.lock().clients_until = now + CLIENTS_LINGER;
    }

    /// A call for a client is waiting in a queue of the network.
    pub fn note_waiting_client(&self, now: Instant) {
        self.0.lock().clients_wait_until = now + CLIENTS_LINGER;
    }

    pub fn has_waiting_clients(&self, now: Instant) -> bool {
        now < self.0.lock().clients_wait_until
    }

    pub fn count_client_bytes(&self, direction: Direction, bytes: u64, now: Instant) {
        let mut account = self.0.lock();
        account.clients_until = now + CLIENTS_LINGER;
        account.by_direction[direction as usize].moved.client_bytes += bytes;
    }

    pub fn begin_transfer(&self, direction: Direction, now: Instant) -> Transfer {
        Transfer { direction, began: now, moved_before: self.0.lock().by_direction[direction as usize].moved }
    }

    pub fn end_transfer(&self, Transfer { direction, began, moved_before }: Transfer, bytes: u64, now: Instant) {
        let mut account = self.0.lock();
        let thousandths = account.thousandths.filter(|_| now < account.clients_until);
        let usage = &mut account.by_direction[direction as usize];
        usage.moved.background_bytes += bytes;
        let began = began.max(std::mem::replace(&mut usage.charged_until, now));
        let Some(thousandths) = thousandths else { return };
        let own_bytes = usage.moved.background_bytes - moved_before.background_bytes;
        let all_bytes = own_bytes + usage.moved.client_bytes - moved_before.client_bytes;
        let turn = now.saturating_since(began) * (own_bytes * 1000 / all_bytes.max(1)) as u32 / thousandths.max(1);
        usage.free_at = (usage.free_at.max(began) + turn).min(now + WAIT_MAX);
    }

    /// How long work that may have `thousandths` of the link must wait before it asks again. Zero if it is its turn.
    pub fn wait_for(&self, thousandths: u32, now: Instant) -> Duration {
        let mut account = self.0.lock();
        if Some(thousandths) >= account.thousandths || now >= account.share_asked + SHARE_LINGERS {
            account.thousandths = Some(thousandths);
            account.share_asked = now;
        }
        let [out, into] = &account.by_direction;
        out.free_at.max(into.free_at).min(account.clients_until).saturating_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The background's percentage of a link that carries a byte in a millisecond. During its transfers it gets one of `rivals + 1`.
    fn percent_beside(rivals: Option<u32>) -> u64 {
        let share = LinkShare::default();
        let mut now = Instant(0);
        let _to_a_dead_peer = share.begin_transfer(Direction::Out, now);
        for _ in 0..100 {
            loop {
                rivals.inspect(|_| share.note_client(now));
                match share.wait_for(300, now) {
                    Duration::ZERO => break,
                    wait => now = now + wait,
                }
            }
            let _of_a_lower_rank = share.wait_for(100, now);
            let transfer = share.begin_transfer(Direction::Out, now);
            now = now + MS * 600 * (rivals.unwrap_or(0) + 1);
            rivals.inspect(|rivals| share.count_client_bytes(Direction::Out, 600 * u64::from(*rivals), now));
            share.end_transfer(transfer, 600, now);
        }
        100 * 600 * 100 / now.saturating_since(Instant(0)).as_millis() as u64
    }

    #[test]
    fn background_gets_its_share_beside_clients_and_all_without_them() {
        assert_eq!([Some(0), Some(1), Some(9), None].map(percent_beside), [30, 30, 10, 100]);
    }
}
