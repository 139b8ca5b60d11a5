//! An owner writes its journal into chunks of two kinds, copies and stripes, and a new owner takes over at any moment. The new one must
//! find every record that the old one acknowledges, before or after that moment, and in a place where all shards have it.

use std::collections::BTreeSet;

use super::{SearchResult, search};

const RECORDS_MAX: usize = 2;
const CHUNKS_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shortcut {
    /// One order says where a replay starts in both kinds: that of the copies.
    OneStart,
    /// The start in the copies follows the last applied record, in whichever kind that lies.
    CopiesFollowStripes,
    /// Without an open chunk of stripes, their start lies behind all chunks that the owner knows.
    StripesBehindAllKnown,
    OnlyCopiesSealed,
    /// Of a record that lies in two chunks, the one in the later chunk counts.
    LaterChunkWins,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Kind {
    Copies,
    Stripes,
}

/// A chunk's order is its position in [`Journal::chunks`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Chunk {
    kind: Kind,
    /// The answer to the command that took it has reached the owner.
    is_known: bool,
    is_given_up: bool,
    is_sealed: bool,
    /// The records that can be read from it, each with whether all shards have it.
    records: BTreeSet<(usize, bool)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Record {
    /// Its stripes have failed, so it must go to copies.
    Failed,
    Running {
        chunk: usize,
    },
    Stored {
        chunk: usize,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Checkpoint {
    indexed_count: usize,
    copies_from: usize,
    stripes_from: usize,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Journal {
    chunks: Vec<Chunk>,
    records: Vec<Record>,
    acknowledged_count: usize,
    applied_order: usize,
    checkpoint: Checkpoint,
    /// What the new owner has replayed: each record with whether all shards have it.
    replayed: Option<Vec<Option<bool>>>,
}

impl Journal {
    fn with(&self, change: impl FnOnce(&mut Journal)) -> Journal {
        let mut after = self.clone();
        change(&mut after);
        after
    }

    fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (usize, &Chunk)> {
        self.chunks.iter().enumerate().filter(move |(_, chunk)| chunk.kind == kind)
    }

    fn current(&self, kind: Kind) -> Option<usize> {
        self.of_kind(kind).find(|(_, chunk)| chunk.is_known && !chunk.is_given_up).map(|(order, _)| order)
    }

    /// The first chunk that is open, or has a record that is not acknowledged yet.
    fn first_unsettled(&self, kind: Kind) -> Option<usize> {
        let has_record = |order: usize| {
            let unsettled = &self.records[self.acknowledged_count..];
            unsettled.contains(&Record::Running { chunk: order })
                || unsettled.contains(&Record::Stored { chunk: order })
        };
        self.of_kind(kind)
            .map(|(order, _)| order)
            .find(|order| has_record(*order) || self.current(kind) == Some(*order))
    }
}

fn model(shortcut: Option<Shortcut>) -> SearchResult {
    let step = |journal: &Journal, next: &mut Vec<(String, Journal)>| {
        write(journal, shortcut, next);
        if journal.replayed.is_none() {
            command(journal, shortcut, next);
            next.push(("another owner takes over".into(), journal.with(|after| take_over(after, shortcut))));
        }
    };
    search(Journal::default(), step, |journal| {
        let replayed = journal.replayed.as_ref()?;
        (journal.checkpoint.indexed_count..journal.acknowledged_count).find_map(|number| match replayed[number] {
            None => Some(format!("record {number} is lost")),
            Some(false) => Some(format!("record {number} is read from a chunk that may be shortened")),
            Some(true) => None,
        })
    })
}

/// What the old owner does without the metadata, and so also after the take-over.
fn write(journal: &Journal, shortcut: Option<Shortcut>, next: &mut Vec<(String, Journal)>) {
    for (order, chunk) in journal.chunks.iter().enumerate() {
        if !chunk.is_known {
            next.push((format!("chunk {order} is known"), journal.with(|after| after.chunks[order].is_known = true)));
        } else if journal.current(chunk.kind) == Some(order) {
            next.push((format!("chunk {order} is full"), journal.with(|after| after.chunks[order].is_given_up = true)));
            if journal.records.len() < RECORDS_MAX {
                let begun = journal.with(|after| after.records.push(Record::Running { chunk: order }));
                next.push((format!("a record begins in chunk {order}"), begun));
            }
        }
    }
    for (number, record) in journal.records.iter().enumerate() {
        let mut add = |what: &str, after: Journal| next.push((format!("record {number} {what}"), after));
        match *record {
            Record::Failed => {
                let Some(chunk) = journal.current(Kind::Copies) else { continue };
                add("goes to copies", journal.with(|after| after.records[number] = Record::Running { chunk }));
            }
            Record::Running { chunk } if !journal.chunks[chunk].is_sealed => {
                let ended = |record: Record| {
                    journal.with(|after| {
                        after.records[number] = record;
                        after.chunks[chunk].records.insert((number, record != Record::Failed));
                        after.chunks[chunk].is_given_up |= record == Record::Failed;
                    })
                };
                add("is stored", ended(Record::Stored { chunk }));
                if journal.chunks[chunk].kind == Kind::Stripes {
                    add("reaches some shards", ended(Record::Failed));
                }
            }
            Record::Stored { chunk } if number == journal.acknowledged_count => {
                let moves_start =
                    journal.chunks[chunk].kind == Kind::Copies || shortcut == Some(Shortcut::CopiesFollowStripes);
                let applied_order = if moves_start { chunk } else { journal.applied_order };
                add("is acknowledged", Journal { acknowledged_count: number + 1, applied_order, ..journal.clone() });
            }
            Record::Running { .. } | Record::Stored { .. } => {}
        }
    }
}

/// The old owner's commands, which the take-over fences.
fn command(journal: &Journal, shortcut: Option<Shortcut>, next: &mut Vec<(String, Journal)>) {
    for kind in [Kind::Copies, Kind::Stripes] {
        if journal.chunks.len() < CHUNKS_MAX && journal.of_kind(kind).all(|(_, chunk)| chunk.is_known) {
            let chunk = Chunk { kind, is_known: false, is_given_up: false, is_sealed: false, records: BTreeSet::new() };
            next.push((format!("a chunk of {kind:?} is taken"), journal.with(|after| after.chunks.push(chunk))));
        }
    }
    let counts = |chunk: &Chunk| chunk.kind == Kind::Stripes || shortcut == Some(Shortcut::StripesBehindAllKnown);
    let behind_known = journal.chunks.iter().rposition(|chunk| chunk.is_known && counts(chunk)).map_or(0, |at| at + 1);
    let copies_from = journal.first_unsettled(Kind::Copies).unwrap_or(usize::MAX).min(journal.applied_order);
    let stripes_from = match shortcut {
        Some(Shortcut::OneStart) => copies_from,
        _ => journal.first_unsettled(Kind::Stripes).unwrap_or(behind_known),
    };
    let checkpoint = Checkpoint { indexed_count: journal.acknowledged_count, copies_from, stripes_from };
    next.push(("a checkpoint".into(), Journal { checkpoint, ..journal.clone() }));
}

fn take_over(journal: &mut Journal, shortcut: Option<Shortcut>) {
    let Checkpoint { copies_from, stripes_from, .. } = journal.checkpoint;
    let from = |kind| if kind == Kind::Copies { copies_from } else { stripes_from };
    let mut later: Vec<_> =
        journal.chunks.iter_mut().enumerate().filter(|(at, chunk)| *at >= from(chunk.kind)).collect();
    if shortcut != Some(Shortcut::LaterChunkWins) {
        later.sort_by_key(|(_, chunk)| chunk.kind == Kind::Copies);
    }
    let mut replayed = vec![None; RECORDS_MAX];
    for (_, chunk) in later {
        chunk.is_sealed = chunk.kind == Kind::Copies || shortcut != Some(Shortcut::OnlyCopiesSealed);
        chunk.records.iter().for_each(|(number, is_whole)| replayed[*number] = Some(*is_whole));
    }
    journal.replayed = Some(replayed);
}

#[test]
fn replay_finds_every_acknowledged_record_in_copies_or_stripes() {
    let result = model(None);
    assert!(result.is_safe(), "{result:?}");
}

#[test]
fn each_shortcut_loses_an_acknowledged_record() {
    use Shortcut::{CopiesFollowStripes, LaterChunkWins, OneStart, OnlyCopiesSealed, StripesBehindAllKnown};
    for shortcut in [OneStart, CopiesFollowStripes, StripesBehindAllKnown, OnlyCopiesSealed, LaterChunkWins] {
        assert!(model(Some(shortcut)).is_bad());
    }
}
