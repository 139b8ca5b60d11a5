//! Key services, which wrap the data keys of objects: the trait, and the cluster's own service.
//!
//! Nothing is cached here, so a key that is disabled stops working at once.

use async_recursion::async_recursion as boxed;
use crypto::data_key::{DataKey, KEY_LEN};
use crypto::secret::Secret;
use crypto::suite::gcm::GcmSuite;
use futures_util::future::LocalBoxFuture;
use proto::ask::{self, TypedQuery};
use proto::encryption::{AskDataKey, ChangeKmsKey, DataKeyView, KmsAction, KmsKeyRow, KmsStatus, ObjectEncryption};
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::rows::ObjectRow;
use thiserror::Error;
use types::ids::{BucketId, Partition};

use crate::meta::{MetaClient, MetaError};

/// Why a key service did not do what was asked.
#[derive(Debug, Error)]
pub enum KmsError {
    /// The key never existed or was deleted.
    #[error("the key does not exist")]
    NotFound,
    /// The key is disabled. An operator can enable it again.
    #[error("the key is disabled")]
    Disabled,
    /// The wrapped key was changed, or belongs to another object.
    #[error("the wrapped data key fails authentication")]
    Damaged,
    /// The service cannot be reached or lacks its root key: retry later.
    #[error("{0}")]
    Unavailable(String),
}

/// Which key wraps a data key, and for what.
pub struct KeyUse<'a> {
    /// The key's name in the service.
    pub name: &'a str,
    /// The id of the object's bucket.
    pub bucket: BucketId,
    /// The encryption context. A wrapped key can be unwrapped only with the same context bytes.
    pub context: &'a [u8],
}

/// The pending answer of a key service.
pub type KmsFuture<'a, T> = LocalBoxFuture<'a, Result<T, KmsError>>;

/// What a gateway needs of a key management service. These are the CreateKey, Encrypt and Decrypt calls of an outside
/// one; wrapped keys are opaque to the caller.
pub trait KeyService {
    /// Creates a key unless it exists.
    fn create<'a>(&'a self, name: &'a str) -> KmsFuture<'a, ()>;
    fn wrap<'a>(&'a self, by: &'a KeyUse<'a>, key: &'a DataKey) -> KmsFuture<'a, Vec<u8>>;
    /// Unwraps a data key of `suite`, also if the wrapping key has been rotated since.
    fn unwrap<'a>(&'a self, by: &'a KeyUse<'a>, suite: GcmSuite, wrapped: &'a [u8]) -> KmsFuture<'a, DataKey>;
}

/// The keys that the cluster's metaservers keep.
pub struct ClusterKms(pub(crate) MetaClient);

impl ClusterKms {
    /// All keys, by name.
    #[boxed(?Send)]
    pub async fn list(&self) -> Result<Vec<KmsKeyRow>, MetaError> {
        self.0.query(ask::KmsKeys).await
    }

    /// Creates, changes or deletes a key.
    ///
    /// The command is refused with `Malformed` for an invalid name, `Exists` if the name is taken, `NoKmsKey` if there
    /// is no such key, and `KmsKeyState` if the key's state does not allow the action.
    #[boxed(?Send)]
    pub async fn change(&self, name: &str, action: KmsAction) -> Result<(), MetaError> {
        let mut change = ChangeKmsKey { name: name.to_owned(), action: action.into(), ..ChangeKmsKey::default() };
        if matches!(action, KmsAction::Create | KmsAction::Rotate) {
            change.seed = vec![0; KEY_LEN];
            self.0.platform().random().fill(&mut change.seed);
        }
        self.0.command(Partition(0), Body::ChangeKmsKey(change)).await.map(drop)
    }

    async fn ask(&self, query: impl TypedQuery<Answer = Option<Box<DataKeyView>>>) -> Result<Vec<u8>, KmsError> {
        let answer = self.0.query(query).await.map_err(|error| KmsError::Unavailable(error.to_string()))?;
        let answer = answer.unwrap_or_default();
        match answer.status() {
            KmsStatus::Done => Ok(answer.key),
            KmsStatus::NotFound => Err(KmsError::NotFound),
            KmsStatus::Disabled => Err(KmsError::Disabled),
            KmsStatus::Damaged => Err(KmsError::Damaged),
        }
    }
}

impl KeyService for ClusterKms {
    fn create<'a>(&'a self, name: &'a str) -> KmsFuture<'a, ()> {
        Box::pin(async move {
            match self.change(name, KmsAction::Create).await {
                Ok(()) | Err(MetaError::Refused { refusal: Refusal::Exists, .. }) => Ok(()),
                Err(MetaError::Refused { refusal: Refusal::Malformed, .. }) => Err(KmsError::NotFound),
                Err(error) => Err(KmsError::Unavailable(error.to_string())),
            }
        })
    }

    fn wrap<'a>(&'a self, by: &'a KeyUse<'a>, key: &'a DataKey) -> KmsFuture<'a, Vec<u8>> {
        Box::pin(self.ask(ask::WrapKey(request(by, key.suite, key.secret.expose()))))
    }

    fn unwrap<'a>(&'a self, by: &'a KeyUse<'a>, suite: GcmSuite, wrapped: &'a [u8]) -> KmsFuture<'a, DataKey> {
        let answer = self.ask(ask::UnwrapKey(request(by, suite, wrapped)));
        Box::pin(async move { Ok(DataKey { suite, secret: Secret::new(answer.await?) }) })
    }
}

/// The data key that came with an object's row.
pub(crate) fn data_key_of(object: &ObjectRow, unwrapped: DataKeyView) -> Option<DataKey> {
    let secret = Secret::new(unwrapped.key);
    let stored: ObjectEncryption = proto::decode(&object.meta.encryption).ok()?;
    Some(DataKey { suite: GcmSuite::of_number(stored.suite)?, secret })
}

fn request(by: &KeyUse<'_>, suite: GcmSuite, key: &[u8]) -> Box<AskDataKey> {
    let name = by.name.to_owned();
    let context = by.context.to_vec();
    Box::new(AskDataKey { name, bucket: by.bucket.0, context, suite: suite as u32, key: key.to_vec() })
}
