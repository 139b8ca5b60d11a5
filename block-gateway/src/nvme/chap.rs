//! The controller's side of DH-HMAC-CHAP, with SHA-256 and the null group. The host proves the key; the controller proves nothing.
//!
//! ```text
//! host: Negotiate -> controller: Challenge -> host: Reply -> controller: Success or Failure
//! message: type 1 | id 1 | 0 2 | transaction 2 | fields
//! ```

use crypto::hash::{base64_encode, constant_time_eq, hmac_sha256};
use crypto::secret::Secret;
use types::checksum::crc32;

use super::command::Connect;
use super::pdu::{put, u16_at};

const NEGOTIATE: [u8; 2] = [0, 0x00];
const CHALLENGE: [u8; 2] = [1, 0x01];
const REPLY: [u8; 2] = [1, 0x02];
const SUCCESS: [u8; 2] = [1, 0x03];
const FAILURE: [u8; 2] = [0, 0xf1];

const PROTOCOL_DH_HMAC_CHAP: u8 = 1;
const HASH_SHA_256: u8 = 1;
const GROUP_NULL: u8 = 0;
const HASH_LEN: usize = 32;
/// The length in bytes of each protocol descriptor in a Negotiate message. `LIST_LEN` is the length of a descriptor's
/// list of hashes, and of its list of groups.
const DESCRIPTOR_LEN: usize = 64;
const LIST_LEN: usize = 30;

/// The explanations of a Failure message.
mod why {
    pub const FAILED: u8 = 1;
    pub const NO_PROTOCOL: u8 = 2;
    pub const CONCATENATION: u8 = 3;
    pub const NO_HASH: u8 = 4;
    pub const NO_GROUP: u8 = 5;
    pub const WRONG_PAYLOAD: u8 = 6;
    pub const WRONG_MESSAGE: u8 = 7;
}

/// A key as hosts are given it, in the form that says to use it unchanged.
pub fn secret_text(key: &[u8; 32]) -> String {
    format!("DHHC-1:00:{}:", base64_encode(&[&key[..], &crc32(key).to_le_bytes()].concat()))
}

/// The exchange on one queue.
pub struct Authentication {
    key: Secret<[u8; 32]>,
    challenge: [u8; HASH_LEN],
    sequence: u32,
    /// Present once the challenge is sent.
    transaction: Option<u16>,
}

/// The controller's next message.
pub enum Verdict {
    Continue(Vec<u8>),
    Accept(Vec<u8>),
    Refuse(Vec<u8>),
}

impl Authentication {
    /// `challenge` and `sequence` are random.
    pub fn new(key: Secret<[u8; 32]>, challenge: [u8; HASH_LEN], sequence: u32) -> Authentication {
        Authentication { key, challenge, sequence: sequence.max(1), transaction: None }
    }

    pub fn answer(&mut self, connect: &Connect, received: &[u8]) -> Verdict {
        let transaction = received.get(..6).map_or(0, |head| u16_at(head, 4));
        let verdict = match self.transaction {
            None if received.starts_with(&NEGOTIATE) => check_offer(received).map(|()| self.challenge(transaction)),
            Some(begun) if received.starts_with(&REPLY) && begun == transaction => {
                let success = message(SUCCESS, transaction, &[HASH_LEN as u8, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
                self.check_reply(connect, received).map(|()| Verdict::Accept(success))
            }
            _ => Err(why::WRONG_MESSAGE),
        };
        verdict.unwrap_or_else(|why| Verdict::Refuse(message(FAILURE, transaction, &[1, why])))
    }

    fn challenge(&mut self, transaction: u16) -> Verdict {
        self.transaction = Some(transaction);
        let chosen = [HASH_LEN as u8, 0, HASH_SHA_256, GROUP_NULL, 0, 0];
        let fields = [&chosen[..], &self.sequence.to_le_bytes(), &self.challenge].concat();
        Verdict::Continue(message(CHALLENGE, transaction, &fields))
    }

    fn check_reply(&self, connect: &Connect, reply: &[u8]) -> Result<(), u8> {
        let response = reply.get(16..16 + HASH_LEN).filter(|_| usize::from(reply[6]) == HASH_LEN);
        let response = response.ok_or(why::WRONG_PAYLOAD)?;
        let sequence = self.sequence.to_le_bytes();
        let transaction = &reply[4..6];
        let no_concatenation = [0];
        let host = connect.host.as_bytes();
        let subsystem = connect.subsystem.as_bytes();
        let parts =
            [&self.challenge[..], &sequence, transaction, &no_concatenation, b"HostHost", host, &[0], subsystem];
        let is_right = constant_time_eq(response, &hmac_sha256(self.key.expose(), &parts));
        let asks_for_proof = reply[8] != 0;
        if is_right && !asks_for_proof { Ok(()) } else { Err(why::FAILED) }
    }
}

fn check_offer(negotiate: &[u8]) -> Result<(), u8> {
    let ([.., concatenation, count], descriptors) = negotiate.split_first_chunk::<8>().ok_or(why::WRONG_PAYLOAD)?;
    if *concatenation != 0 {
        return Err(why::CONCATENATION);
    }
    let mut descriptors = descriptors.as_chunks::<DESCRIPTOR_LEN>().0.iter().take((*count).into());
    let offer = descriptors.find(|offer| offer[0] == PROTOCOL_DH_HMAC_CHAP).ok_or(why::NO_PROTOCOL)?;
    let lists = |offset: usize, len: u8, id: u8| offer[offset..][..LIST_LEN.min(len.into())].contains(&id);
    if !lists(4, offer[2], HASH_SHA_256) {
        return Err(why::NO_HASH);
    }
    if lists(4 + LIST_LEN, offer[3], GROUP_NULL) { Ok(()) } else { Err(why::NO_GROUP) }
}

fn message(id: [u8; 2], transaction: u16, fields: &[u8]) -> Vec<u8> {
    let mut bytes = [&id[..], &[0; 4], fields].concat();
    put(&mut bytes, 4, &transaction.to_le_bytes());
    bytes
}
