//! The part of ASN.1's basic encoding rules that LDAP allows: tags of one byte, and definite lengths. Pure.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const OCTETS: u8 = 0x04;
pub const ENUMERATED: u8 = 0x0a;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
/// A first length byte with this bit says how many bytes of length follow.
const LONG_FORM: u8 = 0x80;

pub fn element(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    match u8::try_from(content.len()) {
        Ok(len) if len < LONG_FORM => [&[tag, len], content].concat(),
        _ => [&[tag, LONG_FORM | 4][..], &(content.len() as u32).to_be_bytes(), content].concat(),
    }
}

/// How many more bytes of length follow the first one.
pub fn further_length_bytes(first: u8) -> usize {
    first.saturating_sub(LONG_FORM).into()
}

pub fn length(first: u8, further: &[u8]) -> Option<usize> {
    if first < LONG_FORM { Some(first.into()) } else { number(further).map(|len| len as usize) }
}

pub fn number(bytes: &[u8]) -> Option<u32> {
    (1..=4).contains(&bytes.len()).then(|| bytes.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte)))
}

/// Takes the next element, which must have this tag, and returns its content.
pub fn take<'a>(bytes: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let (first, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    let (further, rest) = rest.split_at_checked(further_length_bytes(*first))?;
    let (content, rest) = rest.split_at_checked(length(*first, further)?)?;
    *bytes = rest;
    Some(content)
}
