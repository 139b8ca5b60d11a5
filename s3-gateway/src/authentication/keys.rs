//! Derived signing keys, one a day for each access key, kept because deriving costs four HMACs.
//!
//! Invariant: an entry is used only with the very secret it was derived from, so a key that was
//! deleted and made again does not verify with the old one.

use std::cell::RefCell;
use std::num::NonZeroUsize;

use crypto::hash::constant_time_eq;
use crypto::secret::Secret;
use lru::LruCache;
use s3_client::signer::key_chain;

use crate::accounts::sender::Credential;

const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(4_096).unwrap();

struct Entry {
    scope: String,
    secret: Secret<String>,
    key: Secret<[u8; 32]>,
}

pub struct SigningKeys {
    entries: RefCell<LruCache<String, Entry>>,
}

impl Default for SigningKeys {
    fn default() -> SigningKeys {
        SigningKeys { entries: RefCell::new(LruCache::new(ENTRIES_MAX)) }
    }
}

impl SigningKeys {
    /// The signing key for `scope` (`20260131/us-east-1/s3/aws4_request`).
    pub fn derive(&self, Credential { identity, secret }: &Credential, scope: &str) -> Secret<[u8; 32]> {
        let mut entries = self.entries.borrow_mut();
        if let Some(entry) = entries.get(&identity.access_key) {
            let same = constant_time_eq(entry.secret.expose().as_bytes(), secret.expose().as_bytes());
            if same && entry.scope == scope {
                return entry.key.clone();
            }
        }
        let derived = Secret::new(key_chain(secret.expose(), scope));
        let entry = Entry { scope: scope.to_owned(), secret: secret.clone(), key: derived.clone() };
        entries.put(identity.access_key.clone(), entry);
        derived
    }
}
