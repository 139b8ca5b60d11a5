//! Rows that consensus itself keeps in the state store: the applied index, members' addresses, the last snapshot.

use std::collections::BTreeMap;

use prost_old::Message as _;
use proto::keys;
use raft::prelude::ConfState;

use crate::store::{StateStore, StoreFault};

/// The row under `keys::table::APPLIED`: index, term, encoded ConfState.
pub(super) fn applied_key() -> Vec<u8> {
    vec![keys::table::APPLIED]
}

/// Members: id to address.
pub(super) fn member_key(id: u64) -> Vec<u8> {
    let mut key = vec![keys::table::APPLIED, 1];
    key.extend_from_slice(&id.to_be_bytes());
    key
}

/// The last installed snapshot: the incarnation's Raft id, and the index. Absent before the first snapshot.
pub(super) fn incarnation_key() -> Vec<u8> {
    vec![keys::table::APPLIED, 2]
}

pub(super) fn encode_incarnation(raft_id: u64, index: u64) -> Vec<u8> {
    [raft_id.to_be_bytes(), index.to_be_bytes()].concat()
}

pub(super) fn decode_incarnation(bytes: &[u8]) -> Option<(u64, u64)> {
    let (raft_id, index) = bytes.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*raft_id), u64::from_be_bytes(index.try_into().ok()?)))
}

pub(super) fn encode_applied(index: u64, term: u64, conf: &ConfState) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend_from_slice(&index.to_be_bytes());
    out.extend_from_slice(&term.to_be_bytes());
    out.extend_from_slice(&conf.encode_to_vec());
    out
}

pub(super) fn decode_applied(bytes: &[u8]) -> Result<(u64, u64, ConfState), StoreFault> {
    let damaged = || StoreFault("applied row is damaged".into());
    let (index, rest) = bytes.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (term, rest) = rest.split_first_chunk::<8>().ok_or_else(damaged)?;
    let conf = ConfState::decode(rest).map_err(|_| damaged())?;
    Ok((u64::from_be_bytes(*index), u64::from_be_bytes(*term), conf))
}

/// Adds the addresses that the state holds to `members`.
pub(super) fn read_members(store: &StateStore, members: &mut BTreeMap<u64, String>) -> Result<(), StoreFault> {
    let prefix = [keys::table::APPLIED, 1];
    store.scan(&prefix, keys::after_prefix(&prefix).as_deref(), &mut |key, value| {
        if let Some(id) = keys::last_u64(key) {
            members.insert(id, String::from_utf8_lossy(value).into_owned());
        }
        true
    })
}

#[cfg(test)]
mod tests {
    use super::{ConfState, applied_key, encode_applied, member_key};

    #[test]
    fn golden_bytes_of_the_applied_row() {
        let conf = ConfState { voters: vec![1, 2], learners: vec![3], ..ConfState::default() };
        let bytes = encode_applied(5, 2, &conf);
        assert_eq!(bytes, *b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\x0a\x02\x01\x02\x12\x01\x03");
        assert_eq!(applied_key(), [0xf0]);
        assert_eq!(member_key(0x0102), [0xf0, 1, 0, 0, 0, 0, 0, 0, 1, 2]);
    }
}
