//! When work on a remote is done again.

use std::time::Duration;

#[derive(Clone, Copy)]
pub struct RetryTimes {
    /// How long a request that got no answer can still take effect.
    pub request_lifetime: Duration,
    /// The pause after a version was refused.
    pub refused: Duration,
    /// The pause after a version has met an error that passes by itself, such as an overloaded store.
    pub passing: Duration,
    /// How often the blobs there are compared with the metadata.
    pub inventory: Duration,
}

impl Default for RetryTimes {
    /// A request's signature expires after 15 minutes. The rest of `request_lifetime` allows for clock differences.
    fn default() -> RetryTimes {
        RetryTimes {
            request_lifetime: Duration::from_secs(20 * 60),
            refused: Duration::from_secs(3600),
            passing: Duration::from_secs(10),
            inventory: Duration::from_secs(86_400),
        }
    }
}
