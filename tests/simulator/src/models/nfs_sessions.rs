//! An NFS client writes through an address that moves between two gateways. When may a new session share the generation of an earlier one?
//! Only at that session's gateway, and only if a gateway that does not know a session ends its generation before it says so.

use std::collections::BTreeSet;

use super::{SearchResult, search};

const SESSIONS_MAX: usize = 3;
const WRITES: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sharing {
    AtOneGatewayAfterFence,
    AtOneGateway,
    Everywhere,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Session {
    gateway: u8,
    generation: u8,
    /// Its slot runs each write once, and no earlier one.
    last_write: u8,
    answered_write: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Write {
    session: usize,
    number: u8,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct SessionState {
    generation: u8,
    stored: u8,
    sessions: Vec<Session>,
    /// The client uses its last session, unless it was told that this is unknown.
    has_session: bool,
    acknowledged: u8,
    /// On their way to the gateway of their session.
    calls: BTreeSet<Write>,
    /// On their way to the leader.
    commands: BTreeSet<Write>,
}

fn model(sharing: Sharing) -> SearchResult {
    let step = |state: &SessionState, next: &mut Vec<(String, SessionState)>| {
        client(state, sharing, next);
        servers(state, next);
    };
    search(SessionState::default(), step, |state| {
        (state.stored < state.acknowledged).then(|| "an acknowledged write is undone".into())
    })
}

fn client(state: &SessionState, sharing: Sharing, next: &mut Vec<(String, SessionState)>) {
    let mut add = |label: &str, change: &dyn Fn(&mut SessionState)| {
        let mut after = state.clone();
        change(&mut after);
        next.push((label.into(), after));
    };
    if !state.has_session {
        for gateway in (0..2).filter(|_| state.sessions.len() < SESSIONS_MAX) {
            let is_shared = state.sessions.iter().any(|session| {
                session.generation == state.generation && (session.gateway == gateway || sharing == Sharing::Everywhere)
            });
            add(&format!("a session begins at {gateway}"), &|state| {
                state.generation += u8::from(!is_shared);
                state.sessions.push(Session {
                    gateway,
                    generation: state.generation,
                    last_write: 0,
                    answered_write: 0,
                });
                state.has_session = true;
            });
        }
        return;
    }
    let write = Write { session: state.sessions.len() - 1, number: state.acknowledged + 1 };
    let session = state.sessions[write.session];
    if write.number <= WRITES {
        add("the client sends its write", &|state| _ = state.calls.insert(write));
    }
    if session.answered_write == write.number {
        add("the client gets the reply", &|state| state.acknowledged = write.number);
    }
    add("the other gateway answers BADSESSION", &|state| {
        let fences = sharing == Sharing::AtOneGatewayAfterFence && session.generation == state.generation;
        state.generation += u8::from(fences);
        state.has_session = false;
    });
}

fn servers(state: &SessionState, next: &mut Vec<(String, SessionState)>) {
    for call in &state.calls {
        let mut after = state.clone();
        after.calls.remove(call);
        if call.number > state.sessions[call.session].last_write {
            after.sessions[call.session].last_write = call.number;
            after.commands.insert(*call);
        }
        next.push((format!("write {} of session {} arrives", call.number, call.session), after));
    }
    for command in &state.commands {
        let mut after = state.clone();
        after.commands.remove(command);
        if state.sessions[command.session].generation == state.generation {
            after.stored = command.number;
            after.sessions[command.session].answered_write = command.number;
        }
        next.push((format!("write {} of session {} reaches the leader", command.number, command.session), after));
    }
}

#[test]
fn sessions_share_a_generation_at_one_gateway_if_another_fences_before_it_refuses() {
    assert!(model(Sharing::AtOneGatewayAfterFence).is_safe());
}

#[test]
fn without_that_fence_a_late_write_wins_when_the_address_moves_back() {
    assert!(model(Sharing::AtOneGateway).is_bad());
}

#[test]
fn gateways_cannot_share_a_generation() {
    assert!(model(Sharing::Everywhere).is_bad());
}
