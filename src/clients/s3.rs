//! The command line's S3 client. It asks the admin API where S3 is.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use admin_api::routes::REGION;
use admin_api::status::GetStatus;
use bytes::Bytes;
use crypto::hash::{hex_encode, sha256};
use http::HeaderMap;
use platform::Platform;
use platform::tls::ClientTls;
use s3_client::connection::{ClientResponse, Connection, RequestBody};
use s3_client::signer::{Credentials, Signer, UNSIGNED_PAYLOAD, Unsigned, joined};
use s3_client::uri;
use s3_client::xml::read::{self, Element, Limits};

use super::admin::Admin;
use super::s3_endpoint::S3Endpoint;
use super::timeout::{unless_silent, within};
use crate::failure::Failure;
use crate::flags::Access;
use crate::input::credentials;

/// Bounds of the documents a server answers with.
const DOCUMENT: Limits = Limits { bytes: 64 << 20, elements: 1 << 20 };
/// Idle connections kept.
const SPARE_MAX: usize = 16;

/// An S3 client with a connection pool.
pub struct S3 {
    platform: Platform,
    /// host:port.
    pub addr: String,
    /// Whether it is served with TLS.
    pub tls: Option<ClientTls>,
    credentials: Credentials,
    region: String,
    signer: Signer,
    timeout: Duration,
    spare: RefCell<Vec<Connection>>,
    /// What to do if nothing answers at `addr`. Empty once something has.
    advice: Cell<&'static str>,
}

/// One request to S3.
pub struct Call<'a> {
    /// `GET`...
    pub method: &'a str,
    /// Bucket and key, not encoded; empty for the service.
    pub path: &'a str,
    /// Not encoded.
    pub query: &'a [(&'a str, &'a str)],
    /// Names in lower case.
    pub headers: &'a [(String, String)],
}

/// A whole response.
pub struct S3Response {
    /// The ETag header, with its quotes.
    pub etag: Option<String>,
    /// All headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl S3Response {
    /// A header as text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// Parses the body as XML.
    pub fn document(&self) -> Result<Element, Failure> {
        read::parse(&self.body, &DOCUMENT).map_err(|_| Failure::failed("the server's document cannot be read"))
    }
}

impl S3 {
    /// Where S3 is: at `--s3-url`, or else as the admin API says.
    pub async fn find(platform: &Platform, access: &Access) -> Result<S3, Failure> {
        let credentials = credentials::read(&access.credentials)?;
        let admin = Admin::new(platform, access)?;
        let (place, region) = match &access.s3_url {
            // The admin port may be unreachable from here; then the default region is used.
            Some(url) => {
                let region = admin.call(&GetStatus).await.ok().and_then(|status| status.body.s3_region);
                (S3Endpoint::of_url(url, access)?, region)
            }
            None => {
                let status = admin.call(&GetStatus).await?;
                (S3Endpoint::from_status(platform, &status, access).await?, status.body.s3_region)
            }
        };
        let region = region.unwrap_or_else(|| REGION.to_owned());
        let advice = match access.s3_url {
            Some(_) => "is S3 served there? --s3-url or BIXI_S3_URL says where it is",
            None => {
                "the admin port answers; if S3 is reached elsewhere from here, say where with --s3-url or BIXI_S3_URL"
            }
        };
        Ok(S3 { advice: advice.into(), ..S3::at(platform, place, credentials, region, access) })
    }

    /// A client of any S3 store.
    pub(super) fn at(
        platform: &Platform,
        place: S3Endpoint,
        credentials: Credentials,
        region: String,
        access: &Access,
    ) -> S3 {
        S3 {
            platform: platform.clone(),
            signer: Signer::new(credentials.clone(), &region, &place.addr),
            addr: place.addr,
            tls: place.tls,
            region,
            credentials,
            timeout: Duration::from_secs(access.timeout),
            spare: RefCell::new(Vec::new()),
            advice: Cell::default(),
        }
    }

    /// A signer of its own, for a bench worker.
    pub fn signer(&self) -> Signer {
        Signer::new(self.credentials.clone(), &self.region, &self.addr)
    }

    /// Clock, tasks, network and disks.
    pub fn platform(&self) -> &Platform {
        &self.platform
    }

    /// Sends a request and waits for the response head. The returned connection is busy until the body is read.
    pub async fn send(&self, call: &Call<'_>, body: RequestBody) -> Result<(ClientResponse, Connection), Failure> {
        let payload_hash = match &body {
            RequestBody::Whole(bytes) if bytes.len() <= 64 << 10 || call.path.is_empty() => hex_encode(&sha256(bytes)),
            RequestBody::Whole(_) | RequestBody::Channel { .. } => UNSIGNED_PAYLOAD.to_owned(),
        };
        let path = format!("/{}", uri::encode_path(call.path));
        let query: Vec<(String, String)> =
            call.query.iter().map(|(name, value)| (uri::encode(name), uri::encode(value))).collect();
        let request = Unsigned {
            method: call.method,
            path: &path,
            query: &query,
            headers: call.headers,
            payload_hash: &payload_hash,
        };
        let headers = self.signer.sign(&request, self.platform.clock().unix_ms());
        let target = if query.is_empty() { path } else { format!("{path}?{}", joined(&query)) };
        let exchange = async {
            let spare = self.spare.borrow_mut().pop().filter(|connection| !connection.is_closed());
            let mut connection = match spare {
                Some(connection) => connection,
                None => Connection::open(&self.platform, &self.addr, self.tls.as_ref()).await?,
            };
            let traffic = connection.traffic();
            let sending = connection.send(call.method, &target, &headers, body);
            let answer = unless_silent(&self.platform, self.timeout, &traffic, sending).await?;
            Ok((answer, connection))
        };
        let (answer, connection) = exchange.await.map_err(|error| Failure::no_answer(&error, self.advice.get()))?;
        self.advice.take();
        if answer.status.is_success() {
            return Ok((answer, connection));
        }
        Err(self.refusal(call, answer).await)
    }

    /// Sends a request and reads the whole response.
    pub async fn call(&self, call: &Call<'_>, body: Bytes) -> Result<S3Response, Failure> {
        self.call_with(call, RequestBody::Whole(body)).await
    }

    /// [`S3::call`] with any body.
    pub async fn call_with(&self, call: &Call<'_>, body: RequestBody) -> Result<S3Response, Failure> {
        let (mut answer, connection) = self.send(call, body).await?;
        let mut whole = Vec::new();
        while let Some(piece) = self.next(&mut answer).await? {
            whole.extend_from_slice(&piece);
        }
        self.give_back(connection);
        let etag = answer.header("etag").map(str::to_owned);
        Ok(S3Response { etag, headers: answer.headers, body: Bytes::from(whole) })
    }

    /// [`S3::call`] whose response is a document.
    pub async fn document(&self, call: &Call<'_>, body: Bytes) -> Result<Element, Failure> {
        self.call(call, body).await?.document()
    }

    /// The next piece of a response.
    pub async fn next(&self, answer: &mut ClientResponse) -> Result<Option<Bytes>, Failure> {
        within(&self.platform, self.timeout, answer.next()).await.map_err(|error| Failure::no_answer(&error, ""))
    }

    /// Keeps a connection whose response was read to its end.
    pub fn give_back(&self, connection: Connection) {
        let mut spare = self.spare.borrow_mut();
        if spare.len() < SPARE_MAX && !connection.is_closed() {
            spare.push(connection);
        }
    }

    async fn refusal(&self, call: &Call<'_>, mut answer: ClientResponse) -> Failure {
        let status = answer.status.as_u16();
        let mut whole = Vec::new();
        while let Ok(Some(piece)) = self.next(&mut answer).await {
            whole.extend_from_slice(&piece);
        }
        let document = read::parse(&whole, &DOCUMENT).unwrap_or_default();
        if let Some(error) = document.child("Error") {
            let [code, message] = ["Code", "Message"].map(|name| error.child_text(name).unwrap_or(""));
            return Failure::refused("IAM", status, code, message);
        }
        let text = |name: &str| document.child_text(name).unwrap_or("").to_owned();
        // A HEAD is answered without a document.
        let (code, message) = match (text("Code"), status) {
            (code, _) if !code.is_empty() => (code, text("Message")),
            (_, 404) => ("NotFound".to_owned(), "it does not exist".to_owned()),
            (_, 403) => ("AccessDenied".to_owned(), "these credentials may not touch it".to_owned()),
            _ => (String::new(), answer.status.to_string()),
        };
        let what = crate::output::printable(call.path);
        Failure::refused(&format!("s3://{what}"), status, &code, &message)
    }
}

/// Splits `s3://BUCKET/KEY`; the key may be empty.
pub fn remote(name: &str) -> Option<(&str, &str)> {
    let path = name.strip_prefix("s3://")?;
    Some(path.split_once('/').unwrap_or((path, ""))).filter(|(bucket, _)| !bucket.is_empty())
}

/// [`remote`], or an error that says how it should look.
pub fn remote_or_usage(name: &str) -> Result<(&str, &str), Failure> {
    remote(name).ok_or_else(|| Failure::usage(format!("{name} is not a remote name; write s3://BUCKET/KEY")))
}

#[cfg(test)]
mod tests {
    use super::remote;

    #[test]
    fn remote_names_are_split_once() {
        assert_eq!(remote("s3://b/a/b//c"), Some(("b", "a/b//c")));
        assert_eq!(remote("s3://b"), Some(("b", "")));
        assert_eq!(remote("s3:///k"), None);
        assert_eq!(remote("b/k"), None);
    }
}
