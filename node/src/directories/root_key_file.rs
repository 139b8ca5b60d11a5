//! The text of a root key's file.
//!
//! ```text
//! plain     64 hex digits. Further lines hold former keys, as `bixi kms export-root-key` prints them.
//! wrapped   bixi-wrapped-key-1 NAME HISTORY BYTES CHECK
//! ```
//!
//! NAME is the key's name in hex, so the file says which key it holds even while it cannot be unwrapped. HISTORY is `was-plain` if
//! the key has lain plain on a disk, and else `always-wrapped`. BYTES are the answer of the key service in base64. CHECK is the
//! CRC-64 of the text before it, in 16 hex digits.

use crypto::envelope::{BadRootKey, NAME_LEN, RootKey};
use crypto::hash::{base64_decode, base64_encode, hex_decode, hex_encode};
use crypto::secret::Secret;
use types::checksum::crc64;

const WRAPPED: &str = "bixi-wrapped-key-1";
const WAS_PLAIN: &str = "was-plain";
const ALWAYS_WRAPPED: &str = "always-wrapped";

pub type KeyName = [u8; NAME_LEN];

/// A root key as a file holds it. No `Debug`: it may be plain.
#[derive(Clone)]
pub enum StoredKey {
    Plain { key: RootKey, former: Vec<RootKey> },
    Wrapped(WrappedKey),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WrappedKey {
    pub name: KeyName,
    pub has_lain_plain: bool,
    pub bytes: Vec<u8>,
}

/// The error does not quote the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadKeyFile {
    #[error(transparent)]
    Plain(#[from] BadRootKey),
    #[error("the wrapped root key is damaged")]
    Wrapped,
}

impl StoredKey {
    pub fn plain(key: RootKey) -> StoredKey {
        StoredKey::Plain { key, former: Vec::new() }
    }

    /// Reads a file, however an operator's editor has saved it.
    pub fn parse(bytes: &[u8]) -> Result<StoredKey, BadKeyFile> {
        let text = Secret::new(platform::text_file::decode(bytes).map_err(|_| BadRootKey)?);
        let text = text.expose().trim();
        if text.starts_with(WRAPPED) {
            return parse_wrapped(text).map(StoredKey::Wrapped).ok_or(BadKeyFile::Wrapped);
        }
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut keys = lines.map(|line| RootKey::parse(line.as_bytes()));
        let key = keys.next().ok_or(BadRootKey)??;
        Ok(StoredKey::Plain { key, former: keys.collect::<Result<_, _>>()? })
    }

    /// The text of a file that holds this key alone.
    pub fn text(&self) -> Secret<String> {
        match self {
            StoredKey::Plain { key, .. } => key.text(),
            StoredKey::Wrapped(WrappedKey { name, has_lain_plain, bytes }) => {
                let history = if *has_lain_plain { WAS_PLAIN } else { ALWAYS_WRAPPED };
                let checked = format!("{WRAPPED} {} {history} {}", hex_encode(name), base64_encode(bytes));
                Secret::new(format!("{checked} {:016x}\n", crc64(checked.as_bytes())))
            }
        }
    }

    pub fn name(&self) -> KeyName {
        match self {
            StoredKey::Plain { key, .. } => key.name(),
            StoredKey::Wrapped(wrapped) => wrapped.name,
        }
    }

    pub fn is_wrapped(&self) -> bool {
        matches!(self, StoredKey::Wrapped(_))
    }

    /// Whether the key lies plain here, or has lain plain before it was wrapped.
    pub fn is_exposed(&self) -> bool {
        !matches!(self, StoredKey::Wrapped(WrappedKey { has_lain_plain: false, .. }))
    }

    /// The keys that can be read without a service, the one in use first.
    pub fn plain_keys(&self) -> Vec<RootKey> {
        match self {
            StoredKey::Plain { key, former } => std::iter::once(key).chain(former).cloned().collect(),
            StoredKey::Wrapped(_) => Vec::new(),
        }
    }
}

fn parse_wrapped(text: &str) -> Option<WrappedKey> {
    let (checked, check) = text.rsplit_once(' ')?;
    let [WRAPPED, name, history @ (WAS_PLAIN | ALWAYS_WRAPPED), bytes] = Vec::from_iter(checked.split(' '))[..] else {
        return None;
    };
    let name = hex_decode(name)?.try_into().ok()?;
    let wrapped = WrappedKey { name, has_lain_plain: history == WAS_PLAIN, bytes: base64_decode(bytes)? };
    (check == format!("{:016x}", crc64(checked.as_bytes()))).then_some(wrapped)
}

#[cfg(test)]
mod tests {
    use super::{StoredKey, WrappedKey};

    fn wrapped() -> StoredKey {
        StoredKey::Wrapped(WrappedKey { name: [0xab; 8], has_lain_plain: true, bytes: b"vault:v1:x".to_vec() })
    }

    #[test]
    fn golden_bytes_of_a_wrapped_key() {
        let checked = "bixi-wrapped-key-1 abababababababab was-plain dmF1bHQ6djE6eA==";
        let text = format!("{checked} {:016x}\n", types::checksum::crc64(checked.as_bytes()));
        assert_eq!(*wrapped().text().expose(), text);
        assert_eq!(*StoredKey::parse(text.as_bytes()).expect("it is sound").text().expose(), text);
    }

    #[test]
    fn no_flipped_bit_of_a_wrapped_key_passes_for_another_key() {
        let text = wrapped().text();
        for bit in 0..text.expose().len() * 8 {
            let mut flipped = text.expose().clone().into_bytes();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(read) = StoredKey::parse(&flipped) {
                assert_eq!(read.text().expose(), text.expose(), "bit {bit}");
            }
        }
    }

    #[test]
    fn keys_from_a_safe_are_read_however_they_were_saved() {
        let text = format!("\u{feff}# from the safe\r\n  {}\r\n\r\n{}", "AB".repeat(32), "cd".repeat(32));
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [text.as_bytes(), &utf16] {
            let keys = StoredKey::parse(bytes).expect("two keys").plain_keys();
            let texts = Vec::from_iter(keys.iter().map(|key| key.text().expose().trim().to_owned()));
            assert_eq!(texts, ["ab".repeat(32), "cd".repeat(32)]);
        }
        for bad in [String::new(), "# only a remark".to_owned(), format!("{}\nab", "ab".repeat(32))] {
            assert!(StoredKey::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
