//! Dates in conditions: seconds since 1970, or the W3C profile of ISO 8601, whose tail may be left out.

/// Seconds since 1970.
pub(crate) fn parse(text: &str) -> Option<f64> {
    if let Ok(seconds) = text.parse::<u64>() {
        return Some(seconds as f64);
    }
    let (date, time) = text.split_once('T').unwrap_or((text, "00:00"));
    let (time, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let offset = match zone.split_at_checked(1) {
        None | Some(("Z", "")) => 0.0,
        Some(("+", offset)) => seconds_of_day(offset)?,
        Some(("-", offset)) => -seconds_of_day(offset)?,
        Some(_) => return None,
    };
    Some(f64::from(days(date)?) * 86_400.0 + seconds_of_day(time)? - offset)
}

fn days(date: &str) -> Option<i32> {
    let mut fields = date.splitn(3, '-');
    let mut next = |max| fields.next().unwrap_or("1").parse::<i32>().ok().filter(|field| (1..=max).contains(field));
    let (year, month, day) = (next(9999)?, next(12)?, next(31)?);
    // Years are counted from March, so that a leap day is the last of its year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    Some(year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469)
}

fn seconds_of_day(time: &str) -> Option<f64> {
    let mut fields = time.splitn(3, ':');
    let mut next = |end| fields.next().unwrap_or("0").parse::<f64>().ok().filter(|field| (0.0..end).contains(field));
    Some(next(24.0)? * 3_600.0 + next(60.0)? * 60.0 + next(61.0)?)
}
