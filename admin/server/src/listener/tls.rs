//! TLS on the admin port. Plain HTTP shares the port, so that hosts and probes that know no TLS keep working.

use std::time::Duration;

use platform::clock::Clock;
use platform::net::Stream;
use platform::tls::ServerTls;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub struct AdminTls {
    pub certificate: ServerTls,
    /// Whether TLS is required. If so, only health checks are answered in plain text.
    pub is_required: bool,
}

/// The stream inside TLS if its client begins a handshake, else as it is. `None` if the client fails or is silent.
pub(super) async fn accept(tls: Option<&AdminTls>, clock: &Clock, stream: Stream) -> Option<Stream> {
    let Some(tls) = tls else { return Some(stream) };
    let handshake = async {
        if !stream.begins_with_tls().await {
            return Some(stream);
        }
        let secured = stream.accept_tls(&tls.certificate).await;
        secured.inspect_err(|error| tracing::debug!(%error, "no TLS with a client")).ok()
    };
    clock.timeout(HANDSHAKE_TIMEOUT, handshake).await.ok().flatten()
}
