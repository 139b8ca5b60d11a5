//! Feeds the committed commands about the shared directory to a plain tree, in the order of the log, and compares each outcome.
//!
//! An entry is checked when the first replica applies it, which is before any client can know of it. So what a call returns must
//! be explained by the states between its start and its end, and no order has to be searched for.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use client::trees::Result;
use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use proto::refusal::Refusal;
use proto::tree::change::{Action, Change, ChangeTree, ManageTree};
use proto::tree::errno::Errno;
use proto::tree::query::TreeView;
use proto::tree::rows::Attributes;
use types::ids::BucketId;

use super::file_model::Model;

type Verdict = std::result::Result<(), String>;

#[derive(Default)]
pub(crate) struct LogChecker {
    bucket: BucketId,
    last_index: u64,
    /// Every state so far; none until the directory exists.
    states: Vec<Rc<Model>>,
    ended_sessions: BTreeSet<u64>,
    /// By session and sequence.
    first_outcomes: BTreeMap<(u64, u64), Outcome>,
    last_call: u32,
    /// What the log has decided for each numbered call.
    decisions: BTreeMap<u32, Result<u64>>,
}

impl LogChecker {
    /// Begins with an empty directory.
    pub fn watch(&mut self, bucket: BucketId, top: u64) {
        self.bucket = bucket;
        self.states.push(Rc::new(Model::new(top)));
    }

    pub fn model(&self) -> Rc<Model> {
        Rc::clone(&self.states[self.position()])
    }

    /// Identifies the present state.
    pub fn position(&self) -> usize {
        self.states.len() - 1
    }

    /// Whether something was true in any state from `position` on.
    pub fn held_since(&self, position: usize, holds: impl Fn(&Model) -> bool) -> bool {
        self.states[position..].iter().any(|model| holds(model))
    }

    /// A number by which a call is recognised in the log. It travels as the caller's gid, or as the pid of a lock.
    pub fn next_call(&mut self) -> u32 {
        self.last_call += 1;
        self.last_call
    }

    pub fn decision(&self, call: u32) -> Option<Result<u64>> {
        self.decisions.get(&call).copied()
    }

    pub fn has_session_ended(&self, session: u64) -> bool {
        self.ended_sessions.contains(&session)
    }

    /// Takes an entry that some replica has applied.
    pub fn on_applied(&mut self, index: u64, command: &Command, outcome: &Outcome) -> Verdict {
        if index <= self.last_index || self.states.is_empty() {
            return Ok(());
        }
        self.last_index = index;
        match &command.body {
            Some(Body::EndSession(end)) if outcome.refusal().is_none() => {
                self.ended_sessions.insert(end.session);
                self.edit(|model| model.end_session(end.session));
                Ok(())
            }
            Some(Body::ChangeTree(ChangeTree { bucket, .. }) | Body::ManageTree(ManageTree { bucket, .. }))
                if *bucket != self.bucket.0 =>
            {
                Ok(())
            }
            Some(body) if inodes_of(body).iter().any(|inode| self.model().inodes.contains_key(inode)) => {
                self.check(command, body, outcome).map_err(|what| format!("log entry {index} {what}: {body:?}"))
            }
            _ => Ok(()),
        }
    }

    fn check(&mut self, command: &Command, body: &Body, outcome: &Outcome) -> Verdict {
        if self.ended_sessions.contains(&command.session) {
            // A session that is shared with a mount with write-back still gets its first outcomes.
            return match (outcome.refusal(), self.first_outcomes.get(&(command.session, command.sequence))) {
                (Some(Refusal::NoSession | Refusal::BelowFloor | Refusal::Chunk), _) => Ok(()),
                (refusal, Some(first)) => {
                    compare("as a retry", (refusal, &outcome.changed), (first.refusal(), &first.changed))
                }
                (refusal, None) => compare("the refusal", refusal, Some(Refusal::NeverApplied)),
            };
        }
        // These refusals neither decide the call nor change the tree.
        if matches!(outcome.refusal(), Some(Refusal::BelowFloor | Refusal::Chunk | Refusal::NotRecalled)) {
            return Ok(());
        }
        if let Some(first) = self.first_outcomes.insert((command.session, command.sequence), outcome.clone()) {
            return compare("as a retry", (outcome.refusal(), &outcome.changed), (first.refusal(), &first.changed));
        }
        // An orphan may have been purged.
        if outcome.refusal() == Some(Refusal::Tree(Errno::Stale))
            && inodes_of(body).iter().any(|inode| self.model().is_orphan(*inode))
        {
            return self.decide(body, Err(Errno::Stale));
        }
        match body {
            Body::ChangeTree(ChangeTree { change: Some(change), .. }) => {
                let decision = self.change(command.session, change, outcome)?;
                self.decide(body, decision)
            }
            Body::ManageTree(ManageTree { action: Some(Action::SetQuota(set)), .. }) => {
                self.edit(|model| model.inode(set.inode).quota = set.quota);
                compare("the refusal", outcome.refusal(), None)
            }
            _ => unreachable!("no other command names inodes"),
        }
    }

    fn change(&mut self, session: u64, change: &Change, outcome: &Outcome) -> std::result::Result<Result<u64>, String> {
        let model = self.model();
        let attributes = outcome.changed.clone().unwrap_or_default().attributes;
        let found = match outcome.refusal() {
            None => Ok(attributes.inode),
            Some(Refusal::Tree(errno)) => Err(errno),
            Some(_) => Err(Errno::Io),
        };
        // Other directories use up inode numbers too, so any number that is higher than all earlier ones is accepted.
        let fresh = attributes.inode.max(model.inodes.keys().next_back().map_or(0, |last| last + 1));
        let expected = model.after(session, change, fresh).map(|(next, inode)| {
            self.states.push(Rc::new(next));
            inode
        });
        compare("the outcome", found, expected)?;
        if attributes.inode != 0 && !has_attributes(&self.model(), &attributes) {
            return Err(format!("has the wrong {attributes:?}"));
        }
        Ok(expected)
    }

    fn decide(&mut self, body: &Body, decision: Result<u64>) -> Verdict {
        let call = match body {
            Body::ChangeTree(ChangeTree { change: Some(Change::SetLock(set)), .. }) => set.lock.pid,
            Body::ChangeTree(change) => change.caller.gid,
            _ => 0,
        };
        if call != 0 && self.decisions.insert(call, decision).is_some() {
            return Err("carries out a call for the second time".into());
        }
        Ok(())
    }

    fn edit(&mut self, change: impl FnOnce(&mut Model)) {
        let mut model = self.model();
        change(Rc::make_mut(&mut model));
        self.states.push(model);
    }
}

/// Whether type, link count and size are those of the model.
pub(crate) fn has_attributes(model: &Model, attributes: &Attributes) -> bool {
    model.inodes.get(&attributes.inode).is_some_and(|inode| {
        inode.is_directory == tree::mode::is_directory(attributes.mode)
            && attributes.links == model.links(attributes.inode)
            && (inode.is_directory || attributes.size == inode.size)
    })
}

/// Whether a whole listing has the names of the model.
pub(crate) fn has_entries(model: &Model, directory: u64, view: &TreeView) -> bool {
    let found: BTreeMap<_, _> = view.entries.iter().skip(2).map(|entry| (entry.name.clone(), entry.inode)).collect();
    found.into_iter().eq(model.entries(directory))
}

/// The inodes that a command of a modelled kind names.
fn inodes_of(body: &Body) -> Vec<u64> {
    match body {
        Body::ManageTree(ManageTree { action: Some(Action::SetQuota(set)), .. }) => vec![set.inode],
        Body::ChangeTree(ChangeTree { change: Some(change), .. }) => match change {
            Change::Create(create) => vec![create.at.parent],
            Change::Link(link) => vec![link.at.parent, link.inode],
            Change::Remove(remove) => vec![remove.at.parent],
            Change::Rename(rename) => vec![rename.from.parent, rename.to.parent],
            Change::SetAttributes(set) => vec![set.inode],
            Change::Write(write) => vec![write.inode],
            Change::SetLock(set) => vec![set.inode],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

fn compare<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Verdict {
    if found == expected { Ok(()) } else { Err(format!("has {what} {found:?}, not {expected:?}")) }
}
