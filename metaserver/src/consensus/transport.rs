//! The wire format of Raft messages: opaque bytes, several per call.

use bytes::Bytes;
use prost_old::Message as _;
use proto::disk::log_record::DATA_MAX;
use raft::prelude::{Message, MessageType};

/// Whether Raft answers such a message, if it does not ignore it.
pub(super) fn is_answered(kind: MessageType) -> bool {
    use MessageType::{MsgAppend, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote};
    matches!(kind, MsgAppend | MsgHeartbeat | MsgRequestPreVote | MsgRequestVote)
}

/// Joins messages into one string of bytes, each prefixed by its length (u32, little-endian).
pub(super) fn join(messages: &[Message]) -> Vec<u8> {
    let mut out = Vec::with_capacity(messages.iter().map(|message| 4 + message.encoded_len()).sum());
    for message in messages {
        out.extend_from_slice(&(message.encoded_len() as u32).to_le_bytes());
        message.encode(&mut out).expect("a vector has room for any message");
    }
    out
}

/// Reverses [`join`]; `None` if the bytes are malformed, or hold an entry that no log can take.
pub(super) fn split(joined: &Bytes) -> Option<Vec<Message>> {
    let mut bytes: &[u8] = joined;
    let mut out = Vec::new();
    while !bytes.is_empty() {
        let (len, rest) = bytes.split_first_chunk::<4>()?;
        let (message, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        // From a plain slice, prost would copy each command twice.
        let decoded = Message::decode(joined.slice_ref(message)).ok()?;
        if message.len() > DATA_MAX && decoded.entries.iter().any(|entry| entry.encoded_len() > DATA_MAX) {
            return None;
        }
        out.push(decoded);
        bytes = rest;
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Message, join, split};

    #[test]
    fn messages_round_trip_and_rubbish_is_refused() {
        let message = Message { to: 3, term: 7, ..Message::default() };
        let bytes = Bytes::from(join(&[message.clone(), Message::default()]));
        assert_eq!(split(&bytes), Some(vec![message, Message::default()]));
        for len in 1..bytes.len() {
            let _ = split(&bytes.slice(..len));
        }
        assert_eq!(split(&Bytes::from_static(&[9, 0, 0, 0, 1])), None);
        let entries = vec![raft::prelude::Entry { data: vec![0; super::DATA_MAX], ..Default::default() }];
        assert!(split(&Bytes::from(join(&[Message { entries, ..Message::default() }]))).is_none());
    }

    #[test]
    fn golden_bytes_of_raft_messages_on_their_way() {
        let message = Message { to: 3, term: 7, ..Message::default() };
        assert_eq!(join(&[message, Message::default()]), [4, 0, 0, 0, 0x10, 3, 0x20, 7, 0, 0, 0, 0]);
    }
}
