//! Gateways store opens late, and a client opens and closes one file while it moves from gateway to gateway. When all updates have
//! arrived, the open must be stored if the client has it, and otherwise not. Only an update that is later than the settling may be lost.

use std::collections::VecDeque;

use super::{SearchResult, search};

const GENERATIONS: usize = 3;
const CALLS_MAX: u8 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shortcut {
    /// The generation fences these updates like all other commands.
    FormerGatewaysRefused,
    CloseLeavesNoRow,
    /// The rows of closed opens go after a time, and former gateways may still store.
    NoSettling,
    /// An open and its close cancel each other although a former gateway may have the same open.
    CancelledWhileUnsettled,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Update {
    Open { may_be_stored: bool },
    Close,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    generation: usize,
    is_closed: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct OpenState {
    generation: usize,
    settled_generation: usize,
    is_open: bool,
    calls: u8,
    /// What the gateway of each generation has not stored yet.
    pending: [VecDeque<Update>; GENERATIONS],
    row: Option<Row>,
    was_too_late: bool,
}

fn model(shortcut: Option<Shortcut>) -> SearchResult {
    let step = |state: &OpenState, next: &mut Vec<(String, OpenState)>| {
        client(state, shortcut, next);
        leader(state, shortcut, next);
    };
    search(OpenState::default(), step, |state| {
        let is_stored = state.row.is_some_and(|row| !row.is_closed);
        match (state.is_open, is_stored) {
            _ if state.pending.iter().any(|updates| !updates.is_empty()) || state.was_too_late => None,
            (true, false) => Some("an open file can be purged".into()),
            (false, true) => Some("a closed file is kept".into()),
            _ => None,
        }
    })
}

fn client(state: &OpenState, shortcut: Option<Shortcut>, next: &mut Vec<(String, OpenState)>) {
    if state.generation + 1 < GENERATIONS {
        next.push(("the client moves".into(), OpenState { generation: state.generation + 1, ..state.clone() }));
    }
    if state.calls == CALLS_MAX {
        return;
    }
    let called = OpenState { calls: state.calls + 1, ..state.clone() };
    let is_unsettled = state.settled_generation < state.generation;
    let may_be_stored = state.row.is_some()
        || !state.pending[state.generation].is_empty()
        || is_unsettled && shortcut != Some(Shortcut::CancelledWhileUnsettled);
    let mut opened = OpenState { is_open: true, ..called.clone() };
    opened.pending[state.generation].push_back(Update::Open { may_be_stored });
    next.push(("the client opens".into(), opened));
    if state.is_open {
        let mut closed = OpenState { is_open: false, ..called };
        let updates = &mut closed.pending[state.generation];
        if updates.pop_back_if(|last| *last == Update::Open { may_be_stored: false }).is_none() {
            updates.push_back(Update::Close);
        }
        next.push(("the client closes".into(), closed));
    }
}

fn leader(state: &OpenState, shortcut: Option<Shortcut>, next: &mut Vec<(String, OpenState)>) {
    let is_settled = state.settled_generation == state.generation;
    for generation in 0..GENERATIONS {
        let mut after = state.clone();
        let Some(update) = after.pending[generation].pop_front() else { continue };
        let is_refused = shortcut == Some(Shortcut::FormerGatewaysRefused) && generation < state.generation;
        if generation < state.settled_generation && shortcut != Some(Shortcut::NoSettling) {
            // A late open must not leave a closed file behind, so only the loss of what the client still wants is excused.
            after.was_too_late |= update == Update::Close || state.is_open;
        } else if !is_refused && state.row.is_none_or(|row| row.generation <= generation) {
            let is_closed = update == Update::Close;
            let needs_no_row = is_closed && (is_settled || shortcut == Some(Shortcut::CloseLeavesNoRow));
            after.row = (!needs_no_row).then_some(Row { generation, is_closed });
        }
        next.push((format!("an update of gateway {generation} arrives"), after));
    }
    if !is_settled {
        let row = state.row.filter(|row| !row.is_closed);
        next.push((
            "the client settles".into(),
            OpenState { settled_generation: state.generation, row, ..state.clone() },
        ));
    }
}

#[test]
fn what_is_stored_in_the_end_is_what_the_client_has_open() {
    let result = model(None);
    assert!(result.is_safe(), "{result:?}");
}

#[test]
fn each_shortcut_purges_an_open_file_or_keeps_a_closed_one() {
    use Shortcut::{CancelledWhileUnsettled, CloseLeavesNoRow, FormerGatewaysRefused, NoSettling};
    for shortcut in [FormerGatewaysRefused, CloseLeavesNoRow, NoSettling, CancelledWhileUnsettled] {
        assert!(model(Some(shortcut)).is_bad());
    }
}
