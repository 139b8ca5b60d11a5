//! Periods as people write them: `90s`, `30m`, `2h`, `1d`.

use thiserror::Error;

/// A period that cannot be read.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("{text:?} is not a period such as 90s, 30m, 2h, 1h30m or 1d")]
pub struct BadPeriod {
    text: String,
}

/// Parses a period and returns it in seconds. Fails if the text is empty, has a fraction or no unit, or if the result
/// does not fit in 64 bits.
pub fn parse_period(text: &str) -> Result<u64, BadPeriod> {
    let seconds_of = |part: &str| {
        let units = [("s", 1), ("m", 60), ("h", 3600), ("d", 86_400)];
        let (digits, unit) = units.into_iter().find_map(|(name, unit)| Some((part.strip_suffix(name)?, unit)))?;
        digits.trim().parse::<u64>().ok()?.checked_mul(unit)
    };
    let lower = text.trim().to_ascii_lowercase();
    let mut parts = lower.split_inclusive(char::is_alphabetic);
    let sum = parts.try_fold(0u64, |sum, part| sum.checked_add(seconds_of(part)?));
    sum.filter(|_| !lower.is_empty()).ok_or_else(|| BadPeriod { text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::parse_period;

    #[test]
    fn a_period_has_whole_numbers_with_units() {
        assert_eq!(["90s", " 2H ", "1h30m", "1d"].map(parse_period), [Ok(90), Ok(7200), Ok(5400), Ok(86_400)]);
        for bad in ["", "10", "h", "1.5h", "-1m", "2 weeks", "1h30", "999999999999999999d", "1é"] {
            assert!(parse_period(bad).is_err(), "{bad}");
        }
    }
}
