//! The client of one S3 endpoint: it signs requests, keeps connections alive and reads error documents.
//!
//! The timeout limits inactivity: a slow transfer may take any time as long as bytes move. Nothing is repeated here (see
//! `retry`), and callers put failures into their own words.

use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use platform::Platform;
use platform::tls::ClientTls;

use crate::connection::{ClientResponse, Connection, RequestBody, Traffic};
use crate::dial::{self, Destination};
use crate::error::ClientError;
use crate::proxy::Proxy;
use crate::signer::{Credentials, Signer, Unsigned, joined};
use crate::uri;
use crate::xml::read::{self, Limits};

/// Idle connections kept.
const SPARE_MAX: usize = 16;
/// How many times within one timeout a connection is checked for traffic.
const CHECKS_PER_TIMEOUT: u32 = 8;

/// Where a server is.
pub struct Endpoint {
    /// HOST:PORT.
    pub addr: String,
    /// The trusted certificates, if it is served with TLS.
    pub tls: Option<ClientTls>,
}

/// Sends signed requests to one endpoint.
pub struct Client {
    platform: Platform,
    endpoint: Endpoint,
    signer: Signer,
    timeout: Duration,
    refuses_link_local: bool,
    proxy: Option<Proxy>,
    spare: RefCell<Vec<Connection>>,
}

/// One request to S3.
pub struct Call<'a> {
    pub method: &'a str,
    /// Bucket and key, not encoded; empty for the service.
    pub path: &'a str,
    /// Not encoded.
    pub query: &'a [(&'a str, &'a str)],
    /// Names in lower case.
    pub headers: &'a [(String, String)],
}

/// What the body of a refusal says. The response to a HEAD has no body.
pub struct ErrorDocument {
    pub code: Option<String>,
    pub message: Option<String>,
    /// It has the form of the IAM and STS APIs, which wrap the error in another element.
    pub is_iam: bool,
}

impl Endpoint {
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.addr)
    }
}

impl Client {
    /// Connects when the first request is sent.
    pub fn new(
        platform: &Platform,
        endpoint: Endpoint,
        credentials: Credentials,
        region: &str,
        timeout: Duration,
    ) -> Client {
        let signer = Signer::new(credentials, region, &endpoint.addr);
        let platform = platform.clone();
        let spare = RefCell::default();
        Client { platform, endpoint, signer, timeout, refuses_link_local: false, proxy: None, spare }
    }

    /// Makes the client refuse link-local addresses, where clouds run their metadata services. A server uses this when
    /// it connects to an address that it was given.
    #[must_use]
    pub fn refusing_link_local(self) -> Client {
        Client { refuses_link_local: true, ..self }
    }

    /// Makes the client send `host` in the `Host` header, instead of the address that it connects to.
    #[must_use]
    pub fn with_host(self, host: &str) -> Client {
        Client { signer: self.signer.with_host(host), ..self }
    }

    #[must_use]
    pub fn with_proxy(self, proxy: Option<Proxy>) -> Client {
        Client { proxy, ..self }
    }

    pub fn platform(&self) -> &Platform {
        &self.platform
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub fn signer(&self) -> &Signer {
        &self.signer
    }

    /// Sends a request and waits for the head of its response, of any status. The connection is busy until the body is
    /// read. `payload_hash` is as in [`Unsigned`].
    #[boxed(?Send)]
    pub async fn send(
        &self,
        call: &Call<'_>,
        body: RequestBody,
        payload_hash: &str,
    ) -> Result<(ClientResponse, Connection), ClientError> {
        let path = format!("/{}", uri::encode_path(call.path));
        let query: Vec<_> = call.query.iter().map(|(name, value)| (uri::encode(name), uri::encode(value))).collect();
        let request = Unsigned { method: call.method, path: &path, query: &query, headers: call.headers, payload_hash };
        self.send_encoded(&request, body).await
    }

    /// [`Client::send`] for a path and query that are encoded already.
    #[boxed(?Send)]
    pub async fn send_encoded(
        &self,
        request: &Unsigned<'_>,
        body: RequestBody,
    ) -> Result<(ClientResponse, Connection), ClientError> {
        let mut headers = self.signer.sign(request, self.platform.clock().unix_ms());
        let mut target = match request.query {
            [] => request.path.to_owned(),
            query => format!("{}?{}", request.path, joined(query)),
        };
        if let Some(proxy) = self.proxy.as_ref().filter(|_| self.endpoint.tls.is_none()) {
            let host = headers.iter().find(|(name, _)| name == "host").map_or("", |(_, host)| host);
            target = format!("http://{host}{target}");
            headers.extend(proxy.authorization());
        }
        let mut connection = self.connect().await?;
        let traffic = connection.traffic();
        let response = self.unless_silent(&traffic, connection.send(request.method, &target, &headers, body)).await?;
        Ok((response, connection))
    }

    /// The next piece of a response's body.
    #[boxed(?Send)]
    pub async fn next(&self, response: &mut ClientResponse) -> Result<Option<Bytes>, ClientError> {
        self.platform.clock().timeout(self.timeout, response.next()).await.map_err(|_| ClientError::TimedOut)?
    }

    /// The rest of a response's body. Reading stops early once it is longer than `len_max`.
    #[boxed(?Send)]
    pub async fn read(&self, response: &mut ClientResponse, len_max: usize) -> Result<Bytes, ClientError> {
        let mut whole = Vec::new();
        while whole.len() <= len_max
            && let Some(piece) = self.next(response).await?
        {
            whole.extend_from_slice(&piece);
        }
        Ok(whole.into())
    }

    /// Reads the error document in the body of an error response. The result is empty if the body is broken or is not
    /// such a document.
    #[boxed(?Send)]
    pub async fn read_error(&self, response: &mut ClientResponse, limits: &Limits) -> ErrorDocument {
        let body = self.read(response, limits.bytes).await.unwrap_or_default();
        let root = read::parse(&body, limits).unwrap_or_default();
        let wrapped = root.child("Error");
        let text = |name| wrapped.unwrap_or(&root).child_text(name).map(str::to_owned);
        ErrorDocument { code: text("Code"), message: text("Message"), is_iam: wrapped.is_some() }
    }

    /// Keeps a connection whose response was read to its end.
    pub fn give_back(&self, connection: Connection) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_MAX && !connection.is_closed() {
            spare.push(connection);
        }
    }

    async fn connect(&self) -> Result<Connection, ClientError> {
        if let Some(spare) = self.spare.borrow_mut().pop().filter(|spare| !spare.is_closed()) {
            return Ok(spare);
        }
        let Endpoint { addr, tls } = &self.endpoint;
        let platform = &self.platform;
        let proxy = self.proxy.as_ref();
        let destination = match self.refuses_link_local {
            true => Destination::of_operator(platform, addr, proxy.is_some()).await?,
            false => Destination::Name(addr.clone()),
        };
        let stream = match proxy.filter(|_| tls.is_none()) {
            Some(proxy) => dial::open_proxy(platform, proxy).await?,
            None => destination.open(platform, proxy).await?,
        };
        Connection::over(platform, stream, addr, dial::host_of(addr), tls.as_ref()).await
    }

    async fn unless_silent<T>(
        &self,
        traffic: &Traffic,
        exchange: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let clock = self.platform.clock();
        let mut exchange = pin!(exchange);
        let mut carried = traffic.bytes();
        let mut heard = clock.now();
        loop {
            if let Ok(result) = clock.timeout(self.timeout / CHECKS_PER_TIMEOUT, exchange.as_mut()).await {
                return result;
            }
            if traffic.bytes() != carried {
                (carried, heard) = (traffic.bytes(), clock.now());
            } else if clock.now().saturating_since(heard) >= self.timeout {
                return Err(ClientError::TimedOut);
            }
        }
    }
}
