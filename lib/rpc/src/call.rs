//! What a call is made of, on either side.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::clock::{Clock, Instant};
use platform::reactor::remote::Remote;
use proto::roles::Roles;
use proto::service::{Answer, Failure, Request, class, code};
use thiserror::Error;
use types::ids::{RequestId, StoreId};

use crate::request::within;

/// A request as a handler sees it.
#[derive(Clone)]
pub struct Call {
    /// The store it is meant for; 0 = the process.
    pub store: StoreId,
    /// The request id, which stays the same from the gateway down to the disk.
    pub request: RequestId,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// What the caller's certificate says that it is.
    pub roles: Roles,
    /// What is asked.
    pub body: Request,
    /// The raw bytes that accompany the request.
    pub payload: Bytes,
}

/// An answer with its raw bytes.
#[derive(Clone, Debug)]
pub struct Reply {
    pub answer: Answer,
    /// The raw bytes that accompany the answer.
    pub payload: Bytes,
}

impl Reply {
    /// An answer without payload.
    pub fn of(answer: Answer) -> Reply {
        Reply { answer, payload: Bytes::new() }
    }

    pub fn failed(class: u32, code: u32, text: impl Into<String>) -> Reply {
        Reply::of(Answer::Failed(Failure::new(class, code, text)))
    }
}

/// Serves calls. Shared by all connections and by callers in the same process.
pub type Handler = Rc<dyn Fn(Call) -> LocalBoxFuture<'static, Reply>>;

/// A handler on the reactor of `platform` that passes its calls to `handler`, wherever that is.
pub fn forward(platform: &Platform, handler: Remote<Handler>) -> Handler {
    let platform = platform.clone();
    Rc::new(move |call| {
        let platform = platform.clone();
        let handler = handler.clone();
        Box::pin(async move {
            let reply = handler.call(&platform, |handler| within(call.request, handler(call))).await;
            reply.unwrap_or_else(|ended| Reply::failed(class::ELSEWHERE, code::OTHER, ended.to_string()))
        })
    })
}

/// Has `handler` serve `call` in the name of its request, and logs it: every call at debug, one
/// that took `slow` or longer as a warning.
pub(crate) async fn run(clock: Clock, slow: Duration, handler: &Handler, call: Call) -> Reply {
    let started = clock.now();
    let request = call.request;
    let store = call.store;
    let what = call.body.name();
    let reply = within(request, handler(call)).await;
    let took = clock.now().saturating_since(started);
    if took >= slow {
        tracing::warn!(%request, what, %store, took_ms = took.as_millis() as u64, "slow request");
    } else {
        tracing::debug!(%request, what, %store, took_us = took.as_micros() as u64, "served");
    }
    reply
}

/// Why no useful answer came.
#[derive(Debug, Error, Clone)]
pub enum CallError {
    /// No connection, or it broke. The request may or may not have been carried out.
    #[error("{address} is unreachable: {why}")]
    Unreachable {
        /// The callee.
        address: String,
        /// What happened.
        why: String,
    },
    /// The callee was to blame for the whole timeout, and has not answered. The request may or may not have been carried out.
    #[error("{address} did not answer within {after:?}")]
    TimedOut {
        /// The callee.
        address: String,
        /// How long it was waited for.
        after: Duration,
    },
    /// The other side refused.
    #[error("refused: {}", .0.text)]
    Refused(Failure),
    /// An answer of a kind that does not belong to the question.
    #[error("{address} answered something else than was asked")]
    Confused {
        /// The callee.
        address: String,
    },
}

impl CallError {
    /// Whether the callee refused the call with the failure code `wanted`.
    pub fn is_code(&self, wanted: u32) -> bool {
        matches!(self, CallError::Refused(failure) if failure.code == wanted)
    }
}
