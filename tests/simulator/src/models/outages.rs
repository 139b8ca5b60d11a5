//! A mount with write-back through outages, beside another client that wants the same directory.
//!
//! The mount completes [`PROGRAM`] under a delegation. At any moment its lease may lapse, the leader may change, the outage may
//! become long enough to end its session, or an operator may evict it. Each rule that is left out breaks a promise.

use std::collections::BTreeSet;

use super::{SearchResult, search};

/// What a change depends on, and what the other client can change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Subject {
    Name,
    File,
    Lock,
    Mark,
    OtherName,
}

/// The mount makes a name, writes a file under a lock, and makes a mark of success.
const PROGRAM: [&[Subject]; 3] = [&[Subject::Name], &[Subject::File, Subject::Lock], &[Subject::Mark]];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// The delegation is used only when its row is committed.
    RowBeforeUse,
    /// Another client's change waits for the row, and not only for the lease.
    ChangeWaitsForRow,
    /// The row is deleted only when the queue is committed.
    ReturnAfterCommit,
    /// Apply compares the name or file of a change.
    SubjectChecked,
    /// Apply compares the locks of a file that was written under one.
    LockChecked,
    /// A change of another name in the directory is no conflict.
    OthersMerged,
    /// All changes behind a refused one are saved with it.
    RestSaved,
    /// No `fsync` succeeds after a refusal.
    SyncFails,
    /// The mount names its old session when it joins in a new one.
    JoinChecked,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    has_row: bool,
    /// The mount's lease holds, and it has not heard of a revocation.
    may_decide: bool,
    session_ended: bool,
    is_evicted: bool,
    completed_count: usize,
    queue: Vec<usize>,
    applied: Vec<usize>,
    saved: Vec<usize>,
    synced_count: usize,
    changed_by_other: BTreeSet<Subject>,
    broken: Option<&'static str>,
}

impl World {
    fn send(&mut self, has: &impl Fn(Rule) -> bool) {
        let number = self.queue.remove(0);
        let overtaken = || PROGRAM[number].iter().filter(|subject| self.changed_by_other.contains(subject));
        let is_checked =
            |subject: &Subject| has(if *subject == Subject::Lock { Rule::LockChecked } else { Rule::SubjectChecked });
        let must_refuse = self.is_evicted || overtaken().next().is_some();
        let is_refused = self.is_evicted && has(Rule::JoinChecked)
            || overtaken().any(is_checked)
            || !has(Rule::OthersMerged) && !self.changed_by_other.is_empty();
        if is_refused != must_refuse {
            self.broken = Some(if is_refused { "refused without a conflict" } else { "applied over another's change" });
        }
        if !is_refused {
            return self.applied.push(number);
        }
        self.may_decide = false;
        self.saved.push(number);
        if has(Rule::RestSaved) {
            self.saved.append(&mut self.queue);
        }
    }

    fn violation(&self) -> Option<&'static str> {
        let promises = [
            (self.saved.is_empty() || self.session_ended, "a short outage has cost changes"),
            (self.applied.iter().copied().eq(0..self.applied.len()), "a change has outlived an earlier one"),
            (self.synced_count <= self.applied.len(), "fsync has confirmed missing work"),
        ];
        self.broken.or(promises.into_iter().find(|(holds, _)| !holds).map(|(_, what)| what))
    }
}

fn search_without(missing: Option<Rule>) -> SearchResult {
    let has = |rule| missing != Some(rule);
    let step = |now: &World, next: &mut Vec<(String, World)>| {
        let mut may = |is_possible: bool, what: &str, change: &dyn Fn(&mut World)| {
            if is_possible {
                let mut after = now.clone();
                change(&mut after);
                next.push((what.to_owned(), after));
            }
        };
        may(now.may_decide && !now.session_ended, "the row is committed", &|world| world.has_row = true);
        // An evicted mount goes on until it hears of it.
        let knows_row = now.has_row || now.is_evicted || !has(Rule::RowBeforeUse);
        may(
            now.may_decide && knows_row && now.completed_count < PROGRAM.len(),
            "the mount completes a change",
            &|world| {
                world.queue.push(world.completed_count);
                world.completed_count += 1;
            },
        );
        may(!now.queue.is_empty(), "a change arrives", &|world| world.send(&has));
        may(true, "the lease lapses, the leader changes, or a revocation arrives", &|world| world.may_decide = false);
        let is_committed = now.queue.is_empty() || !has(Rule::ReturnAfterCommit);
        may(!now.may_decide && is_committed, "the mount deletes the row", &|world| world.has_row = false);
        may(!now.may_decide, "the session ends", &|world| world.session_ended = true);
        may(true, "the mount is evicted", &|world| {
            world.session_ended = true;
            world.is_evicted = true;
        });
        let is_clear = now.saved.is_empty() || !has(Rule::SyncFails);
        may(now.queue.is_empty() && is_clear, "fsync succeeds", &|world| world.synced_count = world.completed_count);
        let is_free = !now.may_decide && (!now.has_row || now.session_ended || !has(Rule::ChangeWaitsForRow));
        for subject in [Subject::Name, Subject::File, Subject::Lock, Subject::OtherName] {
            let is_possible = if subject == Subject::Lock { now.session_ended } else { is_free };
            may(is_possible, &format!("the other client takes {subject:?}"), &|world| {
                _ = world.changed_by_other.insert(subject)
            });
        }
    };
    search(World { may_decide: true, ..World::default() }, step, |world| world.violation().map(str::to_owned))
}

#[test]
fn rules_for_outages_suffice_and_each_is_needed() {
    use Rule::*;
    let all = search_without(None);
    assert!(all.is_safe(), "{all:?}");
    for rule in [
        RowBeforeUse,
        ChangeWaitsForRow,
        ReturnAfterCommit,
        SubjectChecked,
        LockChecked,
        OthersMerged,
        RestSaved,
        SyncFails,
        JoinChecked,
    ] {
        assert!(search_without(Some(rule)).is_bad(), "{rule:?}");
    }
}
