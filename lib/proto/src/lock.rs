//! Object lock: what protects a version, and which changes of that protection are allowed.
//!
//! Dates are for display. Protection ends by the cluster clock, which a wall clock that jumps cannot advance.

use prost::{Enumeration, Message};

pub const DAY_MS: u64 = 86_400_000;

/// Who may weaken a retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub enum LockMode {
    /// There is no retention.
    Unset = 0,
    /// Callers with the right to bypass it.
    Governance = 1,
    /// No caller, not even the root user.
    Compliance = 2,
}

/// Days or years; one of them is 0.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Period {
    #[prost(uint32, tag = "1")]
    pub days: u32,
    #[prost(uint32, tag = "2")]
    pub years: u32,
}

/// A bucket's retention for versions that come without one.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct DefaultRetention {
    #[prost(enumeration = "LockMode", tag = "1")]
    pub mode: i32,
    #[prost(message, optional, tag = "2")]
    pub period: Option<Period>,
    /// New versions get an event hold of this duration.
    #[prost(message, optional, tag = "3")]
    pub event_hold: Option<Period>,
}

/// Protects a version until a date, or until a period after its event hold is released.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Retention {
    #[prost(enumeration = "LockMode", tag = "1")]
    pub mode: i32,
    /// The date, milliseconds since 1970; 0 = none.
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
    /// In commands: the time from the request to that date.
    #[prost(uint64, tag = "3")]
    pub lasts_ms: u64,
    /// In rows: the end by the cluster clock.
    #[prost(uint64, tag = "4")]
    pub until_clock_ms: u64,
    #[prost(bool, optional, tag = "5")]
    pub event_hold: Option<bool>,
    #[prost(message, optional, tag = "6")]
    pub event_period: Option<Period>,
}

/// The protection of a version.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LockRow {
    #[prost(message, required, tag = "1")]
    pub retention: Retention,
    #[prost(bool, optional, tag = "2")]
    pub legal_hold: Option<bool>,
}

impl Period {
    /// Its length, with the most leap days that its years can hold.
    pub fn as_ms(self) -> u64 {
        let years = u64::from(self.years);
        (u64::from(self.days) + years * 365 + years.div_ceil(4)).saturating_mul(DAY_MS)
    }
}

impl DefaultRetention {
    /// The retention that a version written at `now_ms` asks for.
    pub fn request(&self, now_ms: u64) -> Retention {
        Retention {
            mode: self.mode,
            until_ms: self.period.map_or(0, |period| now_ms.saturating_add(period.as_ms())),
            lasts_ms: self.period.map_or(0, Period::as_ms),
            until_clock_ms: 0,
            event_hold: self.event_hold.map(|_| true),
            event_period: self.event_hold,
        }
    }
}

impl Retention {
    /// Whether there is one, expired or not.
    pub fn is_set(&self) -> bool {
        self.mode != i32::from(LockMode::Unset)
    }

    /// The earliest date at which it can end, as seen at `now_ms`.
    pub fn earliest_end_ms(&self, now_ms: u64) -> u64 {
        if self.event_hold() { self.until_ms.max(now_ms.saturating_add(self.event_ms())) } else { self.until_ms }
    }

    /// Turns the retention of a command into that of a row.
    #[must_use]
    pub fn started(self, clock_ms: u64) -> Retention {
        let until_clock_ms = if self.lasts_ms == 0 { 0 } else { clock_ms.saturating_add(self.lasts_ms) };
        Retention { until_clock_ms, lasts_ms: 0, ..self }
    }

    /// The retention after a request for `wanted`; `None` if that would weaken it and the caller may not.
    pub fn changed(self, wanted: Retention, now_ms: u64, clock_ms: u64, bypass_governance: bool) -> Option<Retention> {
        let mut new = wanted.started(clock_ms);
        if new.is_set() && new.until_ms == 0 {
            (new.until_ms, new.until_clock_ms) = (self.until_ms, self.until_clock_ms);
        }
        if new.is_set() && self.event_hold() {
            new.event_period = new.event_period.or(self.event_period);
            if !*new.event_hold.get_or_insert(true) {
                new.until_ms = new.until_ms.max(now_ms.saturating_add(self.event_ms()));
                new.until_clock_ms = new.until_clock_ms.max(clock_ms.saturating_add(self.event_ms()));
            }
        }
        if !self.protects(clock_ms, bypass_governance) {
            return Some(new);
        }
        let shortens_hold = self.event_hold() && new.event_ms() < self.event_ms();
        let weakens = new.mode != self.mode || new.until_ms < self.until_ms || shortens_hold;
        // Keeps the later end by the cluster clock. If the client's clock runs ahead, a later date can otherwise give
        // an earlier end.
        (!weakens).then_some(Retention { until_clock_ms: new.until_clock_ms.max(self.until_clock_ms), ..new })
    }

    fn event_ms(&self) -> u64 {
        self.event_period.map_or(0, Period::as_ms)
    }

    /// An unknown mode counts as compliance.
    fn protects(&self, clock_ms: u64, bypass_governance: bool) -> bool {
        let is_active = self.event_hold() || clock_ms < self.until_clock_ms;
        is_active && !(bypass_governance && self.mode() == LockMode::Governance)
    }
}

impl LockRow {
    /// Whether it protects without an end.
    pub fn is_held(&self) -> bool {
        self.legal_hold() || self.retention.event_hold()
    }

    /// Whether the version must stay.
    pub fn protects(&self, clock_ms: u64, bypass_governance: bool) -> bool {
        self.legal_hold() || self.retention.protects(clock_ms, bypass_governance)
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY_MS, LockMode, Period, Retention};

    fn until(until_ms: u64, lasts_ms: u64) -> Retention {
        Retention { mode: LockMode::Compliance.into(), until_ms, lasts_ms, ..Retention::default() }
    }

    #[test]
    fn a_later_date_from_a_clock_that_jumped_does_not_end_a_retention_sooner() {
        let extended = until(1000, 1000).started(0).changed(until(2000, 1), 1999, 10, true).unwrap();
        assert!(extended.protects(999, true) && !extended.protects(1000, true));
    }

    #[test]
    fn an_event_hold_protects_for_its_period_from_the_release() {
        let held =
            Retention { event_hold: Some(true), event_period: Some(Period { days: 2, years: 0 }), ..until(0, 0) };
        assert!(held.protects(u64::MAX, true));
        let release = Retention { event_hold: Some(false), ..until(0, 0) };
        let released = held.changed(release, 0, DAY_MS, false).unwrap();
        assert!(released.protects(3 * DAY_MS - 1, true) && !released.protects(3 * DAY_MS, false));
        let shorter = Retention { event_period: Some(Period { days: 1, years: 0 }), ..held };
        assert_eq!(held.changed(shorter, 0, 0, true), None);
        assert_eq!(held.changed(Retention::default(), 0, 0, true), None);
    }
}
