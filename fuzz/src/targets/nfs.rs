//! NFS: any record is decoded or rejected, and only an unchanged handle is accepted.

use file_gateway::nfs::call::{self, Procedure};
use file_gateway::nfs::handles::{FileId, HandleKey};
use file_gateway::nfs::request::{IO_LEN_MAX, Request};
use types::ids::BucketId;

use crate::input::Input;

/// A call with a valid header and handle and arbitrary arguments, sometimes damaged.
pub fn calls(input: &mut Input) {
    let key = HandleKey::new(&input.exactly(32));
    let file = FileId { bucket: BucketId(input.number()), inode: input.number() };
    let valid = key.encode(file);
    let program = if input.once_in(8) { 100_005 } else { 100_003 };
    let header = [input.any() as u32, 0, 2, program, 3, input.below(23) as u32];
    let credentials = [1, 24, 0, 0, 1000, 1000, 1, 100, 0, 0];
    let words = header.into_iter().chain(credentials).chain([valid.len() as u32]);
    let mut record: Vec<u8> = words.flat_map(u32::to_be_bytes).chain(valid.iter().copied()).collect();
    for _ in 0..input.below(24) {
        // Small numbers are valid as lengths, flags and discriminants.
        let word = if input.once_in(8) { input.number() as u32 } else { input.below(3) as u32 };
        record.extend(word.to_be_bytes());
    }
    if input.once_in(2) {
        input.damage(&mut record);
    }
    let Some((_, Ok(call))) = call::decode(record.into()) else { return };
    assert!(!call.caller.is_checked && call.caller.groups.len() <= 16);
    let Procedure::File { handle, request, .. } = call.procedure else { return };
    assert_eq!(key.decode(&handle), (handle == valid).then_some(file));
    if let Request::Read { len, .. } | Request::List { len_max: len, .. } = *request {
        assert!(len <= IO_LEN_MAX);
    }
}
