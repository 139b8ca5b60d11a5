//! The acknowledged versions, and whether each may be present or absent at a given time.
//!
//! A request with an unknown outcome may take effect at any later time. So a request that weakens a version's
//! protection counts from when it is sent, and one that strengthens it only when it is acknowledged.

use std::time::Duration;

use platform::clock::Instant;
use proto::lock::LockMode;

/// The length of a lifecycle day.
pub const DAY: Duration = Duration::from_secs(3);
/// Lifecycle rules expire the keys with this prefix.
pub const EXPIRING: &str = "expiring/";
/// The days for which they keep a noncurrent version.
pub const NONCURRENT_DAYS: u32 = 2;
/// The cluster clock counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

/// An acknowledged version.
#[derive(Clone, Debug)]
pub struct Version {
    pub key: &'static str,
    pub id: String,
    /// The number of its content.
    pub value: u64,
    pub sent: Instant,
    pub acknowledged: Instant,
    pub mode: LockMode,
    /// The earliest end of its retention.
    pub retained_until: Instant,
    /// It has a legal hold, and no release was sent.
    pub is_held: bool,
    pub delete_was_sent: bool,
    pub bypass_was_sent: bool,
    /// When it was first seen to be absent.
    pub absent_since: Option<Instant>,
}

impl Version {
    /// Notes an answer, received `now`, that lacks the version.
    pub fn seen_absent(&mut self, now: Instant) -> Result<(), String> {
        self.absent_since.get_or_insert(now);
        self.reason_to_stay(now).map_or(Ok(()), |reason| Err(format!("a version is gone although {reason}: {self:?}")))
    }

    /// Checks an answer that shows the version, to a request that was `sent` then.
    pub fn seen_present(&self, sent: Instant) -> Result<(), String> {
        if self.absent_since.is_some_and(|since| since < sent) {
            Err(format!("a version is back: {self:?}"))
        } else {
            Ok(())
        }
    }

    fn reason_to_stay(&self, now: Instant) -> Option<&'static str> {
        let is_bypassed = self.bypass_was_sent && self.mode == LockMode::Governance;
        let may_expire = self.key.starts_with(EXPIRING) && now + ROUNDING >= self.sent + DAY * NONCURRENT_DAYS;
        if self.is_held {
            Some("it has a legal hold")
        } else if now + ROUNDING < self.retained_until && !is_bypassed {
            Some("its retention has not ended")
        } else {
            (!self.delete_was_sent && !may_expire).then_some("neither a delete nor a rule applies")
        }
    }
}

/// All acknowledged versions, in the order of their acknowledgements.
#[derive(Default)]
pub struct VersionHistory {
    pub all: Vec<Version>,
}

impl VersionHistory {
    /// Checks the ids of a whole listing that took from `sent` until `now`.
    pub fn seen_listing(&mut self, ids: &[&str], sent: Instant, now: Instant) -> Result<(), String> {
        let mut listed: Vec<(usize, &Version)> = Vec::new();
        for version in self.all.iter_mut().filter(|version| version.acknowledged < sent) {
            let Some(position) = ids.iter().position(|id| *id == version.id) else {
                version.seen_absent(now)?;
                continue;
            };
            version.seen_present(sent)?;
            let mut older =
                listed.iter().filter(|(_, other)| other.key == version.key && other.acknowledged < version.sent);
            if ids[position + 1..].contains(&version.id.as_str()) || older.any(|(other, _)| *other < position) {
                return Err(format!("a version is listed twice or after an older one: {version:?}"));
            }
            listed.push((position, version));
        }
        Ok(())
    }

    /// Checks a read that found `id` as the latest version: all newer versions of its key must have been absent.
    pub fn seen_latest(&mut self, id: &str, sent: Instant, now: Instant) -> Result<(), String> {
        let Some(latest) = self.all.iter().find(|version| version.id == id).cloned() else { return Ok(()) };
        latest.seen_present(sent)?;
        let newer = self.all.iter_mut().filter(|other| other.key == latest.key && other.sent > latest.acknowledged);
        newer.filter(|other| other.acknowledged < sent).try_for_each(|other| other.seen_absent(now))
    }
}
