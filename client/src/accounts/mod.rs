//! Accounts, their access keys, and console sessions. What the entities of an account mean is the gateway's business.

pub mod keys;
mod operator_settings;
pub mod sealing;
mod sign_in_names;

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use proto::account::{AccountPage, AskAccount, ChangeAccount, ConsoleSession, IamKeyRow, NoteKeyUse};
use proto::ask::{self, TypedQuery};
use proto::level;
use proto::operations::Body;
use proto::query::AskAccessKey;
use proto::refusal::Refusal;
use types::ids::Partition;

use self::keys::AccessKey;
use self::sealing::Sealer;
use crate::error::ObjectError;
use crate::level::KnownLevel;
use crate::lookups::{ChangeCount, LookupCache};
use crate::meta::{MetaClient, MetaError};

/// How long an access key that was looked up is cached, and how many are.
const KEY_CACHED: Duration = Duration::from_secs(5);
const KEYS_MAX: NonZeroUsize = NonZeroUsize::new(10_000).unwrap();

/// What became of a change of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountChange {
    Done,
    /// Another change came first: read the account again.
    Stale,
    /// One of the added access keys exists.
    KeyTaken,
}

/// The accounts and keys of the cluster, for one reactor. Cheap to clone, not `Send`.
#[derive(Clone)]
pub struct Accounts(Rc<AccountContext>);

struct AccountContext {
    meta: MetaClient,
    level: Rc<KnownLevel>,
    keys: LookupCache<AccessKey>,
    sealer: RefCell<Option<Rc<Sealer>>>,
    changes: ChangeCount,
}

impl Accounts {
    pub(crate) fn new(meta: &MetaClient, level: &Rc<KnownLevel>, changes: &ChangeCount) -> Accounts {
        let keys = LookupCache::new(KEYS_MAX, KEY_CACHED, meta.platform().clock(), changes);
        Accounts(Rc::new(AccountContext {
            meta: meta.clone(),
            level: Rc::clone(level),
            keys,
            sealer: RefCell::default(),
            changes: changes.clone(),
        }))
    }

    /// Rises whenever a reactor of this process changes a bucket, key or account.
    pub fn change_count(&self) -> u64 {
        self.0.changes.get()
    }

    /// Reads an account with all its IAM entities as of one generation. The entities are left out if that generation is
    /// `known_generation`.
    #[boxed(?Send)]
    pub async fn account(&self, account: u64, known_generation: u64) -> Result<AccountPage, ObjectError> {
        let mut whole = AccountPage::default();
        loop {
            let after = whole.entities.last().map(|entity| entity.name.clone()).unwrap_or_default();
            let account = self.query_accounts(ask::Account(AskAccount { account, known_generation, after })).await?;
            let page = account.unwrap_or_default();
            if !whole.entities.is_empty() && page.row != whole.row {
                whole.entities.clear();
                continue;
            }
            whole.row = page.row;
            whole.entities.extend(page.entities);
            if !page.truncated {
                return Ok(whole);
            }
        }
    }

    /// Finds the account of an IAM access key.
    #[boxed(?Send)]
    pub async fn iam_key(&self, access_key: &str) -> Result<Option<IamKeyRow>, ObjectError> {
        self.query_accounts(ask::IamKey(AskAccessKey { access_key: access_key.to_owned() })).await
    }

    /// Stores a change of an account.
    ///
    /// # Errors
    /// `Unavailable`, or a feature level that is too low.
    #[boxed(?Send)]
    pub async fn change_account(&self, change: ChangeAccount) -> Result<AccountChange, ObjectError> {
        self.needs_accounts().await?;
        let outcome = self.0.meta.command(Partition(0), Body::ChangeAccount(change)).await;
        self.0.changes.raise();
        match outcome {
            Ok(_) => Ok(AccountChange::Done),
            Err(MetaError::Refused { refusal: Refusal::OldGeneration, .. }) => Ok(AccountChange::Stale),
            Err(MetaError::Refused { refusal: Refusal::Exists, .. }) => Ok(AccountChange::KeyTaken),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that every gateway of the cluster knows accounts and session tokens.
    ///
    /// # Errors
    /// The feature level is too low.
    #[boxed(?Send)]
    pub async fn needs_accounts(&self) -> Result<(), ObjectError> {
        self.0.level.require(level::S3_SETTINGS, "IAM").await
    }

    /// Records in the background that an IAM access key was used.
    pub fn note_key_use(&self, access_key: &str, service: &str) {
        let body = Body::NoteKeyUse(NoteKeyUse { access_key: access_key.to_owned(), service: service.to_owned() });
        let meta = self.0.meta.clone();
        let noting = async move {
            if let Err(error) = meta.command(Partition(0), body).await {
                tracing::debug!(%error, "the use of a key was not recorded");
            }
        };
        self.0.meta.platform().tasks().spawn(noting).detach();
    }

    /// Ends a console session for every gateway. Below its feature level nothing is stored.
    #[boxed(?Send)]
    pub async fn revoke_session(&self, session: ConsoleSession) -> Result<(), ObjectError> {
        if self.0.level.has(level::REVOKED_SESSIONS).await? {
            self.0.meta.command(Partition(0), Body::RevokeSession(session)).await?;
        }
        Ok(())
    }

    /// Whether a console session has been ended.
    #[boxed(?Send)]
    pub async fn is_revoked(&self, session: ConsoleSession) -> Result<bool, ObjectError> {
        Ok(self.0.level.has(level::REVOKED_SESSIONS).await? && self.0.meta.query(ask::RevokedSession(session)).await?)
    }

    /// Runs a query about accounts. Below the feature level that has accounts it returns an empty answer, because there
    /// are no such rows and the leader may not know the query.
    async fn query_accounts<Q: TypedQuery<Answer: Default>>(&self, query: Q) -> Result<Q::Answer, ObjectError> {
        Ok(if self.0.level.has(level::S3_SETTINGS).await? {
            self.0.meta.query(query).await?
        } else {
            Q::Answer::default()
        })
    }
}
