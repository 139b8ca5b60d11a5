//! The chain of signatures over the chunks and the trailer of an aws-chunked body.
//!
//! Each chunk's signature covers the one before it, so chunks cannot be dropped, reordered or
//! played back; the seed is the signature of the request's head.

use crypto::hash::{constant_time_eq, hex_decode, hex_encode, hmac_sha256, sha256};
use crypto::secret::Secret;

use crate::errors::{S3Result, signature_mismatch};

const CHUNK: &str = "AWS4-HMAC-SHA256-PAYLOAD";
const TRAILER: &str = "AWS4-HMAC-SHA256-TRAILER";
pub const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

#[derive(Default)]
pub struct SignedHead {
    pub access_key: String,
    /// `20130524T000000Z`.
    pub amz_date: String,
    /// `20130524/us-east-1/s3/aws4_request`.
    pub scope: String,
    pub canonical: Vec<u8>,
    /// Its signature, in hex.
    pub signature: String,
}

pub struct ChunkSigning {
    key: Secret<[u8; 32]>,
    head: SignedHead,
    previous: String,
}

impl ChunkSigning {
    /// Starts at the signature of the head.
    pub fn new(key: Secret<[u8; 32]>, head: SignedHead) -> ChunkSigning {
        ChunkSigning { key, previous: head.signature.clone(), head }
    }

    /// Signs the next chunk, whose data has this SHA-256; the chain moves on.
    pub fn of_chunk(&mut self, data_sha256: &[u8; 32]) -> String {
        self.sign(CHUNK, &chunk_text(data_sha256)).1
    }

    /// Signs the trailer; `canonical` is `name:value\n` for each of its headers.
    pub fn of_trailer(&mut self, canonical: &str) -> String {
        self.sign(TRAILER, &trailer_text(canonical)).1
    }

    /// As [`Self::of_chunk`]; `given` must be the signature.
    pub fn check_chunk(&mut self, data_sha256: &[u8; 32], given: &str) -> S3Result<()> {
        self.check(CHUNK, &chunk_text(data_sha256), given)
    }

    /// As [`Self::of_trailer`]; `given` must be the signature.
    pub fn check_trailer(&mut self, canonical: &str, given: &str) -> S3Result<()> {
        self.check(TRAILER, &trailer_text(canonical), given)
    }

    fn check(&mut self, algorithm: &str, signed: &str, given: &str) -> S3Result<()> {
        let (to_sign, expected) = self.sign(algorithm, signed);
        let is_right = match (hex_decode(&expected), hex_decode(given)) {
            (Some(expected), Some(given)) => constant_time_eq(&expected, &given),
            _ => false,
        };
        let SignedHead { access_key, canonical, .. } = &self.head;
        if is_right { Ok(()) } else { Err(signature_mismatch(access_key, to_sign, given, canonical)) }
    }

    fn sign(&mut self, algorithm: &str, signed: &str) -> (String, String) {
        let SignedHead { amz_date, scope, .. } = &self.head;
        let to_sign = format!("{algorithm}\n{amz_date}\n{scope}\n{}\n{signed}", self.previous);
        self.previous = hex_encode(&hmac_sha256(self.key.expose(), &[to_sign.as_bytes()]));
        (to_sign, self.previous.clone())
    }
}

fn chunk_text(data_sha256: &[u8; 32]) -> String {
    format!("{EMPTY_SHA256}\n{}", hex_encode(data_sha256))
}

fn trailer_text(canonical: &str) -> String {
    hex_encode(&sha256(canonical.as_bytes()))
}
