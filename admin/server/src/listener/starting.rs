//! Answers on the admin port while a node waits for the metadata: it is alive, it is not ready, and why.

use std::convert::Infallible;
use std::time::Duration;

use admin_api::body::{BODY_MAX, ResponseBody, Text};
use admin_api::error::ApiError;
use admin_api::process::{GetLiveness, GetReadiness};
use admin_api::routes::Request;
use async_recursion::async_recursion as boxed;
use futures_util::stream::{self, StreamExt as _};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use platform::Platform;
use platform::net::{Listener, Stream};
use types::ids::RequestId;

use super::response::{self, AdminResponse};
use super::tls::{self, AdminTls};

/// During an ordinary start, clients wait in the listener's queue and are then served.
const QUIET: Duration = Duration::from_secs(5);
const CONNECTIONS_MAX: usize = 64;
const CONNECTION_LIFE: Duration = Duration::from_secs(2);

/// Serves until it is dropped. `why` says what the node waits for.
#[boxed(?Send)]
pub async fn serve(
    platform: &Platform,
    listener: &Listener,
    tls: Option<&AdminTls>,
    why: &dyn Fn() -> String,
) -> Infallible {
    let clock = platform.clock();
    clock.sleep(QUIET).await;
    tracing::warn!("{}", why());
    let answer = async |stream: Stream| {
        let stream = tls::accept(tls, clock, stream).await?;
        let is_private = tls.is_none_or(|tls| !tls.is_required) || stream.tls_version().is_some();
        let why = if is_private { why() } else { "waiting for the metadata".to_owned() };
        let service =
            service_fn(|request| std::future::ready(Ok::<_, Infallible>(respond(request.uri().path(), &why))));
        let mut builder = http1::Builder::new();
        builder.auto_date_header(false).keep_alive(false).max_buf_size(BODY_MAX);
        builder.serve_connection(TokioIo::new(stream), service).await.ok()
    };
    let streams = stream::unfold((), async |()| Some((listener.accept().await.ok()?, ())));
    streams
        .for_each_concurrent(CONNECTIONS_MAX, async |stream| _ = clock.timeout(CONNECTION_LIFE, answer(stream)).await)
        .await;
    std::future::pending().await
}

fn respond(path: &str, why: &str) -> AdminResponse {
    if path == GetLiveness::ROUTE.path {
        response::encoded(Text("live\n".to_owned()).encode(200))
    } else if path == GetReadiness::ROUTE.path {
        response::encoded(Text(format!("not ready: {why}\n")).encode(503))
    } else {
        response::error(ApiError::unavailable(why), RequestId(0))
    }
}
