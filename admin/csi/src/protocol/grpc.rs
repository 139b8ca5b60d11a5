//! A server for gRPC calls with one request and one response, over HTTP/2 without TLS.
//!
//! A call runs to its end even if its caller gives up, so that no step is left half done for that reason.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Request, Response};
use platform::Platform;
use platform::net::{Listener, Stream};

use super::calls::Call;
use super::status::{Code, Status};

/// The interface limits strings to 128 bytes and maps to 4 KiB.
const BODY_LEN_MAX: usize = 1 << 20;
const CALLS_MAX: u32 = 256;
/// A client refuses longer trailers.
const MESSAGE_LEN_MAX: usize = 2000;

/// Returns a response as [`super::calls::frame`] makes it.
pub type Handler = Rc<dyn Fn(Call) -> LocalBoxFuture<'static, Result<Bytes, Status>>>;

pub async fn serve(platform: &Platform, listener: Listener, handler: Handler) -> Infallible {
    loop {
        match listener.accept().await {
            Ok(stream) => {
                let serving = serve_connection(platform.clone(), stream, Rc::clone(&handler));
                platform
                    .tasks()
                    .spawn(async { serving.await.inspect_err(|error| tracing::debug!(%error, "a connection ended")) });
            }
            Err(error) => {
                tracing::warn!(%error, "a client could not be accepted");
                platform.clock().sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve_connection(platform: Platform, stream: Stream, handler: Handler) -> Result<(), h2::Error> {
    let mut connection = h2::server::Builder::new().max_concurrent_streams(CALLS_MAX).handshake(stream).await?;
    while let Some((request, response)) = connection.accept().await.transpose()? {
        platform.tasks().spawn(answer(request, response, Rc::clone(&handler)));
    }
    Ok(())
}

/// Handles one call and sends its response. Fails if the caller has disconnected.
async fn answer(
    request: Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    handler: Handler,
) -> Result<(), h2::Error> {
    let (head, mut stream) = request.into_parts();
    let mut body = Vec::new();
    while body.len() <= BODY_LEN_MAX
        && let Some(part) = stream.data().await.transpose()?
    {
        stream.flow_control().release_capacity(part.len())?;
        body.extend_from_slice(&part);
    }
    let outcome = match Call::decode(head.uri.path(), &body) {
        _ if body.len() > BODY_LEN_MAX => Err(Code::ResourceExhausted.because("the request is too long")),
        Ok(call) => handler(call).await,
        Err(status) => Err(status),
    };
    let mut head = Response::new(());
    head.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    let mut stream = response.send_response(head, false)?;
    let status = match outcome {
        Ok(message) => stream.send_data(message, false).map(|()| Code::Ok.because(""))?,
        Err(status) => status,
    };
    stream.send_trailers(trailers(&status))
}

fn trailers(Status { code, message }: &Status) -> HeaderMap {
    let escape = |byte: u8| {
        if (b' '..=b'~').contains(&byte) && byte != b'%' {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    let text: String = message[..message.floor_char_boundary(MESSAGE_LEN_MAX)].trim().bytes().map(escape).collect();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from(*code as u16));
    if !text.is_empty() {
        trailers.insert("grpc-message", HeaderValue::from_str(&text).expect("it is printable ASCII"));
    }
    trailers
}
