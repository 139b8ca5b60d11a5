//! What the headers of a request say about encryption. Pure. Errors never contain a key.

use std::collections::BTreeMap;

use crypto::data_key::WrappingKey;
use crypto::hash::{base64_decode, constant_time_eq, md5};
use crypto::secret::Secret;
use http::HeaderMap;
use proto::encryption::{SseKind, SseMethod, key_name};

use super::key_id;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::protocol::headers::{set, text};

pub(super) const METHOD: &str = "x-amz-server-side-encryption";
pub(super) const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
pub(super) const CONTEXT: &str = "x-amz-server-side-encryption-context";
pub(super) const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";

pub const AES256: &str = "AES256";
pub const AWS_KMS: &str = "aws:kms";
/// Bytes of an encryption context in base64; it is stored with the object.
const CONTEXT_LEN_MAX: usize = 4096;

/// The names of the three headers that carry a customer's key.
pub struct CustomerHeaders {
    pub(super) algorithm: &'static str,
    key: &'static str,
    pub(super) key_md5: &'static str,
}

pub const OWN: CustomerHeaders = CustomerHeaders {
    algorithm: "x-amz-server-side-encryption-customer-algorithm",
    key: "x-amz-server-side-encryption-customer-key",
    key_md5: "x-amz-server-side-encryption-customer-key-md5",
};

pub const COPY_SOURCE: CustomerHeaders = CustomerHeaders {
    algorithm: "x-amz-copy-source-server-side-encryption-customer-algorithm",
    key: "x-amz-copy-source-server-side-encryption-customer-key",
    key_md5: "x-amz-copy-source-server-side-encryption-customer-key-md5",
};

impl CustomerHeaders {
    /// The key, if there is one and the three headers agree.
    pub(super) fn key(&self, headers: &HeaderMap) -> S3Result<Option<WrappingKey>> {
        if !headers.keys().any(|name| [self.algorithm, self.key, self.key_md5].contains(&name.as_str())) {
            return Ok(None);
        }
        let needed = |name, what| {
            text(headers, name)?.ok_or_else(|| invalid_argument(name, "", format!("The request must provide {what}.")))
        };
        let algorithm = needed(self.algorithm, "a valid encryption algorithm")?;
        let key = Secret::new(base64_decode(needed(self.key, "an appropriate secret key")?).unwrap_or_default());
        let sum = base64_decode(needed(self.key_md5, "the MD5 hash of the secret key")?).unwrap_or_default();
        if algorithm != AES256 {
            return Err(Code::InvalidEncryptionAlgorithmError.into());
        }
        let Ok(key) = key.expose().as_slice().try_into().map(WrappingKey::new) else {
            return Err(invalid_argument(self.key, "", "The secret key was invalid for the specified algorithm."));
        };
        if !constant_time_eq(&sum, &md5(key.expose())) {
            let why = "The calculated MD5 hash of the key did not match the hash that was provided.";
            return Err(invalid_argument(self.key_md5, "", why));
        }
        Ok(Some(key))
    }
}

/// Whether the request says anything about the encryption of the object that it addresses.
pub fn is_present(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with(METHOD))
}

/// Makes the headers those of a write with this encryption. A request that names a key in its own way keeps that name.
pub fn describe(headers: &mut HeaderMap, stored: Option<&SseMethod>) {
    let is_same = |asked: SseMethod| {
        stored.is_some_and(|stored| stored.kind == asked.kind && key_name(&stored.key_id) == key_name(&asked.key_id))
    };
    if !method(headers).ok().flatten().is_some_and(is_same) {
        for name in Vec::from_iter(headers.keys().filter(|name| name.as_str().starts_with(METHOD)).cloned()) {
            headers.remove(name);
        }
    }
    let Some(stored) = stored else { return };
    let values = match stored.kind() {
        SseKind::S3 => vec![(METHOD, AES256)],
        SseKind::Kms => vec![(METHOD, AWS_KMS), (KEY_ID, &stored.key_id), (CONTEXT, &stored.context)],
        SseKind::Customer => vec![(OWN.algorithm, AES256)],
    };
    for (name, value) in values {
        if !value.is_empty() && !headers.contains_key(name) {
            set(headers, name, value);
        }
    }
}

/// Refuses a read that carries the headers of a write with SSE-S3 or SSE-KMS.
pub fn check_read(headers: &HeaderMap) -> S3Result<()> {
    match method(headers)? {
        Some(method) if method.kind() != SseKind::Customer => Err(invalid_argument(
            METHOD,
            "",
            "x-amz-server-side-encryption header is not supported for this operation.",
        )),
        _ => Ok(()),
    }
}

/// The kind that an algorithm's name stands for; `None` if S3 has no such name.
pub fn kind_named(algorithm: &str) -> S3Result<Option<SseKind>> {
    match algorithm {
        AES256 => Ok(Some(SseKind::S3)),
        AWS_KMS => Ok(Some(SseKind::Kms)),
        "aws:kms:dsse" => Err(S3Error::new(Code::NotImplemented, "Dual-layer encryption is not implemented.")),
        _ => Ok(None),
    }
}

/// The encryption that a write asks for, without the bucket key flag.
pub(super) fn method(headers: &HeaderMap) -> S3Result<Option<SseMethod>> {
    if !is_present(headers) {
        return Ok(None);
    }
    let kind = match (text(headers, METHOD)?, OWN.key(headers)?) {
        (Some(name), Some(_)) => {
            let why = "Server Side Encryption with Customer provided key is incompatible with the encryption method \
                       specified";
            return Err(invalid_argument(METHOD, name, why));
        }
        (Some(name), None) => {
            let unknown = || invalid_argument(METHOD, name, "The encryption method specified is not supported");
            Some(kind_named(name)?.ok_or_else(unknown)?)
        }
        (None, key) => key.map(|_| SseKind::Customer),
    };
    if kind != Some(SseKind::Kms)
        && let Some(name) = [KEY_ID, CONTEXT].into_iter().find(|name| headers.contains_key(*name))
    {
        let why = "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : \
                   aws:kms";
        return Err(invalid_argument(name, text(headers, name)?.unwrap_or(""), why));
    }
    let key_id = key_id::checked(KEY_ID, text(headers, KEY_ID)?.unwrap_or(""))?;
    let context = context(headers)?;
    Ok(kind.map(|kind| SseMethod { kind: kind.into(), key_id, context, bucket_key: false }))
}

pub(super) fn bucket_key(headers: &HeaderMap) -> S3Result<Option<bool>> {
    let Some(value) = text(headers, BUCKET_KEY)? else { return Ok(None) };
    let flag = value.to_ascii_lowercase().parse();
    flag.map(Some).map_err(|_| invalid_argument(BUCKET_KEY, value, "This header must be true or false."))
}

fn context(headers: &HeaderMap) -> S3Result<String> {
    let Some(value) = text(headers, CONTEXT)? else { return Ok(String::new()) };
    let is_pairs = |json: Vec<u8>| serde_json::from_slice::<BTreeMap<String, String>>(&json).is_ok();
    if value.len() > CONTEXT_LEN_MAX || !base64_decode(value).is_some_and(is_pairs) {
        let why = "The encryption context must be a JSON object of strings, in at most 4,096 bytes of base64.";
        return Err(invalid_argument(CONTEXT, "", why));
    }
    Ok(value.to_owned())
}
