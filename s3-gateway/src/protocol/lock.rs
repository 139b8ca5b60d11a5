//! Object lock as S3 spells it in headers and documents. Pure.

use proto::lock::{LockMode, Period};
use s3_client::xml::read::{Element, Limits};
use s3_client::xml::write::Writer;

use crate::errors::{Code, S3Result};

/// Bounds of the documents about locks.
pub const DOCUMENT: Limits = Limits { bytes: 16 << 10, elements: 32 };
pub const MODE: &str = "x-amz-object-lock-mode";
pub const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
pub const EVENT_HOLD: &str = "x-amz-object-lock-event-hold";
pub const EVENT_DAYS: &str = "x-amz-object-lock-event-hold-duration-days";
pub const EVENT_YEARS: &str = "x-amz-object-lock-event-hold-duration-years";

/// The `Days` or `Years` of an element.
pub fn read_period(element: &Element) -> S3Result<Option<Period>> {
    period(element.value("Days")?, element.value("Years")?)
}

/// At most one of the two may be given.
pub fn period(days: Option<i64>, years: Option<i64>) -> S3Result<Option<Period>> {
    match (days, years) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(Code::MalformedXML.into()),
        (Some(days @ 1..=36_500), None) => Ok(Some(Period { days: days as u32, years: 0 })),
        (None, Some(years @ 1..=100)) => Ok(Some(Period { days: 0, years: years as u32 })),
        _ => Err(Code::InvalidRetentionPeriod.into()),
    }
}

pub fn write_period(document: &mut Writer, Period { days, years }: Period) -> &mut Writer {
    document.number(if years > 0 { "Years" } else { "Days" }, days.max(years).into())
}

/// `GOVERNANCE` or `COMPLIANCE`.
pub fn mode_name(mode: LockMode) -> &'static str {
    if mode == LockMode::Governance { "GOVERNANCE" } else { "COMPLIANCE" }
}

pub fn read_mode(text: &str) -> Option<LockMode> {
    [LockMode::Governance, LockMode::Compliance].into_iter().find(|mode| mode_name(*mode) == text)
}

/// `ON` or `OFF`.
pub fn switch_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

pub fn read_switch(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_on| switch_name(*is_on) == text)
}
