//! When a measure is too high, and how the measures of one part over time become a verdict and end it.

use std::time::Duration;

use platform::clock::Instant;
use proto::verdict::Verdict;

/// A part is slow if it takes at least this long, and this many times as long as the median of its peers.
pub(super) const SLOW_MIN_US: u64 = 20_000;
pub(super) const SLOW_FACTOR: u64 = 4;
/// Below that time a disk is slow if it takes at least this long, and this many times as long as its peers.
pub(super) const BRIEF_MIN_US: u64 = 2_000;
const BRIEF_FACTOR: u64 = 20;
/// A verdict needs this many slow measures among the last five, or five that are slow at least by the limit for short times.
const SLOW_MEASURES_MIN: u32 = 3;
const LAST_FIVE: u8 = 0b1_1111;
/// A sick part must be quick for this long. Each relapse doubles that.
const PROBATION_MIN: Duration = Duration::from_secs(30);
const PROBATION_MAX: Duration = Duration::from_secs(30 * 60);
const RELAPSE_WITHIN: Duration = Duration::from_secs(3600);
/// A measure stands for this long. A part that has none for longer begins to count anew.
pub(super) const MEASURE_LIFE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Grade {
    /// Below half the limit.
    #[default]
    Quick,
    Doubtful,
    /// Not quick, but the load of a machine can explain that. Such a measure counts neither for the part nor against it.
    Excused,
    /// Slow by the limit for short times. Healthy disks have many more such outliers than longer ones.
    BrieflySlow,
    Slow,
}

impl Grade {
    pub(super) fn of(measure_us: u64, limit_us: u64) -> Grade {
        match measure_us {
            _ if measure_us >= limit_us => Grade::Slow,
            _ if measure_us >= limit_us / 2 => Grade::Doubtful,
            _ => Grade::Quick,
        }
    }
}

/// A measure beside those of the part's peers. The worst sorts last.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Comparison {
    pub grade: Grade,
    pub measure_us: u64,
    pub peers_us: u64,
}

impl Comparison {
    /// A part that takes this long is slow.
    pub(super) fn limit_us(self) -> u64 {
        self.peers_us.saturating_mul(SLOW_FACTOR).max(SLOW_MIN_US)
    }

    /// The grade by the limit for short times.
    pub(super) fn brief_grade(self) -> Grade {
        Grade::of(self.measure_us, self.peers_us.saturating_mul(BRIEF_FACTOR).max(BRIEF_MIN_US)).min(Grade::BrieflySlow)
    }

    #[must_use]
    pub(super) fn excused_if(self, is_explained: bool) -> Comparison {
        if is_explained && self.grade != Grade::Quick { Comparison { grade: Grade::Excused, ..self } } else { self }
    }
}

/// The measures of all parts of a class, sorted.
pub(super) struct ClassMeasures(Vec<u64>);

impl ClassMeasures {
    pub(super) fn new(measures: impl Iterator<Item = u64>) -> ClassMeasures {
        let mut sorted = Vec::from_iter(measures);
        sorted.sort_unstable();
        ClassMeasures(sorted)
    }

    /// Compares one of the measures with the lower median of the others. A part without peers is quick.
    pub(super) fn compare(&self, measure_us: u64) -> Comparison {
        let Some(middle) = self.0.len().checked_sub(2).map(|last| last / 2) else { return Comparison::default() };
        let peers_us = self.0[middle + usize::from(measure_us <= self.0[middle])];
        let ungraded = Comparison { grade: Grade::Quick, measure_us, peers_us };
        Comparison { grade: Grade::of(measure_us, ungraded.limit_us()), ..ungraded }
    }
}

/// Only a minority can be slow. Otherwise the cause is a common one, and avoiding the parts would overload the rest.
pub(super) fn is_minority(slow_count: usize, count: usize) -> bool {
    slow_count * 3 <= count
}

/// The history of one part.
#[derive(Default)]
pub(super) struct Track {
    /// One bit for each of the last measures, set if it was slow. The newest is the lowest.
    recent: u8,
    /// The same for the measures that were at least briefly slow, and for those that were not quick.
    recent_briefly_slow: u8,
    recent_not_quick: u8,
    measured: Instant,
    last_grade: Grade,
    last_slow: Comparison,
    is_sick: bool,
    quick_since: Option<Instant>,
    probation: Duration,
    recovered: Option<Instant>,
}

impl Track {
    /// Continues the verdict of an earlier leader.
    pub(super) fn adopted(verdict: &Verdict, now: Instant) -> Track {
        let probation = Duration::from_secs(verdict.probation_s).clamp(PROBATION_MIN, PROBATION_MAX);
        Track {
            measured: now,
            last_slow: Comparison { grade: Grade::Slow, measure_us: verdict.measure_us, peers_us: verdict.peers_us },
            is_sick: true,
            recent_not_quick: if verdict.healthy_in_s.is_some() { 0 } else { LAST_FIVE },
            quick_since: verdict.healthy_in_s.map(|left| now - probation.saturating_sub(Duration::from_secs(left))),
            probation,
            ..Track::default()
        }
    }

    /// Adds a measure, which may end a verdict.
    pub(super) fn observe(&mut self, comparison: Comparison, now: Instant) {
        let is_after_gap = now > std::mem::replace(&mut self.measured, now) + MEASURE_LIFE;
        if is_after_gap {
            self.quick_since = None;
        }
        self.last_grade = comparison.grade;
        let shifted =
            |recent: u8, is_set: bool| (if is_after_gap { 0 } else { recent << 1 } | u8::from(is_set)) & LAST_FIVE;
        self.recent = shifted(self.recent, comparison.grade == Grade::Slow);
        self.recent_briefly_slow = shifted(self.recent_briefly_slow, comparison.grade >= Grade::BrieflySlow);
        if comparison.grade >= Grade::BrieflySlow {
            self.last_slow = comparison;
        }
        if comparison.grade == Grade::Excused {
            return;
        }
        self.recent_not_quick = (self.recent_not_quick << 1 | u8::from(comparison.grade != Grade::Quick)) & LAST_FIVE;
        if comparison.grade != Grade::Quick {
            // A measure may be that of a single probe. Healthy parts have outliers too, so one alone does not end the run.
            self.quick_since.take_if(|_| self.recent_not_quick.count_ones() > 1);
            return;
        }
        self.quick_since.get_or_insert(now);
        if self.is_sick && self.quick_since.is_some_and(|since| now >= since + self.probation) {
            self.is_sick = false;
            self.recovered = Some(now);
        }
    }

    /// Whether the part has been slow for long enough, and has no verdict yet.
    pub(super) fn qualifies(&self) -> bool {
        !self.is_sick && (self.recent.count_ones() >= SLOW_MEASURES_MIN || self.recent_briefly_slow == LAST_FIVE)
    }

    /// Gives the verdict if the part qualifies and is still slow.
    pub(super) fn convict_if_due(&mut self, now: Instant) {
        if self.qualifies() && (self.recent & 1 == 1 || self.recent_briefly_slow == LAST_FIVE) {
            let is_relapse = self.recovered.is_some_and(|recovered| now < recovered + RELAPSE_WITHIN);
            self.probation = if is_relapse { (self.probation * 2).min(PROBATION_MAX) } else { PROBATION_MIN };
            self.is_sick = true;
        }
    }

    /// Forgets the verdict and its history, because another part has turned out to be the cause.
    pub(super) fn acquit(&mut self) {
        *self = Track { measured: self.measured, ..Track::default() };
    }

    pub(super) fn was_quick(&self) -> bool {
        self.last_grade == Grade::Quick
    }

    pub(super) fn is_sick(&self) -> bool {
        self.is_sick
    }

    /// Whether the part is sick, or is on its way there.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_sick || self.qualifies() || self.recent & 1 == 1
    }

    /// Whether nothing is lost by dropping this track.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        let life = if self.is_sick || self.recovered.is_some() { RELAPSE_WITHIN } else { MEASURE_LIFE };
        now > self.measured + life
    }

    /// The figures of a verdict. The caller names the part.
    pub(super) fn figures(&self, now: Instant) -> Verdict {
        let quick_since =
            self.quick_since.filter(|_| self.is_sick && self.recent_not_quick.count_ones() < SLOW_MEASURES_MIN);
        Verdict {
            measure_us: self.last_slow.measure_us,
            peers_us: self.last_slow.peers_us,
            probation_s: self.probation.as_secs(),
            healthy_in_s: quick_since.map(|since| (since + self.probation).saturating_since(now).as_secs() + 1),
            ..Verdict::default()
        }
    }
}
