//! Vote state, in the file `ballot`: a metaserver replica keeps it beside its log to detect a log that was truncated or
//! restored from an older copy. Replaced atomically.
//!
//! | bytes | field | meaning |
//! |---|---|---|
//! | 0..4 | magic | `BXB1` |
//! | 4..5 | version | 1 |
//! | 5..6 | phase | 1 member, 2 joining |
//! | 6..7 | recovery | 0 none, 1 the log ended with a torn write, 2 acknowledged entries may be gone |
//! | 7..8 | reserved | 0 |
//! | 8..16 | raft_id | the replica's id in this incarnation |
//! | 16..24 | store | the name that its log records carry in this incarnation |
//! | 24..32 | first_segment | log segments below it are of an earlier incarnation; 0 in the first one |
//! | 32..40 | replaces | Raft id in whose place it joins, 0 for none |
//! | 40..48 | term | as in the log's last hard state |
//! | 48..56 | vote | likewise |
//! | 56..64 | sequence | of a record of the log that was durable when this was written |
//! | 64..72 | crc | CRC-64/NVME of bytes 0..64 |

use types::checksum::crc64;
use types::ids::StoreId;

use crate::error::{CodecError, u32_at, u64_at};

const MAGIC: u32 = u32::from_le_bytes(*b"BXB1");
const LEN: usize = 72;
const WHAT: &str = "ballot file";

/// Whether the replica belongs to the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// It is a member, and its log counts.
    Member,
    /// The replica is asking to be added to the Raft group.
    Joining,
}

/// What the replica may have forgotten.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Recovery {
    None,
    /// The log ended with a torn write. If the disk honours flushes, only unacknowledged writes were lost.
    Torn,
    /// The replica may have lost votes, or entries that it had acknowledged.
    Forgot,
}

/// The file's content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VoteState {
    /// Whether it belongs to the group.
    pub phase: Phase,
    /// What it may have forgotten.
    pub recovery: Recovery,
    /// Its Raft id in this incarnation.
    pub raft_id: u64,
    /// The name that its log records carry.
    pub store: StoreId,
    /// The first log segment of this incarnation.
    pub first_segment: u64,
    /// The Raft id of the replica that this one replaces; 0 for none.
    pub replaces: u64,
    pub term: u64,
    /// The replica it voted for in that term, 0 = none.
    pub vote: u64,
    /// The log reaches at least this record.
    pub sequence: u64,
}

impl VoteState {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; LEN];
        out[0..4].copy_from_slice(&MAGIC.to_le_bytes());
        out[4] = 1;
        out[5] = match self.phase {
            Phase::Member => 1,
            Phase::Joining => 2,
        };
        out[6] = match self.recovery {
            Recovery::None => 0,
            Recovery::Torn => 1,
            Recovery::Forgot => 2,
        };
        let fields =
            [self.raft_id, self.store.0, self.first_segment, self.replaces, self.term, self.vote, self.sequence];
        for (at, value) in (8..).step_by(8).zip(fields) {
            out[at..at + 8].copy_from_slice(&value.to_le_bytes());
        }
        let crc = crc64(&out[..LEN - 8]);
        out[LEN - 8..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the file. Fails if the bytes are damaged or are not such a file, which means that the replica's identity
    /// is lost.
    pub fn decode(bytes: &[u8]) -> Result<VoteState, CodecError> {
        if bytes.len() != LEN {
            return Err(CodecError::Short { what: WHAT, have: bytes.len(), need: LEN });
        }
        if u32_at(bytes, 0) != MAGIC {
            return Err(CodecError::Magic { what: WHAT });
        }
        if u64_at(bytes, LEN - 8) != crc64(&bytes[..LEN - 8]) {
            return Err(CodecError::Checksum { what: WHAT });
        }
        if bytes[4] != 1 {
            return Err(CodecError::Version { what: WHAT, version: u64::from(bytes[4]) });
        }
        let out_of_bounds = |field, at: usize| CodecError::Bounds { what: WHAT, field, value: u64::from(bytes[at]) };
        Ok(VoteState {
            phase: match bytes[5] {
                1 => Phase::Member,
                2 => Phase::Joining,
                _ => return Err(out_of_bounds("phase", 5)),
            },
            recovery: match bytes[6] {
                0 => Recovery::None,
                1 => Recovery::Torn,
                2 => Recovery::Forgot,
                _ => return Err(out_of_bounds("recovery", 6)),
            },
            raft_id: u64_at(bytes, 8),
            store: StoreId(u64_at(bytes, 16)),
            first_segment: u64_at(bytes, 24),
            replaces: u64_at(bytes, 32),
            term: u64_at(bytes, 40),
            vote: u64_at(bytes, 48),
            sequence: u64_at(bytes, 56),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Phase, Recovery, StoreId, VoteState};

    #[test]
    fn round_trip_is_pinned_and_every_flipped_bit_is_seen() {
        let vote_state = VoteState {
            phase: Phase::Joining,
            recovery: Recovery::Forgot,
            raft_id: 1,
            store: StoreId(2),
            first_segment: 3,
            replaces: 4,
            term: 5,
            vote: 6,
            sequence: 7,
        };
        let bytes = vote_state.encode();
        assert_eq!(&bytes[..16], b"BXB1\x01\x02\x02\0\x01\0\0\0\0\0\0\0");
        assert_eq!(bytes[56], 7);
        assert_eq!(VoteState::decode(&bytes), Ok(vote_state));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(VoteState::decode(&bad).is_err(), "bit {bit}");
        }
    }
}
