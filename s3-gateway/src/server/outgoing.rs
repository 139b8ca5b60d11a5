//! A reply's body as hyper polls it.
//!
//! Invariant: a streamed body that breaks off ends the connection, so that a client never takes half an object for the
//! whole.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use rpc::request::during;

use super::watch::Tracked;
use crate::meter::RequestMeter;
use crate::protocol::reply::{BodyAborted, ReplyBody};

/// The body handed to hyper, with the guard that tracks its request.
pub struct OutgoingBody {
    body: ReplyBody,
    /// Marks the request as in flight until the last byte is out.
    tracked: Tracked,
    meter: RequestMeter,
    /// The piece that waits for its account's turn.
    waiting: Option<Bytes>,
}

impl OutgoingBody {
    pub fn new(body: ReplyBody, tracked: Tracked, meter: RequestMeter) -> OutgoingBody {
        OutgoingBody { body, tracked, meter, waiting: None }
    }

    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyAborted>>> {
        let request = self.tracked.request();
        match &mut self.body {
            ReplyBody::Empty => Poll::Ready(None),
            ReplyBody::Whole(bytes) => {
                let bytes = std::mem::take(bytes);
                self.body = ReplyBody::Empty;
                self.tracked.sent(bytes.len() as u64);
                if bytes.is_empty() { Poll::Ready(None) } else { Poll::Ready(Some(Ok(bytes))) }
            }
            ReplyBody::Delayed(pieces) => match during(request, || pieces.as_mut().poll_next(cx)) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(None) => Poll::Ready(None),
                Poll::Ready(Some(piece)) => {
                    self.tracked.sent(piece.len() as u64);
                    Poll::Ready(Some(Ok(piece)))
                }
            },
            ReplyBody::Stream(stream) => match during(request, || stream.pieces.as_mut().poll_next(cx)) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(None) if stream.left > 0 => {
                    Poll::Ready(Some(Err(BodyAborted("it is shorter than its size".to_owned()))))
                }
                Poll::Ready(None) => Poll::Ready(None),
                Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error))),
                Poll::Ready(Some(Ok(piece))) => {
                    let len = piece.len() as u64;
                    if len > stream.left {
                        return Poll::Ready(Some(Err(BodyAborted("it is longer than its size".to_owned()))));
                    }
                    stream.left -= len;
                    self.tracked.sent(len);
                    Poll::Ready(Some(Ok(piece)))
                }
            },
        }
    }
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = BodyAborted;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyAborted>>> {
        if self.waiting.is_none() {
            let Some(piece) = ready!(self.poll_piece(cx)?) else { return Poll::Ready(None) };
            self.meter.with(|request| request.transfer(0, piece.len() as u64));
            self.waiting = Some(piece);
        }
        ready!(self.meter.poll_turn(cx)).map_err(|_| BodyAborted("its account is suspended".to_owned()))?;
        Poll::Ready(self.waiting.take().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.body {
            _ if self.waiting.is_some() => false,
            ReplyBody::Empty => true,
            ReplyBody::Whole(bytes) => bytes.is_empty(),
            ReplyBody::Stream(stream) => stream.left == 0,
            ReplyBody::Delayed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            _ if self.waiting.is_some() => SizeHint::default(),
            ReplyBody::Empty => SizeHint::with_exact(0),
            ReplyBody::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            ReplyBody::Stream(stream) => SizeHint::with_exact(stream.left),
            ReplyBody::Delayed(_) => SizeHint::default(),
        }
    }
}
