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
use crate::accounts::jwt::{Jwt, refused, strings};
use crate::errors::S3Result;

const TOKEN_LEN_MAX: usize = 20_000;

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
        let token = Jwt::parse(token)?;
        let issuer = token.claimed_issuer();
        let provider =
            account.named(Kind::Provider, providers::name_of(issuer)).filter(|provider| provider.issuer == issuer);
        let provider =
            provider.ok_or_else(|| refused("No OpenIDConnect provider found in your account for this issuer"))?;
        let claims = token.verify(&request.gateway.issuers, &provider.issuer, request.now_ms).await?;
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
