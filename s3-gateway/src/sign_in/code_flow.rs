//! Signing in by OpenID Connect's authorization code flow, with PKCE.
//!
//! The state of a flow travels sealed with the page or the command that has started it, so any node can finish it, and a code that
//! reaches another browser is worth nothing. Invariant: an ID token is taken only from the provider itself, and only with the nonce of
//! this flow.

use admin_api::sign_in::{FinishOidc, OidcStarted, SignInProvider};
use async_recursion::async_recursion as boxed;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use crypto::hash::{base64_decode, base64_encode, constant_time_eq, hex_encode, sha256};
use crypto::sealing_key::SealedBy;
use proto::account::ConsoleSession;
use serde::{Deserialize, Serialize};

use platform::fair_budget::Holder;

use super::oidc_provider::{Grant, OidcProvider, form};
use super::person::{Person, configured, provider_failed};
use crate::accounts::issuers::Issuers;
use crate::accounts::jwt::{refused, strings};
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::sign_in_config::OidcConfig;

/// No access key id has a line feed, so a flow cannot be taken for a secret key.
const SEAL_CONTEXT: &str = "code flow\n";
/// How long a person may stay at the provider.
const LIFETIME_MS: u64 = 10 * 60_000;

#[derive(Serialize, Deserialize)]
struct CodeFlow {
    state: String,
    nonce: String,
    verifier: String,
    redirect_uri: String,
    expires_ms: u64,
    number: u64,
}

#[boxed(?Send)]
pub async fn start(gateway: &Gateway, client: Holder, redirect_uri: &str) -> S3Result<OidcStarted> {
    let config = configured(gateway.config.sign_in.oidc.as_ref(), SignInProvider::Oidc)?;
    if !may_return_to(config, redirect_uri) {
        let why = "This address is not among the console_urls of [sign_in.oidc], so no sign-in may return to it.";
        return Err(S3Error::new(Code::AccessDenied, why));
    }
    let provider =
        OidcProvider::discover(gateway, client, config, &gateway.sign_in_issuers).await.map_err(provider_failed)?;
    let endpoint = provider.endpoint("authorization_endpoint").map_err(provider_failed)?;
    let flow = CodeFlow::draw(gateway, redirect_uri);
    let scopes = config.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &config.client_id),
        ("redirect_uri", redirect_uri),
        ("scope", &Vec::from_iter(["openid"].into_iter().chain(scopes)).join(" ")),
        ("state", &flow.state),
        ("nonce", &flow.nonce),
        ("code_challenge", &URL_SAFE_NO_PAD.encode(sha256(flow.verifier.as_bytes()))),
        ("code_challenge_method", "S256"),
    ]);
    let sealed =
        gateway.objects.accounts().sealer().await?.seal(SEAL_CONTEXT, admin_api::body::to_json(&flow).as_bytes());
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    Ok(OidcStarted { url: format!("{endpoint}{separator}{query}"), flow: base64_encode(&sealed) })
}

#[boxed(?Send)]
pub async fn finish(gateway: &Gateway, client: Holder, request: &FinishOidc) -> S3Result<Person> {
    let config = configured(gateway.config.sign_in.oidc.as_ref(), SignInProvider::Oidc)?;
    let flow = CodeFlow::open(gateway, request).await?;
    let flow = flow.ok_or_else(|| {
        refused("This sign-in has expired, was used already, or was not started here. Start it again.")
    })?;
    let provider =
        OidcProvider::discover(gateway, client, config, &gateway.sign_in_issuers).await.map_err(provider_failed)?;
    let tokens = provider.redeem(flow.grant(&request.code)).await.map_err(provider_failed)?;
    let Some(id_token) = tokens["id_token"].as_str() else {
        let why = format!("The provider has refused the code ({}). Start again.", provider.reason(&tokens));
        return Err(S3Error::new(Code::InvalidIdentityToken, why));
    };
    let now_ms = gateway.platform.clock().unix_ms();
    let claims = provider.parse_token(id_token)?.verify(&gateway.sign_in_issuers, &config.issuer, now_ms).await?;
    let is_ours = |client: &str| client == config.client_id;
    if !strings(&claims["aud"]).any(is_ours) || !strings(&claims["azp"]).all(is_ours) || claims["nonce"] != flow.nonce {
        return Err(refused("The token was issued for another client or another sign-in"));
    }
    // A provider takes each code once. This holds also for one that does not.
    gateway.objects.accounts().revoke_session(flow.id()).await?;
    let person = provider.person(&claims, tokens["access_token"].as_str()).await?;
    gateway.sign_in_problem.take();
    Ok(person)
}

/// Tries all that needs no person, and says what fails first.
#[boxed(?Send)]
pub async fn check(gateway: &Gateway, config: &OidcConfig) -> Result<(), String> {
    let uncached = Issuers::new(gateway.config.sign_in_egress(&gateway.platform), gateway.platform.clock());
    let provider = OidcProvider::discover(gateway, Holder::Operator, config, &uncached).await?;
    provider.endpoint("authorization_endpoint")?;
    provider.require_known_algorithm()?;
    // A provider checks the client before the code, so a made-up code tests the client's secret.
    let flow = CodeFlow::draw(gateway, config.console_urls.first().map_or("http://127.0.0.1/", String::as_str));
    provider.redeem(flow.grant(&flow.state)).await?;
    gateway.sign_in_problem.borrow().clone().map_or(Ok(()), Err)
}

impl CodeFlow {
    fn draw(gateway: &Gateway, redirect_uri: &str) -> CodeFlow {
        let random = gateway.platform.random();
        let text = || {
            let mut bytes = [0; 32];
            random.fill(&mut bytes);
            hex_encode(&bytes)
        };
        let expires_ms = gateway.platform.clock().unix_ms() + LIFETIME_MS;
        let redirect_uri = redirect_uri.to_owned();
        CodeFlow { state: text(), nonce: text(), verifier: text(), redirect_uri, expires_ms, number: random.next_u64() }
    }

    /// The flow that a request continues, if that may still be finished.
    async fn open(gateway: &Gateway, request: &FinishOidc) -> S3Result<Option<CodeFlow>> {
        let accounts = gateway.objects.accounts();
        let opened = accounts.open_secret(SEAL_CONTEXT, &base64_decode(&request.flow).unwrap_or_default()).await?;
        let Some(opened) = opened.filter(|opened| opened.sealed_by != SealedBy::Derived) else { return Ok(None) };
        let is_trusted = accounts.trusted_until_ms(opened.sealed_by).await? == u64::MAX;
        let Some(flow) = serde_json::from_str::<CodeFlow>(opened.text.expose()).ok().filter(|_| is_trusted) else {
            return Ok(None);
        };
        let is_valid = constant_time_eq(flow.state.as_bytes(), request.state.as_bytes())
            && gateway.platform.clock().unix_ms() < flow.expires_ms
            && !accounts.is_revoked(flow.id()).await?;
        Ok(is_valid.then_some(flow))
    }

    fn grant<'a>(&'a self, code: &'a str) -> Grant<'a> {
        Grant { code, redirect_uri: &self.redirect_uri, verifier: &self.verifier }
    }

    /// A finished flow is remembered as a console session that has signed out is.
    fn id(&self) -> ConsoleSession {
        ConsoleSession { expires_ms: self.expires_ms, nonce: self.number }
    }
}

/// Besides the console there is `bixi login`, which listens on the person's own machine (RFC 8252).
fn may_return_to(config: &OidcConfig, redirect_uri: &str) -> bool {
    let Some(origin) = redirect_uri.strip_suffix('/') else { return false };
    let is_port = |text: &str| text.parse::<u16>().is_ok_and(|port| port.to_string() == text);
    origin.strip_prefix("http://127.0.0.1:").is_some_and(is_port)
        || config.console_urls.iter().any(|url| url.trim_end_matches('/').eq_ignore_ascii_case(origin))
}
