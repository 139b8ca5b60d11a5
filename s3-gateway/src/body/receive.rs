//! Streams a request's payload into a writer, and verifies everything that the request has announced about it.
//!
//! Invariant: a `Received` exists only if length, signatures, Content-MD5, signed SHA-256 and checksum were all
//! correct, and callers commit only with a `Received`.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::blob::writer::BlobWriter;
use client::object::metadata::ObjectMeta;
use crypto::hash::{base64_decode, base64_encode, hex_encode};
use http::HeaderMap;
use platform::Platform;

use super::default_checksum::DefaultChecksum;
use super::hashing::{Digests, HashPipeline, Hashes, WantedHashes};
use super::md5_queue::Md5Queue;
use super::payload::Payload;
use crate::errors::{Code, S3Error, S3Result};
use crate::protocol::checksum::{self, ChecksumKind, DeclaredChecksum};

/// The most memory that one large incoming body may hold: two hash jobs, the connection's buffer, decoding, and the
/// appends in flight with their parity.
pub(crate) const BODY_IN_MAX: u64 = 8 << 20;

#[derive(Debug)]
pub struct Received {
    /// Its MD5 in hex: the ETag.
    pub etag: String,
    /// Kind to base64 value.
    pub checksums: BTreeMap<String, String>,
}

impl Received {
    /// Stores these digests in `meta` as the ETag and the checksums of a whole object.
    pub fn store_in(self, meta: &mut ObjectMeta) {
        (meta.etag, meta.checksums) = (self.etag, self.checksums);
        if !meta.checksums.is_empty() {
            meta.checksum_type = checksum::FULL_OBJECT.to_owned();
        }
    }
}

/// What a request says its body must be.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    pub md5: Option<Vec<u8>>,
    /// `x-amz-checksum-*`.
    pub announced: DeclaredChecksum,
}

pub fn expected(headers: &HeaderMap) -> S3Result<Expected> {
    let md5 = match headers.get("content-md5") {
        None => None,
        Some(value) => {
            let raw = base64_decode(value.to_str().unwrap_or("").trim()).filter(|raw| raw.len() == 16);
            Some(raw.ok_or(Code::InvalidDigest)?)
        }
    };
    Ok(Expected { md5, announced: checksum::announced(headers)? })
}

/// Streams the payload into the writer. `store` is a kind to compute even if none was announced.
pub async fn into_writer(
    platform: &Platform,
    md5_queue: &Md5Queue,
    payload: &mut Payload,
    writer: &mut BlobWriter,
    expected: &Expected,
    store: Option<ChecksumKind>,
    mut default: DefaultChecksum,
) -> S3Result<Received> {
    let kind = expected.announced.kind.or(store);
    let hashes = Hashes::new(WantedHashes { md5: true, sha256: payload.signed_sha256().is_some(), kind });
    let mut pipeline = HashPipeline::new(platform, md5_queue, hashes, kind);
    if !writer.is_encrypting() {
        pipeline.share_bytes_with_writer();
    }
    while let Some(piece) = payload.next().await? {
        default.update(&piece);
        pipeline.update(&piece).await?;
        writer.write(piece).await?;
    }
    pipeline.end().await?;
    let stored = writer.store_rest_early().await;
    let digests = pipeline.finish().await?;
    check(payload, expected, &digests, hex_encode)?;
    stored?;
    received(digests, default)
}

/// What was received, once everything announced about it was verified.
pub fn received(digests: Digests, default: DefaultChecksum) -> S3Result<Received> {
    let md5 = digests.md5.ok_or(Code::InternalError)?;
    let checksums = digests.checksum.map(|(kind, raw)| (kind.name().to_owned(), base64_encode(&raw)));
    Ok(Received { etag: hex_encode(&md5), checksums: checksums.into_iter().chain(default.finish()).collect() })
}

/// As [`into_writer`] for bytes that come piece by piece out of something else, a form say.
pub struct Receiver {
    pipeline: HashPipeline,
    default: DefaultChecksum,
    expected: Expected,
    len: u64,
}

impl Receiver {
    pub fn new(platform: &Platform, md5_queue: &Md5Queue, expected: Expected) -> Receiver {
        let kind = expected.announced.kind;
        let pipeline = HashPipeline::new(platform, md5_queue, Hashes::for_etag(kind), kind);
        Receiver { pipeline, default: DefaultChecksum::of_object(kind), expected, len: 0 }
    }

    pub fn received_len(&self) -> u64 {
        self.len
    }

    pub async fn push(&mut self, piece: Bytes, writer: &mut BlobWriter) -> S3Result<()> {
        self.len += piece.len() as u64;
        self.default.update(&piece);
        self.pipeline.update(&piece).await?;
        writer.write(piece).await?;
        Ok(())
    }

    /// See [`HashPipeline::flush`].
    pub async fn flush(&mut self) -> S3Result<()> {
        self.pipeline.flush().await
    }

    pub async fn finish(self) -> S3Result<Received> {
        let digests = self.pipeline.finish().await?;
        check_digests(None, None, &self.expected, &digests, hex_encode)?;
        received(digests, self.default)
    }
}

/// Gives each piece of the payload to `take`, which must not act on them before this has succeeded. Returns the ETag.
pub async fn into_memory(
    platform: &Platform,
    md5_queue: &Md5Queue,
    payload: &mut Payload,
    expected: &Expected,
    mut take: impl FnMut(&[u8]) -> S3Result<()>,
) -> S3Result<String> {
    let kind = expected.announced.kind;
    let hashes = Hashes::new(WantedHashes { md5: true, sha256: payload.signed_sha256().is_some(), kind });
    let mut pipeline = HashPipeline::new(platform, md5_queue, hashes, kind);
    while let Some(piece) = payload.next().await? {
        pipeline.update(&piece).await?;
        take(&piece)?;
    }
    let digests = pipeline.finish().await?;
    check(payload, expected, &digests, hex_encode)?;
    Ok(hex_encode(&digests.md5.ok_or(Code::InternalError)?))
}

/// Refuses a request without Content-MD5 or checksum, for the operations of which S3 demands one.
pub fn require_digest(headers: &HeaderMap) -> S3Result<()> {
    let expected = expected(headers)?;
    if expected.md5.is_none() && expected.announced.kind.is_none() {
        let why = "Missing required header for this request: Content-MD5 OR x-amz-checksum-*";
        return Err(S3Error::new(Code::InvalidRequest, why));
    }
    Ok(())
}

/// Reads a small document whole and checks it like any other body.
pub async fn document(payload: Payload, headers: &HeaderMap, len_max: usize) -> S3Result<Vec<u8>> {
    let expected = expected(headers)?;
    let (bytes, payload) = payload.collect(len_max, Code::MalformedXML).await?;
    let kind = expected.announced.kind;
    let mut hashes =
        Hashes::new(WantedHashes { md5: expected.md5.is_some(), sha256: payload.signed_sha256().is_some(), kind });
    hashes.update(&bytes);
    check(&payload, &expected, &hashes.finish(kind), base64_encode)?;
    Ok(bytes)
}

/// Verifies a body against what was announced. `spelled` formats the client's MD5 for an error as S3 does: in hex for
/// an object, in base64 for a document.
fn check(payload: &Payload, expected: &Expected, digests: &Digests, spelled: fn(&[u8]) -> String) -> S3Result<()> {
    let announced = expected.announced.kind.filter(|_| expected.announced.in_trailer).map(ChecksumKind::header);
    if payload.trailers().iter().any(|(name, _)| Some(name.as_str()) != announced) {
        return Err(Code::MalformedTrailerError.into());
    }
    // If there are several trailing headers, the last one counts.
    let trailer = payload.trailers().last().map(|(_, value)| value.as_str());
    check_digests(payload.signed_sha256(), trailer, expected, digests, spelled)
}

fn check_digests(
    signed_sha256: Option<&str>,
    trailer: Option<&str>,
    expected: &Expected,
    digests: &Digests,
    spelled: fn(&[u8]) -> String,
) -> S3Result<()> {
    if let (Some(signed), Some(found)) = (signed_sha256, digests.sha256)
        && !signed.eq_ignore_ascii_case(&hex_encode(&found))
    {
        return Err(S3Error::from(Code::XAmzContentSHA256Mismatch)
            .field("ClientComputedContentSHA256", signed)
            .field("S3ComputedContentSHA256", hex_encode(&found)));
    }
    if let (Some(given), Some(found)) = (&expected.md5, digests.md5)
        && given[..] != found[..]
    {
        return Err(S3Error::new(Code::BadDigest, "The Content-MD5 you specified did not match what we received.")
            .field("ExpectedDigest", spelled(given))
            .field("CalculatedDigest", base64_encode(&found)));
    }
    let (Some(kind), Some((_, found))) = (expected.announced.kind, &digests.checksum) else { return Ok(()) };
    let given = match &expected.announced.value {
        Some(value) => value.clone(),
        None => {
            let text = trailer.ok_or(Code::MalformedTrailerError)?;
            checksum::decode(kind, text).ok_or_else(|| checksum::invalid_trailer(kind))?
        }
    };
    if given == *found { Ok(()) } else { Err(checksum::mismatch(kind)) }
}
