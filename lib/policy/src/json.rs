//! The JSON of policies: no repeated names, and lists that may be written as their only member.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Why a policy is refused, in words for its author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub String);

pub(crate) fn malformed<T>(why: impl Into<String>) -> Result<T, Malformed> {
    Err(Malformed(why.into()))
}

/// Parses an object. The parser refuses more than 128 levels of nesting.
pub(crate) fn object(text: &str) -> Result<Map<String, Value>, Malformed> {
    let Value::Object(object) = serde_json::from_str(text).map_err(|error| not_json(text, &error))? else {
        return malformed("Policies must be valid JSON and the first byte must be '{'");
    };
    serde_json::from_str::<UniqueNames>(text).map_err(|error| Malformed(error.to_string()))?;
    Ok(object)
}

/// Builds the message for text that is not valid JSON. It gives the position, and names the mistakes that editors and
/// people make most often.
fn not_json(text: &str, error: &serde_json::Error) -> Malformed {
    let line = text.split('\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    // The parser counts columns in bytes, but the message must count characters, as an editor does.
    let (before, rest) = line.split_at(line.floor_char_boundary(error.column().saturating_sub(1)));
    let message = error.to_string();
    let cause = match rest.chars().next() {
        Some('\u{feff}') => "a byte order mark; save the file as UTF-8 without one",
        Some('/' | '#') if !error.is_eof() => "a comment",
        Some('\'' | '“' | '”' | '„') if !error.is_eof() => "a quotation mark other than \"",
        _ => message.split(" at line ").next().unwrap_or_default(),
    };
    let column = before.chars().count() + 1;
    Malformed(format!("Policies must be valid JSON: line {}, column {column}: {cause}", error.line()))
}

/// The members of a list, or the value itself.
pub(crate) fn members(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Parses one or more strings. `None` if there is none, or if `parse` refuses one.
pub(crate) fn strings<T>(value: &Value, parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
    let parsed: Option<Vec<T>> = members(value).iter().map(|member| parse(member.as_str()?)).collect();
    parsed.filter(|parsed| !parsed.is_empty())
}

/// A document in which no object repeats a name. Keeping only the last one would silently drop a condition.
struct UniqueNames;

impl<'de> Deserialize<'de> for UniqueNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<UniqueNames, D::Error> {
        deserializer.deserialize_any(UniqueNames)
    }
}

macro_rules! accept {
    ($($method:ident: $scalar:ty),*) => {$(
        fn $method<E>(self, _: $scalar) -> Result<UniqueNames, E> {
            Ok(self)
        }
    )*};
}

impl<'de> Visitor<'de> for UniqueNames {
    type Value = UniqueNames;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a policy element")
    }

    accept!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<UniqueNames, A::Error> {
        while list.next_element::<UniqueNames>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<UniqueNames, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, UniqueNames)) = object.next_entry::<String, _>()? {
            if let Some(name) = names.replace(name) {
                return Err(A::Error::custom(format!("The element {name} is repeated")));
            }
        }
        Ok(self)
    }
}
