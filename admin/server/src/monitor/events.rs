//! The log of events. A finding creates one event when it appears, and another when it has been absent for a while.

use std::collections::{BTreeMap, VecDeque};

use admin_api::history::{Event, EventPage};
use admin_api::overview::{Finding, Level};
use i18n::{Sentence, sentence};
use serde::{Deserialize, Serialize};

const EVENTS_MAX: usize = 500;
/// How long a finding must be absent to count as resolved. A new leader lacks reports at first, which must not end a
/// finding.
const RESOLVED_AFTER_MS: u64 = 10_000;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EventLog {
    /// Newest first.
    events: VecDeque<Event>,
    /// By code, machine and disk.
    open: BTreeMap<String, OpenFinding>,
}

#[derive(Clone, Serialize, Deserialize)]
struct OpenFinding {
    title: Sentence,
    cause: Sentence,
    absent_since_ms: Option<u64>,
}

impl EventLog {
    /// Appends an event under the next id.
    pub(super) fn push(&mut self, event: Event) {
        self.events.push_front(Event { id: self.events.front().map_or(1, |last| last.id + 1), ..event });
        self.events.truncate(EVENTS_MAX);
    }

    /// Records a finding unless it is open already.
    pub(super) fn open(&mut self, at_ms: u64, finding: &Finding) {
        let Finding { code, level, machine, disk, title, cause, .. } = finding.clone();
        let key = format!("{code}/{}/{}", machine.unwrap_or_default(), disk.unwrap_or(0));
        let open = OpenFinding { title: title.clone(), cause: cause.clone(), absent_since_ms: None };
        if self.open.insert(key, open).is_none() {
            self.push(Event { at_ms, level, sentence: title, cause: Some(cause), ..Event::default() });
        }
    }

    /// Records the findings that are not open yet.
    pub(super) fn open_all(&mut self, at_ms: u64, findings: &[Finding]) {
        // A note describes how the cluster is set up, which is no event.
        findings.iter().filter(|finding| finding.level != Level::Note).for_each(|finding| self.open(at_ms, finding));
    }

    /// Updates the log from the complete list of current findings.
    pub(super) fn observe(&mut self, at_ms: u64, findings: &[Finding]) {
        for open in self.open.values_mut() {
            open.absent_since_ms.get_or_insert(at_ms);
        }
        self.open_all(at_ms, findings);
        let is_over = |since_ms: u64| at_ms.abs_diff(since_ms) >= RESOLVED_AFTER_MS;
        let over: Vec<_> = self.open.extract_if(.., |_, open| open.absent_since_ms.is_some_and(is_over)).collect();
        for (_, OpenFinding { title, cause, .. }) in over {
            let cause = sentence!("event.was", cause = cause);
            let sentence = sentence!("event.resolved", title = title);
            self.push(Event { at_ms, level: Level::Whole, sentence, cause: Some(cause), ..Event::default() });
        }
    }

    pub(super) fn page(&self, cursor: Option<u64>, limit: usize) -> EventPage {
        let mut older = self.events.iter().filter(|event| cursor.is_none_or(|cursor| event.id < cursor));
        let events: Vec<Event> = older.by_ref().take(limit).cloned().collect();
        EventPage { next_cursor: older.next().and(events.last()).map(|last| last.id), events }
    }
}
