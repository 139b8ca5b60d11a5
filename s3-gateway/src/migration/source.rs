//! Signed reads of the bucket in the other store.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::object::api::BucketInfo;
use platform::Platform;
use platform::tls::ClientTls;
use proto::bucket::SettingKind;
use proto::migration::SourceRow;
use s3_client::connection::{ClientResponse, Connection, RequestBody};
use s3_client::signer::{Credentials, Signer, UNSIGNED_PAYLOAD, Unsigned, joined};
use s3_client::uri;
use s3_client::xml::read::{self, Element, Limits};

use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;

/// What the source's secret key is sealed for.
pub const SEALED_FOR: &str = "migration source";
const TIMEOUT: Duration = Duration::from_secs(60);
const DOCUMENT: Limits = Limits { bytes: 16 << 20, elements: 1 << 16 };
const SPARE_MAX: usize = 16;
/// The pauses before a copy repeats a request, in milliseconds.
const PAUSES_MS: [u64; 6] = [100, 300, 1000, 2000, 4000, 8000];

/// A bucket in the other store.
pub struct Source {
    platform: Platform,
    bucket: String,
    /// HOST:PORT.
    address: String,
    tls: Option<ClientTls>,
    signer: Signer,
    spare: RefCell<Vec<Connection>>,
    /// Empty while a client waits for the answer, since clients repeat their requests themselves.
    pauses_ms: &'static [u64],
    /// A request has used up its pauses, and none has succeeded since. Requests for objects then fail at once.
    is_down: Cell<bool>,
}

/// A request to the source that did not succeed.
pub(super) struct SourceError {
    /// None if no whole response came.
    pub status: Option<u16>,
    why: String,
}

impl SourceError {
    fn broken(why: impl std::fmt::Display) -> SourceError {
        SourceError { status: None, why: why.to_string() }
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self.status, None | Some(408 | 429 | 500 | 502..))
    }
}

impl From<SourceError> for S3Error {
    fn from(error: SourceError) -> S3Error {
        failed(error.why)
    }
}

type SourceResult<T> = Result<T, SourceError>;

/// The store that a bucket is following, if any.
pub fn followed(bucket: &BucketInfo) -> Option<SourceRow> {
    proto::decode(bucket.settings.get(SettingKind::Source)?).ok()
}

/// The error for anything that goes wrong with the source: clients retry it.
pub(super) fn failed(why: impl std::fmt::Display) -> S3Error {
    S3Error::new(Code::ServiceUnavailable, format!("The store that is being migrated: {why}"))
}

impl Source {
    /// `row.url` is `http://HOST:PORT` or `https://HOST:PORT`.
    pub fn new(gateway: &Gateway, bucket: &str, row: &SourceRow) -> S3Result<Source> {
        let (address, tls) = match row.url.split_once("://") {
            Some(("http", address)) => (address, None),
            Some(("https", address)) if row.ca_pem.is_empty() => {
                (address, Some(gateway.config.outbound_tls.clone().ok_or_else(|| failed("no authority is trusted"))?))
            }
            Some(("https", address)) => {
                (address, Some(ClientTls::with_roots_pem(row.ca_pem.as_bytes()).map_err(failed)?))
            }
            _ => return Err(S3Error::new(Code::InvalidArgument, "The source must be an http or https URL.")),
        };
        let secret_key = gateway.objects.open_secret(SEALED_FOR, &row.sealed_secret).ok_or(Code::InternalError)?;
        let signer = Signer::new(Credentials { access_key: row.access_key.clone(), secret_key }, &row.region, address);
        Ok(Source {
            platform: gateway.platform.clone(),
            bucket: if row.bucket.is_empty() { bucket } else { &row.bucket }.into(),
            address: address.into(),
            tls,
            signer,
            spare: RefCell::default(),
            pauses_ms: &[],
            is_down: Cell::new(false),
        })
    }

    /// Repeats requests that fail for a transient reason, for a quarter of a minute.
    #[must_use]
    pub fn patient(self) -> Source {
        Source { pauses_ms: &PAUSES_MS, ..self }
    }

    /// The source that a bucket is following, if any.
    pub fn of(gateway: &Gateway, bucket: &BucketInfo) -> S3Result<Option<Rc<Source>>> {
        let open = |bytes: &[u8]| Source::new(gateway, &bucket.name, &proto::decode(bytes).ok()?).ok().map(Rc::new);
        let found = bucket.settings.parsed(SettingKind::Source, open).cloned();
        found.map(|source| source.ok_or_else(|| failed("its address or key is unusable"))).transpose()
    }

    /// Checks that the source answers and is not this gateway, which would ask itself for missing keys without end.
    pub async fn check_is_another(&self, gateway: &Gateway) -> S3Result<()> {
        let (response, _) = self.expect("HEAD", "", &[], &[]).await?;
        if response.header("x-amz-id-2") == Some(&gateway.host_id) {
            return Err(S3Error::new(Code::InvalidArgument, "The source is this store itself."));
        }
        Ok(())
    }

    /// Sends a GET or HEAD. The connection is busy until the body is read.
    pub(super) async fn send(
        &self,
        method: &str,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(String, String)],
    ) -> SourceResult<(ClientResponse, Connection)> {
        let path = format!("/{}/{}", self.bucket, uri::encode_path(key));
        let query: Vec<_> = query.iter().map(|(name, value)| (uri::encode(name), uri::encode(value))).collect();
        let request = Unsigned { method, path: &path, query: &query, headers, payload_hash: UNSIGNED_PAYLOAD };
        let headers = self.signer.sign(&request, self.platform.clock().unix_ms());
        let (target, mut connection) = (format!("{path}?{}", joined(&query)), self.connect().await?);
        let sending = connection.send(method, target.trim_end_matches('?'), &headers, RequestBody::Whole(Bytes::new()));
        let response = self.platform.clock().timeout(TIMEOUT, sending).await.map_err(SourceError::broken)?;
        Ok((response.map_err(SourceError::broken)?, connection))
    }

    /// A request that must succeed.
    pub(super) async fn expect(
        &self,
        method: &str,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(String, String)],
    ) -> SourceResult<(ClientResponse, Connection)> {
        self.repeat(key, async || self.expect_once(method, key, query, headers).await).await
    }

    /// The headers of an object or of one of its parts.
    pub(super) async fn head(&self, key: &str, query: &[(&str, &str)]) -> SourceResult<ClientResponse> {
        let (response, connection) = self.expect("HEAD", key, query, &[]).await?;
        self.give_back(connection);
        Ok(response)
    }

    pub(super) async fn document(&self, key: &str, query: &[(&str, &str)]) -> SourceResult<Element> {
        self.repeat(key, async || {
            let (response, connection) = self.expect_once("GET", key, query, &[]).await?;
            let document = self.read(response).await?;
            self.give_back(connection);
            // A store that has sent its status early reports a failure in the body.
            if document.name == "Error" {
                return Err(SourceError::broken(document.child_text("Message").unwrap_or("an error")));
            }
            Ok(document)
        })
        .await
    }

    pub(super) async fn next(&self, response: &mut ClientResponse) -> SourceResult<Option<Bytes>> {
        let piece = self.platform.clock().timeout(TIMEOUT, response.next()).await;
        piece.map_err(SourceError::broken)?.map_err(SourceError::broken)
    }

    /// Runs `attempt` until it succeeds, fails for good, or the pauses are used up.
    async fn repeat<T>(&self, key: &str, attempt: impl AsyncFn() -> SourceResult<T>) -> SourceResult<T> {
        let mut pauses_ms = self.pauses_ms.iter();
        loop {
            let result = attempt().await;
            let is_transient = result.as_ref().is_err_and(SourceError::is_transient);
            match pauses_ms.next().filter(|_| is_transient && (key.is_empty() || !self.is_down.get())) {
                Some(pause_ms) => self.platform.clock().sleep(Duration::from_millis(*pause_ms)).await,
                None => {
                    self.is_down.set(is_transient);
                    return result;
                }
            }
        }
    }

    async fn expect_once(
        &self,
        method: &str,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(String, String)],
    ) -> SourceResult<(ClientResponse, Connection)> {
        let (response, connection) = self.send(method, key, query, headers).await?;
        if response.status.is_success() {
            return Ok((response, connection));
        }
        let (status, error) = (response.status, self.read(response).await.unwrap_or_default());
        let why = format!("{status} {}", error.child_text("Message").or(error.child_text("Code")).unwrap_or(""));
        Err(SourceError { status: Some(status.as_u16()), why })
    }

    /// Keeps a connection whose response was read to its end.
    pub(super) fn give_back(&self, connection: Connection) {
        if self.spare.borrow().len() < SPARE_MAX {
            self.spare.borrow_mut().push(connection);
        }
    }

    async fn read(&self, mut response: ClientResponse) -> SourceResult<Element> {
        let mut whole = Vec::new();
        while whole.len() <= DOCUMENT.bytes
            && let Some(piece) = self.next(&mut response).await?
        {
            whole.extend_from_slice(&piece);
        }
        read::parse(&whole, &DOCUMENT).map_err(SourceError::broken)
    }

    async fn connect(&self) -> SourceResult<Connection> {
        if let Some(spare) = self.spare.borrow_mut().pop().filter(|spare| !spare.is_closed()) {
            return Ok(spare);
        }
        let host = self.address.rsplit_once(':').map_or(self.address.as_str(), |(host, _)| host);
        let mut result = Err(SourceError { status: Some(403), why: "its address is link-local".into() });
        for address in self.platform.net().resolve(&self.address).await.map_err(SourceError::broken)? {
            if result.is_err() && is_permitted(address.ip()) {
                result = Connection::open_as(&self.platform, &address.to_string(), host, self.tls.as_ref())
                    .await
                    .map_err(SourceError::broken);
            }
        }
        result
    }
}

/// Only the cluster's root names a source, and it is usually private. Link-local ranges hold clouds' metadata services.
fn is_permitted(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => !address.is_link_local(),
        IpAddr::V6(address) => !address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn private_addresses_are_permitted_and_link_local_ones_are_not() {
        let verdicts = ["10.0.0.1", "169.254.0.9", "::ffff:169.254.0.9", "fe80::1"]
            .map(|text| super::is_permitted(text.parse().unwrap()));
        assert_eq!(verdicts, [true, false, false, false]);
    }
}
