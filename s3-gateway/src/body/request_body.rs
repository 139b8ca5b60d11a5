//! The body of a request, which notices when it is dropped before its end.
//!
//! hyper then closes the connection, but only after it has sent the response. Unless that response announces it, the
//! client may send its next request on the closing connection and lose it.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::meter::RequestMeter;

/// The bytes that a client sends after the head.
pub struct RequestBody {
    incoming: Incoming,
    /// `Incoming` reports its end only if its length was declared.
    is_ended: bool,
    is_abandoned: Rc<Cell<bool>>,
    pub meter: RequestMeter,
}

/// Outlives a [`RequestBody`], to tell whether it was read to its end.
pub struct BodyWatch(Rc<Cell<bool>>);

impl RequestBody {
    pub fn watch(request: Request<Incoming>) -> (Request<RequestBody>, BodyWatch) {
        let request = request.map(RequestBody::from);
        let watch = BodyWatch(Rc::clone(&request.body().is_abandoned));
        (request, watch)
    }
}

impl From<Incoming> for RequestBody {
    fn from(incoming: Incoming) -> RequestBody {
        RequestBody { incoming, is_ended: false, is_abandoned: Rc::default(), meter: RequestMeter::default() }
    }
}

impl BodyWatch {
    /// Adds `Connection: close` if the body was dropped before its end.
    pub fn announce_close<B>(&self, mut response: Response<B>) -> Response<B> {
        if self.0.get() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.incoming).poll_frame(cx));
        self.is_ended |= frame.is_none();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.is_ended || self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.is_abandoned.set(!self.is_end_stream());
    }
}
