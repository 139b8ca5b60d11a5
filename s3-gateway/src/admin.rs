//! The admin listener: connections, signatures and access checks for the routes in [`admin_api::routes`].
//!
//! The process supplies the handlers ([`Dispatch`]). Invariants: every route that is not public needs a header
//! signature over the exact body, so a presigned S3 URL grants nothing here; idle connections never lock clients out.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use admin_api::body::{BODY_MAX, Encoded, ResponseBody};
use admin_api::error::{ApiError, ApiResult, ErrorDetail, ErrorResponse};
use admin_api::routes::{Access, REGION, Route};
use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use client::object::Objects;
use futures_util::future::{Either, LocalBoxFuture, select};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use platform::Platform;
use platform::connection_limiter::{ConnectionLimiter, Permit};
use platform::net::{Listener, NetError, Stream};

use crate::auth::{Payload, Verifier};
use crate::errors::{Code, S3Error};
use crate::identity::sender::Identity;

/// Connections held at once, where there are descriptors for them.
pub const CONNECTIONS_MAX: usize = 256;
/// The longest lifetime of a connection.
const LIFETIME: Duration = Duration::from_secs(300);
/// How long it waits for its client's next request.
const IDLE: Duration = Duration::from_secs(30);

/// Executes an authorized request: its route, path parameters, body and sender (the default for a public route).
pub type Dispatch = Box<dyn Fn(&'static Route, String, Bytes, Identity) -> LocalBoxFuture<'static, ApiResult<Encoded>>>;

struct Admin {
    platform: Platform,
    objects: Objects,
    verifier: Verifier,
    dispatch: Dispatch,
    requests: Cell<u64>,
    request_prefix: u64,
}

/// Serves the admin API until the listener breaks, `connections_max` clients at once.
#[boxed(?Send)]
pub async fn serve(
    platform: Platform,
    listener: Listener,
    objects: Objects,
    connections_max: usize,
    dispatch: Dispatch,
) -> Result<Infallible, NetError> {
    let admin = Rc::new(Admin {
        request_prefix: platform.random().next_u64(),
        platform,
        objects,
        verifier: Verifier::new(REGION),
        dispatch,
        requests: Cell::new(0),
    });
    let limiter = ConnectionLimiter::new(connections_max);
    loop {
        let stream = listener.accept().await?;
        if let Some(permit) = limiter.enter(admin.platform.clock().now()) {
            admin.platform.tasks().spawn(serve_connection(admin.clone(), stream, permit)).detach();
        }
    }
}

async fn serve_connection(admin: Rc<Admin>, stream: Stream, permit: Permit) {
    let clock = admin.platform.clock().clone();
    let permit = Rc::new(permit);
    let (service_admin, service_permit) = (admin, permit.clone());
    let service = service_fn(move |request| {
        let (admin, permit) = (service_admin.clone(), service_permit.clone());
        async move {
            permit.works();
            let response = respond(&admin, request).await;
            permit.waits(admin.platform.clock().now());
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .auto_date_header(false)
        .max_buf_size(BODY_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let silence = async {
        loop {
            let now = clock.now();
            match permit.waiting_since().map(|since| since + IDLE) {
                Some(end) if end <= now => return,
                end => clock.sleep_until(end.unwrap_or(now + IDLE)).await,
            }
        }
    };
    let (connection, silence) = (pin!(connection), pin!(silence));
    let served = async {
        if let Either::Left((Err(error), _)) = select(connection, silence).await {
            tracing::debug!(%error, "an admin connection ended badly");
        }
    };
    // Neither a timeout nor an eviction needs logging.
    let _ = permit.unless_evicted(clock.timeout(LIFETIME, served)).await;
}

async fn respond(admin: &Admin, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let count = admin.requests.get();
    admin.requests.set(count.wrapping_add(1));
    let request_id = format!("{:016X}", admin.request_prefix.wrapping_add(count));
    let encoded = handle(admin, request).await.unwrap_or_else(|ApiError { status, code, message }| {
        let error = ErrorDetail { code: code.to_owned(), message, request_id: request_id.clone() };
        ErrorResponse { error }.encode(status)
    });
    let mut response = Response::new(Full::new(encoded.body));
    *response.status_mut() = StatusCode::from_u16(encoded.status).unwrap_or(StatusCode::BAD_REQUEST);
    response.headers_mut().insert("content-type", HeaderValue::from_static(encoded.content_type));
    crate::headers::set(response.headers_mut(), "x-amz-request-id", &request_id);
    response
}

async fn handle(admin: &Admin, request: Request<Incoming>) -> ApiResult<Encoded> {
    let (parts, incoming) = request.into_parts();
    let found = Route::find(parts.method.as_str(), parts.uri.path());
    if let Some((route, parameters)) = found.filter(|(route, _)| route.access == Access::Public) {
        return (admin.dispatch)(route, parameters.to_owned(), Bytes::new(), Identity::default()).await;
    }
    // The holder of a presigned S3 URL could send it to this port, so signatures in the query are refused.
    if parts.uri.query().is_some() {
        return Err(ApiError::invalid("the admin API takes no query; sign in the Authorization header"));
    }
    let now_ms = admin.platform.clock().unix_ms();
    let signed = admin.verifier.authenticate(&parts, now_ms, async |key| admin.objects.access_key(key).await).await?;
    let permitted = found.filter(|(route, _)| route.access == Access::AnyKey || signed.identity.is_root);
    let len_max = permitted.map_or(BODY_MAX, |(route, _)| route.body_max);
    let body = read_body(admin, incoming, &signed.payload, len_max).await?;
    match permitted {
        Some((route, parameters)) => (admin.dispatch)(route, parameters.to_owned(), body, signed.identity).await,
        None if found.is_some() => Err(ApiError::new(403, "AccessDenied", "only the root user may do this")),
        None => Err(ApiError::not_found("no such admin resource")),
    }
}

async fn read_body(admin: &Admin, incoming: Incoming, signed: &Payload, len_max: usize) -> ApiResult<Bytes> {
    let collect = Limited::new(incoming, len_max).collect();
    let Ok(Ok(body)) = admin.platform.clock().timeout(Duration::from_secs(20), collect).await else {
        return Err(ApiError::new(400, "IncompleteBody", "the body cannot be read"));
    };
    let body = body.to_bytes();
    match signed {
        Payload::Exact(hash) if hash.eq_ignore_ascii_case(&crypto::hash::hex_encode(&crypto::hash::sha256(&body))) => {
            Ok(body)
        }
        Payload::Exact(_) => Err(S3Error::from(Code::XAmzContentSHA256Mismatch).into()),
        Payload::Unsigned | Payload::Chunked { .. } => {
            Err(ApiError::invalid("the admin API wants x-amz-content-sha256 to be the SHA-256 of the body"))
        }
    }
}

impl From<S3Error> for ApiError {
    fn from(error: S3Error) -> ApiError {
        ApiError::new(error.code.status(), error.code.name(), error.message)
    }
}
