//! Redundancy: how many shards a chunk has and how many of them are needed to read it.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// Policy of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Redundancy {
    /// Whole copies of the chunk.
    Copies(u8),
    /// Reed-Solomon columns.
    Erasure {
        /// Columns that hold the data.
        data: u8,
        /// Columns that hold parity.
        parity: u8,
    },
}

/// The most shards a chunk may have.
pub const SHARDS_MAX: u8 = 32;

/// The most copies a chunk may have.
pub const COPIES_MAX: u8 = 9;

/// How a chunk is filled, and what it is turned into after its seal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ChunkPolicy {
    /// Its redundancy while it is written.
    pub policy: Redundancy,
    /// Its redundancy in the end; none = the same.
    pub target_redundancy: Option<Redundancy>,
    /// The number of the storage class that chose this redundancy; 0 = the cluster or a volume did.
    pub class: u32,
    /// It is for small appends that a client waits for, in a cluster with SSDs and hard disks.
    pub prefers_ssd: bool,
}

impl From<Redundancy> for ChunkPolicy {
    fn from(policy: Redundancy) -> ChunkPolicy {
        ChunkPolicy { policy, target_redundancy: None, class: 0, prefers_ssd: false }
    }
}

impl Redundancy {
    pub fn is_supported(self) -> bool {
        match self {
            Redundancy::Copies(copies) => (1..=COPIES_MAX).contains(&copies),
            // With erasure coding, small data is first stored as parity + 1 copies, so the limit on copies also limits
            // the parity.
            Redundancy::Erasure { data, parity } => {
                data >= 1 && (1..COPIES_MAX).contains(&parity) && data.saturating_add(parity) <= SHARDS_MAX
            }
        }
    }

    /// Number of shards of a chunk.
    pub fn shards(self) -> usize {
        match self {
            Redundancy::Copies(copies) => usize::from(copies),
            Redundancy::Erasure { data, parity } => usize::from(data) + usize::from(parity),
        }
    }

    /// Number of shards needed to read a chunk (`k` in the law of sealing).
    pub fn needed(self) -> usize {
        match self {
            Redundancy::Copies(_) => 1,
            Redundancy::Erasure { data, .. } => usize::from(data),
        }
    }

    /// Number of shards that may be lost without losing data.
    pub fn parity(self) -> usize {
        self.shards() - self.needed()
    }

    /// How many of `places` failure domains can be lost. With fewer domains than shards, each holds several shards.
    pub fn losses_on(self, places: usize) -> usize {
        self.parity() / self.shards().div_ceil(places.max(1))
    }

    /// Bytes of each shard when `logical` bytes are laid out by this policy: whole cells, the last stripe filled up.
    pub fn shard_len(self, logical: u64, cell: u64) -> u64 {
        match self {
            Redundancy::Copies(_) => logical,
            Redundancy::Erasure { data, .. } => {
                let cell = cell.max(1);
                logical.div_ceil(cell.saturating_mul(u64::from(data))).saturating_mul(cell)
            }
        }
    }

    /// The law of sealing: with acks from `acked` shards and a seal decided on `answered` fenced answers nothing acked
    /// is lost iff `acked + answered >= n + k`, because only then do at least `k` of the answers come from shards that
    /// acked.
    pub fn seal_is_safe(self, acked: usize, answered: usize) -> bool {
        acked + answered >= self.shards() + self.needed()
    }

    /// The chunk policy for small data under this redundancy: it is written as copies that survive the same number of
    /// losses, and is transcoded to stripes later.
    pub fn small(self) -> ChunkPolicy {
        match self {
            Redundancy::Copies(_) => self.into(),
            Redundancy::Erasure { parity, .. } => {
                ChunkPolicy { target_redundancy: Some(self), ..Redundancy::Copies(parity + 1).into() }
            }
        }
    }
}

impl fmt::Display for Redundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Redundancy::Copies(copies) => write!(f, "copies:{copies}"),
            Redundancy::Erasure { data, parity } => write!(f, "ec:{data}+{parity}"),
        }
    }
}

#[derive(Debug, Error, PartialEq, Eq)]
#[error("redundancy {text:?} is not copies:N (1..=9) or ec:K+M (K, M >= 1, K+M <= 32)")]
pub struct BadRedundancy {
    text: String,
}

impl FromStr for Redundancy {
    type Err = BadRedundancy;

    fn from_str(text: &str) -> Result<Redundancy, BadRedundancy> {
        let bad = || BadRedundancy { text: text.to_owned() };
        let number = |digits: &str| digits.parse::<u8>().map_err(|_| bad());
        let policy = if let Some(copies) = text.strip_prefix("copies:") {
            Redundancy::Copies(number(copies)?)
        } else {
            let (data, parity) = text.strip_prefix("ec:").and_then(|rest| rest.split_once('+')).ok_or_else(bad)?;
            Redundancy::Erasure { data: number(data)?, parity: number(parity)? }
        };
        policy.is_supported().then_some(policy).ok_or_else(bad)
    }
}

/// How many failure domains can fail, the fullest first, before fewer than `needed` pieces are left. `domains` has
/// the domain of each piece.
pub fn losses_survived<T: Ord>(mut domains: Vec<T>, needed: usize) -> u64 {
    domains.sort_unstable();
    let mut sizes: Vec<usize> = domains.chunk_by(T::eq).map(<[T]>::len).collect();
    sizes.sort_unstable();
    let mut left = domains.len();
    let survived = sizes.iter().rev().take_while(|size| {
        left -= **size;
        left >= needed
    });
    survived.count() as u64
}

#[cfg(test)]
mod tests {
    use super::{ChunkPolicy, Redundancy};

    #[test]
    fn text_round_trips_and_nonsense_is_refused() {
        for text in ["copies:1", "copies:3", "ec:4+2", "ec:8+3"] {
            assert_eq!(text.parse::<Redundancy>().expect("valid").to_string(), text);
        }
        for text in ["", "copies:0", "copies:10", "ec:0+2", "ec:4+0", "ec:31+2", "ec:4", "copies:x", "ec:300+1"] {
            assert!(text.parse::<Redundancy>().is_err(), "{text}");
        }
    }

    #[test]
    fn law_of_sealing_asks_for_q_plus_r_at_least_n_plus_k() {
        let copies = Redundancy::Copies(3);
        assert!(copies.seal_is_safe(3, 1));
        assert!(!copies.seal_is_safe(2, 1), "ack 2 of 3 loses data");
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        assert!(stripes.seal_is_safe(6, 4));
        assert!(!stripes.seal_is_safe(6, 3));
    }

    #[test]
    fn small_data_survives_as_many_losses() {
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        let small = stripes.small();
        assert_eq!(small, ChunkPolicy { target_redundancy: Some(stripes), ..Redundancy::Copies(3).into() });
        assert_eq!(small.policy.parity(), stripes.parity());
        assert_eq!(Redundancy::Copies(2).small(), Redundancy::Copies(2).into());
    }

    #[test]
    fn last_stripe_is_filled_up() {
        let stripes = Redundancy::Erasure { data: 4, parity: 2 };
        assert_eq!([0, 1, 40, 41, 80].map(|logical| stripes.shard_len(logical, 10)), [0, 10, 10, 20, 20]);
        assert_eq!(Redundancy::Copies(3).shard_len(41, 10), 41);
    }
}
