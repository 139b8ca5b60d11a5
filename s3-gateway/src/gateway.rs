//! What all requests of a gateway share, and the state of one request on its way through.
//!
//! Invariant: a [`Call`] is only made from an [`Authenticated`], so every handler has one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use client::kms::KeyService;
use client::object::Objects;
use client::object::api::{BucketInfo, WriteConditions};
use http::HeaderValue;
use http::request::Parts;
use platform::Platform;
use platform::connection_limiter::ConnectionLimiter;
use platform::shared::Shared;
use platform::stop::Stop;
use policy::principal::AccountId;
use rpc::budget::{Budget, Share};
use s3_client::dates;
use s3_client::xml::read::{self, Element, Limits};
use types::ids::RequestId;
use types::names::{BucketName, ObjectKey};

use crate::access_log::buffer::LogBuffer;
use crate::access_log::record::LoggedDeletion;
use crate::accounts::directory::Directory;
use crate::accounts::issuers::Issuers;
use crate::accounts::peer::Peer;
use crate::authentication::{Authenticated, Payload as SignedPayload, Verifier};
use crate::authorization::request_authorizer;
use crate::authorization::required::RequiredPermissions;
use crate::body::hashing::Md5Queue;
use crate::body::payload::{self, Payload};
use crate::config::Config;
use crate::errors::{Code, S3Error, S3Result};
use crate::http::request_body::RequestBody;
use crate::metrics::Metrics;
use crate::target::RequestTarget;

/// What one large body may hold on its way in: two hash jobs, the connection's buffer, decoding, and the appends in
/// flight with their parity.
const BODY_IN_MAX: u64 = 8 << 20;
/// And on its way out: the pieces that are read ahead.
const BODY_OUT_MAX: u64 = 6 << 20;
/// The memory budget for all bodies, unless one is configured.
const BUDGET_DEFAULT: u64 = 256 << 20;

/// The gateway of one reactor. [`Gateway::for_other_reactor`] names what the gateways of a process share.
pub struct Gateway {
    /// Clock, tasks, network and disks.
    pub platform: Platform,
    /// The object layer.
    pub objects: Objects,
    /// Wraps the data keys of SSE-S3 and SSE-KMS objects.
    pub key_service: Box<dyn KeyService>,
    /// Its settings.
    pub config: Config,
    /// Checks signatures.
    pub verifier: Verifier,
    /// Accounts, keys and sessions.
    pub directory: Directory,
    /// The keys of identity providers.
    pub issuers: Issuers,
    /// Held while an account is changed, so that this gateway's requests do not make each other retry.
    pub iam_changes: Arc<tokio::sync::Mutex<()>>,
    /// Batches MD5 across the bodies in flight.
    pub md5_queue: Md5Queue,
    /// Its metrics.
    pub metrics: Shared<Metrics>,
    /// Lines of access logs that are not written yet.
    pub access_log: RefCell<LogBuffer>,
    /// Its connections.
    pub limiter: ConnectionLimiter,
    /// The shutdown signal.
    pub stop: Stop,
    /// The readiness that health checks report.
    pub is_ready: Shared<bool>,
    /// The text of `x-amz-id-2`.
    pub host_id: String,
    request_prefix: u64,
    request_count: Cell<u64>,
    body_memory: Budget,
    date: RefCell<(u64, HeaderValue)>,
}

impl Gateway {
    /// A gateway in front of `objects`.
    pub fn new(platform: &Platform, objects: Objects, config: Config, stop: Stop) -> Gateway {
        let mut random = [0; 32];
        platform.random().fill(&mut random);
        Gateway {
            platform: platform.clone(),
            directory: Directory::new(&objects, platform.clock()),
            issuers: Issuers::new(config.egress(platform), platform.clock()),
            iam_changes: Arc::default(),
            key_service: Box::new(objects.kms()),
            objects,
            verifier: Verifier::of_gateway(&config),
            limiter: ConnectionLimiter::new(config.connections_max),
            stop,
            is_ready: Shared::new(true),
            body_memory: Budget::new(config.memory_budget_bytes.unwrap_or(BUDGET_DEFAULT) as usize),
            config,
            md5_queue: Md5Queue::default(),
            metrics: Shared::default(),
            access_log: RefCell::default(),
            host_id: crypto::hash::base64_encode(&random[8..]),
            request_prefix: platform.random().next_u64(),
            request_count: Cell::new(0),

            date: RefCell::new((u64::MAX, HeaderValue::from_static(""))),
        }
    }

    /// Makes the gateway of another reactor of this process, from that reactor's object layer.
    pub fn for_other_reactor(&self) -> impl FnOnce(&Platform, Objects) -> Gateway + Send + use<> {
        let (config, stop, is_ready, host_id) =
            (self.config.clone(), self.stop.clone(), self.is_ready.clone(), self.host_id.clone());
        let (limiter, body_memory, md5_queue) =
            (self.limiter.clone(), self.body_memory.clone(), self.md5_queue.clone());
        let (metrics, iam_changes, used_keys) =
            (self.metrics.clone(), self.iam_changes.clone(), self.directory.used_account_keys.clone());
        move |platform, objects| {
            let mut own = Gateway::new(platform, objects, config, stop);
            own.directory.used_account_keys = used_keys;
            Gateway { iam_changes, md5_queue, metrics, limiter, is_ready, host_id, body_memory, ..own }
        }
    }

    /// A fresh request id, unlike any other of this process. It goes with every call that the
    /// request causes, down to the records on the disks.
    pub fn next_request_id(&self) -> RequestId {
        let count = self.request_count.get();
        self.request_count.set(count.wrapping_add(1));
        // An odd multiplier walks through all 64-bit values before one comes again.
        RequestId(self.request_prefix.wrapping_add(count.wrapping_mul(0x9E37_79B9_7F4A_7C15)))
    }

    /// The `Date` header of now, formatted once a second.
    pub fn date_header(&self) -> HeaderValue {
        let now_ms = self.platform.clock().unix_ms();
        let mut date = self.date.borrow_mut();
        if date.0 != now_ms / 1_000 {
            let text = dates::http_date(now_ms);
            *date = (now_ms / 1_000, HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static("")));
        }
        date.1.clone()
    }

    /// Sets memory aside for a body of `len` bytes on its way in, until the guard is dropped.
    pub fn reserve_incoming(&self, len: u64) -> S3Result<MemoryReservation> {
        // A small body is in memory at most twice: as received, and packed with others.
        self.reserve(len.saturating_mul(2).min(BODY_IN_MAX))
    }

    /// Sets memory aside for a body of `len` bytes on its way out, until the guard is dropped.
    pub fn reserve_outgoing(&self, len: u64) -> S3Result<MemoryReservation> {
        self.reserve(len.min(BODY_OUT_MAX))
    }

    fn reserve(&self, bytes: u64) -> S3Result<MemoryReservation> {
        let Some(share) = self.body_memory.take(bytes as usize) else {
            // Evict a paused download, so that its memory is free when the client retries.
            self.limiter.end_a_pause();
            return Err(Code::SlowDown.into());
        };
        Ok(share)
    }
}

/// Memory set aside for a body.
pub type MemoryReservation = Share;

/// An authenticated request on its way through.
pub struct Call {
    /// The gateway it came to.
    pub gateway: Rc<Gateway>,
    /// Head of the request.
    pub parts: Rc<Parts>,
    /// What it points at.
    pub target: RequestTarget,
    /// The sender.
    pub caller: Authenticated,
    /// The rights that it needs on its target.
    pub need: Rc<RequiredPermissions>,
    /// Its body until a handler takes it.
    pub incoming: Option<RequestBody>,
    /// Memory set aside for the body.
    pub reservation: Option<MemoryReservation>,
    /// What a DeleteObjects has done, for the access log.
    pub deletions: Vec<LoggedDeletion>,
}

impl Call {
    /// A request whose body is not attached yet.
    pub fn new(
        gateway: &Rc<Gateway>,
        parts: Parts,
        target: RequestTarget,
        caller: Authenticated,
        need: RequiredPermissions,
    ) -> Call {
        let (gateway, parts, need) = (gateway.clone(), Rc::new(parts), Rc::new(need));
        Call { gateway, parts, target, caller, need, incoming: None, reservation: None, deletions: Vec::new() }
    }

    /// What it needs, for a handler that finds condition keys in the body before it opens the bucket.
    pub fn need_mut(&mut self) -> &mut RequiredPermissions {
        Rc::make_mut(&mut self.need)
    }

    /// A write that the store makes for a bucket's owner. It needs no rights, and follows the bucket's defaults.
    pub(crate) fn internal(gateway: &Rc<Gateway>, bucket: &BucketInfo, key: &str, headers: http::HeaderMap) -> Call {
        let (mut parts, mut target) = (http::Request::new(()).into_parts().0, RequestTarget::default());
        (parts.method, parts.headers) = (http::Method::PUT, headers);
        (target.bucket, target.key) = (Some(bucket.name.clone()), Some(key.to_owned()));
        Call::new(gateway, parts, target, Authenticated::internal(&bucket.owner), RequiredPermissions::default())
    }

    /// The conditions of a write. Only the migration's own calls can make it an import.
    pub fn write_conditions(&self) -> S3Result<WriteConditions> {
        Ok(WriteConditions {
            imported: self.parts.extensions.get().copied(),
            ..crate::headers::write_conditions(&self.parts.headers)?
        })
    }

    /// Where the request comes from.
    pub fn peer(&self) -> Peer {
        Peer::of(&self.parts)
    }

    /// A header as text; one that is not text counts as bad.
    pub fn header(&self, name: &'static str) -> S3Result<Option<&str>> {
        crate::headers::text(&self.parts.headers, name)
    }

    /// The bucket's name, if it is valid.
    pub fn bucket_name(&self) -> S3Result<BucketName> {
        // A bucket with an invalid name cannot exist; only CreateBucket explains the rule.
        BucketName::new(self.target.bucket.as_deref().unwrap_or("")).map_err(|_| Code::NoSuchBucket.into())
    }

    /// The key.
    pub fn key(&self) -> S3Result<ObjectKey> {
        Ok(ObjectKey::new(self.target.key.as_deref().unwrap_or(""))?)
    }

    /// The bucket, if the caller has the rights that the operation needs and the expected owner is right.
    pub async fn bucket(&self) -> S3Result<BucketInfo> {
        request_authorizer::open(self, self.own_bucket().await?, self.need.clone()).await
    }

    /// The same with its settings and the caller's rights as they are now, for answers that need no other query.
    pub async fn fresh_bucket(&self) -> S3Result<BucketInfo> {
        match request_authorizer::open_current(self, self.own_bucket().await?, self.need.clone()).await {
            // The cached bucket is gone, and another may have its name.
            Err(error) if error.code == Code::NoSuchBucket => {
                request_authorizer::open_current(self, self.own_bucket().await?, self.need.clone()).await
            }
            bucket => bucket,
        }
    }

    /// Any bucket (of a copy's source, say), under the same rules.
    pub async fn open_bucket(
        &self,
        name: &BucketName,
        expected_owner: Option<&str>,
        need: RequiredPermissions,
    ) -> S3Result<BucketInfo> {
        request_authorizer::open(self, self.find_bucket(name, expected_owner).await?, Rc::new(need)).await
    }

    async fn own_bucket(&self) -> S3Result<BucketInfo> {
        self.find_bucket(&self.bucket_name()?, self.header("x-amz-expected-bucket-owner")?).await
    }

    /// The owner may be expected by its account's name or id.
    async fn find_bucket(&self, name: &BucketName, expected_owner: Option<&str>) -> S3Result<BucketInfo> {
        let bucket = self.gateway.objects.bucket(name).await?;
        let is_owner =
            |owner: &str| owner == bucket.owner || AccountId::parse(owner) == Some(AccountId::of(&bucket.owner));
        if expected_owner.is_none_or(is_owner) { Ok(bucket) } else { Err(Code::AccessDenied.into()) }
    }

    /// Takes the body as a document with this root element.
    pub async fn document(&mut self, root: &str, limits: &Limits) -> S3Result<Element> {
        let payload = self.payload_or_empty()?;
        let bytes = crate::body::receive::document(payload, &self.parts.headers, limits.bytes, false).await?;
        read::parse(&bytes, limits).ok().filter(|found| found.name == root).ok_or_else(|| Code::MalformedXML.into())
    }

    /// Takes the body; its length must be known. Memory is set aside for it.
    pub fn payload(&mut self) -> S3Result<Payload> {
        let signed = std::mem::replace(&mut self.caller.payload, SignedPayload::Unsigned);
        let len = payload::decoded_len(&self.parts.headers, &signed)?.ok_or(Code::MissingContentLength)?;
        self.take_payload(signed, len)
    }

    /// Takes the body of a request that may do without one.
    pub fn payload_or_empty(&mut self) -> S3Result<Payload> {
        let signed = std::mem::replace(&mut self.caller.payload, SignedPayload::Unsigned);
        let len = payload::decoded_len(&self.parts.headers, &signed)?.unwrap_or(0);
        self.take_payload(signed, len)
    }

    fn take_payload(&mut self, signed: SignedPayload, len: u64) -> S3Result<Payload> {
        let incoming = self.incoming.take().ok_or_else(|| S3Error::from(Code::InternalError))?;
        let idle = self.gateway.config.body_timeout();
        let payload = Payload::new(&self.gateway.platform, incoming, &self.parts.headers, signed, len, idle)?;
        self.reservation = Some(self.gateway.reserve_incoming(len)?);
        let received = &mut self.gateway.metrics.lock().received_bytes;
        *received = received.saturating_add(len);
        Ok(payload)
    }
}
