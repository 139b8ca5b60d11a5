//! The limits of NFS in one process. The gateways of all its reactors share them, so they do not multiply.

use std::sync::Arc;

use client::file::read_ahead_budget::ReadAheadBudget;
use platform::connection_limiter::ConnectionLimiter;
use platform::fair_budget::FairBudget;
use tokio::sync::Semaphore;

/// Calls of all connections that run or wait for their reply to be sent.
pub(super) const CALLS_MAX: u32 = 256;
const KEPT_REPLIES_BYTES: usize = 64 << 20;
/// A quarter of the calls, so that the holders of locks are served meanwhile.
const LOCK_WAITERS_MAX: usize = 64;
/// An account gets half of these, which is half of the calls that one connection may have in flight.
const WAITING_READS_MAX: usize = 32;
/// Each may hold the bytes of one READ. A read beyond its account's share is dropped, and begins anew when its client tries again.
const DEFERRED_READS_MAX: usize = 256;

/// Cheap to clone, and `Send`.
#[derive(Clone)]
pub struct Budgets {
    /// The connections of the clients that `--nfs-allow` names.
    pub(super) allowed_connections: ConnectionLimiter,
    /// Any client may connect to ask for an export, and such clients must not evict the allowed ones.
    pub(super) other_connections: ConnectionLimiter,
    pub(super) calls: Arc<Semaphore>,
    /// The same calls, by account.
    pub(super) call_shares: FairBudget,
    /// The bytes of the replies that version 4 keeps for retransmissions.
    pub(super) kept_replies: FairBudget,
    pub(super) lock_waiters: FairBudget,
    /// Reads that wait for a remote.
    pub(super) waiting_reads: FairBudget,
    /// Reads that go on while their clients are told to try again.
    pub(super) deferred_reads: FairBudget,
    pub(super) read_ahead: ReadAheadBudget,
}

impl Budgets {
    pub fn new(connections_max: usize) -> Budgets {
        Budgets {
            allowed_connections: ConnectionLimiter::new(connections_max),
            other_connections: ConnectionLimiter::new(connections_max),
            calls: Arc::new(Semaphore::new(CALLS_MAX as usize)),
            call_shares: FairBudget::new(CALLS_MAX as usize),
            kept_replies: FairBudget::new(KEPT_REPLIES_BYTES),
            lock_waiters: FairBudget::new(LOCK_WAITERS_MAX),
            waiting_reads: FairBudget::new(WAITING_READS_MAX),
            deferred_reads: FairBudget::new(DEFERRED_READS_MAX),
            read_ahead: ReadAheadBudget::of_gateway(),
        }
    }
}
