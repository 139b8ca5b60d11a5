//! The tenants' shares of the metadata's disk, which no quota covers: delete markers, open uploads, empty files, settings and IAM
//! documents all take room there.
//!
//! A tenant gets no new objects and files once its rows take more than is still free. It can then still tidy up, although a delete
//! marker or a policy takes room too. Those are refused only when its rows take several times what is free. Removals always pass.
//!
//! This is soft state, which `maintenance::metadata_count` measures while the disk is tight.

mod growth;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use proto::operations::{Body, Command};
use proto::outcome::Outcome;
use proto::refusal::Refusal;
use proto::tree::errno::Errno;
use types::ids::BucketId;

use self::growth::Growth;
use crate::apply::bucket_lookup::by_number;
use crate::apply::txn::Txn;
use crate::store::{FrozenState, StoreFault};

/// A tenant that holds no more than this is never beyond its share, however full others have made the disk.
const SMALLEST_SHARE_BYTES: u64 = 1 << 20;
/// How many times what is free a tenant may take with what it needs to tidy up.
const TIDYING_FACTOR: u64 = 3;

#[derive(Default)]
pub(crate) struct MetadataShares {
    /// What is available on the disk for more rows; `None` while that is not known.
    pub free_bytes: Cell<Option<u64>>,
    held_bytes: RefCell<BTreeMap<String, u64>>,
    largest_bytes: Cell<u64>,
}

impl MetadataShares {
    pub fn set_held_bytes(&self, mut held_bytes: BTreeMap<String, u64>) {
        held_bytes.retain(|_, bytes| *bytes > SMALLEST_SHARE_BYTES);
        self.largest_bytes.set(held_bytes.values().copied().max().unwrap_or(0));
        self.held_bytes.replace(held_bytes);
    }

    pub fn accounts_beyond(&self) -> Vec<String> {
        self.held_bytes.borrow().keys().filter(|account| self.is_beyond(account)).cloned().collect()
    }

    pub fn is_beyond(&self, account: &str) -> bool {
        self.holds_more_than(account, 1)
    }

    pub fn is_owner_beyond(&self, state: &dyn FrozenState, bucket: BucketId) -> Result<bool, StoreFault> {
        Ok(self.is_any_beyond() && by_number(&Txn::new(state), bucket)?.is_some_and(|row| self.is_beyond(&row.owner)))
    }

    /// The answer to a command that adds to the rows of a tenant which has no room for it.
    pub fn refusal(&self, state: &dyn FrozenState, command: &Command) -> Result<Option<Box<Outcome>>, StoreFault> {
        let Some(body) = command.body.as_ref().filter(|_| self.is_any_beyond()) else { return Ok(None) };
        let txn = Txn::new(state);
        let Some(account) = growth::account_of_command(&txn, body)?.filter(|account| self.is_beyond(account)) else {
            return Ok(None);
        };
        let is_refused = match growth::of(&txn, body)? {
            Growth::None => false,
            Growth::Minor => self.holds_more_than(&account, TIDYING_FACTOR),
            Growth::Content => true,
        };
        Ok(is_refused.then(|| Box::new(refusal_in_terms_of(body, &account))))
    }

    fn is_any_beyond(&self) -> bool {
        self.free_bytes.get().is_some_and(|free| self.largest_bytes.get() > free)
    }

    fn holds_more_than(&self, account: &str, times_free: u64) -> bool {
        let held = self.held_bytes.borrow().get(account).copied();
        held.zip(self.free_bytes.get()).is_some_and(|(held, free)| held > free.saturating_mul(times_free))
    }
}

/// The refusal that the command's sender knows from quotas.
fn refusal_in_terms_of(body: &Body, account: &str) -> Outcome {
    let sentence = format!("account {account} has used up its share of the metadata's disk; delete something first");
    match body {
        Body::ChangeTree(_) | Body::ChangePath(_) | Body::ManageTree(_) | Body::ManageFlatSnapshots(_) => {
            Outcome::refused(Refusal::Tree(Errno::Quota), sentence)
        }
        Body::CreateVolume(_)
        | Body::CloneVolume(_)
        | Body::WantSnapshot(_)
        | Body::TakeSnapshot(_)
        | Body::RequestSnapshots(_) => Outcome::refused(Refusal::Quota, sentence),
        // Gateways put this into the sentence "The quota of ... is used up."
        _ => Outcome::refused(Refusal::Quota, format!("account {account} on the metadata's disk")),
    }
}
