//! How values are written. The console has the same rules in TypeScript; `examples.json` holds both to them.
//!
//! | kind | value | example |
//! |---|---|---|
//! | `text` | a string or number | control characters become U+FFFD |
//! | `count` | a number | 48,210; 0.4 |
//! | `bytes` | bytes | 4.8 GiB; 412 KiB |
//! | `percent` | a share from 0 to 1, rounded down | 38% |
//! | `latency` | microseconds | 0.4 ms; 31 ms; 2.5 s |
//! | `duration` | seconds | 45 seconds; 3 hours |
//! | `time`, `date`, `month` | Unix milliseconds | 15:10 (with the date unless today); 3 June 2027; June 2027 |
//! | `list` | an array of texts | alder, birch and cedar |
//! | `plural:disk\|disks` | a number or an array | disk if it is, or has, one |
//! | `sentence` | another sentence | rendered by the catalog |

use serde_json::Value;
use time::UtcDateTime;

/// A language of the catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    #[default]
    English,
    /// Simplified Chinese.
    Chinese,
}

impl Language {
    /// The language of a locale such as `zh_CN.UTF-8`.
    pub fn of_locale(locale: &str) -> Language {
        if locale.to_ascii_lowercase().starts_with("zh") { Language::Chinese } else { Language::English }
    }

    pub(crate) fn pick<T>(self, english: T, chinese: T) -> T {
        if self == Language::English { english } else { chinese }
    }
}

/// The language and clock of the person who reads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reader {
    pub language: Language,
    /// Seconds east of UTC. If unknown, times are in UTC and say so.
    pub utc_offset_s: Option<i32>,
    /// The current time, Unix milliseconds. If unknown, every time has its date.
    pub now_ms: Option<u64>,
}

impl Reader {
    /// Writes a value; `None` if the kind is unknown or the value does not fit it.
    pub fn format(&self, kind: &str, value: &Value) -> Option<String> {
        Some(match kind {
            "text" => text(value)?,
            "count" => count(value.as_f64()?),
            "bytes" => bytes(value.as_f64()?),
            "percent" => format!("{}%", (value.as_f64()? * 100.0 + 1e-9).floor()),
            "latency" => self.latency(value.as_f64()?),
            "duration" => self.duration(value.as_f64()?),
            "time" => self.time(value.as_u64()?),
            "date" => self.date(value.as_u64()?),
            "month" => self.month(value.as_u64()?),
            "list" => self.list(value.as_array()?.iter().filter_map(text).collect()),
            _ => {
                let (one, other) = kind.strip_prefix("plural:")?.split_once('|')?;
                let number = value.as_array().map(|items| items.len() as f64).or(value.as_f64())?;
                if number == 1.0 { one } else { other }.to_owned()
            }
        })
    }

    fn latency(&self, us: f64) -> String {
        if us < 1e6 {
            format!("{} {}", count((us / 1e3).max(0.1)), self.language.pick("ms", "毫秒"))
        } else {
            format!("{} {}", count(us / 1e6), self.language.pick("s", "秒"))
        }
    }

    /// Uses the largest unit of which there are at least two.
    fn duration(&self, seconds: f64) -> String {
        let units = [(86_400.0, "day", "天"), (3600.0, "hour", "小时"), (60.0, "minute", "分钟")];
        let (size, english, chinese) =
            units.into_iter().find(|unit| seconds >= 2.0 * unit.0).unwrap_or((1.0, "second", "秒"));
        let number = count((seconds / size).round());
        let plural = if number == "1" { "" } else { "s" };
        self.language.pick(format!("{number} {english}{plural}"), format!("{number} {chinese}"))
    }

    fn time(&self, unix_ms: u64) -> String {
        let local = self.local(unix_ms);
        let zone = if self.utc_offset_s.is_some() { "" } else { " UTC" };
        let clock = format!("{:02}:{:02}{zone}", local.hour(), local.minute());
        if self.now_ms.is_some_and(|now_ms| self.local(now_ms).date() == local.date()) {
            return clock;
        }
        let month = local.month();
        let day = local.day();
        self.language.pick(format!("{day} {month} {clock}"), format!("{}月{day}日 {clock}", u8::from(month)))
    }

    fn date(&self, unix_ms: u64) -> String {
        let month = self.month(unix_ms);
        let day = self.local(unix_ms).day();
        self.language.pick(format!("{day} {month}"), format!("{month}{day}日"))
    }

    fn month(&self, unix_ms: u64) -> String {
        let local = self.local(unix_ms);
        let year = local.year();
        let month = local.month();
        self.language.pick(format!("{month} {year}"), format!("{year}年{}月", u8::from(month)))
    }

    fn list(&self, mut items: Vec<String>) -> String {
        let last = items.pop().unwrap_or_default();
        if items.is_empty() {
            return last;
        }
        items.join(self.language.pick(", ", "、")) + self.language.pick(" and ", " 和 ") + &last
    }

    /// Converts a Unix time to the reader's time zone. The result is capped at the end of the year 9999.
    fn local(&self, unix_ms: u64) -> UtcDateTime {
        let local_s = (unix_ms / 1000) as i64 + i64::from(self.utc_offset_s.unwrap_or(0));
        UtcDateTime::from_unix_timestamp(local_s).unwrap_or(UtcDateTime::MAX)
    }
}

/// Replaces the characters that control a terminal or the direction of text.
pub fn printable(text: &str) -> String {
    let controls = |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(controls, "\u{fffd}")
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(printable).or_else(|| value.as_number().map(ToString::to_string))
}

/// Formats a number: with at most one decimal if it is below 10, otherwise as a whole number with thousands separators.
fn count(number: f64) -> String {
    if number < 10.0 {
        return ((number * 10.0).round() / 10.0).to_string();
    }
    let mut digits = number.round().to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

fn bytes(bytes: f64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = ((bytes.max(1.0).log2() / 10.0) as usize).min(units.len() - 1);
    format!("{} {}", count(bytes / 1024f64.powi(power as i32)), units[power])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_the_examples_show() {
        let examples: Vec<(String, Value, String, String)> =
            serde_json::from_str(include_str!("../examples.json")).expect("rows of kind, value, English, Chinese");
        for (kind, value, english, chinese) in examples {
            for (language, expected) in [(Language::English, english), (Language::Chinese, chinese)] {
                let reader = Reader { language, utc_offset_s: Some(0), now_ms: Some(0) };
                assert_eq!(reader.format(&kind, &value), Some(expected), "{kind} {value}");
            }
        }
    }

    #[test]
    fn a_time_beyond_the_calendar_is_its_last_day() {
        assert_eq!(Reader::default().format("date", &u64::MAX.into()).as_deref(), Some("31 December 9999"));
    }
}
