//! The format of a line of the audit log.
//!
//! ```text
//! {"sequence":7,...,"previous":"<hash of record 6>","hash":"<SHA-256 of the bytes before this field's comma>"}
//! ```
//!
//! Hashes are 64 lowercase hex digits. The `previous` of record 1 is all zeros.

use std::fmt;
use std::str::FromStr;

use admin_api::audit::AuditRecord;
use crypto::hash::{hex_decode, hex_encode, sha256};
use serde::Deserialize;

const HASH_FIELD: &str = ",\"hash\":\"";

/// A record's place in the chain, written `SEQUENCE:HASH`. The default precedes the first record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Anchor {
    /// The record's number.
    pub sequence: u64,
    hash: [u8; 32],
}

/// A line whose hash matches its content.
pub struct ChainLink {
    /// The record that it claims to follow.
    pub previous: Anchor,
    /// Its own place.
    pub own: Anchor,
}

impl Anchor {
    /// Numbers `record` as the next one, appends its line to `out`, and returns its place.
    pub fn append(self, record: &mut AuditRecord, out: &mut String) -> Anchor {
        record.sequence = self.sequence + 1;
        let json = serde_json::to_string(record).expect("a record has string keys only");
        let content = format!("{},\"previous\":\"{}\"", &json[..json.len() - 1], hex_encode(&self.hash));
        let hash = sha256(content.as_bytes());
        out.extend([&content, HASH_FIELD, &hex_encode(&hash), "\"}\n"]);
        Anchor { sequence: record.sequence, hash }
    }

    fn new(sequence: u64, hash: &str) -> Option<Anchor> {
        // Refuses a sequence number above `i64::MAX`. No real log gets that long, and the limit keeps later increments
        // from overflowing.
        i64::try_from(sequence).ok()?;
        Some(Anchor { sequence, hash: hex_decode(hash)?.try_into().ok()? })
    }
}

impl ChainLink {
    /// Reads a line with its line break; `None` if it is incomplete or was changed.
    pub fn read(line: &[u8]) -> Option<ChainLink> {
        #[derive(Deserialize)]
        struct Fields {
            sequence: u64,
            previous: String,
        }
        let line = str::from_utf8(line).ok()?.strip_suffix('\n')?.trim_start_matches('\u{feff}').trim_end_matches('\r');
        let (content, hash) = line.strip_suffix("\"}")?.rsplit_once(HASH_FIELD)?;
        let Fields { sequence, previous } = serde_json::from_str(line).ok()?;
        let previous = Anchor::new(sequence.checked_sub(1)?, &previous)?;
        let own = Anchor::new(sequence, hash)?;
        (own.hash == sha256(content.as_bytes())).then_some(ChainLink { previous, own })
    }
}

impl fmt::Display for Anchor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.sequence, hex_encode(&self.hash))
    }
}

impl FromStr for Anchor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Anchor, &'static str> {
        let anchor = text.trim().split_once(':').and_then(|(number, hash)| Anchor::new(number.parse().ok()?, hash));
        anchor.ok_or("an anchor is SEQUENCE:HASH, as bixi audit verify prints it")
    }
}

#[cfg(test)]
mod tests {
    use super::{Anchor, AuditRecord, ChainLink};

    #[test]
    fn every_changed_byte_and_every_cut_is_noticed() {
        let mut line = String::new();
        let mut record = AuditRecord { resource: "a\n,\"hash\":\"".to_owned(), ..AuditRecord::default() };
        let own = Anchor::default().append(&mut record, &mut line);
        assert!(ChainLink::read(line.as_bytes()).is_some_and(|link| link.own == own));
        assert_eq!(own.to_string().parse(), Ok(own));
        for index in 0..line.len() {
            let mut changed = line.clone().into_bytes();
            changed[index] ^= 1;
            assert!(ChainLink::read(&changed).is_none() && ChainLink::read(&changed[..index]).is_none(), "{index}");
        }
    }
}
