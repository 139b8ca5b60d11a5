//! A minimal HTTP client that sends prebuilt request bytes and reads only the status and length of a response. `bixi
//! bench` uses it so that it measures the server and not itself. It is in this crate because the program's own crate is
//! not always compiled with optimisations.
//!
//! It understands what our own server sends (responses with Content-Length) and nothing more.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::net::Stream;
use s3_client::signer::{Signer, Unsigned, joined};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const BUFFER_LEN: usize = 64 << 10;

/// One connection, kept alive.
pub struct LeanHttp {
    stream: Stream,
    buffer: Vec<u8>,
    filled: usize,
    /// The head of the last response.
    head: Vec<u8>,
}

/// A response, its body read to the end.
pub struct ResponseSummary {
    pub status: u16,
    pub len: u64,
}

/// The connection broke or the server violated the protocol.
#[derive(Debug, thiserror::Error)]
#[error("lost the connection of the bench: {0}")]
pub struct LeanHttpError(pub(crate) String);

impl From<std::io::Error> for LeanHttpError {
    fn from(error: std::io::Error) -> LeanHttpError {
        LeanHttpError(error.to_string())
    }
}

impl LeanHttp {
    pub async fn open(platform: &Platform, addr: &str) -> Result<LeanHttp, LeanHttpError> {
        let stream = platform.net().connect(addr).await.map_err(|error| LeanHttpError(error.to_string()))?;
        Ok(LeanHttp { stream, buffer: vec![0; BUFFER_LEN], filled: 0, head: Vec::new() })
    }

    /// Sends a request and reads its response; `see` is shown the body's bytes.
    #[boxed(?Send)]
    pub async fn exchange(
        &mut self,
        head: &[u8],
        body: &Bytes,
        see: &mut dyn FnMut(&[u8]),
    ) -> Result<ResponseSummary, LeanHttpError> {
        if body.len() <= 16 << 10 {
            // A small request is sent with its body in one write.
            let mut whole = Vec::with_capacity(head.len() + body.len());
            whole.extend_from_slice(head);
            whole.extend_from_slice(body);
            self.stream.write_all(&whole).await?;
        } else {
            self.stream.write_all(head).await?;
            self.stream.write_all(body).await?;
        }
        let (status, len, head_len) = loop {
            if let Some(parsed) = parse_head(&self.buffer[..self.filled]) {
                break parsed?;
            }
            if self.filled == self.buffer.len() {
                return Err(LeanHttpError("an answer's head is too long".to_owned()));
            }
            self.fill().await?;
        };
        self.buffer[..head_len].clone_into(&mut self.head);
        let mut left = len;
        let mut start = head_len;
        loop {
            let here = usize::try_from(left).unwrap_or(usize::MAX).min(self.filled - start);
            see(&self.buffer[start..start + here]);
            left -= here as u64;
            start += here;
            if left == 0 {
                break;
            }
            (self.filled, start) = (0, 0);
            self.fill().await?;
        }
        self.buffer.copy_within(start..self.filled, 0);
        self.filled -= start;
        Ok(ResponseSummary { status, len })
    }

    /// A header of the last response.
    pub fn header(&self, name: &str) -> Option<&str> {
        header_in(std::str::from_utf8(&self.head).ok()?, name)
    }

    async fn fill(&mut self) -> Result<(), LeanHttpError> {
        match self.stream.read(&mut self.buffer[self.filled..]).await? {
            0 => Err(LeanHttpError("the server closed it".to_owned())),
            len => {
                self.filled += len;
                Ok(())
            }
        }
    }
}

/// A signed request's bytes up to its body of `len` bytes.
pub fn request_head(signer: &Signer, request: &Unsigned<'_>, len: usize, now_ms: u64) -> Vec<u8> {
    let mut head = String::with_capacity(512);
    head.extend([request.method, " ", request.path]);
    if !request.query.is_empty() {
        head.extend(["?", &joined(request.query)]);
    }
    head.push_str(" HTTP/1.1\r\n");
    for (name, value) in signer.sign(request, now_ms) {
        head.extend([&name, ": ", &value, "\r\n"]);
    }
    if matches!(request.method, "PUT" | "POST") {
        head.extend(["content-length: ", &len.to_string(), "\r\n"]);
    }
    head.push_str("\r\n");
    head.into_bytes()
}

/// Status, body length and head length, once the head is whole.
fn parse_head(bytes: &[u8]) -> Option<Result<(u16, u64, usize), LeanHttpError>> {
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
    let bad = || LeanHttpError("an answer cannot be understood".to_owned());
    let parse = || {
        let head = std::str::from_utf8(&bytes[..end]).ok()?;
        let status: u16 = head.get(9..12)?.parse().ok()?;
        let len = match header_in(head, "content-length") {
            Some(value) => value.parse().ok()?,
            None => 0,
        };
        Some((status, len, end))
    };
    Some(parse().ok_or_else(bad))
}

fn header_in<'a>(head: &'a str, wanted: &str) -> Option<&'a str> {
    let mut lines = head.split("\r\n").filter_map(|line| line.split_once(':'));
    lines.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::parse_head;

    #[test]
    fn heads_are_parsed_once_whole() {
        let head = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
        assert!(parse_head(&head[..20]).is_none());
        assert!(matches!(parse_head(head), Some(Ok((200, 5, 38)))));
        assert!(matches!(parse_head(b"HTTP/1.1 204 No Content\r\n\r\n"), Some(Ok((204, 0, 27)))));
        assert!(matches!(parse_head(b"nonsense\r\n\r\n"), Some(Err(_))));
    }
}
