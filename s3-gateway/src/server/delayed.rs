//! Delayed responses for slow operations. After a moment the client gets status 200 and then a space every second, so
//! that neither it nor a proxy times out. The result or error follows as the document (AWS: CopyObject, "a 200 OK
//! response can contain either a success or an error").
//!
//! If the client disconnects, sending a space fails and the operation is cancelled.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};
use http::{HeaderValue, StatusCode};
use platform::clock::Clock;
use s3_client::xml::write::DECLARATION;

use crate::protocol::reply::{Reply, ReplyBody};

/// The time between two blanks.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs `work`. Returns its reply if it finishes within `patience`, else a delayed one.
pub async fn reply(clock: &Clock, patience: Duration, mut work: LocalBoxFuture<'static, Reply>) -> Reply {
    if let Ok(reply) = clock.timeout(patience, &mut work).await {
        return reply;
    }
    let clock = clock.clone();
    let rest = stream::unfold(Some(work), move |work| {
        let clock = clock.clone();
        async move {
            let mut work = work?;
            match clock.timeout(PAUSE, &mut work).await {
                Ok(reply) => Some((document(reply), None)),
                Err(_) => Some((Bytes::from_static(b" "), Some(work))),
            }
        }
    });
    // The XML declaration must be the first bytes of the body, and spaces may follow it.
    let first = stream::iter([Bytes::from_static(DECLARATION.as_bytes())]);
    let mut reply = Reply::empty(StatusCode::OK);
    reply.headers.insert("content-type", HeaderValue::from_static("application/xml"));
    reply.body = ReplyBody::Delayed(Box::pin(first.chain(rest)));
    reply
}

/// The document of a reply, for a response whose status was already sent.
fn document(reply: Reply) -> Bytes {
    match reply.body {
        ReplyBody::Whole(text) if text.starts_with(DECLARATION.as_bytes()) => text.slice(DECLARATION.len()..),
        ReplyBody::Whole(text) => text,
        ReplyBody::Empty | ReplyBody::Stream(_) | ReplyBody::Delayed(_) => Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::StreamExt;
    use platform::sim::{SimOptions, Simulation};

    use super::{Reply, ReplyBody, reply};
    use s3_client::xml::read::{self, Limits};
    use s3_client::xml::write::Writer;

    fn after(seconds: u64) -> (Reply, Vec<u8>) {
        let simulation = Simulation::new(1, SimOptions::default());
        let platform = simulation.platform();
        let answered = async move {
            let clock = platform.clock().clone();
            let inner = clock.clone();
            let work = Box::pin(async move {
                inner.sleep(Duration::from_secs(seconds)).await;
                let mut document = Writer::with_root("CopyObjectResult", 64);
                document.etag("ETag", "e");
                Reply { status: http::StatusCode::ACCEPTED, ..Reply::xml(document.finish("CopyObjectResult")) }
            });
            let mut reply = reply(&clock, super::PAUSE, work).await;
            let text = match std::mem::replace(&mut reply.body, ReplyBody::Empty) {
                ReplyBody::Delayed(pieces) => pieces.collect::<Vec<_>>().await.concat(),
                ReplyBody::Whole(text) => text.to_vec(),
                _ => Vec::new(),
            };
            (reply, text)
        };
        simulation.run(answered, Duration::from_secs(60)).unwrap()
    }

    #[test]
    fn long_work_is_answered_with_blanks_and_the_same_document() {
        let (quick, whole) = after(0);
        let (slow, text) = after(5);
        assert_eq!((quick.status.as_u16(), slow.status.as_u16()), (202, 200));
        assert_eq!(text.len(), whole.len() + 3);
        let limits = Limits { bytes: 1 << 10, elements: 9 };
        assert_eq!(read::parse(&text, &limits).unwrap().child_text("ETag"), Some("\"e\""));
    }
}
