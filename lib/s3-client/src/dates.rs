//! The four date formats that S3 uses, and their parsers. Pure; milliseconds since 1970.
//!
//! ISO 8601 in documents (`2026-01-31T12:00:00.000Z`), HTTP dates in headers, `20260131T120000Z` and `20260131` in
//! signatures. Times after the year 9999 are written as its last millisecond.

use std::time::{Duration, UNIX_EPOCH};

use time::{Date, Month, UtcDateTime};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// The end of the year 9999, beyond which no calendar here counts.
const UNIX_MS_MAX: u64 = 253_402_300_799_999;

/// `2026-01-31T12:00:00.000Z`.
pub fn iso8601(unix_ms: u64) -> String {
    let mut out = String::with_capacity(24);
    push_iso8601(&mut out, unix_ms);
    out
}

/// Appends what [`iso8601`] gives; listings write thousands of them.
pub fn push_iso8601(out: &mut String, unix_ms: u64) {
    let utc = utc(unix_ms);
    let (year, month, day) = utc.to_calendar_date();
    push_padded(out, year as u16, 4);
    for (separator, value, width) in [
        ('-', u8::from(month).into(), 2),
        ('-', day.into(), 2),
        ('T', utc.hour().into(), 2),
        (':', utc.minute().into(), 2),
        (':', utc.second().into(), 2),
        ('.', utc.millisecond(), 3),
    ] {
        out.push(separator);
        push_padded(out, value, width);
    }
    out.push('Z');
}

/// `Sat, 31 Jan 2026 12:00:00 GMT`; milliseconds are cut off.
pub fn http_date(unix_ms: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(unix_ms.min(UNIX_MS_MAX)))
}

/// `20260131T120000Z`.
pub fn amz_date(unix_ms: u64) -> String {
    let utc = utc(unix_ms);
    let (year, month, day) = utc.to_calendar_date();
    let (hour, minute, second) = utc.as_hms();
    format!("{year}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

/// Reads `20260131T120000Z`.
pub fn parse_amz_date(text: &str) -> Option<u64> {
    let bytes = text.as_bytes();
    if bytes.len() != 16 || bytes[8] != b'T' || bytes[15] != b'Z' {
        return None;
    }
    let number = |from: usize, to: usize| digits(&bytes[from..to]);
    moment(number(0, 4)?, number(4, 6)?, number(6, 8)?, number(9, 11)?, number(11, 13)?, number(13, 15)?)
}

/// Reads an HTTP date: RFC 1123 (also with a numeric zero zone), RFC 850 or asctime.
///
/// The parser of `httpdate` is too strict for S3 clients: it refuses `UTC`, `+0000` and a wrong weekday.
pub fn parse_http_date(text: &str) -> Option<u64> {
    let words: Vec<&str> = text.split([' ', ',', '-']).filter(|word| !word.is_empty()).collect();
    match words.as_slice() {
        [_, day, month, year, clock, "GMT" | "UTC" | "+0000" | "0000"] if month.len() == 3 => {
            let mut full = digits(year.as_bytes())?;
            if year.len() == 2 {
                full += if full < 70 { 2000 } else { 1900 };
            }
            at(full, month, day, clock)
        }
        [_, month, day, clock, year] => at(digits(year.as_bytes())?, month, day, clock),
        _ => None,
    }
}

/// Reads an HTTP date, or one that ends with an offset such as `+0200`, as `date -R` writes it.
pub fn parse_mail_date(text: &str) -> Option<u64> {
    let (local, zone) = text.rsplit_once(' ')?;
    let [sign @ (b'+' | b'-'), _, _, _, _] = zone.as_bytes() else { return parse_http_date(text) };
    let offset: u64 = zone.get(1..)?.parse().ok()?;
    let offset_ms = (offset / 100 * 60 + offset % 100) * 60_000;
    let local_ms = parse_http_date(&format!("{local} GMT"))?;
    if *sign == b'+' { local_ms.checked_sub(offset_ms) } else { local_ms.checked_add(offset_ms) }
}

/// Reads `2026-01-31T12:00:00Z` or with milliseconds.
pub fn parse_iso8601(text: &str) -> Option<u64> {
    let bytes = text.as_bytes();
    if bytes.len() < 20 || bytes[bytes.len() - 1] != b'Z' || bytes[4] != b'-' || bytes[7] != b'-' || bytes[10] != b'T' {
        return None;
    }
    let number = |from: usize, to: usize| digits(&bytes[from..to]);
    moment(number(0, 4)?, number(5, 7)?, number(8, 10)?, number(11, 13)?, number(14, 16)?, number(17, 19)?)
}

/// Reads an RFC 3339 time with its fraction of a second and its offset, or a bare date.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    if text.len() == 10 {
        return parse_iso8601(&format!("{text}T00:00:00Z"));
    }
    let (seconds, rest) = text.split_at_checked(19)?;
    let (fraction, zone) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
    let fraction = if fraction.is_empty() { "" } else { fraction.strip_prefix('.')? };
    let local_ms = parse_iso8601(&format!("{seconds}Z"))? + digits(format!("{fraction:0<3.3}").as_bytes())?;
    if matches!(zone, "" | "Z") {
        return Some(local_ms);
    }
    let offset = digits(zone[1..].replace(':', "").as_bytes()).filter(|_| zone.len() >= 5)?;
    let offset_ms = (offset / 100 * 60 + offset % 100) * 60_000;
    if zone.starts_with('-') { Some(local_ms + offset_ms) } else { local_ms.checked_sub(offset_ms) }
}

fn at(year: u64, month: &str, day: &str, clock: &str) -> Option<u64> {
    let month = MONTHS.iter().position(|name| name.eq_ignore_ascii_case(month))? as u64 + 1;
    let mut parts = clock.split(':').map(|part| digits(part.as_bytes()));
    let hour = parts.next()??;
    let minute = parts.next()??;
    let second = parts.next()??;
    moment(year, month, digits(day.as_bytes())?, hour, minute, second)
}

fn digits(bytes: &[u8]) -> Option<u64> {
    if bytes.is_empty() || bytes.len() > 4 {
        return None;
    }
    bytes.iter().try_fold(0, |sum, byte| byte.is_ascii_digit().then(|| sum * 10 + u64::from(byte - b'0')))
}

/// Converts a UTC date and time to milliseconds since 1970. A day beyond the end of its month rolls over into the next
/// month, and a leap second into the next minute.
fn moment(year: u64, month: u64, day: u64, hour: u64, minute: u64, second: u64) -> Option<u64> {
    let fits = (1970..=9999).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
    if !fits || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let first = Date::from_calendar_date(year as i32, Month::try_from(month as u8).ok()?, 1).ok()?;
    let first_s = first.midnight().as_utc().unix_timestamp() as u64;
    Some((first_s + (day - 1) * 86_400 + hour * 3_600 + minute * 60 + second) * 1_000)
}

fn utc(unix_ms: u64) -> UtcDateTime {
    UtcDateTime::UNIX_EPOCH + Duration::from_millis(unix_ms.min(UNIX_MS_MAX))
}

fn push_padded(out: &mut String, value: u16, width: u32) {
    for place in (0..width).rev() {
        out.push((b'0' + (value / 10u16.pow(place) % 10) as u8) as char);
    }
}

#[cfg(test)]
mod tests {
    use super::{amz_date, http_date, iso8601, parse_amz_date, parse_http_date, parse_iso8601};

    #[test]
    fn spellings_of_one_moment() {
        let ms = 1_369_353_600_000; // the day of AWS's published examples
        assert_eq!(amz_date(ms), "20130524T000000Z");
        assert_eq!(http_date(ms), "Fri, 24 May 2013 00:00:00 GMT");
        assert_eq!(http_date(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
        assert_eq!(iso8601(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(iso8601(ms + 7), "2013-05-24T00:00:00.007Z");
        assert_eq!(iso8601(951_782_400_000), "2000-02-29T00:00:00.000Z");
    }

    #[test]
    fn readers_undo_writers() {
        for ms in (0..4_000_000_000_000u64).step_by(86_399_000_777).map(|ms| ms / 1_000 * 1_000) {
            assert_eq!(parse_amz_date(&amz_date(ms)), Some(ms));
            assert_eq!(parse_http_date(&http_date(ms)), Some(ms));
            assert_eq!(parse_iso8601(&iso8601(ms)), Some(ms));
        }
        assert_eq!(parse_http_date("Friday, 24-May-13 00:00:00 GMT"), Some(1_369_353_600_000));
        assert_eq!(parse_http_date("Fri May 24 00:00:00 2013"), Some(1_369_353_600_000));
        for lenient in ["Fri, 24 May 2013 00:00:00 +0000", "Mon, 24 may 2013 00:00:00 UTC"] {
            assert_eq!(parse_http_date(lenient), Some(1_369_353_600_000), "{lenient}");
        }
        for bad in ["", "Bad Date", "20130524", "99999999999999999999", "20131324T000000Z", "2013052éT00000Z"] {
            assert_eq!(parse_amz_date(bad), None, "{bad}");
            assert_eq!(parse_http_date(bad), None, "{bad}");
            assert_eq!(parse_iso8601(bad), None, "{bad}");
        }
    }
}
