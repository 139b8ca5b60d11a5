//! A request's access to one bucket, from its first authorization to its commit.
//!
//! Cached policies may allow a request, because the metaserver refuses a request that was authorized under an outdated
//! generation. They never deny one: a denial is first confirmed against the current state. A right to a stored object
//! is decided on the very row that the handler gets.

use std::cell::RefCell;
use std::rc::Rc;

use client::error::ObjectError;
use client::object::api::BucketInfo;
use client::object::authorizer::{Authorization, Authorizer};
use client::object::metadata::ObjectMeta;
use client::object::version_id;
use futures_util::future::LocalBoxFuture;
use http::request::Parts;
use policy::principal::{AccountId, Caller};
use proto::account::Generations;
use proto::bucket::SettingKind;
use proto::event::{EventKind, EventOrigin};
use types::names::{BucketName, ObjectKey};

use super::permissions;
use super::policy_context::PolicyContext;
use super::required::RequiredPermissions;
use crate::accounts::context::GlobalContext;
use crate::accounts::peer::Peer;
use crate::accounts::sender::Identity;
use crate::authentication::{Authenticated, Mechanism};
use crate::errors::{Code, S3Result};
use crate::gateway::Gateway;

/// Decides a request, and again whenever the metaserver finds that the decision rests on old policies.
pub struct RequestAuthorizer {
    gateway: Rc<Gateway>,
    parts: Rc<Parts>,
    mechanism: Option<Mechanism>,
    need: Rc<RequiredPermissions>,
    /// The time at which the request was first authorized. Later checks use it too, so that a long upload does not fail
    /// because of the time that it took.
    now_ms: u64,
    identity: RefCell<Identity>,
    bucket: RefCell<BucketInfo>,
    /// The object that the request has read and is about to change.
    admitted: RefCell<Option<ObjectMeta>>,
}

impl RequestAuthorizer {
    pub fn new(
        gateway: &Rc<Gateway>,
        parts: &Rc<Parts>,
        caller: &Authenticated,
        bucket: BucketInfo,
        need: Rc<RequiredPermissions>,
    ) -> RequestAuthorizer {
        let identity = acting_in(&bucket, caller.identity.clone());
        RequestAuthorizer {
            gateway: gateway.clone(),
            parts: parts.clone(),
            mechanism: caller.mechanism,
            need,
            now_ms: gateway.platform.clock().unix_ms(),
            identity: RefCell::new(identity),
            bucket: RefCell::new(bucket),
            admitted: RefCell::new(None),
        }
    }

    /// The bucket, if the sender has the rights that it needs there.
    pub async fn open(self) -> S3Result<BucketInfo> {
        let authorizer = Rc::new(self);
        if !authorizer.allows(&authorizer.need, None) {
            Box::pin(authorizer.reconsider()).await?;
        }
        Ok(authorizer.bucket())
    }

    /// As [`Self::open`], with the bucket's settings and the sender's rights as they are now.
    pub async fn open_current(self) -> S3Result<BucketInfo> {
        let authorizer = Rc::new(self);
        authorizer.reconsider().await?;
        Ok(authorizer.bucket())
    }

    /// Decides as if the sender's account had a bucket `name` without settings.
    pub async fn check_in_account(
        gateway: &Rc<Gateway>,
        parts: &Rc<Parts>,
        caller: &Authenticated,
        name: &str,
        need: &Rc<RequiredPermissions>,
    ) -> S3Result<()> {
        let identity = gateway.directory.refresh(&caller.identity).await?.ok_or(Code::InvalidAccessKeyId)?;
        let bucket = BucketInfo { name: name.to_owned(), owner: identity.user.clone(), ..BucketInfo::default() };
        let authorizer = RequestAuthorizer::new(gateway, parts, caller, bucket, need.clone());
        authorizer.identity.replace(acting_in(&authorizer.bucket.borrow(), identity));
        if authorizer.allows(need, None) { Ok(()) } else { Err(Code::AccessDenied.into()) }
    }

    fn bucket(self: &Rc<RequestAuthorizer>) -> BucketInfo {
        BucketInfo { authorization: Authorization(Some(self.clone())), ..self.bucket.borrow().clone() }
    }

    pub fn allows(&self, need: &RequiredPermissions, object: Option<&ObjectMeta>) -> bool {
        let identity = &*self.identity.borrow();
        let bucket = &*self.bucket.borrow();
        let global = GlobalContext::new(identity, &self.parts, &self.gateway.config.region, self.now_ms);
        PolicyContext { global, mechanism: self.mechanism, bucket, need, object }.allow()
    }

    fn is_for_stored_object(&self) -> bool {
        self.need.rights.iter().any(|right| right.on_stored_object)
    }

    /// Authorizes the request again, against what is stored now.
    async fn reconsider(self: &Rc<RequestAuthorizer>) -> Result<(), ObjectError> {
        let objects = &self.gateway.objects;
        let bucket = self.bucket();
        let Some((key, version)) = self.stored_object(&bucket) else {
            objects.confirm(&bucket).await?;
            return if self.allows(&self.need, None) { Ok(()) } else { Err(ObjectError::Denied) };
        };
        // The lookup calls `admits`. A missing object is the handler's to report.
        match objects.head_version(&bucket, &key, version).await {
            Ok(_) | Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion | ObjectError::DeleteMarker { .. }) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// The key and version on which the decision depends, if they are well-formed.
    fn stored_object(&self, bucket: &BucketInfo) -> Option<(ObjectKey, Option<u64>)> {
        let key = ObjectKey::new(self.need.key.as_deref().filter(|_| self.is_for_stored_object())?).ok()?;
        match &self.need.version {
            Some(id) => Some((key, Some(version_id::parse(bucket, id)?))),
            None => Some((key, None)),
        }
    }

    async fn reload(&self) -> Result<(), ObjectError> {
        let identity = self.identity.borrow().clone();
        let old = self.bucket.borrow().clone();
        let identity = self.gateway.directory.refresh(&identity).await?.ok_or(ObjectError::NoSuchAccessKey)?;
        self.gateway.objects.forget_bucket(&old.name);
        let name = BucketName::new(&old.name).map_err(|_| ObjectError::NoSuchBucket)?;
        let bucket = self.gateway.objects.bucket(&name).await?;
        if bucket.id != old.id {
            return Err(ObjectError::NoSuchBucket);
        }
        self.identity.replace(identity);
        self.bucket.replace(bucket);
        Ok(())
    }
}

/// The cluster's root acts as the root of whichever account it operates. So does an operator who has signed in, whose rights then
/// depend on no account's entities.
fn acting_in(bucket: &BucketInfo, mut identity: Identity) -> Identity {
    if identity.is_root {
        identity.caller = Caller::Root(AccountId::of(&bucket.owner));
        identity.generation = None;
    }
    identity
}

impl Authorizer for RequestAuthorizer {
    fn generations(&self) -> Generations {
        let identity = self.identity.borrow();
        let bucket = self.bucket.borrow();
        Generations {
            bucket_name: bucket.stored_name().to_owned(),
            bucket: bucket.id.0,
            of_bucket: bucket.generation,
            account: identity.generation.and(identity.caller.account()).map_or(0, |account| account.0),
            of_account: identity.generation.unwrap_or(0),
        }
    }

    fn origin(&self) -> Option<Box<EventOrigin>> {
        self.bucket.borrow().settings.get(SettingKind::Notification)?;
        let created_by = match self.parts.method {
            http::Method::POST => EventKind::Post,
            _ if self.parts.headers.contains_key("x-amz-copy-source") => EventKind::Copy,
            _ => EventKind::Put,
        };
        let address = Peer::of(&self.parts).address;
        Some(Box::new(EventOrigin {
            principal: self.identity.borrow().unique_id(),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            request: rpc::request::current().map_or(0, |request| request.0),
            created_by: created_by.into(),
        }))
    }

    fn reauthorize(&self) -> LocalBoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async {
            self.reload().await?;
            let object = self.admitted.borrow();
            let awaits_object = self.is_for_stored_object() && object.is_none();
            if awaits_object || self.allows(&self.need, object.as_ref()) { Ok(()) } else { Err(ObjectError::Denied) }
        })
    }

    fn admits(&self, object: Option<&ObjectMeta>) -> bool {
        if !self.is_for_stored_object() {
            return true;
        }
        if object.is_none() {
            let listing = permissions::to_list(self.need.key.as_deref().unwrap_or(""));
            // MinIO also tells those who could read the key that it is missing.
            return self.allows(&listing, None) || self.gateway.config.is_like_minio() && self.allows(&self.need, None);
        }
        if !self.parts.method.is_safe() {
            self.admitted.replace(object.cloned());
        }
        self.allows(&self.need, object)
    }
}
