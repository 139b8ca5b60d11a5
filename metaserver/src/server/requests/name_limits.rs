//! Limits the number of a tenant's buckets and volumes. Empty ones take nothing of its quota, but every list, report and
//! backup of the operator grows with them.
//!
//! Counting would be too slow for apply, so the leader counts before it proposes. Commands that are under way together can
//! therefore exceed the limit by their number.

use proto::keys;
use proto::operations::{Body, Command};
use proto::rows::TrashRow;
use proto::trash::TrashedVolumeRow;
use types::ids::BucketId;
use types::names::ROOT_ACCOUNT;
use types::volume::{account_of, in_account};

use crate::apply::bucket_lookup::by_number;
use crate::apply::txn::Txn;
use crate::server::context::Context;
use crate::store::{FrozenState, StoreFault};

/// The limit for buckets, and separately for volumes.
pub(crate) const NAMES_MAX: usize = 20_000;

/// A bucket or volume that a command adds to an account.
pub(super) struct NewName {
    account: String,
    /// The key of its row.
    key: Vec<u8>,
    /// The prefix below which the account has one key for each thing of this kind.
    siblings: Vec<u8>,
    is_volume: bool,
}

impl NewName {
    /// `None` if the command adds nothing to a tenant.
    pub(super) fn of(command: &Command, state: &dyn FrozenState) -> Result<Option<NewName>, StoreFault> {
        let Some(body) = &command.body else { return Ok(None) };
        let or_old = |given: &str, old: &str| if given.is_empty() { old } else { given }.to_owned();
        let new = match body {
            Body::CreateBucket(body) => Some(NewName::of_bucket(&body.owner, &body.name)),
            Body::CloneBucket(body) => by_number(&Txn::new(state), BucketId(body.source))?
                .map(|source| NewName::of_bucket(&source.owner, &body.name)),
            Body::RestoreBucket(body) => Txn::new(state)
                .get::<TrashRow>(&keys::trash(keys::partition_of(body.bucket), body.bucket()))?
                .map(|row| NewName::of_bucket(&row.bucket.owner, &or_old(&body.name, &row.bucket.name))),
            Body::CreateVolume(body) => Some(NewName::of_volume(&body.name)),
            Body::CloneVolume(body) => Some(NewName::of_volume(&body.name)),
            Body::RestoreVolume(body) => Txn::new(state)
                .get::<TrashedVolumeRow>(&keys::trashed_volume(keys::partition_of(body.volume), body.volume()))?
                .map(|row| NewName::of_volume(&or_old(&body.name, &row.volume.name))),
            _ => None,
        };
        Ok(new.filter(|new| new.account != ROOT_ACCOUNT))
    }

    /// The text of the refusal if the account has no room for it. A name that is taken gets its usual answer from apply.
    pub(super) async fn why_refused(self, context: &Context) -> Result<Option<String>, StoreFault> {
        let NewName { account, key, siblings, is_volume } = self;
        let is_beyond = move |state: &dyn FrozenState| {
            let mut count = 0;
            state.scan(&siblings, keys::after_prefix(&siblings).as_deref(), &mut |_, _| {
                count += 1;
                count < NAMES_MAX
            })?;
            Ok(count == NAMES_MAX && state.get(&key)?.is_none())
        };
        let text = if is_volume {
            format!("account {account} has {NAMES_MAX} volumes, which is the limit; delete one first")
        } else {
            // Gateways put this into the sentence "The quota of ... is used up."
            format!("{NAMES_MAX} buckets for each account")
        };
        Ok(context.replica.store().look_up_many(&context.platform, is_beyond).await?.then_some(text))
    }

    fn of_bucket(account: &str, name: &str) -> NewName {
        NewName {
            account: account.to_owned(),
            key: keys::bucket(name),
            siblings: keys::owned_buckets(account),
            is_volume: false,
        }
    }

    fn of_volume(name: &str) -> NewName {
        let account = account_of(name);
        NewName {
            account: account.to_owned(),
            key: keys::volume(name),
            siblings: keys::volume(&in_account(account, "")),
            is_volume: true,
        }
    }
}
