//! Small objects. Their bytes lie in the metadata, so they can be read although no shard holds data.

use crypto::hash::{hex_encode, md5};
use platform::random::Random;
use proto::meta::NewBody;

use crate::Fallible;
use crate::commands::Commands;

/// The most bytes that the metadata takes inline.
pub const BYTES_MAX: u64 = 64 << 10;
const OBJECTS_PER_BATCH: u64 = 500;

/// Objects are numbered from 0.
pub fn key(number: u64) -> String {
    format!("objects/{number:012}")
}

/// Adds `count` objects of random bytes.
pub fn add(commands: &mut Commands, random: &Random, count: u64, len_bytes: usize) -> Fallible {
    if len_bytes == 0 && count > 1 {
        add(commands, random, 1, 0)?;
        return commands.repeat_empty_object(&key(0), (1..count).map(key));
    }
    for first in (0..count).step_by(OBJECTS_PER_BATCH as usize) {
        commands.batch(|batch| {
            for number in first..count.min(first + OBJECTS_PER_BATCH) {
                let mut bytes = vec![0; len_bytes];
                random.fill(&mut bytes);
                let etag = hex_encode(&md5(&bytes));
                let body = NewBody { size: len_bytes as u64, inline: bytes.into(), ..NewBody::default() };
                batch.apply(batch.put_object(key(number), etag, body))?;
            }
            Ok(())
        })?;
    }
    Ok(())
}
