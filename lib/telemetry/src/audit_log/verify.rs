//! Checks the audit log's hash chain, also while a server appends to it.

use std::fs::File;
use std::io;
use std::path::Path;

use admin_api::audit::AuditCheck;

use super::chain::{Anchor, ChainLink};
use super::files::{LINE_LEN_MAX, LogHead, lines, segment_path, segments};

const PROBLEMS_MAX: usize = 100;
/// How often a check begins again because rotation deleted a file under it.
const RESTARTS_MAX: usize = 3;

/// Reads the whole log. It must contain `anchor`, if one is given. The call blocks.
pub fn verify(dir: &Path, anchor: Option<Anchor>) -> io::Result<AuditCheck> {
    let first = || LogHead::read(dir).map(|head| head.map(|head| head.first));
    for _ in 0..RESTARTS_MAX {
        let before = first()?;
        let result = verify_once(dir, anchor);
        if result.as_ref().is_ok_and(|check| check.problems.is_empty()) || first()? == before {
            return result;
        }
    }
    verify_once(dir, anchor)
}

fn verify_once(dir: &Path, anchor: Option<Anchor>) -> io::Result<AuditCheck> {
    let head = LogHead::read(dir)?;
    let files = segments(dir)?;
    let no_log = || io::Error::new(io::ErrorKind::NotFound, "there is no audit log");
    let first = head.map(|head| head.first).or(files.first().copied()).ok_or_else(no_log)?;
    let mut walk = ChainWalk::new(files.first().map_or(first, |oldest| first.min(*oldest)));
    walk.wanted.extend(anchor.map(|anchor| (anchor, "the anchor")));
    match head {
        Some(head) => walk.wanted.push((head.last, "the head")),
        None => walk.report("the file `head` is missing or damaged, so a cut at either end would not show".to_owned()),
    }
    for segment in &files {
        let name = segment_path(Path::new(""), *segment);
        for (line, number) in lines(File::open(dir.join(&name))?).zip(1u64..) {
            let line = line?;
            // An unfinished last line may still be being written. If it was once complete, the check against the head
            // file reveals that.
            if !line.ends_with(b"\n") && Some(segment) == files.last() && (line.len() as u64) < LINE_LEN_MAX {
                break;
            }
            if let Some(problem) = walk.step(&line) {
                walk.report(format!("{}:{number}: {problem}", name.display()));
            }
        }
    }
    Ok(walk.finish())
}

/// The state of a check between two lines.
struct ChainWalk {
    check: AuditCheck,
    /// The number that the next record should have.
    expected: u64,
    /// The preceding record, if it was readable.
    previous: Option<Anchor>,
    /// Records that the rest of the log must contain, each with the name of the source that says so.
    wanted: Vec<(Anchor, &'static str)>,
}

impl ChainWalk {
    fn new(first: u64) -> ChainWalk {
        let check = AuditCheck { schema: 1, first, ..AuditCheck::default() };
        ChainWalk { check, expected: first, previous: (first == 1).then(Anchor::default), wanted: Vec::new() }
    }

    /// Takes the next line and says what is wrong with it.
    fn step(&mut self, line: &[u8]) -> Option<String> {
        let expected = self.expected;
        let previous = self.previous.take();
        self.check.records += 1;
        let Some(link) = ChainLink::read(line) else {
            self.expected = expected.saturating_add(1);
            return Some(format!("record {expected} was changed or is incomplete"));
        };
        let found = link.own.sequence;
        self.wanted.retain(|(anchor, _)| *anchor != link.own);
        if found < expected {
            self.previous = previous;
            return Some(format!("record {found} is out of order or repeated"));
        }
        (self.expected, self.previous) = (found + 1, Some(link.own));
        if found > expected {
            return Some(format!("{} missing before this line", records_are(expected, found - 1)));
        }
        let is_broken = previous.is_some_and(|previous| previous != link.previous);
        is_broken.then(|| format!("record {found} does not follow the record before it; one of them was replaced"))
    }

    fn report(&mut self, problem: String) {
        if self.check.problems.len() < PROBLEMS_MAX {
            self.check.problems.push(problem);
        }
    }

    fn finish(mut self) -> AuditCheck {
        for (anchor, source) in std::mem::take(&mut self.wanted) {
            let sequence = anchor.sequence;
            if sequence >= self.expected {
                self.report(format!("the log was cut: by {source}, {} missing", records_are(self.expected, sequence)));
            } else if sequence >= self.check.first {
                self.report(format!("record {sequence} differs from {source}"));
            } else if self.check.records > 0 && anchor != Anchor::default() {
                self.report(format!("{source} is record {sequence}, but the log now begins with {}", self.check.first));
            }
        }
        AuditCheck { anchor: self.previous.unwrap_or_default().to_string(), ..self.check }
    }
}

fn records_are(first: u64, last: u64) -> String {
    if first == last { format!("record {first} is") } else { format!("records {first} to {last} are") }
}
