//! Decodes aws-chunked bodies, signed or not, with or without trailer. Pure: bytes in, bytes out.
//!
//! ```text
//! 400;chunk-signature=<64 hex>\r\n  <1024 bytes>\r\n
//! 0;chunk-signature=<64 hex>\r\n
//! x-amz-checksum-crc32:<base64>\r\n          only with a trailer
//! x-amz-trailer-signature:<64 hex>\r\n       only with a signed trailer
//! \r\n
//! ```
//!
//! minio-go ends the trailer's headers with `\n\r\n`, as the text to be signed is written, and has their signature
//! after that; S3 takes both ways.
//!
//! Invariants: at most [`LINE_MAX`] bytes of a line and [`TRAILER_MAX`] bytes of trailer are kept; data is passed on
//! without a copy; a body that ends early is never complete.

use bytes::{Buf, Bytes};
use crypto::hash::Sha256;

use super::chunk_signature::ChunkSigning;
use crate::errors::{Code, S3Error, S3Result};

/// The longest chunk header, in bytes.
pub const LINE_MAX: usize = 256;
pub const TRAILER_MAX: usize = 4_096;
/// The trailing header that signs the others.
const SIGNATURE: &str = "x-amz-trailer-signature";
const CHUNK_MAX: u64 = 5 << 30;

enum DecoderState {
    /// Inside `size;chunk-signature=...\r\n`.
    Header,
    /// Inside a chunk's bytes.
    Data {
        left: u64,
    },
    /// Expecting the `\r\n` behind them.
    DataEnd,
    /// Inside the trailer's lines or the last `\r\n`.
    Trailer,
    Done,
}

pub struct Decoder {
    state: DecoderState,
    line: Vec<u8>,
    signing: Option<ChunkSigning>,
    trailer: bool,
    trailer_len: usize,
    /// The running hash of the current chunk's data, used when chunks are signed.
    data_hash: Sha256,
    /// The signature that the current chunk's header has declared.
    signature: String,
    /// Trailing headers, names in lower case.
    trailers: Vec<(String, String)>,
}

impl Decoder {
    /// For chunks signed with `signing`, and with a trailer or not.
    pub fn new(signing: Option<ChunkSigning>, trailer: bool) -> Decoder {
        Decoder {
            state: DecoderState::Header,
            line: Vec::new(),
            signing,
            trailer,
            trailer_len: 0,
            data_hash: Sha256::new(),
            signature: String::new(),
            trailers: Vec::new(),
        }
    }

    /// Takes the next bytes of the wire; appends decoded data to `out`.
    pub fn push(&mut self, mut input: Bytes, out: &mut Vec<Bytes>) -> S3Result<()> {
        while !input.is_empty() {
            match self.state {
                DecoderState::Header => {
                    if self.take_line(&mut input, LINE_MAX)? {
                        self.chunk_header()?;
                    }
                }
                DecoderState::Data { left } => {
                    let len = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
                    let data = input.split_to(len);
                    if self.signing.is_some() {
                        self.data_hash.update(&data);
                    }
                    out.push(data);
                    let left = left - len as u64;
                    self.state = if left == 0 { DecoderState::DataEnd } else { DecoderState::Data { left } };
                    if left == 0 {
                        self.check_chunk()?;
                    }
                }
                DecoderState::DataEnd => {
                    if self.take_line(&mut input, 2)? {
                        if !self.line.is_empty() {
                            return Err(malformed("a chunk is longer than its size says"));
                        }
                        self.state = DecoderState::Header;
                    }
                }
                DecoderState::Trailer => {
                    if self.take_line(&mut input, TRAILER_MAX)? {
                        self.trailer_line()?;
                    }
                }
                // S3 ignores bytes after the last chunk. They are bounded, so that they cannot keep a request open.
                DecoderState::Done => {
                    self.trailer_len += input.len();
                    if self.trailer_len > TRAILER_MAX {
                        return Err(malformed("too many bytes follow the last chunk"));
                    }
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    pub fn finish(mut self) -> S3Result<Vec<(String, String)>> {
        match self.state {
            DecoderState::Done => Ok(self.trailers),
            // Some clients omit the last empty line. A missing declared trailer is reported where it is needed, but a
            // trailer signature without trailing headers is refused.
            DecoderState::Trailer if self.line.is_empty() && (self.signing.is_none() || self.trailers.len() != 1) => {
                self.check_trailer()?;
                Ok(self.trailers)
            }
            _ => Err(malformed("it ends too early")),
        }
    }

    /// Collects up to `\n`; true when `line` holds a whole line without its end.
    fn take_line(&mut self, input: &mut Bytes, len_max: usize) -> S3Result<bool> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let len = end.map_or(input.len(), |end| end + 1);
        if self.line.len() + len > len_max + 2 {
            return Err(malformed("a chunk header is too long"));
        }
        self.line.extend_from_slice(&input[..len]);
        input.advance(len);
        if end.is_none() {
            return Ok(false);
        }
        self.line.pop();
        if self.line.last() == Some(&b'\r') {
            self.line.pop();
        } else if !matches!(self.state, DecoderState::Trailer) {
            return Err(malformed("a line does not end with CRLF"));
        }
        Ok(true)
    }

    fn chunk_header(&mut self) -> S3Result<()> {
        let line = std::mem::take(&mut self.line);
        let line = std::str::from_utf8(&line).map_err(|_| malformed("a chunk header is not text"))?;
        let (size, extension) = line.split_once(';').unwrap_or((line, ""));
        let size = size.trim();
        if size.is_empty() || size.len() > 16 || !size.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(malformed("a chunk size is not a hexadecimal number"));
        }
        let size = u64::from_str_radix(size, 16).map_err(|_| malformed("a chunk size is out of range"))?;
        if size > CHUNK_MAX {
            return Err(malformed("a chunk size is out of range"));
        }
        if self.signing.is_some() {
            // S3 treats the first parameter as the signature, whatever its name, and allows nothing after it.
            let (name, value) = extension.split_once('=').unwrap_or_default();
            if value.trim().is_empty() || name.trim() == "chunk-signature" && value.contains(';') {
                return Err(malformed("a chunk has no signature"));
            }
            value.trim().clone_into(&mut self.signature);
        }
        if size > 0 {
            self.state = DecoderState::Data { left: size };
            return Ok(());
        }
        self.state = DecoderState::Trailer;
        self.check_chunk()
    }

    /// The chunk's data is complete: its signature must be right.
    fn check_chunk(&mut self) -> S3Result<()> {
        let Some(signing) = &mut self.signing else { return Ok(()) };
        let hash = std::mem::take(&mut self.data_hash).finish();
        signing.check_chunk(&hash, &self.signature)
    }

    fn trailer_line(&mut self) -> S3Result<()> {
        let line = std::mem::take(&mut self.line);
        // Empty lines count too, so that a client cannot send them forever.
        self.trailer_len += line.len() + 1;
        let is_signed = || self.trailers.iter().any(|(name, _)| name == SIGNATURE);
        if line.is_empty() {
            let is_short = self.trailer_len <= TRAILER_MAX;
            if self.signing.is_some() && !self.trailers.is_empty() && is_short && !is_signed() {
                // The signature is still to come.
                return Ok(());
            }
            self.state = DecoderState::Done;
            return self.check_trailer();
        }
        if !self.trailer || self.trailer_len > TRAILER_MAX {
            return Err(Code::MalformedTrailerError.into());
        }
        let line = std::str::from_utf8(&line).map_err(|_| S3Error::from(Code::MalformedTrailerError))?;
        let (name, value) = line.split_once(':').ok_or(Code::MalformedTrailerError)?;
        self.trailers.push((name.trim().to_ascii_lowercase(), value.trim().to_owned()));
        Ok(())
    }

    /// With signed chunks the trailer is signed too.
    fn check_trailer(&mut self) -> S3Result<()> {
        let Some(signing) = self.signing.as_mut().filter(|_| self.trailer) else { return Ok(()) };
        let at = self.trailers.iter().position(|(name, _)| name == SIGNATURE);
        let (_, given) = self.trailers.remove(at.ok_or_else(|| malformed("the trailer has no signature"))?);
        let canonical: String = self.trailers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        signing.check_trailer(&canonical, &given)
    }
}

/// S3 returns one error for all malformed chunks; the log has the reason.
fn malformed(why: &'static str) -> S3Error {
    tracing::debug!(why, "an aws-chunked body is malformed");
    S3Error::new(Code::IncompleteBody, "The request body terminated unexpectedly")
}

#[cfg(test)]
mod tests {
    use super::Decoder;
    use crate::body::chunk_signature::{ChunkSigning, SignedHead};
    use crate::errors::Code;
    use bytes::Bytes;
    use crypto::secret::Secret;
    use proptest::prelude::{any, proptest};
    use s3_client::signer::signing_key;

    type Decoded = Result<(Vec<u8>, Vec<(String, String)>), Code>;

    fn decode(mut decoder: Decoder, pieces: &[&[u8]]) -> Decoded {
        let mut out = Vec::new();
        for piece in pieces {
            decoder.push(Bytes::copy_from_slice(piece), &mut out).map_err(|error| error.code)?;
        }
        let trailers = decoder.finish().map_err(|error| error.code)?;
        Ok((out.concat(), trailers))
    }

    /// The chain of AWS's published example of a signed streaming upload.
    fn example() -> (Decoder, Vec<u8>) {
        let key = signing_key("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", "20130524", "us-east-1");
        let head = SignedHead {
            access_key: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            amz_date: "20130524T000000Z".to_owned(),
            scope: "20130524/us-east-1/s3/aws4_request".to_owned(),
            canonical: Vec::new(),
            signature: "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9".to_owned(),
        };
        let signing = ChunkSigning::new(Secret::new(key), head);
        let mut wire = Vec::new();
        for (size, signature) in [
            (65_536, "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648"),
            (1_024, "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497"),
            (0, "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9"),
        ] {
            wire.extend(format!("{size:x};chunk-signature={signature}\r\n").bytes());
            wire.extend(std::iter::repeat_n(b'a', size));
            wire.extend(b"\r\n");
        }
        (Decoder::new(Some(signing), false), wire)
    }

    #[test]
    fn aws_example_of_signed_chunks_decodes() {
        let (decoder, wire) = example();
        assert_eq!(decode(decoder, &[&wire]), Ok((vec![b'a'; 66_560], Vec::new())));
    }

    #[test]
    fn changed_dropped_and_cut_chunks_are_refused() {
        let (decoder, mut wire) = example();
        wire[70_000 % 65_000] ^= 1;
        assert_eq!(decode(decoder, &[&wire]), Err(Code::SignatureDoesNotMatch));
        let (decoder, wire) = example();
        let second = 65_536 + 5 + 17 + 64 + 4;
        assert_eq!(decode(decoder, &[&wire[second..]]), Err(Code::SignatureDoesNotMatch));
        let (decoder, wire) = example();
        assert_eq!(decode(decoder, &[&wire[..second]]), Err(Code::IncompleteBody));
        let (decoder, mut wire) = example();
        wire.extend(b"0\r\n");
        assert!(decode(decoder, &[&wire]).is_ok(), "what follows is not looked at");
        let (decoder, wire) = example();
        assert_eq!(decode(decoder, &[&wire, &[b'x'; 3_000], &[b'x'; 3_000]]), Err(Code::IncompleteBody));
    }

    #[test]
    fn unsigned_trailer_is_read() {
        let wire = b"5\r\nhello\r\n6;ext=1\r\n world\r\n0\r\nX-Amz-Checksum-CRC32:DUoRhQ==\r\n\r\n";
        let trailers = vec![("x-amz-checksum-crc32".to_owned(), "DUoRhQ==".to_owned())];
        assert_eq!(decode(Decoder::new(None, true), &[wire]), Ok((b"hello world".to_vec(), trailers)));
    }

    #[test]
    fn trailers_of_minio_are_read() {
        let trailers = vec![("a".to_owned(), "b".to_owned())];
        let decoded = decode(Decoder::new(None, true), &[b"5\r\nhello\r\n0\r\na:b\n\r\n\r\n"]);
        assert_eq!(decoded, Ok((b"hello".to_vec(), trailers)));
        // Whichever way the lines end, the signature over them is looked for.
        for lines in ["a:b\n\r\nx-amz-trailer-signature:00\r\n\r\n", "a:b\r\nx-amz-trailer-signature:00\r\n\r\n"] {
            let (mut decoder, mut wire) = example();
            decoder.trailer = true;
            wire.truncate(wire.len() - 2);
            wire.extend(lines.bytes());
            assert_eq!(decode(decoder, &[&wire]), Err(Code::SignatureDoesNotMatch), "{lines:?}");
        }
        let (mut decoder, mut wire) = example();
        decoder.trailer = true;
        wire.truncate(wire.len() - 2);
        wire.extend(b"a:b\r\n");
        wire.extend(b"\r\n".repeat(5_000));
        let mut out = Vec::new();
        let refused = decoder.push(Bytes::from(wire), &mut out).map_err(|error| error.code);
        assert_eq!(refused, Err(Code::IncompleteBody), "a signature is not waited for without end");
    }

    #[test]
    fn last_empty_line_may_be_missing() {
        let trailers = vec![("a".to_owned(), "b".to_owned())];
        let hello = b"hello".to_vec();
        assert_eq!(decode(Decoder::new(None, true), &[b"5\r\nhello\r\n0\r\na:b\r\n"]), Ok((hello.clone(), trailers)));
        assert_eq!(decode(Decoder::new(None, true), &[b" 5 ; a\r\nhello\r\n0\r\n"]), Ok((hello, Vec::new())));
    }

    #[test]
    fn malformed_bodies_are_refused() {
        let long = format!("5;{}\r\nhello\r\n0\r\n\r\n", "x".repeat(300));
        for bad in [
            "5\nhello\r\n0\r\n\r\n",
            "5\r\nhelloo\r\n0\r\n\r\n",
            "g\r\n",
            "-5\r\n",
            "ffffffffffffffffff\r\n",
            "5 5\r\n",
            "\r\n",
            &long,
        ] {
            assert_eq!(decode(Decoder::new(None, true), &[bad.as_bytes()]), Err(Code::IncompleteBody), "{bad:?}");
        }
        let flood = format!("0\r\n{}\r\n", "a:b\r\n".repeat(5_000));
        assert_eq!(decode(Decoder::new(None, true), &[flood.as_bytes()]), Err(Code::MalformedTrailerError));
        assert_eq!(decode(Decoder::new(None, true), &[b"5\r\nhello\r\n0\r\na:b"]), Err(Code::IncompleteBody));
        assert_eq!(decode(Decoder::new(None, true), &[b"5\r\nhello\r\n"]), Err(Code::IncompleteBody));
        assert_eq!(decode(Decoder::new(None, true), &[]), Err(Code::IncompleteBody));
    }

    #[test]
    fn every_split_decodes_alike() {
        let wire = b"5\r\nhello\r\n6\r\n world\r\n0\r\nx-amz-checksum-crc32:DUoRhQ==\r\n\r\n";
        let whole = decode(Decoder::new(None, true), &[wire]).unwrap();
        for at in 0..wire.len() {
            for then in at..wire.len() {
                let pieces: [&[u8]; 3] = [&wire[..at], &wire[at..then], &wire[then..]];
                assert_eq!(decode(Decoder::new(None, true), &pieces), Ok(whole.clone()), "{at} {then}");
            }
        }
        let single: Vec<&[u8]> = wire.chunks(1).collect();
        assert_eq!(decode(Decoder::new(None, true), &single), Ok(whole));
    }

    proptest! {
        #[test]
        fn signed_splits_decode_alike(at in 0usize..66_900, then in 0usize..66_900) {
            let (decoder, wire) = example();
            let mut cuts = [at, then].map(|cut| cut.min(wire.len()));
            cuts.sort_unstable();
            let [at, then] = cuts;
            let pieces: [&[u8]; 3] = [&wire[..at], &wire[at..then], &wire[then..]];
            assert_eq!(decode(decoder, &pieces).map(|(data, _)| data.len()), Ok(66_560));
        }

        #[test]
        fn junk_never_panics(wire in any::<Vec<u8>>(), text in "[0-9a-f;:\r\n]{0,60}") {
            for bytes in [&wire[..], text.as_bytes()] {
                let _ = decode(Decoder::new(None, true), &[bytes]);
                let (decoder, _) = example();
                let _ = decode(decoder, &[bytes]);
            }
        }
    }
}
