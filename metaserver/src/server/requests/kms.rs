//! The cluster's key service: wraps and unwraps the data keys of objects for gateways.
//!
//! Invariants: a version of a KMS key is derived from the root key and a stored seed, or wrapped by it, and never leaves a metaserver.
//! Every use is a linearizable read, so a disabled key stops working at once on all gateways.

use std::rc::Rc;

use crypto::data_key::DataKey;
use crypto::envelope::RootKey;
use crypto::hash::hex_encode;
use crypto::secret::Secret;
use crypto::suite::gcm::GcmSuite;
use proto::encryption::{AskDataKey, ChangeKmsKey, DEFAULT_KEY, DataKeyView, KmsAction, KmsKeyRow, KmsStatus};
use proto::encryption::{ObjectEncryption, SseKind, key_name, wrapping_context};
use proto::keys;
use proto::operations::Body;
use proto::rows::ObjectRow;
use proto::service::{class, code};
use types::ids::BucketId;

use crate::apply::txn::{Row, Txn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::keyring::{self, Keyring, VERSION_ID_LEN};
use crate::store::{FrozenState, StoreFault};

pub(super) struct Kms {
    context: Rc<Context>,
    keyring: Keyring,
}

impl Kms {
    pub(super) fn new(context: &Rc<Context>, keyring: Keyring) -> Kms {
        Kms { context: Rc::clone(context), keyring }
    }

    /// Names the root key in a command that creates a key. It must be the root key of the existing keys.
    pub(super) fn prepare(&self, body: &mut ChangeKmsKey) -> Result<(), MetaServerError> {
        if body.action() == KmsAction::Create {
            let named = Some(self.context.cluster()?.root_key).filter(|name| !name.is_empty());
            let wanted = named.or(first_keys(&self.state(), 1)?.pop().map(|key| key.root));
            body.root = self.keys().root_key(wanted.as_deref())?.name().to_vec();
        }
        Ok(())
    }

    /// All keys, without their seeds.
    pub(super) async fn list(&self) -> Result<Vec<KmsKeyRow>, StoreFault> {
        self.context.read_tables(|txn| first_keys(txn, usize::MAX)).await
    }

    /// Wraps a data key with the newest version of a key.
    pub(super) async fn wrap(&self, ask: &AskDataKey) -> Result<DataKeyView, MetaServerError> {
        self.note_use(ask).await?;
        self.keys().with_key(ask, |root, row, suite| {
            let version = keyring::version_ids(row).next_back().ok_or(KmsStatus::NotFound)?;
            let by = keyring::version(&root, row, &version)?;
            let key = DataKey { suite, secret: Secret::new(ask.key.clone()) };
            let wrapped = key.wrap(&by, &ask.context, |salt| self.context.platform.random().fill(salt));
            Ok([version, wrapped].concat())
        })
    }

    /// The keys in the leader's state.
    pub(super) fn keys(&self) -> KmsKeys<'_> {
        KmsKeys { state: self.context.replica.store(), keyring: &self.keyring, node: &self.context.name }
    }

    /// Records a bucket's first use of a key before anything is wrapped, so that a deletion of the key sees it.
    async fn note_use(&self, AskDataKey { name, bucket, .. }: &AskDataKey) -> Result<(), MetaServerError> {
        let is_used = || self.state().get_bytes(&keys::kms_use(name, BucketId(*bucket))).map(|row| row.is_some());
        let exists = || {
            self.state()
                .get::<KmsKeyRow>(&keys::kms_key(name))
                .map(|row| row.is_some_and(|row| row.retired_clock_ms.is_none()))
        };
        while name != DEFAULT_KEY && !is_used()? && exists()? {
            let action = KmsAction::Use.into();
            let change = ChangeKmsKey { name: name.clone(), action, bucket: *bucket, ..ChangeKmsKey::default() };
            self.context.propose_own(Body::ChangeKmsKey(change)).await?;
        }
        Ok(())
    }

    fn state(&self) -> Txn<'_> {
        Txn::new(self.context.replica.store())
    }
}

/// The KMS keys of one state. Any replica can unwrap with them, on any thread.
pub(super) struct KmsKeys<'a> {
    pub state: &'a dyn FrozenState,
    pub keyring: &'a Keyring,
    /// The node's name, for messages.
    pub node: &'a str,
}

impl KmsKeys<'_> {
    /// Unwraps a data key with the version that wrapped it.
    pub(super) fn unwrap(&self, ask: &AskDataKey) -> Result<DataKeyView, MetaServerError> {
        self.with_key(ask, |root, row, suite| {
            let (version, wrapped) = ask.key.split_at_checked(VERSION_ID_LEN).ok_or(KmsStatus::Damaged)?;
            let key = DataKey::unwrap(suite, &keyring::version(&root, row, version)?, &ask.context, wrapped);
            key.map(|key| key.secret.expose().clone()).map_err(|_| KmsStatus::Damaged)
        })
    }

    /// The data key of an object, if it has one that this service can unwrap now. Otherwise the gateway asks for it apart,
    /// and learns why not.
    pub(super) fn data_key_of(&self, origin: u64, key: &str, object: &ObjectRow) -> Option<DataKeyView> {
        let stored = Some(&object.meta.encryption).filter(|stored| !stored.is_empty())?;
        let ObjectEncryption { method, suite, wrapped } = proto::decode(stored).ok()?;
        if method.kind() == SseKind::Customer {
            return None;
        }
        let name = key_name(&method.key_id).to_owned();
        let context = wrapping_context(origin, key, &method);
        let unwrapped = self.unwrap(&AskDataKey { name, context, suite, key: wrapped, ..AskDataKey::default() });
        unwrapped.ok().filter(|view| view.status() == KmsStatus::Done)
    }

    /// Runs `operation` with the row of the key that is asked for, if that is enabled.
    fn with_key(
        &self,
        ask: &AskDataKey,
        operation: impl FnOnce(RootKey, &KmsKeyRow, GcmSuite) -> Result<Vec<u8>, KmsStatus>,
    ) -> Result<DataKeyView, MetaServerError> {
        let row = Txn::new(self.state)
            .get::<KmsKeyRow>(&keys::kms_key(&ask.name))?
            .filter(|row| row.retired_clock_ms.is_none());
        let result = match (row, GcmSuite::of_number(ask.suite)) {
            (None, _) => Err(KmsStatus::NotFound),
            (Some(row), _) if row.is_disabled => Err(KmsStatus::Disabled),
            (Some(_), None) => Err(KmsStatus::Damaged),
            (Some(row), Some(suite)) => operation(self.root_key(Some(&row.root))?, &row, suite),
        };
        Ok(match result {
            Ok(key) => DataKeyView { status: KmsStatus::Done.into(), key },
            Err(status) => DataKeyView { status: status.into(), key: Vec::new() },
        })
    }

    /// The root key of this name, or without a name the first of this process.
    fn root_key(&self, wanted: Option<&[u8]>) -> Result<RootKey, MetaServerError> {
        if let Some(root) = wanted.and_then(|name| self.keyring.named(name)) {
            return Ok(root);
        }
        let why = match (self.keyring.first(), wanted) {
            (None, _) => "the root key is missing".to_owned(),
            (Some(root), Some(wanted)) => {
                format!("objects are encrypted under root key {}, not {}", hex_encode(wanted), hex_encode(&root.name()))
            }
            (Some(root), None) => return Ok(root),
        };
        let text = format!("{}: {why}; {}", self.node, self.keyring.remedy());
        Err(MetaServerError::new(class::GIVE_UP, code::OTHER, text))
    }
}

/// Those of the first `max` keys that are not retired, without their seeds.
fn first_keys(txn: &Txn<'_>, max: usize) -> Result<Vec<KmsKeyRow>, StoreFault> {
    let mut rows = Vec::new();
    for (_, value) in txn.scan_prefix(&keys::kms_key(""), max)? {
        let mut row = KmsKeyRow::from_bytes(&value)?;
        if row.retired_clock_ms.is_some() {
            continue;
        }
        row.seeds.iter_mut().chain(&mut row.wrapped_versions).for_each(Vec::clear);
        rows.push(row);
    }
    Ok(rows)
}
