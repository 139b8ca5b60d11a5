//! NFS: any record is decoded or rejected, and only an unchanged handle is accepted.

use file_gateway::nfs::call::{self, Procedure};
use file_gateway::nfs::handles::{FileId, HandleKey};
use file_gateway::nfs::request::{IO_LEN_MAX, Request};
use file_gateway::nfs::v4::arguments::{Creation, NewNode, Open, Operation};
use file_gateway::nfs::v4::opcode;
use file_gateway::nfs::v4::session::OPERATIONS_MAX;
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
    check_probe(input);
    let Some((_, Ok(call))) = call::decode(record.into()) else { return };
    assert!(!call.caller.is_checked && call.caller.groups.len() <= 16);
    let Procedure::File { handle, request, .. } = call.procedure else { return };
    assert_eq!(key.decode(&handle), (handle == valid).then_some(file));
    if let Request::Read { len, .. } | Request::List { len_max: len, .. } = *request {
        assert!(len <= IO_LEN_MAX);
    }
}

/// A probe for TLS is never taken for a call that is served.
fn check_probe(input: &mut Input) {
    let mut record = Vec::from_iter([1, 0, 2, 100_003, 4, 0, 7, 0, 0, 0].into_iter().flat_map(u32::to_be_bytes));
    input.damage(&mut record);
    if let Some(xid) = call::tls_probe(&record) {
        assert!(matches!(call::decode(record.into()), Some((own, Err(_))) if own == xid));
    }
}

/// Operations with arbitrary arguments. Each gets just the words that it reads, so that the next one is reached.
pub fn compounds(input: &mut Input) {
    const COUNT_INDEX: usize = 12;
    let mut words = vec![1, 0, 2, 100_003, 4, 1, 0, 0, 0, 0, 0, 1 + input.below(2) as u32, 0];
    let encode = |words: &[u32]| Vec::from_iter(words.iter().flat_map(|word| word.to_be_bytes()));
    for _ in 0..input.below(6) {
        words[COUNT_INDEX] += 1;
        if input.once_in(4) {
            let value_count = input.below(8) as u32;
            let bits = [0x10, 0x41_0032, 0x2_0000].map(|writable| writable & input.any() as u32 & input.any() as u32);
            words.extend([opcode::SETATTR, 0, 0, 0, 0, 3].into_iter().chain(bits).chain([4 * value_count]));
        } else {
            words.push(input.below(78) as u32);
        }
        for _ in 0..32 {
            if check_compound(encode(&words)) {
                break;
            }
            words.push(if input.once_in(12) { input.number() as u32 } else { input.below(5) as u32 / 2 });
        }
    }
    let mut record = encode(&words);
    input.damage(&mut record);
    check_compound(record);
}

/// Returns whether all of its operations are accepted.
fn check_compound(record: Vec<u8>) -> bool {
    let record_len = record.len() as u64;
    let Some((_, Ok(call::Call { procedure: Procedure::Compound(compound), .. }))) = call::decode(record.into()) else {
        return false;
    };
    let (written, read) = compound.transfer();
    assert!(compound.operations.len() <= OPERATIONS_MAX as usize && written < record_len);
    assert!(read as usize <= compound.results_len() && compound.results_len() <= IO_LEN_MAX as usize);
    for (index, (_, operation)) in compound.operations.iter().enumerate() {
        match operation {
            Operation::SetAttributes { new: initial, .. }
            | Operation::Create(NewNode { initial, .. })
            | Operation::Open(Open { creation: Some(Creation { initial, .. }), .. }) => {
                let new = initial.parse().unwrap_or_default();
                assert!(new.set.mode <= Some(0o7777) && new.masked_bits <= 0o777 && new.set.uid != Some(u32::MAX));
            }
            Operation::Refused(_) => assert_eq!(index + 1, compound.operations.len()),
            _ => {}
        }
    }
    !matches!(compound.operations.last(), Some((_, Operation::Refused(_))))
}
