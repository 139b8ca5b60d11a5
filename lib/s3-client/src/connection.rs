//! The HTTP/1.1 client for all that Bixi calls: one connection, kept alive.
//!
//! It signs nothing itself (`client` does) and retries nothing. Timeouts are left to the caller:
//! [`Connection::traffic`] distinguishes a slow connection from a stalled one.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use platform::Platform;
use platform::net::Stream;
use platform::tls::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use crate::dial::{Destination, host_of};
use crate::error::ClientError;
use crate::proxy::USER_AGENT;

/// Header lines of a response. Each field of an object's metadata takes one.
const HEADERS_MAX: usize = 512;

impl From<hyper::Error> for ClientError {
    fn from(error: hyper::Error) -> ClientError {
        ClientError::Lost(error.into())
    }
}

pub enum RequestBody {
    /// A body that is completely in memory. It may be empty.
    Whole(Bytes),
    /// `len` bytes that come through a channel; a sender dropped early ends the request as broken.
    Channel {
        /// Pieces, in order.
        pieces: mpsc::Receiver<Bytes>,
        /// Bytes in all.
        len: u64,
    },
}

/// The sender of a channel body went away before all bytes were sent.
#[derive(Debug, thiserror::Error)]
#[error("the body ended early")]
pub struct EndedEarly;

pub struct Connection {
    sender: SendRequest<RequestBody>,
    traffic: Traffic,
}

/// Bytes that a connection has carried, both ways.
#[derive(Clone, Default)]
pub struct Traffic(Rc<Cell<u64>>);

impl Traffic {
    /// The bytes sent and received so far.
    pub fn bytes(&self) -> u64 {
        self.0.get()
    }

    fn add(&self, bytes: usize) {
        self.0.set(self.0.get() + bytes as u64);
    }
}

/// A stream whose bytes are counted.
struct Counted {
    stream: Stream,
    traffic: Traffic,
}

/// A response whose body is read by the caller.
pub struct ClientResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Incoming,
}

impl Connection {
    /// Connects to `addr` ("host:port") within ten seconds.
    #[boxed(?Send)]
    pub async fn open(platform: &Platform, addr: &str, tls: Option<&ClientTls>) -> Result<Connection, ClientError> {
        Connection::open_as(platform, addr, host_of(addr), tls).await
    }

    /// Connects to `addr`, whose certificate must be for `host`.
    pub async fn open_as(
        platform: &Platform,
        addr: &str,
        host: &str,
        tls: Option<&ClientTls>,
    ) -> Result<Connection, ClientError> {
        let stream = Destination::Name(addr.to_owned()).open(platform, None).await?;
        Connection::over(platform, stream, addr, host, tls).await
    }

    /// Speaks HTTP on a stream that leads to `addr`, whose certificate must be for `host`.
    pub(crate) async fn over(
        platform: &Platform,
        stream: Stream,
        addr: &str,
        host: &str,
        tls: Option<&ClientTls>,
    ) -> Result<Connection, ClientError> {
        let failed = |why: String| ClientError::Connect { addr: addr.to_owned(), why };
        let host = host.trim_matches(['[', ']']);
        let stream = match tls {
            None => stream,
            Some(tls) => stream.connect_tls(tls, host).await.map_err(|error| failed(error.to_string()))?,
        };
        let traffic = Traffic::default();
        let counted = Counted { stream, traffic: traffic.clone() };
        let mut builder = http1::Builder::new();
        // Nearly all clients write `Content-Length`, and some firewalls and servers take no other spelling.
        builder.max_headers(HEADERS_MAX).title_case_headers(true);
        let (sender, connection) = builder.handshake(TokioIo::new(counted)).await?;
        let task = async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a client's connection ended badly");
            }
        };
        platform.tasks().spawn(task).detach();
        Ok(Connection { sender, traffic })
    }

    /// Its byte counter. While that grows, the connection is not stalled.
    pub fn traffic(&self) -> Traffic {
        self.traffic.clone()
    }

    /// Whether the server has closed it.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request (`target` = path and query) and waits for the head of its response.
    #[boxed(?Send)]
    pub async fn send(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(String, String)],
        body: RequestBody,
    ) -> Result<ClientResponse, ClientError> {
        self.sender.ready().await?;
        let mut request = request_with(headers).method(method).uri(target);
        for (name, value) in [("user-agent", USER_AGENT), ("accept", "*/*")] {
            if request.headers_ref().is_some_and(|headers| !headers.contains_key(name)) {
                request = request.header(name, value);
            }
        }
        // Send an explicit length of 0: hyper would omit it, and S3 requires it.
        let is_empty = matches!(&body, RequestBody::Whole(bytes) if bytes.is_empty())
            || matches!(body, RequestBody::Channel { len: 0, .. });
        if is_empty && matches!(method, "PUT" | "POST") {
            request = request.header(hyper::header::CONTENT_LENGTH, 0);
        }
        let answer = self.sender.send_request(request.body(body)?).await?;
        let (parts, body) = answer.into_parts();
        Ok(ClientResponse { status: parts.status, headers: parts.headers, body })
    }

    /// Sends a request with a whole body and reads the whole response.
    #[boxed(?Send)]
    pub async fn call(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(String, String)],
        body: Bytes,
    ) -> Result<(StatusCode, HeaderMap, Bytes), ClientError> {
        let mut answer = self.send(method, target, headers, RequestBody::Whole(body)).await?;
        let mut whole = Vec::new();
        while let Some(piece) = answer.next().await? {
            whole.extend_from_slice(&piece);
        }
        Ok((answer.status, answer.headers, Bytes::from(whole)))
    }
}

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, out);
        self.traffic.add(out.filled().len() - before);
        read
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Counted {
    fn note(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &written {
            self.traffic.add(*bytes);
        }
        written
    }
}

impl ClientResponse {
    /// A header as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// The next piece of the body.
    #[boxed(?Send)]
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            match self.body.frame().await {
                None => return Ok(None),
                Some(frame) => {
                    if let Ok(data) = frame?.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = EndedEarly;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, EndedEarly>>> {
        match &mut *self {
            RequestBody::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            RequestBody::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            RequestBody::Channel { pieces, len } => match pieces.poll_recv(cx) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(None) if *len > 0 => Poll::Ready(Some(Err(EndedEarly))),
                Poll::Ready(None) => Poll::Ready(None),
                Poll::Ready(Some(piece)) => {
                    *len = len.saturating_sub(piece.len() as u64);
                    Poll::Ready(Some(Ok(Frame::data(piece))))
                }
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Whole(bytes) => bytes.is_empty(),
            RequestBody::Channel { len, .. } => *len == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            RequestBody::Channel { len, .. } => SizeHint::with_exact(*len),
        }
    }
}

/// `host` comes first. The values are given as bytes, because a stored header such as a file's name need not be ASCII.
fn request_with(headers: &[(String, String)]) -> hyper::http::request::Builder {
    let given = |is_host| headers.iter().filter(move |(name, _)| (name == "host") == is_host);
    let all = given(true).chain(given(false));
    all.fold(Request::builder(), |request, (name, value)| request.header(name.as_str(), value.as_bytes()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_header_that_is_not_ascii_is_sent_as_it_is() {
        let value = "attachment; filename=\"résumé.pdf\"";
        let request =
            super::request_with(&[("content-disposition".into(), value.into())]).body(()).expect("it is valid");
        assert_eq!(request.headers()["content-disposition"].as_bytes(), value.as_bytes());
    }
}
