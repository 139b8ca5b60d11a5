//! Which sessions belong to programs that cannot read compressed chunks. Mounts and attachments outlive an upgrade. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use platform::clock::Instant;
use proto::level;

/// A program that has just registered its session asks for the cluster's row within this time.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Programs {
    current: BTreeSet<u64>,
    older: BTreeSet<u64>,
    /// The term in which every live session was last found in one of the two sets.
    complete_in_term: Option<u64>,
    older_registered: Option<Instant>,
}

impl Programs {
    pub(crate) fn note_session(&mut self, session: u64, known_level: u64) {
        if known_level < level::COMPRESSION {
            self.older.insert(session);
        } else {
            self.current.insert(session);
        }
    }

    pub(crate) fn note_registration(&mut self, session: u64, known_level: u64, now: Instant) {
        self.note_session(session, known_level);
        if known_level < level::COMPRESSION {
            self.older_registered = Some(now);
        }
    }

    /// `live` has all sessions up to `last_seen` that have not ended. Later ones were registered with this leader.
    pub(crate) fn note_live(&mut self, term: u64, live: &BTreeSet<u64>, last_seen: u64) {
        for sessions in [&mut self.current, &mut self.older] {
            sessions.retain(|session| *session > last_seen || live.contains(session));
        }
        let is_known = |session: &u64| self.current.contains(session) || self.older.contains(session);
        self.complete_in_term = live.iter().all(is_known).then_some(term);
    }

    /// Whether a session has not said yet what its program is.
    pub(crate) fn is_incomplete(&self, term: u64) -> bool {
        self.complete_in_term != Some(term)
    }

    pub(crate) fn all_read_frames(&self, term: u64) -> bool {
        self.older.is_empty() && !self.is_incomplete(term)
    }

    pub(crate) fn older(&self) -> &BTreeSet<u64> {
        &self.older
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
        assert!(!programs.all_read_frames(7), "the sessions are not listed yet");
        programs.note_live(7, &[1, 2].into(), 2);
        assert!(!programs.all_read_frames(7));
        programs.note_session(2, 0);
        programs.note_live(7, &[1, 2].into(), 2);
        assert!(!programs.all_read_frames(7) && !programs.is_incomplete(7));
        programs.note_live(7, &[1].into(), 2);
        assert!(programs.all_read_frames(7) && !programs.all_read_frames(8));
        programs.note_registration(3, 0, Instant(0));
        programs.note_live(7, &[1].into(), 2);
        assert!(!programs.all_read_frames(7) && programs.is_older_starting(Instant(1)));
    }
}
