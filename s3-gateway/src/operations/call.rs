//! One request as its handler sees it.
//!
//! Invariant: a [`Call`] is only made from an [`Authenticated`], and it hands out a bucket only after authorization.

use std::rc::Rc;

use client::object::api::{BucketInfo, WriteConditions};
use client::object::metadata::ObjectMeta;
use http::request::Parts;
use platform::fair_budget::{Holder, Portion};
use policy::principal::AccountId;
use proto::lock::{DAY_MS, LockMode};
use proto::migration::Imported;
use proto::remote::replication::REPLICATION_HEADER;
use s3_client::xml::read::{self, Element, Limits};
use types::names::{BucketName, ObjectKey, ROOT_ACCOUNT};

use crate::access_log::record::LoggedDeletion;
use crate::accounts::peer::Peer;
use crate::authentication::{Authenticated, SessionKey};
use crate::authorization::request_authorizer::RequestAuthorizer;
use crate::authorization::required::RequiredPermissions;
use crate::body::payload::{self, Payload, SignedPayload};
use crate::body::receive;
use crate::body::request_body::RequestBody;
use crate::config::Dialect;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::meter::RequestMeter;
use crate::protocol::minio;
use crate::protocol::target::RequestTarget;

pub struct Call {
    pub gateway: Rc<Gateway>,
    pub parts: Rc<Parts>,
    pub target: RequestTarget,
    pub caller: Authenticated,
    /// The rights that it needs on its target.
    pub need: Rc<RequiredPermissions>,
    /// Its body until a handler takes it.
    pub incoming: Option<RequestBody>,
    /// Memory set aside for the body.
    pub reservation: Option<Portion>,
    pub meter: RequestMeter,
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
        let gateway = gateway.clone();
        let parts = Rc::new(parts);
        let need = Rc::new(need);
        Call {
            gateway,
            parts,
            target,
            caller,
            need,
            incoming: None,
            reservation: None,
            meter: RequestMeter::default(),
            deletions: Vec::new(),
        }
    }

    /// Gives access to the required permissions, for a handler that finds condition keys in the body before it opens
    /// the bucket.
    pub fn need_mut(&mut self) -> &mut RequiredPermissions {
        Rc::make_mut(&mut self.need)
    }

    /// A write that the store makes for a bucket's owner. It needs no rights, and follows the bucket's defaults.
    pub(crate) fn internal(gateway: &Rc<Gateway>, bucket: &BucketInfo, key: &str, headers: http::HeaderMap) -> Call {
        let mut parts = http::Request::new(()).into_parts().0;
        let mut target = RequestTarget::default();
        (parts.method, parts.headers) = (http::Method::PUT, headers);
        (target.bucket, target.key) = (Some(bucket.name.clone()), Some(key.to_owned()));
        Call::new(gateway, parts, target, Authenticated::internal(&bucket.owner), RequiredPermissions::default())
    }

    /// The conditions of a write. Only the migration's own calls can make it an import.
    pub fn write_conditions(&self) -> S3Result<WriteConditions> {
        Ok(WriteConditions {
            imported: self.parts.extensions.get().copied(),
            ..crate::protocol::headers::write_conditions(&self.parts.headers)?
        })
    }

    /// Whether it was made by [`Call::internal`].
    pub fn is_internal(&self) -> bool {
        self.need.rights.is_empty() && self.caller.mechanism.is_none() && !self.caller.identity.user.is_empty()
    }

    /// Whether a migration makes this write.
    pub fn is_import(&self) -> bool {
        self.parts.extensions.get::<Imported>().is_some()
    }

    /// How the values of metadata are spelt. The console and other clusters always use AWS's dialect.
    pub fn metadata_dialect(&self) -> Dialect {
        let is_console = self.parts.extensions.get::<SessionKey>().is_some();
        let is_replication = self.parts.headers.contains_key(REPLICATION_HEADER);
        if is_console || is_replication { Dialect::Aws } else { self.gateway.config.compatibility }
    }

    /// Refuses a lock by which a tenant would bind the operator for longer than the configuration allows.
    pub fn require_lockable_for(&self, mode: LockMode, lasts_ms: u64) -> S3Result<()> {
        let binds = mode == LockMode::Compliance && self.caller.identity.user != ROOT_ACCOUNT && !self.is_import();
        match self.gateway.config.tenant_compliance_max_days {
            Some(days) if binds && lasts_ms > days.saturating_mul(DAY_MS) => {
                let why = format!("The operator allows a retention in compliance mode for at most {days} days.");
                Err(S3Error::new(Code::InvalidRetentionPeriod, why))
            }
            _ => Ok(()),
        }
    }

    pub fn peer(&self) -> Peer {
        Peer::of(&self.parts)
    }

    /// A header as text; one that is not text counts as bad.
    pub fn header(&self, name: &'static str) -> S3Result<Option<&str>> {
        crate::protocol::headers::text(&self.parts.headers, name)
    }

    /// The bucket's name, if it is valid.
    pub fn bucket_name(&self) -> S3Result<BucketName> {
        // A bucket with an invalid name cannot exist; only CreateBucket explains the rule.
        BucketName::new(self.target.bucket.as_deref().unwrap_or("")).map_err(|_| Code::NoSuchBucket.into())
    }

    pub fn key(&self) -> S3Result<ObjectKey> {
        Ok(ObjectKey::new(self.target.key.as_deref().unwrap_or(""))?)
    }

    /// The bucket, if the caller has the rights that the operation needs and the expected owner is right.
    pub async fn bucket(&self) -> S3Result<BucketInfo> {
        self.authorize(self.own_bucket().await?, self.need.clone()).await
    }

    /// Returns the authorized bucket with its current settings and the caller's current rights instead of cached ones.
    /// It is for responses that need no other query.
    pub async fn fresh_bucket(&self) -> S3Result<BucketInfo> {
        self.fresh_bucket_for(self.need.clone()).await
    }

    /// The same for other rights than those that the request's headers call for.
    pub async fn fresh_bucket_for(&self, need: Rc<RequiredPermissions>) -> S3Result<BucketInfo> {
        match self.authorize_current(self.own_bucket().await?, need.clone()).await {
            // The cached bucket is gone, and another may have its name.
            Err(error) if error.code == Code::NoSuchBucket => {
                self.authorize_current(self.own_bucket().await?, need).await
            }
            bucket => bucket,
        }
    }

    /// Opens any bucket, such as the source of a copy, with the same checks as for the request's own bucket.
    pub async fn open_bucket(
        &self,
        name: &BucketName,
        expected_owner: Option<&str>,
        need: RequiredPermissions,
    ) -> S3Result<BucketInfo> {
        self.authorize(self.find_bucket(name, expected_owner).await?, Rc::new(need)).await
    }

    /// `bucket`, if the caller has these rights there. Cached policies may allow it.
    pub async fn authorize(&self, bucket: BucketInfo, need: Rc<RequiredPermissions>) -> S3Result<BucketInfo> {
        self.charged(self.authorizer(bucket, need).open().await?).await
    }

    /// Like `authorize`, as if the request had these headers.
    pub async fn authorize_as(
        &self,
        parts: Rc<Parts>,
        bucket: BucketInfo,
        need: Rc<RequiredPermissions>,
    ) -> S3Result<BucketInfo> {
        self.charged(RequestAuthorizer::new(&self.gateway, &parts, &self.caller, bucket, need).open().await?).await
    }

    /// Like `authorize`, but with the bucket's current settings and the caller's current rights instead of cached ones.
    pub async fn authorize_current(&self, bucket: BucketInfo, need: Rc<RequiredPermissions>) -> S3Result<BucketInfo> {
        self.charged(self.authorizer(bucket, need).open_current().await?).await
    }

    /// Checks a request that is about no existing bucket: it lists buckets, or creates the one with this name.
    pub async fn authorize_in_account(&self, name: &str) -> S3Result<()> {
        RequestAuthorizer::check_in_account(&self.gateway, &self.parts, &self.caller, name, &self.need).await
    }

    /// Whether a request that has read an object has a further right to it.
    pub fn also_allows(&self, bucket: &BucketInfo, need: &RequiredPermissions, object: &ObjectMeta) -> bool {
        self.authorizer(bucket.clone(), self.need.clone()).allows(need, Some(object))
    }

    /// Charges an anonymous request to the owner of the bucket that has allowed it.
    async fn charged(&self, bucket: BucketInfo) -> S3Result<BucketInfo> {
        if self.meter.holder() == Holder::Unknown {
            Box::pin(self.meter.admit(self.gateway.tenant(&bucket.owner))).await?;
        }
        if bucket.owner != self.caller.identity.user && self.target.bucket.as_deref() == Some(bucket.name.as_str()) {
            self.meter.name_bucket(&bucket.name);
        }
        Ok(bucket)
    }

    fn authorizer(&self, bucket: BucketInfo, need: Rc<RequiredPermissions>) -> RequestAuthorizer {
        RequestAuthorizer::new(&self.gateway, &self.parts, &self.caller, bucket, need)
    }

    async fn own_bucket(&self) -> S3Result<BucketInfo> {
        let bucket = self.find_bucket(&self.bucket_name()?, self.header("x-amz-expected-bucket-owner")?).await?;
        if bucket.owner == self.caller.identity.user {
            self.meter.name_bucket(&bucket.name);
        }
        Ok(bucket)
    }

    /// Looks a bucket up and checks its expected owner, which may be given as an account name or an account id.
    async fn find_bucket(&self, name: &BucketName, expected_owner: Option<&str>) -> S3Result<BucketInfo> {
        let bucket = self.gateway.objects.bucket(name).await?;
        let is_owner =
            |owner: &str| owner == bucket.owner || AccountId::parse(owner) == Some(AccountId::of(&bucket.owner));
        if expected_owner.is_none_or(is_owner) { Ok(bucket) } else { Err(Code::AccessDenied.into()) }
    }

    /// Takes the body as a document with this root element.
    pub async fn document(&mut self, root: &str, limits: &Limits) -> S3Result<Element> {
        let bytes = self.small_body(limits.bytes).await?;
        let mut document =
            read::parse(&bytes, limits).ok().filter(|found| found.name == root).ok_or(Code::MalformedXML)?;
        if self.gateway.config.is_like_minio() {
            minio::rewrite_document(&mut document);
        }
        Ok(document)
    }

    /// Takes the body; its length must be known. Memory is set aside for it.
    pub fn payload(&mut self) -> S3Result<Payload> {
        let signed = std::mem::replace(&mut self.caller.payload, SignedPayload::Unsigned);
        let len = payload::decoded_len(&self.parts.headers, &signed)?.ok_or(Code::MissingContentLength)?;
        self.take_payload(signed, len, len)
    }

    /// Takes the whole body, which may be absent, and verifies it.
    pub async fn small_body(&mut self, len_max: usize) -> S3Result<Vec<u8>> {
        let signed = std::mem::replace(&mut self.caller.payload, SignedPayload::Unsigned);
        let len = payload::decoded_len(&self.parts.headers, &signed)?.unwrap_or(0);
        // One that is too long is refused unread, and so takes no memory.
        let read_len = if len > len_max as u64 { 0 } else { len };
        receive::document(self.take_payload(signed, len, read_len)?, &self.parts.headers, len_max).await
    }

    fn take_payload(&mut self, signed: SignedPayload, len: u64, read_len: u64) -> S3Result<Payload> {
        let incoming = self.incoming.take().ok_or_else(|| S3Error::from(Code::InternalError))?;
        let idle = self.gateway.config.body_timeout();
        let payload = Payload::new(&self.gateway.platform, incoming, &self.parts.headers, signed, len, idle)?;
        self.reservation = Some(self.gateway.reserve_incoming(self.meter.holder(), read_len)?);
        let received = &mut self.gateway.metrics.lock().received_bytes;
        *received = received.saturating_add(len);
        Ok(payload)
    }
}
