//! Sentences in the user's language and time zone. Colours appear on a terminal only.

use std::io::IsTerminal;

use admin_api::overview::Level;
use i18n::format::{Language, Reader};
use i18n::{Catalog, Sentence};
use platform::Platform;
use terminal::Style;

use super::print_line;
use crate::failure::Failure;

/// How text is shown. The default is plain English with times in UTC.
#[derive(Default)]
pub struct Screen {
    reader: Reader,
    has_colours: bool,
}

impl Screen {
    /// For standard output, by the locale variables, `TZ` and `NO_COLOR`.
    pub fn of_user(platform: &Platform) -> Screen {
        let locale = ["LC_ALL", "LC_MESSAGES", "LANG"].into_iter().find_map(variable).unwrap_or_default();
        let now_ms = platform.clock().unix_ms();
        let reader =
            Reader { language: Language::of_locale(&locale), utc_offset_s: utc_offset_s(now_ms), now_ms: Some(now_ms) };
        Screen { reader, has_colours: takes_escape_codes() && variable("NO_COLOR").is_none() }
    }

    pub fn say(&self, sentence: &Sentence) -> String {
        Catalog::built_in().render(sentence, &self.reader)
    }

    /// Renders sentences on one line.
    pub fn say_all<'a>(&self, sentences: impl IntoIterator<Item = &'a Sentence>) -> String {
        let gap = if self.reader.language == Language::Chinese { "" } else { " " };
        sentences.into_iter().map(|sentence| self.say(sentence)).collect::<Vec<_>>().join(gap)
    }

    /// Prints sentences below a table, on a terminal only: scripts take every line of a table for a row.
    pub fn print_summary(&self, sentences: &[Sentence]) -> Result<(), Failure> {
        if std::io::stdout().is_terminal() { print_line(&format!("\n{}", self.say_all(sentences))) } else { Ok(()) }
    }

    /// Gives text the colour of a level.
    pub fn paint(&self, level: Level, text: &str) -> String {
        let style = Style::new().force_styling(self.has_colours).bold();
        let style = match level {
            Level::Trouble => style.red(),
            Level::Care => style.yellow(),
            Level::Whole => style.cyan(),
            Level::Note | Level::Unknown => style,
        };
        style.apply_to(text).to_string()
    }
}

/// Whether standard output is a terminal that can move its cursor.
pub fn takes_escape_codes() -> bool {
    std::io::stdout().is_terminal() && variable("TERM").as_deref() != Some("dumb")
}

/// Puts `text` beside a label, in a column that all labels share.
pub fn labelled(label: &str, text: &str) -> String {
    format!("{} {text}\n", terminal::pad_str(label, 8, terminal::Alignment::Left, None))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn utc_offset_s(now_ms: u64) -> Option<i32> {
    let now = (now_ms / 1000).try_into().ok()?;
    let mut local = std::mem::MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: the call fills `local` and returns a pointer to it, or null.
    let local = unsafe { libc::localtime_r(&now, local.as_mut_ptr()).as_ref() }?;
    local.tm_gmtoff.try_into().ok()
}
