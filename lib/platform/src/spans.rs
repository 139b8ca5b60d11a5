//! Collects the internal calls of traced requests. The gateway decides what is traced, and exports it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use types::ids::RequestId;

use crate::clock::Instant;

/// The most calls kept for one request; a large upload makes many more.
const CALLS_MAX: usize = 128;

/// A call to a metaserver or chunkserver.
pub struct CallSpan {
    /// What was asked.
    pub name: &'static str,
    /// The callee.
    pub address: String,
    /// Its start and end.
    pub during: Range<Instant>,
    /// It was refused or not answered.
    pub failed: bool,
}

/// The calls of the traced requests in flight.
#[derive(Default)]
pub struct CallSpans(RefCell<BTreeMap<RequestId, Vec<CallSpan>>>);

impl CallSpans {
    /// Starts collecting for a request. The caller must [`take`](CallSpans::take) the result.
    pub fn follow(&self, request: RequestId) {
        self.0.borrow_mut().insert(request, Vec::new());
    }

    /// Adds a call if its request is followed.
    pub fn record(&self, request: RequestId, span: impl FnOnce() -> CallSpan) {
        if let Some(calls) = self.0.borrow_mut().get_mut(&request).filter(|calls| calls.len() < CALLS_MAX) {
            calls.push(span());
        }
    }

    /// Stops collecting for a request.
    pub fn take(&self, request: RequestId) -> Vec<CallSpan> {
        self.0.borrow_mut().remove(&request).unwrap_or_default()
    }
}
