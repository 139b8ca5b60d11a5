//! Search filters as people write them (RFC 4515), with the placeholders `{user}` and `{dn}` in their values. Pure.

use crate::ber::{OCTETS, SEQUENCE, element};
use crate::names::take_hex;

const AND: u8 = 0xa0;
const OR: u8 = 0xa1;
const NOT: u8 = 0xa2;
const EQUAL: u8 = 0xa3;
const SUBSTRINGS: u8 = 0xa4;
const AT_LEAST: u8 = 0xa5;
const AT_MOST: u8 = 0xa6;
const PRESENT: u8 = 0x87;
const SIMILAR: u8 = 0xa8;
const EXTENSIBLE: u8 = 0xa9;
/// The fields of a filter for substrings.
const INITIAL: u8 = 0x80;
const MIDDLE: u8 = 0x81;
const FINAL: u8 = 0x82;
/// The fields of an extensible filter.
const RULE: u8 = 0x81;
const ATTRIBUTE: u8 = 0x82;
const VALUE: u8 = 0x83;
const ALSO_IN_NAME: u8 = 0x84;
const DEPTH_MAX: usize = 32;

/// What the placeholders stand for. Whatever characters they have, they are compared and never parsed.
#[derive(Clone, Copy, Default)]
pub struct Placeholders<'a> {
    pub user: &'a str,
    pub dn: &'a str,
}

/// A filter as it is sent.
pub struct SearchFilter(pub(crate) Vec<u8>);

impl SearchFilter {
    /// `None` if the text is no filter. That does not depend on the values.
    pub fn new(text: &str, values: Placeholders<'_>) -> Option<SearchFilter> {
        let mut rest = text.trim();
        let encoded = values.take_filter(&mut rest, 0)?;
        rest.is_empty().then_some(SearchFilter(encoded))
    }

    pub fn everything() -> SearchFilter {
        SearchFilter(element(PRESENT, "objectClass"))
    }
}

impl Placeholders<'_> {
    fn take_filter(self, text: &mut &str, depth: usize) -> Option<Vec<u8>> {
        let inside = text.strip_prefix('(').filter(|_| depth < DEPTH_MAX)?;
        let tag = match inside.chars().next()? {
            '&' => AND,
            '|' => OR,
            '!' => NOT,
            _ => {
                let (comparison, rest) = inside.split_once(')')?;
                *text = rest.trim_start();
                return self.comparison(comparison);
            }
        };
        *text = inside[1..].trim_start();
        let mut members = self.take_filter(text, depth + 1)?;
        while tag != NOT && text.starts_with('(') {
            members.extend(self.take_filter(text, depth + 1)?);
        }
        *text = text.strip_prefix(')')?.trim_start();
        Some(element(tag, members))
    }

    fn comparison(self, text: &str) -> Option<Vec<u8>> {
        let (left, value) = text.split_once('=')?;
        let tag = match left.chars().last()? {
            ':' => return self.extensible(&left[..left.len() - 1], value),
            '>' => AT_LEAST,
            '<' => AT_MOST,
            '~' => SIMILAR,
            _ if value == "*" => return name(PRESENT, left),
            _ if value.contains('*') => {
                return Some(element(SUBSTRINGS, [name(OCTETS, left)?, self.substrings(value)?].concat()));
            }
            _ => EQUAL,
        };
        let attribute = if tag == EQUAL { left } else { &left[..left.len() - 1] };
        Some(element(tag, [name(OCTETS, attribute)?, self.value(OCTETS, value)?].concat()))
    }

    /// Reads `ATTRIBUTE[:dn][:RULE]`. Active Directory finds nested groups by such a rule.
    fn extensible(self, left: &str, value: &str) -> Option<Vec<u8>> {
        let mut words = left.split(':').peekable();
        let attribute = name(ATTRIBUTE, words.next()?)?;
        let also_in_name = words.next_if_eq(&"dn").map(|_| element(ALSO_IN_NAME, [0xff])).unwrap_or_default();
        let rule = words.next().map_or(Some(Vec::new()), |rule| name(RULE, rule)).filter(|_| words.next().is_none())?;
        Some(element(EXTENSIBLE, [rule, attribute, self.value(VALUE, value)?, also_in_name].concat()))
    }

    fn substrings(self, pattern: &str) -> Option<Vec<u8>> {
        let last = pattern.matches('*').count();
        let mut pieces = Vec::new();
        for (index, piece) in pattern.split('*').enumerate().filter(|(_, piece)| !piece.is_empty()) {
            let tag = match index {
                0 => INITIAL,
                _ if index == last => FINAL,
                _ => MIDDLE,
            };
            pieces.extend(self.value(tag, piece)?);
        }
        (!pieces.is_empty()).then(|| element(SEQUENCE, pieces))
    }

    fn value(self, tag: u8, text: &str) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut rest = text.as_bytes();
        while let Some(&byte) = rest.split_off_first() {
            match byte {
                b'\\' => bytes.push(take_hex(&mut rest)?),
                b'(' | b'*' => return None,
                b'{' => {
                    let known = [("user}", self.user), ("dn}", self.dn)];
                    let (spelt, value) = known.into_iter().find(|(spelt, _)| rest.starts_with(spelt.as_bytes()))?;
                    rest = &rest[spelt.len()..];
                    bytes.extend(value.bytes());
                }
                _ => bytes.push(byte),
            }
        }
        Some(element(tag, bytes))
    }
}

/// The name or the number of an attribute or of a matching rule.
fn name(tag: u8, text: &str) -> Option<Vec<u8>> {
    let is_name = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.;_".contains(&byte));
    is_name.then(|| element(tag, text))
}

#[cfg(test)]
mod tests {
    use super::{Placeholders, SearchFilter};

    fn encoded(text: &str, user: &str) -> Option<Vec<u8>> {
        SearchFilter::new(text, Placeholders { user, dn: "d" }).map(|filter| filter.0)
    }

    #[test]
    fn a_name_is_only_ever_a_value() {
        assert_eq!(encoded("(uid={user})", "*").unwrap(), b"\xa3\x08\x04\x03uid\x04\x01*");
        assert_eq!(encoded("(&(a=*)(b={user}))", r")(\{dn}"), encoded(r"(& (a=*) (b=\29\28\5c\7bdn}))", ""));
    }

    #[test]
    fn substrings_and_rules_have_their_tags() {
        assert_eq!(encoded("(a=x*y*z)", "").unwrap(), b"\xa4\x0e\x04\x01a\x30\x09\x80\x01x\x81\x01y\x82\x01z");
        assert_eq!(encoded("(m:1.2:={dn})", "").unwrap(), b"\xa9\x0b\x81\x031.2\x82\x01m\x83\x01d");
    }

    #[test]
    fn what_is_no_filter_is_refused() {
        for text in [
            "",
            "uid=a",
            "(uid=a",
            "(uid=a))",
            "(=a)",
            "(&)",
            "(!(a=b)(c=d))",
            r"(a=\z)",
            "(a={name})",
            "({user}=a)",
            "(é)",
        ] {
            assert_eq!(encoded(text, "u"), None, "{text}");
        }
    }
}
