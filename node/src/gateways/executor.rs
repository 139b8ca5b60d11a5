//! Places the background executor of a server on its reactors.
//!
//! A node has one executor, because the leader keeps leases by the node's name. It lives on the last reactor, and has runners on
//! those before it.

use std::ops::Range;

use client::background::runner::Runner;
use client::background::start_within;
use platform::reactor::remote::Remote;
use platform::reactor::storing;

use super::reactors::ClientStack;
use crate::NodeError;

/// The most reactors that run jobs. Each keeps at least one piece on the network, however slow the link is.
const JOB_REACTORS_MAX: usize = 8;

/// Starts the executor, whose jobs together hold at most `memory_bytes`. Fails if the process is stopping.
pub async fn spawn_executor(
    first: &ClientStack,
    others: &[Remote<ClientStack>],
    memory_bytes: u64,
) -> Result<(), NodeError> {
    let mut runners = Vec::new();
    for index in runner_reactors(others.len() + 1) {
        let start = async |stack: ClientStack| Runner::start(&stack.meta, stack.chunks.shards);
        runners.push(others[index - 1].call(first.meta.platform(), start).await?);
    }
    let start = move |stack: ClientStack| start_within(&stack.meta, stack.chunks.shards, memory_bytes, runners);
    match others.last() {
        Some(last) => last.send(start),
        None => start(first.clone()),
    }
    Ok(())
}

/// The reactors, out of `count`, that have a runner. Reactor 0 never has one.
fn runner_reactors(count: usize) -> Range<usize> {
    let Range { start, end } = storing(count);
    start.max(end.saturating_sub(JOB_REACTORS_MAX))..end - 1
}

#[cfg(test)]
mod tests {
    #[test]
    fn jobs_spread_from_four_reactors_on() {
        assert_eq!([1, 2, 3, 4, 9, 32].map(super::runner_reactors), [0..0, 0..0, 0..0, 1..3, 1..8, 24..31]);
    }
}
