//! Checks a register's history for linearizability. Each granule of a volume is one register.
//!
//! A write with an unknown outcome may take effect at any time up to `until`, when the next owner attached the volume.
//! Effects are placed as late as the responses allow (Lowe's just-in-time linearization, 2016); a write that no read
//! saw is placed just before the one that overwrote it. Times are nanoseconds.

use std::collections::BTreeSet;

/// An unknown initial value, which the first read determines.
pub const ANY: u64 = u64::MAX;
/// States that are followed at once; with more a register counts as undecided.
const STATES_MAX: usize = 3000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpKind {
    Write(u64),
    Read(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Op {
    pub what: OpKind,
    pub start: u64,
    /// When it was answered; a read always was.
    pub end: Option<u64>,
    /// It takes no effect after this.
    pub until: Option<u64>,
}

impl Op {
    /// The time by which the operation must have taken effect; `None` if it need not take effect at all.
    fn due(&self) -> Option<u64> {
        self.end.map(|end| self.until.map_or(end, |until| until.min(end)).max(self.start))
    }

    /// The last moment at which it may take effect.
    fn last(&self) -> u64 {
        self.due().or(self.until).unwrap_or(u64::MAX).max(self.start)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// A valid order explains all operations.
    Possible,
    /// The operation, by index, that nothing explains.
    Impossible(usize),
    /// There are too many possible orders to follow, so the register stays undecided.
    TooHard,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RegisterState {
    value: u64,
    /// Since when the register has had this value; 0 means from the beginning.
    since: u64,
    /// The earlier values of the register, each with the time until which it held.
    before: BTreeSet<(u64, u64)>,
    /// Writes under way that took effect.
    used: BTreeSet<usize>,
}

impl RegisterState {
    fn write(&self, value: u64, at: u64) -> RegisterState {
        let mut next = self.clone();
        next.before.insert((self.value, at));
        (next.value, next.since) = (value, at);
        next
    }

    /// Returns the state in which `value` was written just before the present value, and so was overwritten at once.
    fn hide(&self, value: u64) -> RegisterState {
        let mut next = self.clone();
        next.before.insert((value, self.since));
        next
    }

    fn with_used(mut self, index: usize) -> RegisterState {
        self.used.insert(index);
        self
    }

    fn had(&self, value: u64, from: u64) -> bool {
        self.value == value || self.before.iter().any(|(was, until)| (*was == value || *was == ANY) && *until >= from)
    }
}

/// Whether there is an order in which the operations explain each other, beginning with `initial`.
pub fn check(initial: u64, ops: &[Op]) -> Verdict {
    let mut events: Vec<(u64, u8, usize)> = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        events.push((op.start, 0, index));
        if op.last() < u64::MAX {
            events.push((op.last(), 1, index));
        }
    }
    events.sort_unstable();
    let mut open: BTreeSet<usize> = BTreeSet::new();
    let first = RegisterState { value: initial, since: 0, before: BTreeSet::new(), used: BTreeSet::new() };
    let mut states: BTreeSet<RegisterState> = BTreeSet::from([first]);
    for (now, kind, index) in events {
        if kind == 0 {
            open.insert(index);
            continue;
        }
        let op = &ops[index];
        let mut next = BTreeSet::new();
        for state in &states {
            match op.what {
                OpKind::Read(value) => read(state, value, op.start, now, ops, &open, &mut next),
                OpKind::Write(_) if state.used.contains(&index) => {
                    let mut state = state.clone();
                    state.used.remove(&index);
                    next.insert(state);
                }
                // A write without a response has either taken effect by now, or never does.
                OpKind::Write(value) if op.end.is_none() => {
                    next.insert(state.write(value, now));
                    next.insert(state.clone());
                    // The write may also have been overwritten already, after a read that is still running saw its
                    // value.
                    let is_read = open.iter().any(|other| ops[*other].what == OpKind::Read(value));
                    if is_read && state.since >= op.start {
                        next.insert(state.hide(value));
                    }
                }
                OpKind::Write(value) => {
                    next.insert(state.write(value, now));
                    if state.since >= op.start {
                        next.insert(state.hide(value));
                    }
                }
            }
        }
        open.remove(&index);
        if next.is_empty() {
            return Verdict::Impossible(index);
        }
        if next.len() > STATES_MAX {
            return Verdict::TooHard;
        }
        let reads = open.iter().filter(|index| matches!(ops[**index].what, OpKind::Read(_)));
        let oldest = reads.map(|index| ops[*index].start).min().unwrap_or(now);
        states = next
            .into_iter()
            .map(|mut state| {
                state.before.retain(|(_, until)| *until >= oldest);
                state
            })
            .collect();
    }
    Verdict::Possible
}

/// The states in which a read of `value` that began at `from` and ends now is explained.
fn read(
    state: &RegisterState,
    value: u64,
    from: u64,
    now: u64,
    ops: &[Op],
    open: &BTreeSet<usize>,
    next: &mut BTreeSet<RegisterState>,
) {
    if state.value == ANY {
        next.insert(RegisterState { value, ..state.clone() });
        return;
    }
    if state.had(value, from) {
        next.insert(state.clone());
        return;
    }
    for index in open.iter().filter(|index| ops[**index].what == OpKind::Write(value) && !state.used.contains(index)) {
        next.insert(state.write(value, now).with_used(*index));
        if state.since >= from.max(ops[*index].start) {
            next.insert(state.hide(value).with_used(*index));
        }
    }
}

/// Whether there was a moment in `from..=upto` at which all registers can have had the given values at once. Each
/// register is given as its initial value, its operations and the value in question.
pub fn is_cut(registers: &[(u64, Vec<Op>, u64)], from: u64, upto: u64) -> bool {
    let spans: Vec<Vec<(u64, u64)>> =
        registers.iter().map(|(initial, ops, value)| spans(*initial, ops, *value)).collect();
    let starts = spans.iter().flatten().map(|(start, _)| *start).filter(|start| (from..=upto).contains(start));
    let moments: BTreeSet<u64> = starts.chain([from]).collect();
    moments.iter().any(|at| spans.iter().all(|spans| spans.iter().any(|(start, end)| (start..=end).contains(&at))))
}

/// Returns the time intervals in which a register can have had a value.
fn spans(initial: u64, ops: &[Op], value: u64) -> Vec<(u64, u64)> {
    let overwritten = |last: u64| {
        let later = ops.iter().filter(|op| matches!(op.what, OpKind::Write(_)) && op.start > last);
        later.filter_map(Op::due).min().unwrap_or(u64::MAX)
    };
    if initial == ANY {
        return vec![(0, u64::MAX)];
    }
    let writes = ops.iter().filter(|op| op.what == OpKind::Write(value));
    let first = (initial == value).then(|| (0, overwritten(0)));
    writes.map(|op| (op.start, overwritten(op.last()))).chain(first).collect()
}

#[cfg(test)]
mod tests {
    use super::{ANY, Op, OpKind, Verdict, check, is_cut};

    fn write(value: u64, start: u64, end: u64) -> Op {
        Op { what: OpKind::Write(value), start, end: Some(end), until: None }
    }

    fn lost(value: u64, start: u64, until: Option<u64>) -> Op {
        Op { what: OpKind::Write(value), start, end: None, until }
    }

    fn read(value: u64, start: u64, end: u64) -> Op {
        Op { what: OpKind::Read(value), start, end: Some(end), until: None }
    }

    fn fine(ops: &[Op]) -> bool {
        check(0, ops) == Verdict::Possible
    }

    /// Seed 1850000598: a snapshot was taken while its volume went back to an earlier one.
    #[test]
    fn write_of_unknown_fate_may_have_been_read_before_another_one_was_through() {
        let ops = [write(9, 2, 78), lost(14, 54, Some(82)), read(14, 64, 94), read(9, 105, 106)];
        assert_eq!(check(0, &ops), Verdict::Possible);
        let ops = [write(9, 2, 60), lost(14, 54, Some(82)), read(14, 64, 94), read(9, 105, 106)];
        assert_eq!(check(0, &ops), Verdict::Impossible(3));
    }

    #[test]
    fn acknowledged_write_is_read_until_it_is_overwritten() {
        assert!(fine(&[read(0, 1, 2), write(7, 3, 4), read(7, 5, 6), write(8, 7, 8), read(8, 9, 10)]));
        assert!(!fine(&[write(7, 3, 4), read(0, 5, 6)]));
        assert!(!fine(&[write(7, 3, 4), write(8, 7, 8), read(7, 9, 10)]));
        assert!(fine(&[write(7, 3, 10), read(0, 5, 6), read(7, 5, 12)]));
        assert!(!fine(&[write(7, 3, 10), read(7, 4, 5), read(0, 6, 7)]), "once seen it stays");
    }

    #[test]
    fn lost_write_comes_once_or_never_and_not_after_the_next_owner() {
        let put = lost(7, 3, None);
        assert!(fine(&[put, read(0, 5, 6), read(7, 50, 60)]));
        assert!(!fine(&[put, read(7, 5, 6), read(0, 7, 8)]));
        assert!(!fine(&[put, read(7, 5, 6), write(8, 7, 8), read(7, 9, 10)]));
        assert!(fine(&[lost(7, 3, Some(20)), read(0, 5, 6), read(7, 19, 30)]));
        assert!(fine(&[lost(7, 3, Some(20)), read(0, 5, 6), read(7, 21, 30)]));
        assert!(!fine(&[lost(7, 3, Some(20)), read(0, 21, 22), read(7, 23, 30)]));
        let acked_late = Op { until: Some(20), ..write(7, 3, 40) };
        assert!(!fine(&[acked_late, read(0, 21, 22)]), "acknowledged, so it was there when the next owner came");
    }

    #[test]
    fn concurrent_writes_come_in_any_order_that_all_readers_share() {
        let one = write(1, 1, 10);
        let two = write(2, 1, 10);
        assert!(fine(&[one, two, read(1, 1, 20), read(2, 1, 20)]));
        assert!(fine(&[one, two, read(2, 1, 20), read(1, 11, 12)]));
        assert!(!fine(&[one, two, read(2, 11, 12), read(1, 13, 14)]));
        assert!(!fine(&[one, two, read(1, 2, 3), read(2, 4, 5), read(1, 6, 7)]));
        // One write is overwritten by the one that is read first, but a slow reader still sees it.
        assert!(fine(&[write(2, 1, 9), write(3, 1, 30), read(2, 1, 10), read(3, 1, 20), read(2, 25, 26)]));
        assert!(fine(&[write(0, 1, 10), one, read(0, 11, 12)]), "zeroes are written too");
    }

    #[test]
    fn first_read_determines_an_unknown_initial_value() {
        let explained = |ops: &[Op]| check(ANY, ops) == Verdict::Possible;
        assert!(explained(&[read(5, 1, 2), read(5, 3, 4)]));
        assert!(!explained(&[read(5, 1, 2), read(6, 3, 4)]));
    }

    #[test]
    fn cut_is_a_moment_of_all_registers() {
        let one = write(1, 10, 20);
        let two = write(2, 30, 40);
        let at = |first, second| is_cut(&[(0, vec![one], first), (0, vec![two], second)], 5, 50);
        assert!(at(0, 0) && at(1, 0) && at(1, 2));
        assert!(!at(0, 2), "the later write without the one that was answered before it began");
        assert!(!is_cut(&[(0, vec![one], 0)], 25, 50), "answered before the snapshot was asked for");
        assert!(!is_cut(&[(0, vec![one], 1)], 2, 9), "written after it was answered");
        assert!(is_cut(&[(0, vec![lost(7, 10, None), two], 7)], 45, 50), "its time is unknown");
    }
}
