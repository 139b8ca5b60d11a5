//! Decides when the next piece of background work may use a disk. No IO.
//!
//! The disk's busy time is divided equally among the requests in flight. But a background request that ends gets the clients'
//! part since the previous end too: on a disk that serves one request at a time, they have only waited for it. What falls to
//! background requests is a debt, which time pays off at the share of the highest rank that waits. Beside clients, a piece is
//! admitted when there is no debt and the last piece has ended. Without clients there is no debt.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;
use proto::background::{PIECE_BYTES, Rank, RepairShare};
use types::ids::RequestId;

/// A disk serves clients for this long after their last request.
const CLIENTS_FOR: Duration = Duration::from_secs(1);
/// A disk takes part in a rebuild for this long after its last piece of one.
const REPAIRS_FOR: Duration = Duration::from_secs(5);
/// Two pieces keep a disk without clients busy. More would only delay the first client that comes.
const IDLE_TURNS: usize = 2;
/// About what a piece takes on a hard disk. A turn keeps others out for this time divided by its share. So a piece that
/// never comes blocks nothing, and the share is reached even if each piece waits in a deep queue of clients.
const PIECE_TIME: Duration = Duration::from_millis(30);
/// The most unused disk time that is saved up. It makes up for moments in which no piece waits.
const CREDIT_MAX_NS: i64 = 20_000_000;
/// The most debt, so that work soon goes on after a disk has hung.
const DEBT_MAX_NS: i64 = 1_000_000_000;
/// The speed counts as measured after this many bytes. Older pieces lose half their weight at the next constant.
const MEASURED_BYTES_MIN: u64 = 2 * PIECE_BYTES;
const MEASURED_BYTES_MAX: u64 = 64 * PIECE_BYTES;

/// A piece's place in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    due: Instant,
    number: u64,
}

#[derive(Clone, Copy)]
pub(super) struct BackgroundPiece {
    pub request: RequestId,
    pub rank: Rank,
    pub bytes: u64,
}

/// A piece that is admitted and has not ended.
struct AdmittedPiece {
    piece: BackgroundPiece,
    until: Instant,
    done_bytes: u64,
    cost: Duration,
}

/// A background request in flight.
#[derive(Clone, Copy)]
pub(super) struct Begun {
    request: RequestId,
    cost_before: Duration,
}

#[derive(Default)]
pub(super) struct Schedule {
    pub share: RepairShare,
    now: Instant,
    busy: Duration,
    /// What a request would have cost if it had always been in flight.
    cost_of_one: Duration,
    /// What has fallen to clients beside background requests since any request last ended.
    clients_cost: Duration,
    client_requests: u32,
    background_requests: u32,
    clients_until: Instant,
    debt_ns: i64,
    waiting: BTreeMap<Ticket, BackgroundPiece>,
    tickets: u64,
    admitted_pieces: Vec<AdmittedPiece>,
    last_rank: Rank,
    repairs_until: Instant,
    measured_bytes: u64,
    measured_cost: Duration,
}

impl Schedule {
    /// Accounts for the time since the last call. `busy` is the disk's total. All other methods act at this moment.
    pub(super) fn advance(&mut self, now: Instant, busy: Duration) {
        let busy = busy.saturating_sub(std::mem::replace(&mut self.busy, busy));
        let each = busy.checked_div(self.client_requests + self.background_requests).unwrap_or_default();
        let elapsed = now.saturating_since(std::mem::replace(&mut self.now, now));
        self.cost_of_one += each;
        if self.background_requests > 0 {
            self.clients_cost += each * self.client_requests;
        }
        let paid_ns = elapsed.as_micros() as i64 * i64::from(self.thousandths());
        self.add_debt((each * self.background_requests).as_nanos() as i64 - paid_ns);
    }

    pub(super) fn has_clients(&self) -> bool {
        self.client_requests > 0 || self.now < self.clients_until
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.now < self.repairs_until
    }

    /// The size of the admitted piece whose requests have this id.
    pub(super) fn admitted_bytes(&self, request: RequestId) -> Option<u64> {
        self.admitted_pieces.iter().find(|turn| turn.piece.request == request).map(|turn| turn.piece.bytes)
    }

    pub(super) fn piece_bytes_per_s(&self) -> Option<u64> {
        let speed = (self.measured_bytes * 1_000_000).checked_div(self.measured_cost.as_micros() as u64);
        speed.filter(|_| self.measured_bytes >= MEASURED_BYTES_MIN)
    }

    /// Queues a piece that has `waited` already. A lower rank lets others pass, but only for a while: a job that never
    /// ended would keep its chunk from being repaired.
    pub(super) fn enqueue(&mut self, piece: BackgroundPiece, waited: Duration) -> Ticket {
        let yields_ms = match piece.rank {
            Rank::Urgent => 0,
            Rank::Repair => 500,
            Rank::Routine => 2000,
        };
        let yields = Duration::from_millis(yields_ms * piece.bytes.min(PIECE_BYTES) / PIECE_BYTES);
        self.tickets += 1;
        let ticket = Ticket { due: self.now + yields - waited, number: self.tickets };
        self.waiting.insert(ticket, piece);
        ticket
    }

    pub(super) fn leave(&mut self, ticket: Ticket) {
        self.waiting.remove(&ticket);
    }

    /// Admits a queued piece, or returns when to try again if no piece ends or leaves the queue before.
    pub(super) fn try_admit(&mut self, ticket: Ticket) -> Result<(), Duration> {
        let now = self.now;
        let first = self.waiting.first_key_value().filter(|(first, _)| **first == ticket);
        let Some((_, &piece)) = first else { return Err(Duration::MAX) };
        self.admitted_pieces.retain(|turn| now < turn.until + CLIENTS_FOR);
        let ends = || self.admitted_pieces.iter().map(|turn| turn.until).filter(|until| now < *until);
        if ends().count() >= if self.has_clients() { 1 } else { IDLE_TURNS } {
            return Err(ends().min().unwrap_or(now).saturating_since(now));
        }
        if self.debt_ns > 0 {
            return Err(Duration::from_micros(self.debt_ns as u64 / u64::from(self.thousandths()) + 1));
        }
        if piece.bytes > 0 {
            let until = now + PIECE_TIME * 1000 / self.thousandths();
            self.admitted_pieces.push(AdmittedPiece { piece, until, done_bytes: 0, cost: Duration::ZERO });
        }
        if piece.rank > Rank::Routine {
            self.repairs_until = now + REPAIRS_FOR;
        }
        self.last_rank = piece.rank;
        self.leave(ticket);
        Ok(())
    }

    pub(super) fn begin_client(&mut self) {
        self.client_requests += 1;
    }

    pub(super) fn end_client(&mut self) {
        self.client_requests -= 1;
        self.clients_cost = Duration::ZERO;
        self.clients_until = self.now + CLIENTS_FOR;
    }

    /// A request needs no turn to be charged. Older executors ask for none.
    pub(super) fn begin_background(&mut self, request: RequestId) -> Begun {
        self.background_requests += 1;
        Begun { request, cost_before: self.cost_of_one }
    }

    /// Ends a request that has transferred `bytes`. One that has failed, and so has none, ends its turn.
    pub(super) fn end_background(&mut self, begun: Begun, bytes: Option<u64>) {
        self.background_requests -= 1;
        let waited_for = std::mem::take(&mut self.clients_cost);
        self.add_debt(waited_for.as_nanos() as i64);
        let Some(index) = self.admitted_pieces.iter().position(|turn| turn.piece.request == begun.request) else {
            return;
        };
        let turn = &mut self.admitted_pieces[index];
        turn.done_bytes += bytes.unwrap_or(0);
        turn.cost += self.cost_of_one - begun.cost_before + waited_for;
        if bytes.is_none() || turn.done_bytes >= turn.piece.bytes {
            let turn = self.admitted_pieces.remove(index);
            self.measure(&turn);
        }
    }

    fn add_debt(&mut self, debt_ns: i64) {
        let debt_max_ns = if self.has_clients() { DEBT_MAX_NS } else { 0 };
        self.debt_ns = (self.debt_ns + debt_ns).clamp(-CREDIT_MAX_NS, debt_max_ns);
    }

    /// Only whole pieces count, because a smaller one mostly measures the seek.
    fn measure(&mut self, turn: &AdmittedPiece) {
        if turn.done_bytes == PIECE_BYTES {
            self.measured_bytes += PIECE_BYTES;
            self.measured_cost += turn.cost;
        }
        if self.measured_bytes >= MEASURED_BYTES_MAX {
            self.measured_bytes /= 2;
            self.measured_cost /= 2;
        }
    }

    fn thousandths(&self) -> u32 {
        self.share.thousandths(self.waiting.values().map(|piece| piece.rank).fold(self.last_rank, Rank::max))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::{BackgroundPiece, Begun, Duration, Instant, PIECE_BYTES, Rank, RepairShare, RequestId, Schedule};

    const MS: Duration = Duration::from_millis(1);

    fn piece(rank: Rank) -> BackgroundPiece {
        BackgroundPiece { request: RequestId(rank as u64), rank, bytes: PIECE_BYTES }
    }

    /// The percentage of 20 s that each rank gets, if a piece takes 20 ms and a client comes every `client_ms`.
    fn percents<const N: usize>(share: u32, ranks: [Rank; N], client_ms: u64) -> [u32; N] {
        let mut schedule = Schedule { share: RepairShare::stated(Some(share)), ..Schedule::default() };
        let mut tickets = ranks.map(|rank| schedule.enqueue(piece(rank), Duration::ZERO));
        let mut device: VecDeque<Begun> = VecDeque::new();
        let mut busy_ms = 0;
        let mut admitted = [0; N];
        for ms in 1..=20_000 {
            busy_ms += u32::from(!device.is_empty());
            schedule.advance(Instant(ms * 1_000_000), MS * busy_ms);
            if let Some(begun) = device.pop_front_if(|_| busy_ms % 20 == 0) {
                schedule.end_background(begun, Some(PIECE_BYTES));
            }
            if ms % client_ms == 0 {
                schedule.begin_client();
                schedule.end_client();
            }
            for (index, piece) in ranks.map(piece).into_iter().enumerate() {
                if schedule.try_admit(tickets[index]).is_ok() {
                    device.push_back(schedule.begin_background(piece.request));
                    tickets[index] = schedule.enqueue(piece, Duration::ZERO);
                    admitted[index] += 1;
                }
            }
        }
        assert_eq!(schedule.piece_bytes_per_s().map(|speed| (speed + PIECE_BYTES / 2) / PIECE_BYTES), Some(50));
        admitted.map(|pieces| (pieces + 5) / 10)
    }

    #[test]
    fn each_rank_gets_its_share_beside_clients_and_the_whole_disk_without() {
        let ranks = [Rank::Routine, Rank::Repair, Rank::Urgent];
        assert_eq!(ranks.map(|rank| percents(30, [rank], 10)), [[10], [30], [60]]);
        assert_eq!(ranks.map(|rank| percents(60, [rank], 10)), [[20], [60], [90]]);
        assert_eq!(ranks.map(|rank| percents(30, [rank], u64::MAX)), [[100]; 3]);
    }

    #[test]
    fn routine_work_yields_to_repair_within_one_share_but_does_not_starve() {
        assert_eq!(percents(30, [Rank::Routine, Rank::Repair], 10), [1, 29]);
    }

    #[test]
    fn clients_that_wait_behind_a_piece_take_none_of_its_cost() {
        let pause_after_piece = |waiting_clients| {
            let mut schedule = Schedule::default();
            schedule.begin_client();
            schedule.end_client();
            let begun = schedule.begin_background(RequestId(1));
            (0..waiting_clients).for_each(|_| schedule.begin_client());
            schedule.advance(Instant(0) + 30 * MS, 30 * MS);
            schedule.end_background(begun, Some(PIECE_BYTES));
            let next = schedule.enqueue(piece(Rank::Repair), Duration::ZERO);
            schedule.try_admit(next).expect_err("there is a debt")
        };
        assert_eq!([1, 4, 9].map(pause_after_piece), [pause_after_piece(0); 3]);
    }

    #[test]
    fn piece_that_never_comes_keeps_the_next_out_for_a_moment_only() {
        let mut schedule = Schedule::default();
        schedule.begin_client();
        let [first, second] = [(); 2].map(|()| schedule.enqueue(piece(Rank::Repair), Duration::ZERO));
        assert_eq!([schedule.try_admit(first), schedule.try_admit(second)], [Ok(()), Err(100 * MS)]);
        schedule.advance(Instant(0) + 100 * MS, Duration::ZERO);
        assert_eq!(schedule.try_admit(second), Ok(()));
    }
}
