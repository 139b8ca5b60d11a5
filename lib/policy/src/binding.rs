//! Which user or role an ARN in a stored policy stands for.
//!
//! Names are reused. A policy means the holder that a name had when the policy was stored, and never a later one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The first generation of an account, at which no name can have been given up yet.
pub const NEVER_HELD: u64 = 1;

/// The bindings of one policy, by ARN. Stored as JSON beside the policy's text.
pub type Bindings = BTreeMap<String, Binding>;

/// What one ARN stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Binding {
    /// The user or role with this unique id, under whatever name.
    Id(String),
    /// The name had no known holder at this generation of its account: it stands for its first holder from then on.
    FirstSince(u64),
}

/// What tells a user or role from others that have had its name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    pub id: String,
    /// The generation of its account at which the previous holder gave up the name. [`NEVER_HELD`] if none is
    /// known; 0 if this one has had the name since before there were bindings.
    pub name_free_since: u64,
}

impl Binding {
    /// Whichever entity has the name.
    pub(crate) const BY_NAME: Binding = Binding::FirstSince(u64::MAX);
    /// Of a policy that was stored before there were bindings: the entity that had the name when they were introduced.
    pub(crate) const UNRECORDED: Binding = Binding::FirstSince(0);

    /// Whether it stands for `holder`, which has the ARN now or does not.
    pub(crate) fn means(&self, holder: &Holder, has_arn: bool) -> bool {
        match self {
            Binding::Id(id) => *id == holder.id,
            Binding::FirstSince(generation) => has_arn && holder.name_free_since <= *generation,
        }
    }
}
