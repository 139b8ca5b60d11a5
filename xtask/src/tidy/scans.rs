//! The leader's background work scans no table on the reactor.
//!
//! Even a scan for one row can take long, because it reads from the disk and steps over all deleted rows before that one. The
//! simulator's state has neither cost, so no seed finds such a scan. `Context::read_tables` leaves the reactor when it has to.

use super::Finding;
use super::syntax::{Token, matches};
use super::workspace::Workspace;

const BACKGROUND_WORK: [&str; 3] =
    ["metaserver/src/server/maintenance/", "metaserver/src/server/scheduler/", "metaserver/src/server/scan/"];

pub fn check(workspace: &Workspace, findings: &mut Vec<Finding>) {
    let sources = workspace.members.iter().flat_map(|member| &member.sources);
    for source in sources.filter(|source| BACKGROUND_WORK.iter().any(|folder| source.path.starts_with(folder))) {
        for at in (0..source.tokens.len()).filter(|at| can_scan_live_store(&source.tokens, *at)) {
            let text =
                "the state may be scanned on the reactor: use `Context::read_tables`, or `Context::row` for one row";
            findings.push(Finding::error(format!("{}:{}", source.path, source.tokens[at].line), text));
        }
    }
}

/// Recognises a scan of the replica's store, and that store as the argument of a function such as `Txn::new`.
fn can_scan_live_store(tokens: &[Token], at: usize) -> bool {
    let spellings: [&[&str]; 5] = [
        &["store", "(", ")", ".", "scan"],
        &["store", "(", ")", ")"],
        &["store", "(", ")", ","],
        &["store", ".", "scan"],
        &["Txn", "::", "new", "(", "store"],
    ];
    spellings.iter().any(|words| words.iter().zip(at..).all(|(word, at)| matches(tokens, at, word)))
}
