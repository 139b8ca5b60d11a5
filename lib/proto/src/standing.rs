//! What a bucket or a volume is to its site. Quotas, the ledger, the mirror, backups and `fsck` read it here, so a new standing does not
//! compile without its answer to each of them.
//!
//! It is not stored. The metaserver derives it from the rows that exist.

use prost::Enumeration;
use types::names::ROOT_ACCOUNT;

use self::Standing::{Drill, Filling, History, Incomplete, Live, OfLedger, Standby, Trashed};

/// Sixteen random digits follow, so that neither a tenant nor the other site can have the name.
pub const LEDGER_BUCKET_PREFIX: &str = "bixi-usage-";

/// Where several apply, the last of these counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
pub enum Standing {
    Live = 0,
    /// It holds the closed hours of a site's ledger.
    OfLedger = 1,
    /// A clone or a restore that is being filled.
    Filling = 2,
    /// It is in the trash, or deleted and still needed by clones.
    Trashed = 3,
    /// The other site is its primary, or has been.
    Standby = 4,
    /// A standby's copy that lacks its first snapshot, and cannot be read.
    Incomplete = 5,
    /// It ends with the drill.
    Drill = 6,
    /// The primary has deleted it for good, and a standby has kept it in the trash for its history.
    History = 7,
}

/// Which of an account's counts against its quota has the bytes of a bucket or a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuotaCount {
    Main,
    /// A drill has the same quota once more.
    OfDrill,
    None,
}

impl Standing {
    /// A standby's copies count as at the primary, because the count must be right at a failover.
    pub fn quota_count(self) -> QuotaCount {
        match self {
            Live | OfLedger | Filling | Trashed | Standby | Incomplete => QuotaCount::Main,
            Drill => QuotaCount::OfDrill,
            History => QuotaCount::None,
        }
    }

    /// Whether this site's ledger charges its bytes.
    pub fn is_billed(self) -> bool {
        match self {
            Live | Filling | Trashed => true,
            OfLedger | Standby | Incomplete | Drill | History => false,
        }
    }

    /// Whether it is a finding if the other site has no copy of it.
    pub fn is_missed_by_peer(self) -> bool {
        match self {
            Live => true,
            OfLedger | Filling | Trashed | Standby | Incomplete | Drill | History => false,
        }
    }

    pub fn is_backed_up(self) -> bool {
        match self {
            Live | OfLedger | Standby | Incomplete => true,
            Filling | Trashed | Drill | History => false,
        }
    }

    /// Whether `fsck` and other readers can expect its rows to be whole.
    pub fn is_whole(self) -> bool {
        match self {
            Live | OfLedger | Trashed | Standby | Drill | History => true,
            Filling | Incomplete => false,
        }
    }

    /// Whether changes of its objects cause events here.
    pub fn causes_events(self) -> bool {
        match self {
            Live | OfLedger => true,
            Filling | Trashed | Standby | Incomplete | Drill | History => false,
        }
    }
}

pub fn is_ledger_bucket(owner: &str, name: &str) -> bool {
    let is_suffix = |digits: &str| digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    owner == ROOT_ACCOUNT && name.strip_prefix(LEDGER_BUCKET_PREFIX).is_some_and(is_suffix)
}
