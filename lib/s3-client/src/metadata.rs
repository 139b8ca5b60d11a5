//! The values of user metadata in headers.

use std::borrow::Cow;

use crypto::hash::{base64_decode, base64_encode};

/// The delimiters of an RFC 2047 encoded word with UTF-8 in base64.
const WORD: &str = "=?UTF-8?B?";
const WORD_END: &str = "?=";

/// Encodes a non-ASCII header value as one RFC 2047 word.
pub fn encoded_word(value: &str) -> Cow<'_, str> {
    if value.is_ascii() {
        Cow::Borrowed(value)
    } else {
        format!("{WORD}{}{WORD_END}", base64_encode(value.as_bytes())).into()
    }
}

/// Decodes an RFC 2047 encoded word. Any other value is returned unchanged.
pub fn decoded_word(value: String) -> String {
    let inner = value.strip_prefix(WORD).and_then(|rest| rest.strip_suffix(WORD_END));
    let text = inner.and_then(|inner| String::from_utf8(base64_decode(inner)?).ok());
    text.filter(|text| !text.contains(char::is_control)).unwrap_or(value)
}
