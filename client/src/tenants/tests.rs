//! Gates and shares together, in front of a model of one reactor or disk that serves requests in the order of their admission.

use std::collections::VecDeque;
use std::time::Duration;

use platform::clock::Instant;
use platform::fair_budget::Holder;
use proto::tenant::Allowance;

use super::fair_share::{FairShare, REQUEST_COST, ROUND};
use super::gate::{Charge, Gate, PendingAdmission};

const SMALL: u64 = 4 << 10;
const LARGE: u64 = 1 << 20;
/// The time that the bottleneck takes for a request without bytes.
const REQUEST_TIME: Duration = Duration::from_micros(100);
const TICK: Duration = Duration::from_millis(1);
const WARM_UP: Duration = Duration::from_secs(3);
const END: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bottleneck {
    Reactor,
    /// The process cannot see how busy it is.
    Disk,
}

/// An account that keeps one request under way on each connection.
#[derive(Clone, Copy, Debug)]
struct Load {
    connections: usize,
    bytes: u64,
    /// The time that a client takes to send its next request.
    pause: Duration,
}

struct Account {
    charge: Charge,
    gate: Gate,
    /// When each idle connection sends its next request.
    due: VecDeque<Instant>,
    waiting: VecDeque<PendingAdmission>,
    served: f64,
}

impl Account {
    fn new(load: &Load) -> Account {
        let mut gate = Gate::default();
        gate.allow(Allowance::default(), Instant(0));
        let charge = Charge { requests: 1, bytes: load.bytes, extra_cost: 0 };
        Account { charge, gate, due: vec![Instant(0); load.connections].into(), waiting: VecDeque::new(), served: 0.0 }
    }

    /// Returns how many requests have been admitted.
    fn send(&mut self, now: Instant) -> usize {
        let mut count = self.waiting.len();
        while self.waiting.pop_front_if(|turn| turn.try_recv().is_ok()).is_some() {}
        while self.due.pop_front_if(|due| *due <= now).is_some() {
            count += 1;
            self.waiting.extend(self.gate.enter(self.charge, now));
        }
        count - self.waiting.len()
    }

    fn finish(&mut self, pause: Duration, now: Instant) {
        self.gate.load -= self.charge.cost();
        self.served += f64::from(now.0 >= WARM_UP.as_nanos() as u64);
        // Clients lose their processor for the first 8 of every 47 ms.
        let stall_ns = 8_000_000_u64.saturating_sub(now.0 % 47_000_000);
        self.due.push_back(now + pause + Duration::from_nanos(stall_ns));
    }
}

/// The requests that each account gets done, on a machine where bytes take `byte_price` times what their cost says.
fn served(loads: &[Load], bottleneck: Bottleneck, byte_price: f64) -> Vec<f64> {
    let mut accounts = Vec::from_iter(loads.iter().map(Account::new));
    let mut fair = FairShare::default();
    let mut admitted = VecDeque::new();
    let mut now = Instant(0);
    while now < Instant(0) + END {
        let began = now;
        let mut busy = Duration::ZERO;
        while now < began + ROUND {
            let next_tick = now + TICK;
            accounts.iter_mut().for_each(|account| _ = account.gate.release(now, TICK));
            while now < next_tick {
                for (index, account) in accounts.iter_mut().enumerate() {
                    admitted.extend(std::iter::repeat_n(index, account.send(now)));
                }
                let Some(index) = admitted.pop_front() else {
                    now = now + REQUEST_TIME;
                    continue;
                };
                let time = REQUEST_TIME.mul_f64(1.0 + byte_price * loads[index].bytes as f64 / REQUEST_COST as f64);
                busy += time;
                let end = now + time;
                // Only a busy reactor keeps the pacer from running.
                while bottleneck == Bottleneck::Disk && now + TICK < end {
                    now = now + TICK;
                    accounts.iter_mut().for_each(|account| _ = account.gate.release(now, TICK));
                }
                now = end;
                accounts[index].finish(loads[index].pause, now);
            }
        }
        let round = now.saturating_since(began);
        for (number, account) in (0..).zip(&mut accounts) {
            fair.note(Holder::Tenant(number), account.gate.take_activity(), round);
        }
        fair.end_round(&[if bottleneck == Bottleneck::Reactor { busy.div_duration_f64(round) } else { 0.0 }], round);
        for (number, account) in (0..).zip(&mut accounts) {
            account.gate.set_share(fair.share_of(Holder::Tenant(number)), now);
        }
    }
    accounts.iter().map(|account| account.served).collect()
}

/// The part of its rate that each account keeps beside the other.
fn kept(loads: [Load; 2], bottleneck: Bottleneck, byte_price: f64) -> [f64; 2] {
    let together = served(&loads, bottleneck, byte_price);
    [0, 1].map(|index| together[index] / served(&loads[index..=index], bottleneck, byte_price)[0])
}

fn eager(connections: usize, bytes: u64) -> Load {
    Load { connections, bytes, pause: REQUEST_TIME }
}

#[test]
fn few_connections_keep_two_fifths_of_their_rate_at_any_bottleneck_and_price_of_bytes() {
    for bottleneck in [Bottleneck::Reactor, Bottleneck::Disk] {
        for byte_price in [1.0, 3.0] {
            for (own_bytes, connections, bytes) in
                [(SMALL, 256, SMALL), (SMALL, 2, LARGE), (SMALL, 64, LARGE), (LARGE, 256, SMALL), (LARGE, 64, LARGE)]
            {
                let loads = [eager(4, own_bytes), eager(connections, bytes)];
                let [own, other] = kept(loads, bottleneck, byte_price);
                assert!(
                    own >= 0.4 && other >= 0.2,
                    "{loads:?} keep {own:.2} and {other:.2}: {bottleneck:?}, price {byte_price}"
                );
            }
        }
    }
}

#[test]
fn account_that_is_slow_by_itself_holds_nobody_back_at_a_disk() {
    let slow = Load { pause: Duration::from_millis(8), ..eager(2, SMALL) };
    let [_, other] = kept([slow, eager(16, SMALL)], Bottleneck::Disk, 1.0);
    assert!(other > 0.95, "{other}");
}
