//! Requests to a remote, within its bandwidth. Those that fail for a transient reason are repeated.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use crypto::hash::{base64_encode, hex_encode, md5, sha256};
use futures_util::future::join;
use mirror::throttle::Throttle;
use platform::Platform;
use platform::tls::ClientTls;
use proto::remote::rows::RemoteAccess;
use s3_client::client::{Call, Client, Endpoint};
use s3_client::connection::{ClientResponse, RequestBody};
use s3_client::proxy::Proxy;
use s3_client::retry;
use s3_client::signer::Credentials;
use s3_client::xml::read::Limits;
use tokio::sync::mpsc;

use super::failure::Failed;
use super::location::Location;
use crate::error::{RemoteError, Result};

const PAUSES_MS: [u64; 7] = [50, 200, 500, 1000, 2000, 4000, 8000];
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses between the retries of a request that an operator or the monitor waits for.
const HASTY_PAUSES_MS: [u64; 3] = [50, 200, 500];
const HASTY_TIMEOUT: Duration = Duration::from_secs(5);
const ERROR_DOCUMENT: Limits = Limits { bytes: 64 << 10, elements: 256 };
/// Nothing longer is read into memory.
const BODY_LEN_MAX: usize = 1 << 30;
/// The object on which requests are tried.
pub(super) const PROBE: &str = ".bixi/abilities";
pub(super) const TAGS_HEADER: &str = "x-amz-tagging";

/// A prefix in a bucket of an S3 store.
pub(crate) struct Remote {
    pub name: String,
    pub(super) location: Location,
    client: Client,
    throttle: Rc<Throttle>,
    pauses_ms: &'static [u64],
    /// The longest `Retry-After` that is waited for.
    timeout: Duration,
    /// The store has refused tags as something that it does not implement.
    lacks_tags: Cell<bool>,
    /// See [`RemoteAccess::storage_class`].
    cold_class: String,
    /// Whether requests carry a `Content-MD5` header, which a bucket with object lock requires.
    sends_md5: Cell<bool>,
    sent_bytes: Cell<u64>,
}

/// What a client of a remote is made of.
#[derive(Clone)]
pub(crate) struct RemoteConfig {
    pub name: String,
    pub location: Location,
    pub access: RemoteAccess,
    pub credentials: Credentials,
    pub proxy: Option<Proxy>,
    /// The authorities that the machine trusts.
    pub system_tls: Option<ClientTls>,
}

/// The body of a request, with its SHA-256.
struct Payload {
    bytes: Bytes,
    hash: [u8; 32],
}

/// A request that changes an object.
#[derive(Clone)]
pub(crate) struct ObjectRequest<'a> {
    pub method: &'a str,
    pub name: &'a str,
    pub query: &'a [(&'a str, &'a str)],
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

/// The answer to a request that has succeeded.
pub(crate) struct Received {
    pub head: ClientResponse,
    pub body: Bytes,
}

impl Remote {
    /// Creates a client that waits for a while for a slow or failing store.
    pub fn patient(platform: &Platform, config: RemoteConfig) -> Result<Remote> {
        Remote::new(platform, config, &PAUSES_MS, TIMEOUT)
    }

    /// Creates a client that gives up within seconds.
    pub fn hasty(platform: &Platform, config: RemoteConfig) -> Result<Remote> {
        Remote::new(platform, config, &HASTY_PAUSES_MS, HASTY_TIMEOUT)
    }

    fn new(platform: &Platform, config: RemoteConfig, pauses_ms: &'static [u64], timeout: Duration) -> Result<Remote> {
        let RemoteConfig { name, location, access, credentials, proxy, system_tls } = config;
        let tls = match (location.is_https, access.ca_pem.as_bytes()) {
            (false, _) => None,
            (true, []) => Some(system_tls.ok_or_else(|| {
                RemoteError::Invalid("this machine trusts no authority; give --remote-ca-file".into())
            })?),
            (true, pem) => {
                Some(ClientTls::with_roots_pem(pem).map_err(|error| RemoteError::Invalid(error.to_string()))?)
            }
        };
        let client =
            Client::new(platform, Endpoint { addr: location.address(), tls }, credentials, &access.region, timeout);
        // Refuse only link-local addresses. Only an operator configures a remote, and it is often on a private network.
        let client = client.with_host(&location.host_header()).refusing_link_local().with_proxy(proxy);
        let throttle = Rc::new(Throttle::default());
        throttle.set_limit(access.bandwidth);
        Ok(Remote {
            name,
            location,
            client,
            throttle,
            pauses_ms,
            timeout,
            lacks_tags: Cell::new(false),
            cold_class: access.storage_class,
            sends_md5: Cell::new(false),
            sent_bytes: Cell::new(0),
        })
    }

    pub fn platform(&self) -> &Platform {
        self.client.platform()
    }

    /// Makes this client share a bandwidth limit with other clients of the remote.
    pub fn sharing(self, throttle: &Rc<Throttle>) -> Remote {
        Remote { throttle: Rc::clone(throttle), ..self }
    }

    /// The total size of the objects that this client has written.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes.get()
    }

    /// Names are relative to the prefix. `hash` is the SHA-256 of the bytes, by which the store checks them.
    pub async fn put(&self, name: &str, bytes: Bytes, hash: [u8; 32]) -> Result<()> {
        self.put_with(name, Payload { bytes, hash }, None).await.map_err(|failed| self.error("write", name, failed))
    }

    /// Like `put`, in the storage class that the operator has chosen for cold data.
    pub async fn put_cold(&self, name: &str, bytes: Bytes, hash: [u8; 32]) -> Result<()> {
        let class = (!self.cold_class.is_empty()).then_some(("x-amz-storage-class", self.cold_class.as_str()));
        self.put_with(name, Payload { bytes, hash }, class).await.map_err(|failed| self.error("write", name, failed))
    }

    /// Like `put`, but an object that exists stays as it is, if the store has conditional writes. The caller reads the object
    /// to learn whose it is.
    pub async fn put_unless_present(&self, name: &str, bytes: Bytes, hash: [u8; 32]) -> Result<()> {
        match self.put_with(name, Payload { bytes: bytes.clone(), hash }, Some(("if-none-match", "*"))).await {
            Err(failed) if failed.lacks("if-none-match") => self.put(name, bytes, hash).await,
            Err(failed) if failed.status != Some(412) => Err(self.error("write", name, failed)),
            _ => Ok(()),
        }
    }

    async fn put_with(
        &self,
        name: &str,
        payload: Payload,
        header: Option<(&str, &str)>,
    ) -> std::result::Result<(), Failed> {
        let path = self.path_of(name);
        loop {
            let sends_md5 = self.sends_md5.get();
            let bytes = payload.bytes.clone();
            let mut headers = Vec::from_iter(header.map(|(name, value)| (name.to_owned(), value.to_owned())));
            if sends_md5 {
                let digest = self.platform().hashing_pool().run(move || md5(&bytes)).await;
                headers.push(("content-md5".to_owned(), base64_encode(&digest)));
            }
            match self.repeat(&Call { method: "PUT", path: &path, query: &[], headers: &headers }, &payload).await {
                Err(failed) if failed.asks_for_md5() && !sends_md5 => self.sends_md5.set(true),
                Err(failed) => return Err(failed),
                Ok(_) => break,
            }
        }
        self.sent_bytes.update(|sent| sent + payload.bytes.len() as u64);
        Ok(())
    }

    /// `None` if there is no such object, or the range lies behind its end.
    pub async fn get(&self, name: &str, version: Option<&str>, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let query = Vec::from_iter(version.map(|version| ("versionId", version)));
        let header =
            |range: &Range<u64>| ("range".to_owned(), format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        let headers = Vec::from_iter(range.as_ref().map(header));
        let call = Call { method: "GET", path: &self.path_of(name), query: &query, headers: &headers };
        match (self.repeat(&call, &Payload::empty()).await, range) {
            // A store may ignore the range.
            (Ok(Received { head, body: whole }), Some(range)) if head.status == 200 => {
                let [start, end] = [range.start, range.end].map(|offset| offset.min(whole.len() as u64) as usize);
                Ok(Some(whole.slice(start..end)))
            }
            (Ok(received), _) => Ok(Some(received.body)),
            (Err(failed), _) if failed.status == Some(416) || failed.is_no_such_key() => Ok(None),
            (Err(failed), _) => Err(self.error("read", name, failed)),
        }
    }

    /// It succeeds if there is no such object.
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.delete_version(name, None).await
    }

    /// Without a version, a bucket with versioning only gets a delete marker.
    pub async fn delete_version(&self, name: &str, version: Option<&str>) -> Result<()> {
        let query = Vec::from_iter(version.map(|version| ("versionId", version)));
        let call = Call { method: "DELETE", path: &self.path_of(name), query: &query, headers: &[] };
        match self.repeat(&call, &Payload::empty()).await {
            Err(failed) if !failed.is_already_deleted() => Err(self.error("delete", name, failed)),
            _ => Ok(()),
        }
    }

    /// Sets `has_doubt` if an attempt has got no clear answer, and may still take effect. A store that does not implement tags
    /// gets the object without them. The answer is `None` if nothing was left to do: the request only sets tags, and the store
    /// has none, or it deletes what is not there.
    pub async fn write(&self, request: ObjectRequest<'_>, has_doubt: &Cell<bool>) -> Result<Option<Received>> {
        let sets_tags = request.query.iter().any(|(parameter, _)| *parameter == "tagging");
        let has_tags = request.headers.iter().any(|(header, _)| header == TAGS_HEADER);
        let without_tags = || {
            let mut plain = request.clone();
            plain.headers.retain(|(header, _)| header != TAGS_HEADER);
            plain
        };
        let first = if self.lacks_tags.get() { without_tags() } else { request.clone() };
        let result = match self.write_once(first, has_doubt).await {
            Err(failed) if sets_tags && failed.lacks("tagging") => return Ok(None),
            Err(failed) if request.method == "DELETE" && failed.is_already_deleted() => return Ok(None),
            Err(failed) if has_tags && failed.lacks("tagging") => {
                if request.name != PROBE && Box::pin(self.takes_plain_tags()).await? {
                    return Err(self.error("write", request.name, failed));
                }
                self.write_once(without_tags(), has_doubt).await.inspect(|_| self.lacks_tags.set(true))
            }
            result => result,
        };
        result.map(Some).map_err(|failed| self.error("write", request.name, failed))
    }

    /// Whether the store takes an object with a simple tag. If so, a refusal of other tags concerns only their object.
    async fn takes_plain_tags(&self) -> Result<bool> {
        let headers = vec![(TAGS_HEADER.to_owned(), "probe=1".to_owned())];
        let request = ObjectRequest { method: "PUT", name: PROBE, query: &[], headers, body: Bytes::new() };
        match self.write_once(request, &Cell::new(false)).await {
            Err(failed) if failed.lacks("tagging") => Ok(false),
            Err(failed) => Err(self.error("write", PROBE, failed)),
            Ok(answer) => {
                // A key that may not delete leaves the probe behind.
                _ = self.delete_version(PROBE, answer.head.header("x-amz-version-id")).await;
                Ok(true)
            }
        }
    }

    /// Whether the store has refused tags, and has then taken an object without them.
    pub(super) fn lacks_tags(&self) -> bool {
        self.lacks_tags.get()
    }

    async fn write_once(
        &self,
        request: ObjectRequest<'_>,
        has_doubt: &Cell<bool>,
    ) -> std::result::Result<Received, Failed> {
        let ObjectRequest { method, name, query, mut headers, body: bytes } = request;
        let hashed = bytes.clone();
        let (hash, digest) = self.platform().hashing_pool().run(move || (sha256(&hashed), md5(&hashed))).await;
        headers
            .extend((method == "PUT" || !bytes.is_empty()).then(|| ("content-md5".to_owned(), base64_encode(&digest))));
        let call = Call { method, path: &self.path_of(name), query, headers: &headers };
        let payload = Payload { bytes, hash };
        let attempt = async || {
            self.attempt(&call, &payload)
                .await
                .inspect_err(|failed| has_doubt.update(|had| had || failed.is_transient()))
        };
        self.with_pauses(attempt).await
    }

    /// `None` if there is no such object.
    pub async fn head(&self, name: &str) -> Result<Option<ClientResponse>> {
        match self
            .repeat(&Call { method: "HEAD", path: &self.path_of(name), query: &[], headers: &[] }, &Payload::empty())
            .await
        {
            Err(failed) if failed.status == Some(404) => Ok(None),
            result => result.map(|received| Some(received.head)).map_err(|failed| self.error("read", name, failed)),
        }
    }

    /// The document of one of the bucket's settings; `None` if the store does not tell.
    pub async fn get_setting(&self, setting: &str) -> Result<Option<Bytes>> {
        let call = Call { method: "GET", path: &self.location.path(""), query: &[(setting, "")], headers: &[] };
        match self.repeat(&call, &Payload::empty()).await {
            Err(failed) if failed.is_transient() => Err(self.error("read", setting, failed)),
            result => Ok(result.ok().map(|received| received.body)),
        }
    }

    /// The bucket and the key of a name.
    pub fn place_of(&self, name: &str) -> (&str, String) {
        (&self.location.bucket, format!("{}{name}", self.location.prefix))
    }

    /// The answer to a listing of the bucket.
    pub(super) async fn get_listing(&self, directory: &str, query: &[(&str, &str)]) -> Result<Bytes> {
        let call = Call { method: "GET", path: &self.location.path(""), query, headers: &[] };
        self.repeat(&call, &Payload::empty())
            .await
            .map(|received| received.body)
            .map_err(|failed| self.error("list", directory, failed))
    }

    fn path_of(&self, name: &str) -> String {
        self.location.path(&format!("{}{name}", self.location.prefix))
    }

    async fn repeat(&self, call: &Call<'_>, payload: &Payload) -> std::result::Result<Received, Failed> {
        self.with_pauses(async || self.attempt(call, payload).await).await
    }

    async fn with_pauses(
        &self,
        attempt: impl AsyncFn() -> std::result::Result<Received, Failed>,
    ) -> std::result::Result<Received, Failed> {
        let least_pause = |failed: &Failed| failed.is_transient().then_some(failed.retry_after.min(self.timeout));
        retry::repeat_as_asked(self.platform().clock(), self.pauses_ms, least_pause, attempt).await
    }

    async fn attempt(&self, call: &Call<'_>, payload: &Payload) -> std::result::Result<Received, Failed> {
        let (sender, pieces) = mpsc::channel(1);
        let body = match payload.bytes.len() as u64 {
            0 => RequestBody::Whole(Bytes::new()),
            len => RequestBody::Channel { pieces, len },
        };
        let hash = hex_encode(&payload.hash);
        let (response, ()) = join(self.client.send(call, body, &hash), self.feed(sender, payload.bytes.clone())).await;
        let (mut response, connection) = response?;
        let status = response.status.as_u16();
        if !response.status.is_success() {
            return Err(self.refusal(response).await);
        }
        let mut whole = Vec::new();
        while let Some(piece) = self.client.next(&mut response).await? {
            if whole.len() + piece.len() > BODY_LEN_MAX {
                return Err(Failed { status: Some(status), why: "the answer is too long".into(), ..Failed::default() });
            }
            self.throttle.admit(self.platform().clock(), piece.len() as u64).await;
            whole.extend_from_slice(&piece);
        }
        self.client.give_back(connection);
        Ok(Received { head: response, body: whole.into() })
    }

    /// Feeds a body to its request piece by piece. It gives up if the connection accepts nothing, and the request then
    /// reports the error.
    async fn feed(&self, sender: mpsc::Sender<Bytes>, mut bytes: Bytes) {
        let clock = self.platform().clock();
        while !bytes.is_empty() && !sender.is_closed() {
            let piece = bytes.split_to(bytes.len().min(self.throttle.read_len() as usize));
            self.throttle.admit(clock, piece.len() as u64).await;
            if clock.timeout(2 * TIMEOUT, sender.send(piece)).await.is_err() {
                return;
            }
        }
    }

    async fn refusal(&self, mut response: ClientResponse) -> Failed {
        let document = self.client.read_error(&mut response, &ERROR_DOCUMENT).await;
        let status = response.status.as_u16();
        let code = document.code.unwrap_or_default();
        let region = response.header("x-amz-bucket-region").filter(|_| matches!(status, 301 | 307 | 400));
        let region = region.map(|region| format!(" Its region is {region}.")).unwrap_or_default();
        let why = format!("{status} {code}: {}{region}", document.message.unwrap_or_default());
        let now_ms = self.platform().clock().unix_ms();
        let retry_after = response.header("retry-after").and_then(|header| retry::retry_after(header, now_ms));
        Failed { status: Some(status), code, why, retry_after: retry_after.unwrap_or_default() }
    }

    fn error(&self, action: &str, name: &str, failed: Failed) -> RemoteError {
        failed.into_error(action, name, &self.name)
    }
}

impl Payload {
    fn empty() -> Payload {
        Payload { bytes: Bytes::new(), hash: sha256(&[]) }
    }
}
