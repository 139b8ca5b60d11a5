//! How gateways learn what an account may use: they report its demand, and the leader answers with their parts of its limits.

use std::time::Duration;

use prost::Message;

/// The quota that new accounts get is stored as that of this name, which no account can have.
pub const NEW_ACCOUNTS: &str = "*";
/// How often a gateway reports the accounts that it serves.
pub const REPORT_PERIOD: Duration = Duration::from_millis(500);
/// [`Rates`] count in this many parts of a request or a byte, since a gateway's part of a small limit is a fraction.
pub const RATE_SCALE: u64 = 1000;

/// Suspends an account, or resumes it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SuspendAccount {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(bool, tag = "2")]
    pub is_suspended: bool,
}

/// Requests and bytes a second, times [`RATE_SCALE`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Rates {
    #[prost(uint64, tag = "1")]
    pub requests: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

/// All accounts that a process has served lately. The answer has an [`Allowance`] for each, in the same order.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReportDemand {
    /// A random number that identifies the process.
    #[prost(uint64, tag = "1")]
    pub reporter: u64,
    #[prost(message, repeated, tag = "2")]
    pub accounts: Vec<Demand>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Demand {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(message, required, tag = "2")]
    pub wanted: Rates,
    /// The process knows that the account is suspended, and runs none of its requests.
    #[prost(bool, tag = "3")]
    pub has_stopped: bool,
}

/// What an account may use at one process.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Allowance {
    /// 0 means no limit.
    #[prost(message, required, tag = "1")]
    pub rates: Rates,
    #[prost(bool, tag = "2")]
    pub is_suspended: bool,
}

/// Asks whether every process that is heard from has stopped serving an account, or serves it again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AskSuspension {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(bool, tag = "2")]
    pub is_suspended: bool,
}
