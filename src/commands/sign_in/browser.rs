//! Waits on a port of this machine for the browser that an OpenID Connect provider sends back.

use std::time::Duration;

use cli::failure::Failure;
use cli::output::printable;
use platform::Platform;
use platform::net::{Listener, Stream};
use s3_client::uri::Query;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(600);
/// Browsers open connections ahead, on which they may never send a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const HEAD_LEN_MAX: u64 = 64 << 10;

/// Returns the code that comes with `state`. Any other request is turned away, since every page and user here can reach the port.
pub async fn wait_for_code(platform: &Platform, listener: &Listener, state: &str) -> Result<String, Failure> {
    let waiting = async {
        loop {
            let stream =
                listener.accept().await.map_err(|error| Failure::caused("cannot wait for the browser", &error))?;
            if let Ok(Some(query)) = platform.clock().timeout(REQUEST_TIMEOUT, answer(stream, state)).await {
                return Ok::<_, Failure>(query);
            }
        }
    };
    let returned = platform.clock().timeout(SIGN_IN_TIMEOUT, waiting).await;
    let query = returned.map_err(|_| Failure::unavailable("no browser has come back within ten minutes"))??;
    let why = query.get("error_description").or(query.get("error")).unwrap_or("it has sent no code");
    query
        .get("code")
        .map(str::to_owned)
        .ok_or_else(|| Failure::not_permitted(format!("the provider refuses: {}", printable(why))))
}

async fn answer(mut stream: Stream, state: &str) -> Option<Query> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_LEN_MAX)).lines();
    let request = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let query = request.strip_prefix("GET /?").and_then(|rest| Query::parse(rest.split(' ').next()?));
    let query = query.filter(|query| query.get("state") == Some(state));
    let (status, text) = match query {
        Some(_) => ("200 OK", "You can close this page and return to the terminal.\n"),
        None => ("404 Not Found", "This is not the sign-in that bixi login waits for.\n"),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        text.len()
    );
    // The code is good even if the browser has left.
    let _ = stream.write_all((head + text).as_bytes()).await;
    query
}
