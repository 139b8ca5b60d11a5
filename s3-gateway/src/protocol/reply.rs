//! Responses: a status, headers and a body that is empty, whole, or streamed with back pressure.

use std::pin::Pin;

use bytes::Bytes;
use client::blob::reader::BlobReader;
use futures_util::stream::{self, Stream};
use http::{HeaderMap, HeaderValue, StatusCode};
use platform::fair_budget::Portion;
use s3_client::xml::write::Writer;
use telemetry::audit::trail::PendingRecord;
use types::ids::RequestId;

use crate::errors::S3Error;

/// Objects up to this many bytes are sent in one write with their head.
pub const WHOLE_MAX: u64 = 64 << 10;

pub struct Reply {
    pub status: StatusCode,
    /// Its headers, without those every response has.
    pub headers: HeaderMap,
    pub body: ReplyBody,
}

pub enum ReplyBody {
    Empty,
    Whole(Bytes),
    Stream(ObjectStream),
    /// A document that is sent once a slow operation has finished.
    Delayed(DelayedDocument),
}

/// A stream of spaces that keep the connection alive, followed by the document.
pub type DelayedDocument = Pin<Box<dyn Stream<Item = Bytes>>>;

/// The bytes of an object as hyper asks for them.
pub struct ObjectStream {
    #[expect(dead_code, reason = "memory is set aside while it lives")]
    reservation: Portion,
    pub(crate) pieces: Pin<Box<dyn Stream<Item = Result<Bytes, BodyAborted>>>>,
    pub(crate) left: u64,
}

/// The stored bytes could not be read to their end.
#[derive(Debug, thiserror::Error)]
#[error("the object could not be read to its end: {0}")]
pub struct BodyAborted(pub(crate) String);

impl Reply {
    pub fn empty(status: StatusCode) -> Reply {
        Reply { status, headers: HeaderMap::new(), body: ReplyBody::Empty }
    }

    /// Completes the audit record of the request that this answers.
    pub async fn finish_audit(&mut self, record: PendingRecord) {
        let status = self.status.as_u16();
        let ReplyBody::Delayed(pieces) = &mut self.body else { return record.finish(status).await };
        let document = std::mem::replace(pieces, Box::pin(stream::empty()));
        *pieces = Box::pin(record.finish_after(status, document));
    }

    pub fn ok() -> Reply {
        Reply::empty(StatusCode::OK)
    }

    pub fn no_content() -> Reply {
        Reply::empty(StatusCode::NO_CONTENT)
    }

    pub fn xml(document: String) -> Reply {
        let mut reply = Reply::ok();
        reply.headers.insert("content-type", HeaderValue::from_static("application/xml"));
        reply.body = ReplyBody::Whole(Bytes::from(document));
        reply
    }

    #[must_use]
    pub fn with(mut self, name: &'static str, value: &str) -> Reply {
        super::headers::set(&mut self.headers, name, value);
        self
    }

    pub fn error(error: &S3Error, resource: &str, request: RequestId, host_id: &str) -> Reply {
        let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut reply = Reply::empty(status);
        for (name, value) in &error.headers {
            super::headers::set(&mut reply.headers, name, value);
        }
        if status == StatusCode::NOT_MODIFIED {
            return reply;
        }
        let mut document = Writer::new(512);
        document.open("Error").text("Code", error.code.name()).text("Message", &error.message);
        for (name, value) in &error.fields {
            document.text(name, value);
        }
        document.text("Resource", resource).text("RequestId", &request.to_string()).text("HostId", host_id);
        reply.headers.insert("content-type", HeaderValue::from_static("application/xml"));
        reply.body = ReplyBody::Whole(Bytes::from(document.finish("Error")));
        reply
    }
}

impl ObjectStream {
    /// `first` has been read already; `left` counts it and all that follow.
    pub fn new(first: Bytes, reader: BlobReader, left: u64, reservation: Portion) -> ObjectStream {
        let rest = stream::unfold(Some(reader), |reader| async move {
            let mut reader = reader?;
            match reader.next().await {
                Ok(Some(piece)) => Some((Ok(piece), Some(reader))),
                Ok(None) => None,
                Err(error) => {
                    tracing::error!(%error, "an object could not be read to its end");
                    Some((Err(BodyAborted(error.to_string())), None))
                }
            }
        });
        let pieces = Box::pin(futures_util::StreamExt::chain(stream::iter([Ok(first)]), rest));
        ObjectStream { reservation, pieces, left }
    }
}
