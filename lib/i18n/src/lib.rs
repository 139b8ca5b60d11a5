//! The sentences that the console, the command line and the alerts share, in English and Chinese.
//!
//! A [`Sentence`] is a code with values. A [`Catalog`] has a template for each code and language, and renders it for a
//! [`Reader`]. Placeholders are `{name}` for text and `{name:kind}` for the kinds in [`format`].

pub mod format;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use format::{Language, Reader};

/// A statement that a client can render in its reader's language.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Sentence {
    /// Its key in `sentences.json`.
    pub code: String,
    /// The values of its placeholders.
    pub values: BTreeMap<String, Value>,
    /// In English, with times in UTC.
    pub text: String,
}

impl Sentence {
    /// Builds a sentence. `text` stays empty if the built-in catalog lacks the code.
    pub fn new(code: &str, values: BTreeMap<String, Value>) -> Sentence {
        let mut sentence = Sentence { code: code.to_owned(), values, text: String::new() };
        sentence.text = Catalog::built_in().render(&sentence, &Reader::default());
        sentence
    }
}

/// Builds a [`Sentence`]: `sentence!("safe.keep", machines = names)`.
#[macro_export]
macro_rules! sentence {
    ($code:expr $(, $name:ident = $value:expr)* $(,)?) => {
        $crate::Sentence::new($code, [$((stringify!($name).to_owned(), $crate::to_value(&$value))),*].into())
    };
}

/// Converts the value of a placeholder.
pub fn to_value<T: Serialize + ?Sized>(value: &T) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

/// Templates by code.
#[derive(Clone, Debug, Default)]
pub struct Catalog(BTreeMap<String, Templates>);

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Templates {
    en: String,
    zh: String,
}

impl Catalog {
    /// The catalog of `sentences.json`.
    pub fn built_in() -> &'static Catalog {
        static BUILT_IN: LazyLock<Catalog> = LazyLock::new(|| {
            Catalog(serde_json::from_str(include_str!("../sentences.json")).expect("the catalog is well-formed"))
        });
        &BUILT_IN
    }

    pub fn template(&self, code: &str, language: Language) -> Option<&str> {
        self.0.get(code).map(|templates| language.pick(templates.en.as_str(), templates.zh.as_str()))
    }

    /// Renders a sentence. An unknown code, as a newer server may send, falls back to its English text.
    pub fn render(&self, sentence: &Sentence, reader: &Reader) -> String {
        let Some(mut rest) = self.template(&sentence.code, reader.language) else {
            return format::printable(&sentence.text);
        };
        let mut out = String::new();
        while let Some((before, (name, kind), after)) = next_placeholder(rest) {
            let value = sentence.values.get(name).unwrap_or(&Value::Null);
            out += before;
            out += &match kind {
                "sentence" => self.render(&Sentence::deserialize(value).unwrap_or_default(), reader),
                _ => reader.format(kind, value).unwrap_or_else(|| "?".to_owned()),
            };
            rest = after;
        }
        out + rest
    }
}

/// Splits a template at its first placeholder: the text before, its name and kind, and the text after.
fn next_placeholder(template: &str) -> Option<(&str, (&str, &str), &str)> {
    let (before, rest) = template.split_once('{')?;
    let (placeholder, after) = rest.split_once('}')?;
    Some((before, placeholder.split_once(':').unwrap_or((placeholder, "text")), after))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn placeholders(mut template: &str) -> BTreeSet<(&str, &str)> {
        let mut found = BTreeSet::new();
        while let Some((_, placeholder, after)) = next_placeholder(template) {
            found.insert(placeholder);
            template = after;
        }
        found.retain(|(_, kind)| !kind.starts_with("plural:"));
        found
    }

    #[test]
    fn both_languages_have_the_same_placeholders_of_known_kinds() {
        for (code, Templates { en, zh }) in &Catalog::built_in().0 {
            assert_eq!(placeholders(en), placeholders(zh), "{code}");
            for (_, kind) in placeholders(en) {
                let is_known = Reader::default().format(kind, &1.into()).is_some();
                assert!(is_known || ["list", "sentence"].contains(&kind), "{code}: {kind}");
            }
        }
    }

    #[test]
    fn a_sentence_is_rendered_in_the_language_and_time_zone_of_its_reader() {
        let sentence = sentence!("safe.keep_until", machines = ["alder", "cedar"], until = 25_800_000);
        assert_eq!(sentence.text, "Yes, but keep alder and cedar running until 1 January 07:10 UTC.");
        let reader = Reader { language: Language::Chinese, utc_offset_s: Some(8 * 3600), now_ms: Some(0) };
        assert_eq!(Catalog::built_in().render(&sentence, &reader), "安全，但 15:10 之前请勿关闭 alder 和 cedar。");
    }

    #[test]
    fn values_are_never_read_as_templates_or_escape_codes() {
        let sentence = sentence!("safe.keep_until", machines = ["{until:time}\x1b[2J\u{202e}"]);
        assert_eq!(sentence.text, "Yes, but keep {until:time}\u{fffd}[2J\u{fffd} running until ?.");
    }

    #[test]
    fn an_unknown_code_falls_back_to_its_text() {
        let newer = Sentence { code: "newer".to_owned(), text: "All is well.".to_owned(), ..Sentence::default() };
        assert_eq!(Catalog::built_in().render(&newer, &Reader::default()), "All is well.");
    }
}
