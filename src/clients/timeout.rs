//! `--timeout` limits inactivity: a slow transfer may take any time as long as bytes move.

use std::pin::pin;
use std::time::Duration;

use platform::Platform;
use s3_client::connection::{ClientError, Traffic};

/// How many times within one timeout the connection is checked for traffic.
const CHECKS_PER_TIMEOUT: u32 = 8;

/// Waits for `exchange` for at most `timeout`.
pub async fn within<T>(
    platform: &Platform,
    timeout: Duration,
    exchange: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    match platform.clock().timeout(timeout, exchange).await {
        Ok(result) => result,
        Err(_) => Err(ClientError::TimedOut),
    }
}

/// Waits for `exchange` for as long as its connection carries something at least every `timeout`.
pub async fn unless_silent<T>(
    platform: &Platform,
    timeout: Duration,
    traffic: &Traffic,
    exchange: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let mut exchange = pin!(exchange);
    let (mut carried, mut heard) = (traffic.bytes(), platform.clock().now());
    loop {
        if let Ok(result) = platform.clock().timeout(timeout / CHECKS_PER_TIMEOUT, exchange.as_mut()).await {
            return result;
        }
        let now = platform.clock().now();
        if traffic.bytes() != carried {
            (carried, heard) = (traffic.bytes(), now);
        } else if now.saturating_since(heard) >= timeout {
            return Err(ClientError::TimedOut);
        }
    }
}
