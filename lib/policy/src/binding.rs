//! Which user or role an ARN in a stored policy stands for.
//!
//! Names are reused. A policy means the holder that a name had when the policy was stored, and never a later one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The first generation of an account. No user or role can have been deleted or renamed by then, so this value marks a
/// name without a previous holder.
pub const NEVER_HELD: u64 = 1;

/// The bindings of one policy, by ARN. Stored as JSON beside the policy's text.
pub type Bindings = BTreeMap<String, Binding>;

/// What one ARN stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Binding {
    /// The user or role with this unique id, under whatever name.
    Id(String),
    /// No user or role was known to have the name at this generation of its account. The ARN stands for the first one
    /// that gets the name afterwards.
    FirstSince(u64),
}

/// Distinguishes a user or role from others that had the same name at another time.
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
    /// The binding for a policy that was stored before bindings existed. The ARN stands for the entity that had the
    /// name when bindings were introduced.
    pub(crate) const UNRECORDED: Binding = Binding::FirstSince(0);

    /// Whether this binding refers to the user or role `holder`. `has_arn` says whether `holder` currently has the
    /// bound ARN.
    pub(crate) fn means(&self, holder: &Holder, has_arn: bool) -> bool {
        match self {
            Binding::Id(id) => *id == holder.id,
            Binding::FirstSince(generation) => has_arn && holder.name_free_since <= *generation,
        }
    }
}
