//! The signing keys of OpenID Connect providers, found by discovery and cached.
//!
//! Invariant: anybody can present a token, so a provider is asked at most once in a few seconds, whatever arrives.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use crypto::jws::PublicKey;
use lru::LruCache;
use platform::clock::{Clock, Instant};
use serde_json::Value;
use tokio::sync::Mutex;

use crate::http::egress::{Egress, Url};

const CACHED: Duration = Duration::from_secs(300);
/// How soon an unknown key or a failure leads to another fetch.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const ISSUERS_MAX: NonZeroUsize = NonZeroUsize::new(256).unwrap();
const KEYS_MAX: usize = 100;

/// Keys with their ids, or why they could not be had.
type KeySet = Result<Vec<(String, PublicKey)>, String>;
type Slot = Rc<Mutex<Option<(Instant, KeySet)>>>;

/// The cache.
pub struct Issuers {
    egress: Egress,
    clock: Clock,
    slots: RefCell<LruCache<String, Slot>>,
}

/// Decodes the base64 of JSON web tokens and keys.
pub fn base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

impl Issuers {
    /// Empty.
    pub fn new(egress: Egress, clock: &Clock) -> Issuers {
        Issuers { egress, clock: clock.clone(), slots: RefCell::new(LruCache::new(ISSUERS_MAX)) }
    }

    /// The issuer's key with this id; its first key for a token that names none.
    pub async fn key(&self, issuer: &str, id: Option<&str>) -> Result<Option<PublicKey>, String> {
        let pick = |keys: &KeySet| -> Result<_, String> {
            let mut keys = keys.as_ref().map_err(String::clone)?.iter();
            Ok(keys.find(|(own, _)| id.is_none_or(|id| id == own)).map(|(_, key)| key.clone()))
        };
        let slot = self.slots.borrow_mut().get_or_insert(issuer.to_owned(), Slot::default).clone();
        let mut slot = slot.lock().await;
        if let Some((at, keys)) = &*slot {
            let key = pick(keys);
            if self.clock.now().saturating_since(*at) < if matches!(key, Ok(Some(_))) { CACHED } else { RETRY_AFTER } {
                return key;
            }
        }
        // A request that is dropped during the fetch still counts as an attempt.
        slot.get_or_insert((self.clock.now(), Err("the last attempt was interrupted".to_owned())));
        let keys = self.discover(issuer).await;
        pick(&slot.insert((self.clock.now(), keys)).1)
    }

    async fn discover(&self, issuer: &str) -> KeySet {
        let configuration =
            self.get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))).await?;
        let set = self.get(configuration["jwks_uri"].as_str().ok_or("its configuration has no jwks_uri")?).await?;
        let keys = set["keys"].as_array().ok_or("its key set has no keys")?;
        Ok(keys.iter().filter(|key| key["use"] != "enc").filter_map(public_key).take(KEYS_MAX).collect())
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let response = async { self.egress.fetch("GET", &Url::parse(url)?, &[], Bytes::new()).await };
        match response.await.map_err(|error| error.to_string())? {
            (status, body) if status.is_success() => {
                serde_json::from_slice(&body).map_err(|_| "it sent no JSON".to_owned())
            }
            (status, _) => Err(format!("it answered {status}")),
        }
    }
}

fn public_key(key: &Value) -> Option<(String, PublicKey)> {
    let number = |name: &str| base64url(key[name].as_str()?);
    let public = match key["kty"].as_str()? {
        "RSA" => PublicKey::Rsa { modulus: number("n")?, exponent: number("e")? },
        "EC" => PublicKey::Elliptic { x: number("x")?, y: number("y")? },
        _ => return None,
    };
    Some((key["kid"].as_str().unwrap_or("").to_owned(), public))
}
