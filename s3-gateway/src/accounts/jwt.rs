//! A JSON Web Token of an OpenID Connect provider.

use crypto::jws::ALGORITHMS;
use serde_json::Value;

use super::issuers::{Issuers, base64url};
use crate::errors::{Code, S3Error, S3Result};

/// How far the provider's clock may be ahead.
const SKEW_MAX_S: f64 = 300.0;

/// A token whose claims are not verified yet.
pub struct Jwt<'a> {
    signed: &'a str,
    header: Value,
    claims: Value,
    signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub fn parse(token: &'a str) -> S3Result<Jwt<'a>> {
        let split = || {
            let (signed, signature) = token.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            let json = |text: &str| serde_json::from_slice::<Value>(&base64url(text)?).ok();
            Some(Jwt { signed, header: json(header)?, claims: json(claims)?, signature: base64url(signature)? })
        };
        split().ok_or_else(|| refused("The token is not a valid JWT"))
    }

    pub fn claimed_issuer(&self) -> &str {
        self.claims["iss"].as_str().unwrap_or("")
    }

    /// Returns the claims, if `issuer` has signed them and they are valid now. The caller checks the audience.
    pub async fn verify(self, issuers: &Issuers, issuer: &str, now_ms: u64) -> S3Result<Value> {
        if self.claimed_issuer() != issuer {
            return Err(refused("The token is of another issuer"));
        }
        self.require_signature(issuers, issuer).await?;
        let now_s = now_ms as f64 / 1_000.0;
        match (self.claims["nbf"].as_f64(), self.claims["exp"].as_f64()) {
            (_, None) => Err(refused("The token has no expiry")),
            (_, Some(end_s)) if end_s <= now_s => Err(Code::ExpiredTokenException.into()),
            (Some(start_s), _) if start_s > now_s + SKEW_MAX_S => Err(refused("The token is not valid yet")),
            _ => Ok(self.claims),
        }
    }

    /// The same for a signed answer of the userinfo endpoint, which need not name an issuer or an expiry.
    pub async fn verify_userinfo(self, issuers: &Issuers, issuer: &str) -> S3Result<Value> {
        if self.claims.get("iss").is_some_and(|claimed| claimed != issuer) {
            return Err(refused("The token is of another issuer"));
        }
        self.require_signature(issuers, issuer).await.map(|()| self.claims)
    }

    /// Says so if the token has an algorithm that cannot be verified.
    pub fn unknown_algorithm(&self) -> Option<String> {
        let algorithm = self.header["alg"].as_str().unwrap_or("");
        let shown = String::from_iter(algorithm.chars().filter(char::is_ascii_graphic).take(20));
        (!ALGORITHMS.contains(&algorithm))
            .then(|| format!("signed with {shown}, but Bixi verifies only {}", ALGORITHMS.join(", ")))
    }

    async fn require_signature(&self, issuers: &Issuers, issuer: &str) -> S3Result<()> {
        if let Some(why) = self.unknown_algorithm() {
            return Err(S3Error::new(Code::InvalidIdentityToken, format!("The token is {why}")));
        }
        let key = issuers.key(issuer, self.header["kid"].as_str()).await;
        let key =
            key.map_err(|why| S3Error::new(Code::IDPCommunicationError, format!("No keys from the provider: {why}")))?;
        let algorithm = self.header["alg"].as_str().unwrap_or("");
        if !key.is_some_and(|key| key.verifies(algorithm, self.signed.as_bytes(), &self.signature)) {
            return Err(refused("The token's signature is invalid"));
        }
        Ok(())
    }
}

/// The values of a claim that is a string or a list of strings.
pub fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().into_iter().flatten().chain([claim]).filter_map(Value::as_str)
}

pub fn refused(why: &'static str) -> S3Error {
    S3Error::new(Code::InvalidIdentityToken, why)
}
