//! Hashes, message authentication, keys and sealing: every use of a cryptographic primitive.
//!
//! Pure: no clock and no randomness. A caller that needs a nonce or fresh key bytes draws them from `platform::Random`
//! and passes them in, so that a simulated run replays from its seed.
//!
//! What it leaves to others: SigV4's canonical forms (`s3-gateway`), frames and the handshake's
//! messages (`rpc`), TLS and the source of randomness (`platform`), block checksums (`types`).
//!
//! This is the only user of the packages `ring` and `md-5` (besides `platform`, which takes its randomness and its TLS
//! provider from `ring`), and `suite` the only user of `aes`, `sm4`, `aes-gcm`, `ctr`, `poly1305` and `scrypt`.

pub mod secret;

pub mod hash;

pub mod keys;

pub mod jws;

pub mod scram;

pub mod seal;

pub mod sealing_key;

pub mod mac;

pub mod md5_lanes;

pub mod suite;

pub mod envelope;

pub mod data_key;
