//! Rows that consensus itself keeps in the state store: the applied index, members' addresses, the last snapshot.

use prost_old::Message as _;
use proto::keys;
use raft::prelude::ConfState;

use crate::store::StoreFault;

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
