//! The body of a request as decoded pieces: length checked, chunks decoded, signatures verified.
//!
//! Invariant: `next` returns `None` only if exactly the announced bytes came and every signature was valid; anything
//! else is an error. Reading waits for the client at most [`Payload::idle`] between two pieces, so a stalled client
//! frees what it holds.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt;
use platform::Platform;

use super::chunk_signature::ChunkSigning;
use super::chunked::Decoder;
use super::request_body::RequestBody;
use crate::errors::{Code, S3Error, S3Result, header_not_implemented};

/// The largest body of one request, in bytes.
pub const BODY_MAX: u64 = 5 << 30;

/// Pieces that are shorter than this on average are joined, in bytes.
const PIECE_MIN: usize = 4 << 10;

pub enum SignedPayload {
    /// The signature does not cover the body.
    Unsigned,
    /// Its SHA-256 must be this, in hex as the client wrote it. A presigned request may carry a value that is not a
    /// valid hash.
    Exact(String),
    Chunked {
        /// Each chunk is signed; `None` for unsigned chunks with a trailer.
        signing: Option<ChunkSigning>,
        /// Trailing headers follow the last chunk.
        trailer: bool,
    },
}

pub struct Payload {
    platform: Platform,
    incoming: RequestBody,
    decoder: Option<Decoder>,
    ready: VecDeque<Bytes>,
    /// Decoded bytes still to come.
    left: u64,
    /// Decoded bytes in all.
    len: u64,
    is_length_declared: bool,
    idle: Duration,
    trailers: Vec<(String, String)>,
    /// The SHA-256 that was signed for the whole body, as it was sent.
    signed_sha256: Option<String>,
}

/// How long the decoded body is, from its headers. `Ok(None)`: no length was given at all.
pub fn decoded_len(headers: &HeaderMap, payload: &SignedPayload) -> S3Result<Option<u64>> {
    let number = |name: &'static str| match headers.get(name) {
        None => Ok(None),
        Some(value) => {
            let text = value.to_str().unwrap_or("");
            let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            let bad = || S3Error::new(Code::BadRequest, format!("The {name} header is not a length"));
            if digits { text.parse::<u64>().map(Some).map_err(|_| bad()) } else { Err(bad()) }
        }
    };
    if matches!(payload, SignedPayload::Chunked { .. }) {
        let len = number("x-amz-decoded-content-length").ok().flatten();
        return len.map(Some).ok_or_else(|| Code::MissingContentLength.into());
    }
    if headers.contains_key(http::header::TRANSFER_ENCODING) && !headers.contains_key(http::header::CONTENT_LENGTH) {
        // A length is needed before space is taken.
        return Err(Code::MissingContentLength.into());
    }
    number("content-length")
}

/// Merges small pieces into one, because each piece has a fixed overhead.
fn joined(pieces: Vec<Bytes>) -> Vec<Bytes> {
    let len: usize = pieces.iter().map(Bytes::len).sum();
    if pieces.len() < 2 || len / pieces.len() >= PIECE_MIN { pieces } else { vec![Bytes::from(pieces.concat())] }
}

impl Payload {
    /// `len` is what [`decoded_len`] gave.
    pub fn new(
        platform: &Platform,
        incoming: RequestBody,
        headers: &HeaderMap,
        payload: SignedPayload,
        len: u64,
        idle: Duration,
    ) -> S3Result<Payload> {
        if len > BODY_MAX {
            return Err(S3Error::from(Code::EntityTooLarge)
                .field("ProposedSize", len.to_string())
                .field("MaxSizeAllowed", BODY_MAX.to_string()));
        }
        let aws_chunked = headers.get_all(http::header::CONTENT_ENCODING).iter().any(|value| {
            value.to_str().unwrap_or("").split(',').any(|coding| coding.trim().eq_ignore_ascii_case("aws-chunked"))
        });
        let (decoder, signed_sha256) = match payload {
            SignedPayload::Unsigned => (None, None),
            SignedPayload::Exact(sha256) => (None, Some(sha256)),
            SignedPayload::Chunked { signing, trailer } => (Some(Decoder::new(signing, trailer)), None),
        };
        if decoder.is_none() && aws_chunked && headers.contains_key("x-amz-decoded-content-length") {
            return Err(header_not_implemented("Content-Encoding"));
        }
        Ok(Payload { decoder, signed_sha256, ..Payload::form(platform, incoming, len, idle) })
    }

    /// The body of a form, of which only the length is declared.
    pub fn form(platform: &Platform, incoming: RequestBody, len: u64, idle: Duration) -> Payload {
        Payload {
            platform: platform.clone(),
            incoming,
            decoder: None,
            ready: VecDeque::new(),
            left: len,
            is_length_declared: true,
            len,
            idle,
            trailers: Vec::new(),
            signed_sha256: None,
        }
    }

    /// A body that ends where HTTP says, and need not declare its length.
    pub fn of_any_length(platform: &Platform, incoming: RequestBody, idle: Duration) -> Payload {
        Payload { is_length_declared: false, ..Payload::form(platform, incoming, u64::MAX, idle) }
    }

    /// The SHA-256 the whole body must have, if it was signed, as it was sent.
    pub fn signed_sha256(&self) -> Option<&str> {
        self.signed_sha256.as_deref()
    }

    /// The decoded bytes so far.
    pub fn received(&self) -> u64 {
        self.len - self.left
    }

    /// Trailing headers, names in lower case; complete after `next` gave `None`.
    pub fn trailers(&self) -> &[(String, String)] {
        &self.trailers
    }

    pub async fn next(&mut self) -> S3Result<Option<Bytes>> {
        std::future::poll_fn(|context| self.incoming.meter.poll_turn(context)).await?;
        loop {
            if let Some(piece) = self.ready.pop_front() {
                let len = piece.len() as u64;
                self.incoming.meter.with(|request| request.transfer(len, 0));
                self.left = self.left.checked_sub(len).ok_or_else(|| self.incomplete(self.len - self.left + len))?;
                return Ok(Some(piece));
            }
            let Some(data) = self.wire().await? else { break };
            match &mut self.decoder {
                None => self.ready.push_back(data),
                Some(decoder) => {
                    let mut decoded = Vec::new();
                    decoder.push(data, &mut decoded)?;
                    self.ready.extend(joined(decoded));
                }
            }
        }
        if let Some(decoder) = self.decoder.take() {
            self.trailers = decoder.finish()?;
        }
        if self.left > 0 && self.is_length_declared { Err(self.incomplete(self.len - self.left)) } else { Ok(None) }
    }

    /// The error for a body whose length differs from the declared one.
    fn incomplete(&self, provided: u64) -> S3Error {
        S3Error::from(Code::IncompleteBody)
            .field("NumberBytesExpected", self.len.to_string())
            .field("NumberBytesProvided", provided.to_string())
    }

    /// The whole body, if it is at most `len_max` bytes.
    pub async fn collect(mut self, len_max: usize, too_long: Code) -> S3Result<(Vec<u8>, Payload)> {
        if self.len > len_max as u64 {
            return Err(too_long.into());
        }
        let mut out = Vec::new();
        while let Some(piece) = self.next().await? {
            out.extend_from_slice(&piece);
        }
        Ok((out, self))
    }

    /// The next bytes off the connection.
    async fn wire(&mut self) -> S3Result<Option<Bytes>> {
        loop {
            let frame = match futures_util::FutureExt::now_or_never(self.incoming.frame()) {
                Some(frame) => frame,
                None => self
                    .platform
                    .clock()
                    .timeout(self.idle, self.incoming.frame())
                    .await
                    .map_err(|_| S3Error::from(Code::RequestTimeout))?,
            };
            match frame {
                None => return Ok(None),
                Some(Err(error)) => {
                    tracing::debug!(%error, "a body broke off");
                    return Err(Code::IncompleteBody.into());
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if data.is_empty() => {}
                    Ok(data) => return Ok(Some(data)),
                    // S3 ignores HTTP trailers.
                    Err(_) => {}
                },
            }
        }
    }
}
