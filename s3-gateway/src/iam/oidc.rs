//! Verifies an OpenID Connect token against a provider of an account.
//!
//! Invariant: keys come from the registered provider's URL, never from a place that the token names.

use std::rc::Rc;

use policy::filled_keys::TRUST_CLAIMS;
use serde_json::Value;

use super::providers;
use super::request::QueryRequest;
use super::session_tags::SessionTags;
use crate::accounts::account::Account;
use crate::accounts::entity::{Entity, Kind};
use crate::accounts::issuers::base64url;
use crate::errors::{Code, S3Error, S3Result};

const TOKEN_LEN_MAX: usize = 20_000;
/// How far the provider's clock may be ahead.
const SKEW_MAX_S: f64 = 300.0;

/// What a provider has stated about the holder of a token.
pub struct WebIdentity {
    pub provider: Rc<Entity>,
    pub subject: String,
    pub audience: String,
    claims: Value,
}

impl WebIdentity {
    pub async fn verify(request: &QueryRequest<'_>, account: &Account) -> S3Result<WebIdentity> {
        request.parameters.text("WebIdentityToken", TOKEN_LEN_MAX)?;
        let token = request.parameters.required("WebIdentityToken")?.trim();
        let (signed, header, claims, signature) =
            split(token).ok_or_else(|| refused("The token is not a valid JWT"))?;
        let issuer = claims["iss"].as_str().unwrap_or("");
        let provider =
            account.named(Kind::Provider, providers::name_of(issuer)).filter(|provider| provider.issuer == issuer);
        let provider =
            provider.ok_or_else(|| refused("No OpenIDConnect provider found in your account for this issuer"))?;
        let key = request.gateway.issuers.key(&provider.issuer, header["kid"].as_str()).await;
        let key =
            key.map_err(|why| S3Error::new(Code::IDPCommunicationError, format!("No keys from the provider: {why}")))?;
        if !key.is_some_and(|key| key.verifies(header["alg"].as_str().unwrap_or(""), signed.as_bytes(), &signature)) {
            return Err(refused("The token's signature is invalid"));
        }
        check_time(&claims, request.now_ms as f64 / 1_000.0)?;
        let is_client = |id: &&str| provider.client_ids.iter().any(|own| own == id);
        let audience = strings(&claims["azp"]).chain(strings(&claims["aud"])).find(is_client);
        let audience = audience.ok_or_else(|| refused("Incorrect token audience"))?.to_owned();
        let subject = claims["sub"].as_str().ok_or_else(|| refused("The token has no subject"))?.to_owned();
        Ok(WebIdentity { provider: provider.clone(), subject, audience, claims })
    }

    /// The condition keys that stay with the session.
    pub fn session_keys(&self) -> Vec<(String, String)> {
        vec![
            ("aws:FederatedProvider".to_owned(), self.provider.arn.clone()),
            (self.key("sub"), self.subject.clone()),
            (self.key("aud"), self.audience.clone()),
        ]
    }

    /// The condition keys for the trust policy: those of the session, and a few more claims.
    pub fn trust_keys(&self) -> Vec<(String, String)> {
        let of_claim =
            |name: &'static str| strings(&self.claims[name]).map(move |value| (self.key(name), value.to_owned()));
        TRUST_CLAIMS.into_iter().flat_map(of_claim).chain(self.session_keys()).collect()
    }

    /// The tags that the provider gives the session.
    pub fn session_tags(&self) -> S3Result<SessionTags> {
        SessionTags::of_claims(&self.claims)
    }

    fn key(&self, claim: &str) -> String {
        format!("{}:{claim}", self.provider.name)
    }
}

/// The signed text, the header, the claims and the signature.
fn split(token: &str) -> Option<(&str, Value, Value, Vec<u8>)> {
    let (signed, signature) = token.rsplit_once('.')?;
    let (header, claims) = signed.split_once('.')?;
    let json = |text: &str| serde_json::from_slice::<Value>(&base64url(text)?).ok();
    Some((signed, json(header)?, json(claims)?, base64url(signature)?))
}

fn check_time(claims: &Value, now_s: f64) -> S3Result<()> {
    match (claims["nbf"].as_f64(), claims["exp"].as_f64()) {
        (_, None) => Err(refused("The token has no expiry")),
        (_, Some(end_s)) if end_s <= now_s => Err(Code::ExpiredTokenException.into()),
        (Some(start_s), _) if start_s > now_s + SKEW_MAX_S => Err(refused("The token is not valid yet")),
        _ => Ok(()),
    }
}

fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().into_iter().flatten().chain([claim]).filter_map(Value::as_str)
}

fn refused(why: &'static str) -> S3Error {
    S3Error::new(Code::InvalidIdentityToken, why)
}
