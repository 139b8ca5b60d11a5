//! The keys that seal users' secret keys and session tokens. Sealed bytes begin with their nonce.
//!
//! Below feature level 18 the key follows from the cluster's secret, which hosts have too. From that level on it is random, and
//! the derived key wraps it in the metadata. Each rotation of the secrets adds a generation, and a new node secret then wraps all
//! generations (docs/decisions/secrets.md).

use std::collections::BTreeMap;

use crate::hash::hmac_sha256;
use crate::seal::{self, KEY_LEN, NONCE_LEN};
use crate::secret::Secret;

/// No access key id has a line feed, so a wrapped key and a sealed secret cannot be taken for each other.
const WRAPPED_FOR: &str = "sealing key\n";

pub struct SealingKey(Secret<[u8; KEY_LEN]>);

/// All keys that may have sealed something in a cluster. Only the newest one seals.
pub struct SealingKeys {
    derived: SealingKey,
    generations: BTreeMap<u64, SealingKey>,
}

/// The key that has sealed something. Older keys sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum SealedBy {
    /// Hosts know it too.
    #[default]
    Derived,
    Generation(u64),
}

impl SealingKeys {
    pub fn derived_from(cluster_secret: &[u8]) -> SealingKeys {
        SealingKeys { derived: SealingKey::derived_from(cluster_secret), generations: BTreeMap::new() }
    }

    /// Adds the random keys, each with its generation. `None` unless `wrapping` has wrapped them all.
    pub fn with_wrapped<'a>(
        self,
        wrapping: &SealingKey,
        wrapped: impl IntoIterator<Item = (u64, &'a [u8])>,
    ) -> Option<SealingKeys> {
        let unwrap = |(generation, key)| Some((generation, wrapping.unwrap_key(key)?));
        Some(SealingKeys { generations: wrapped.into_iter().map(unwrap).collect::<Option<_>>()?, ..self })
    }

    /// The random keys with their generations, wrapped by another key. `fill` supplies random bytes.
    pub fn wrapped_by(&self, wrapping: &SealingKey, fill: impl Fn(&mut [u8])) -> BTreeMap<u64, Vec<u8>> {
        self.generations.iter().map(|(generation, key)| (*generation, wrapping.wrap(key, &fill))).collect()
    }

    /// The key that seals.
    pub fn newest(&self) -> &SealingKey {
        self.generations.values().next_back().unwrap_or(&self.derived)
    }

    pub fn seals_by(&self) -> SealedBy {
        self.generations.keys().next_back().map_or(SealedBy::Derived, |generation| SealedBy::Generation(*generation))
    }

    pub fn generations(&self) -> &BTreeMap<u64, SealingKey> {
        &self.generations
    }

    /// `None` unless one of the keys has sealed the bytes for this context.
    pub fn open(&self, context: &str, sealed: &[u8]) -> Option<(SealedBy, Secret<Vec<u8>>)> {
        let random = self.generations.iter().rev().map(|(generation, key)| (SealedBy::Generation(*generation), key));
        random.chain([(SealedBy::Derived, &self.derived)]).find_map(|(by, key)| Some((by, key.open(context, sealed)?)))
    }
}

impl SealingKey {
    /// The key that follows from the cluster's secret, or from a node secret.
    pub fn derived_from(cluster_secret: &[u8]) -> SealingKey {
        SealingKey(Secret::new(hmac_sha256(cluster_secret, &[b"bixi access keys v1"])))
    }

    /// `context` is bound but not stored. The nonce must be random.
    pub fn seal(&self, nonce: [u8; NONCE_LEN], context: &str, secret: &[u8]) -> Vec<u8> {
        [&nonce[..], &seal::seal(self.0.expose(), nonce, context.as_bytes(), secret)].concat()
    }

    /// `None` unless this key has sealed the bytes for this context.
    pub fn open(&self, context: &str, sealed: &[u8]) -> Option<Secret<Vec<u8>>> {
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>()?;
        seal::open(self.0.expose(), *nonce, context.as_bytes(), sealed).ok()
    }

    /// A key for another purpose, from which this one cannot be learnt.
    pub fn derive(&self, purpose: &str) -> Secret<[u8; KEY_LEN]> {
        Secret::new(hmac_sha256(self.0.expose(), &[purpose.as_bytes()]))
    }

    /// A new key, wrapped by this one. `fill` supplies random bytes.
    pub fn wrap_new(&self, fill: impl Fn(&mut [u8])) -> Vec<u8> {
        let mut key = SealingKey(Secret::new([0; KEY_LEN]));
        fill(key.0.expose_mut());
        self.wrap(&key, fill)
    }

    fn wrap(&self, key: &SealingKey, fill: impl Fn(&mut [u8])) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        fill(&mut nonce);
        self.seal(nonce, WRAPPED_FOR, key.0.expose())
    }

    /// Opens what [`SealingKey::wrap_new`] made.
    pub fn unwrap_key(&self, wrapped: &[u8]) -> Option<SealingKey> {
        let key = self.open(WRAPPED_FOR, wrapped)?.expose().as_slice().try_into().ok()?;
        Some(SealingKey(Secret::new(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::{SealedBy, SealingKey, SealingKeys};

    #[test]
    fn a_new_generation_opens_what_older_ones_have_sealed_and_says_so() {
        let derived = SealingKey::derived_from(&[1; 32]);
        let first = derived.wrap_new(|bytes| bytes.fill(7));
        let old = SealingKeys::derived_from(&[1; 32]).with_wrapped(&derived, [(0, &first[..])]).expect("its own");
        let by_node = SealingKey::derived_from(&[2; 32]);
        let mut wrapped = old.wrapped_by(&by_node, |bytes| bytes.fill(8));
        wrapped.insert(3, by_node.wrap_new(|bytes| bytes.fill(9)));
        let all = || wrapped.iter().map(|(generation, key)| (*generation, &key[..]));
        assert!(SealingKeys::derived_from(&[1; 32]).with_wrapped(&derived, all()).is_none());
        let new = SealingKeys::derived_from(&[1; 32]).with_wrapped(&by_node, all()).expect("its own");
        let sealed_by = |keys: &SealingKeys, key: &SealingKey| Some(keys.open("c", &key.seal([2; 12], "c", b"s"))?.0);
        assert_eq!(sealed_by(&new, &derived), Some(SealedBy::Derived));
        assert_eq!(sealed_by(&new, old.newest()), Some(SealedBy::Generation(0)));
        assert_eq!(sealed_by(&new, new.newest()), Some(SealedBy::Generation(3)));
        assert_eq!(sealed_by(&old, new.newest()), None);
    }

    #[test]
    fn the_cluster_secret_alone_opens_nothing_that_the_random_key_has_sealed() {
        let derived = SealingKey::derived_from(&[1; 32]);
        let wrapped = derived.wrap_new(|bytes| bytes.fill(7));
        let random = derived.unwrap_key(&wrapped).expect("it was wrapped by this key");
        let sealed = random.seal([2; 12], "BXKEY", b"secret");
        assert_eq!(random.open("BXKEY", &sealed).expect("its own").expose(), b"secret");
        assert!(derived.open("BXKEY", &sealed).is_none() && random.open("BXOTHER", &sealed).is_none());
        assert!(SealingKey::derived_from(&[2; 32]).unwrap_key(&wrapped).is_none());
    }
}
