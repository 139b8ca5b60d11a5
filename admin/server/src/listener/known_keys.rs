//! Looks up keys for the admin listener, and remembers them for the time when the metadata does not answer.
//!
//! Without a quorum no key can be looked up, yet that is when an operator needs the overview most.
//!
//! Invariant: a remembered key opens only the paths that report the cluster's health.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use client::accounts::keys::AccessKey;
use client::error::ObjectError;
use http::request::Parts;
use lru::LruCache;
use s3_gateway::accounts::sender::{Credential, Identity};
use s3_gateway::errors::S3Result;
use s3_gateway::gateway::Gateway;

/// The paths for which a remembered key is accepted. Signing in is among them, because a session grants nothing by
/// itself.
const HEALTH_PATHS: [&str; 5] = ["/v1/overview", "/v1/machines", "/v1/history", "/v1/events", "/console/session"];
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const KEYS_MAX: NonZeroUsize = NonZeroUsize::new(256).unwrap();

/// The account keys that were valid at their last lookup.
pub struct KnownKeys {
    gateway: Rc<Gateway>,
    seen: RefCell<LruCache<String, AccessKey>>,
}

impl KnownKeys {
    /// Starts by learning the administrators' keys in a task.
    pub fn start(gateway: &Rc<Gateway>) -> Rc<KnownKeys> {
        let keys = Rc::new(KnownKeys { gateway: gateway.clone(), seen: RefCell::new(LruCache::new(KEYS_MAX)) });
        gateway.platform.tasks().spawn(keys.clone().learn_administrators()).detach();
        keys
    }

    async fn account_key(&self, parts: &Parts, id: &str) -> Result<Option<AccessKey>, ObjectError> {
        let seen = self.seen.borrow_mut().get(id).cloned();
        self.or_remembered(parts, seen.map(Some), self.look_up(id)).await
    }

    /// Returns the result of a key lookup. For the paths that report health, `remembered` is used instead if the lookup
    /// does not finish at once.
    pub async fn or_remembered<T>(
        &self,
        parts: &Parts,
        remembered: Option<T>,
        lookup: impl Future<Output = Result<T, ObjectError>>,
    ) -> Result<T, ObjectError> {
        let Some(remembered) = remembered.filter(|_| HEALTH_PATHS.contains(&parts.uri.path())) else {
            return lookup.await;
        };
        match self.gateway.platform.clock().timeout(LOOKUP_TIMEOUT, lookup).await {
            Err(_) | Ok(Err(ObjectError::Unavailable(_))) => Ok(remembered),
            Ok(current) => current,
        }
    }

    /// The credential of an account's key, an IAM user's key or a temporary key.
    pub async fn credential(&self, parts: &Parts, id: &str, token: Option<&str>) -> S3Result<Credential> {
        if token.is_some() {
            return self.gateway.directory.credential(id, token).await;
        }
        match self.account_key(parts, id).await? {
            Some(key) => Ok(key.into()),
            None => self.gateway.directory.credential(id, None).await,
        }
    }

    /// Fails if the sender's account is suspended. A key with an administrator's role is not affected.
    pub async fn require_active(&self, parts: &Parts, identity: &Identity) -> S3Result<()> {
        if self.gateway.config.audit.roles.as_ref().is_some_and(|roles| roles.of(&identity.access_key).is_some()) {
            return Ok(());
        }
        let tenant = self.gateway.tenant(&identity.user);
        let lookup = async { Ok(tenant.require_active(self.gateway.platform.clock()).await) };
        Ok(self.or_remembered(parts, Some(Ok(())), lookup).await??)
    }

    async fn look_up(&self, id: &str) -> Result<Option<AccessKey>, ObjectError> {
        let found = self.gateway.objects.accounts().access_key(id).await?;
        match &found {
            Some(key) => self.seen.borrow_mut().put(id.to_owned(), key.clone()),
            None => self.seen.borrow_mut().pop(id),
        };
        Ok(found)
    }

    async fn learn_administrators(self: Rc<KnownKeys>) {
        let roles = self.gateway.config.audit.roles.as_ref();
        for key in self.gateway.objects.accounts().list_access_keys().await.unwrap_or_default() {
            if roles.map_or(key.is_root, |roles| roles.of(&key.access_key).is_some()) {
                // After a failure, the key is learned at its first use.
                let _ = self.look_up(&key.access_key).await;
            }
        }
    }
}
