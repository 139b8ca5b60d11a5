//! Codecs, pure: every byte that Bixi stores or sends has its shape here and in docs/internals/formats.md.
//!
//! Leaves to others: when to write, where to send. Nothing here does IO; decoders answer an error
//! for foreign bytes and never panic.

pub mod account;
pub mod ask;
pub mod backup;
pub mod blob_name;
pub mod bucket;
pub mod bucket_snapshot;
pub mod chunk;
pub mod class;
pub mod disk;
pub mod encryption;
pub mod error;
pub mod event;
pub mod export;
pub mod forward;
pub mod frame;
pub mod incarnation;
pub mod keys;
pub mod leader_time;
pub mod level;
pub mod lifecycle;
pub mod listing_fields;
pub mod lock;
pub mod members;
pub mod meta;
pub mod migration;
pub mod operations;
pub mod outcome;
pub mod plans;
pub mod query;
pub mod refusal;
pub mod remote;
pub mod remote_place;
mod request_roles;
pub mod roles;
pub mod root_key;
pub mod rows;
pub mod sealing;
pub mod service;
pub mod site;
pub mod snapshot_request;
pub mod trash;
pub mod tree;
pub mod version;
pub mod volume;
pub mod volume_index;

/// The largest message part of a frame, bytes; protects a receiver before it allocates.
pub const MESSAGE_LEN_MAX: usize = 16 << 20;
/// The largest payload of a frame, bytes.
pub const PAYLOAD_LEN_MAX: usize = 4 << 20;

/// A message or row, for code that is generic over them without naming prost.
pub trait Encodable: prost::Message + Default {}

impl<M: prost::Message + Default> Encodable for M {}

/// Encodes a prost message to bytes.
pub fn encode<M: prost::Message>(message: &M) -> Vec<u8> {
    message.encode_to_vec()
}

/// Decodes a prost message.
///
/// # Errors
/// `CodecError::Message` for anything that is not one.
pub fn decode<M: prost::Message + Default>(bytes: &[u8]) -> Result<M, error::CodecError> {
    M::decode(bytes)
        .map_err(|source| error::CodecError::Message { what: std::any::type_name::<M>(), text: source.to_string() })
}
