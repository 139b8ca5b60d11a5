//! The feature level that the program of each session knows. Mounts and attachments outlive an upgrade, and older ones cannot
//! read compressed chunks or cold files. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use platform::clock::Instant;
use proto::level;

/// A program that has just registered its session asks for the cluster's row within this time.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Programs {
    levels: BTreeMap<u64, u64>,
    /// The term in which every live session was last found in `levels`.
    complete_in_term: Option<u64>,
    older_registered: Option<Instant>,
}

impl Programs {
    pub(crate) fn note_session(&mut self, session: u64, known_level: u64) {
        self.levels.insert(session, known_level);
    }

    pub(crate) fn note_registration(&mut self, session: u64, known_level: u64, now: Instant) {
        self.note_session(session, known_level);
        if known_level < level::COMPRESSION {
            self.older_registered = Some(now);
        }
    }

    /// `live` has all sessions up to `last_seen` that have not ended. Later ones were registered with this leader.
    pub(crate) fn note_live(&mut self, term: u64, live: &BTreeSet<u64>, last_seen: u64) {
        self.levels.retain(|session, _| *session > last_seen || live.contains(session));
        self.complete_in_term = live.iter().all(|session| self.levels.contains_key(session)).then_some(term);
    }

    /// Whether a session has not said yet what its program is.
    pub(crate) fn is_incomplete(&self, term: u64) -> bool {
        self.complete_in_term != Some(term)
    }

    pub(crate) fn all_know(&self, level: u64, term: u64) -> bool {
        self.below(level).next().is_none() && !self.is_incomplete(term)
    }

    /// The sessions whose programs do not know a level.
    pub(crate) fn below(&self, level: u64) -> impl Iterator<Item = u64> {
        self.levels.iter().filter(move |(_, known)| **known < level).map(|(session, _)| *session)
    }

    /// Whether an older program may be starting. One that has been running asks the same questions.
    pub(crate) fn is_older_starting(&self, now: Instant) -> bool {
        self.older_registered.is_some_and(|registered| now < registered + STARTS_WITHIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_waits_for_sessions_that_are_older_or_have_not_been_heard() {
        let mut programs = Programs::default();
        programs.note_session(1, level::COMPRESSION);
        assert!(!programs.all_know(level::COMPRESSION, 7), "the sessions are not listed yet");
        programs.note_live(7, &[1, 2].into(), 2);
        assert!(!programs.all_know(level::COMPRESSION, 7));
        programs.note_session(2, 0);
        programs.note_live(7, &[1, 2].into(), 2);
        assert!(!programs.all_know(level::COMPRESSION, 7) && !programs.is_incomplete(7));
        programs.note_live(7, &[1].into(), 2);
        assert!(programs.all_know(level::COMPRESSION, 7) && !programs.all_know(level::COMPRESSION, 8));
        assert!(!programs.all_know(level::COLD_FILES, 7));
        programs.note_registration(3, 0, Instant(0));
        programs.note_live(7, &[1].into(), 2);
        assert!(!programs.all_know(level::COMPRESSION, 7) && programs.is_older_starting(Instant(1)));
    }
}
