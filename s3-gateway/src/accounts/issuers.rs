//! The signing keys of OpenID Connect providers, found by discovery and cached.
//!
//! Invariants: any client can present a token, so a provider is asked at most once in a few seconds, however many
//! tokens arrive. Only a provider's response replaces keys, so a failed fetch removes none.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use crypto::jws::PublicKey;
use lru::LruCache;
use platform::Platform;
use platform::clock::{Clock, Instant};
use s3_client::egress::{Egress, Url};
use serde_json::Value;
use tokio::sync::Mutex;

use crate::config::Config;

const CACHED: Duration = Duration::from_secs(300);
/// How long keys stay in use while their provider cannot be asked for newer ones.
const KEPT: Duration = Duration::from_secs(3_600);
/// How soon an unknown key or a failure leads to another fetch.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const ISSUERS_MAX: NonZeroUsize = NonZeroUsize::new(256).unwrap();
const KEYS_MAX: usize = 100;
const FIELD_LEN_MAX: usize = 2048;
const RSA_BYTES_MIN: usize = 2048 / 8;
const DOCUMENT_FIELDS: [&str; 7] = [
    "issuer",
    "jwks_uri",
    "authorization_endpoint",
    "token_endpoint",
    "userinfo_endpoint",
    "token_endpoint_auth_methods_supported",
    "id_token_signing_alg_values_supported",
];

/// Keys with their ids.
type KeySet = Vec<(String, PublicKey)>;

#[derive(Default)]
struct Slot {
    /// The keys of the last fetch that succeeded, and its time.
    keys: RefCell<Option<(Instant, KeySet)>>,
    /// The discovery document that has led to those keys.
    document: RefCell<Value>,
    /// The last fetch. Locked while one is under way.
    attempt: Mutex<Option<Attempt>>,
}

struct Attempt {
    at: Instant,
    result: Result<(), String>,
}

impl Slot {
    fn key(&self, id: Option<&str>, now: Instant, age_max: Duration) -> Option<PublicKey> {
        let keys = self.keys.borrow();
        let (_, keys) = keys.as_ref().filter(|(at, _)| now.saturating_since(*at) < age_max)?;
        keys.iter().find(|(own, _)| id.is_none_or(|id| id == own)).map(|(_, key)| key.clone())
    }
}

/// How a provider is asked.
struct IssuerClient {
    egress: Egress,
    token_file: Option<PathBuf>,
}

pub struct Issuers {
    usual: IssuerClient,
    /// Those that the operator has named, by their URLs.
    named: BTreeMap<String, IssuerClient>,
    clock: Clock,
    slots: RefCell<LruCache<String, Rc<Slot>>>,
}

pub fn base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

impl Issuers {
    pub fn new(egress: Egress, clock: &Clock) -> Issuers {
        let usual = IssuerClient { egress, token_file: None };
        Issuers { usual, named: BTreeMap::new(), clock: clock.clone(), slots: RefCell::new(LruCache::new(ISSUERS_MAX)) }
    }

    /// For the providers that accounts have registered.
    pub fn of_accounts(platform: &Platform, config: &Config) -> Issuers {
        let named = config.issuers.values().map(|access| {
            let egress = config.operator_egress(platform, access.tls.clone());
            (access.url.clone(), IssuerClient { egress, token_file: access.token_file.clone() })
        });
        Issuers { named: named.collect(), ..Issuers::new(config.egress(platform), platform.clock()) }
    }

    /// The issuer's key with this id; its first key for a token that names none.
    pub async fn key(&self, issuer: &str, id: Option<&str>) -> Result<Option<PublicKey>, String> {
        let slot = self.slots.borrow_mut().get_or_insert(issuer.to_owned(), Rc::default).clone();
        // A token with a known key does not wait behind the fetch that another token has caused.
        if let Some(key) = slot.key(id, self.clock.now(), CACHED) {
            return Ok(Some(key));
        }
        let mut attempt = slot.attempt.lock().await;
        if attempt.as_ref().is_none_or(|last| self.clock.now().saturating_since(last.at) >= RETRY_AFTER) {
            // A request that is dropped during the fetch still counts as an attempt.
            *attempt =
                Some(Attempt { at: self.clock.now(), result: Err("the last attempt was interrupted".to_owned()) });
            let fetched = self.discover(issuer, &slot).await;
            let at = self.clock.now();
            *attempt = Some(Attempt { at, result: fetched.map(|keys| *slot.keys.borrow_mut() = Some((at, keys))) });
        }
        match (slot.key(id, self.clock.now(), KEPT), &*attempt) {
            (None, Some(Attempt { result: Err(why), .. })) => Err(why.clone()),
            (key, _) => Ok(key),
        }
    }

    /// The issuer's discovery document, which is as recent as its keys.
    pub async fn document(&self, issuer: &str) -> Result<Value, String> {
        self.key(issuer, None)
            .await?
            .ok_or("it has no key for signatures of RSA with 2,048 bits or more, P-256, P-384 or Ed25519")?;
        Ok(self.slots.borrow().peek(issuer).map(|slot| slot.document.borrow().clone()).unwrap_or_default())
    }

    async fn discover(&self, issuer: &str, slot: &Slot) -> Result<KeySet, String> {
        let client = self.named.get(issuer).unwrap_or(&self.usual);
        let configuration =
            client.get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))).await?;
        let set = client.get(configuration["jwks_uri"].as_str().ok_or("its configuration has no jwks_uri")?).await?;
        let keys = set["keys"].as_array().ok_or("its key set has no keys")?;
        // Accounts choose providers too, so what is kept of a document is bounded.
        let is_short = |value: &Value| value.to_string().len() <= FIELD_LEN_MAX;
        let kept = DOCUMENT_FIELDS.into_iter().filter(|name| is_short(&configuration[name]));
        slot.document.replace(kept.map(|name| (name, configuration[name].clone())).collect());
        Ok(keys.iter().filter(|key| key["use"] != "enc").filter_map(public_key).take(KEYS_MAX).collect())
    }
}

impl IssuerClient {
    async fn get(&self, url: &str) -> Result<Value, String> {
        let url = Url::parse(url).map_err(|error| error.to_string())?;
        let headers = Vec::from_iter(self.token(&url).await?.map(|token| ("authorization".to_owned(), token)));
        match self.egress.fetch("GET", &url, &headers, Bytes::new()).await.map_err(|error| error.to_string())? {
            (status, body) if status.is_success() => {
                serde_json::from_slice(&body).map_err(|_| "it sent no JSON".to_owned())
            }
            (status, _) if matches!(status.as_u16(), 401 | 403) && self.token_file.is_none() => {
                Err(format!("it answered {status}; if it demands a token, the operator can name one in [s3.issuers]"))
            }
            (status, _) => Err(format!("it answered {status}")),
        }
    }

    /// Kubernetes replaces the file before its token expires.
    async fn token(&self, url: &Url) -> Result<Option<String>, String> {
        let Some(file) = &self.token_file else { return Ok(None) };
        if !url.is_confidential() {
            return Err("its keys are not served with https, so no token is sent for them".to_owned());
        }
        let bytes = self.egress.platform().peek_file(file).await.ok_or("the server cannot read its token_file")?;
        Ok(Some(format!("Bearer {}", String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').trim())))
    }
}

/// `None` for a key with which no signature can be verified.
fn public_key(key: &Value) -> Option<(String, PublicKey)> {
    let number = |name: &str| base64url(key[name].as_str()?);
    let public = match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => {
            let modulus = number("n").filter(|modulus| modulus.len() >= RSA_BYTES_MIN)?;
            PublicKey::Rsa { modulus, exponent: number("e")? }
        }
        ("EC", None | Some("P-256" | "P-384")) => PublicKey::Elliptic { x: number("x")?, y: number("y")? },
        ("OKP", Some("Ed25519")) => PublicKey::Ed25519(number("x")?),
        _ => return None,
    };
    Some((key["kid"].as_str().unwrap_or("").to_owned(), public))
}
