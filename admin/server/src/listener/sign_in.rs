//! The requests of people who have no key yet. They set no cookie, so another site gains nothing by causing one.

use admin_api::body::ResponseBody;
use admin_api::error::{ApiError, ApiResult};
use admin_api::sign_in::{FinishOidc, LdapSignIn, SignInMethods, StartOidc};
use http::request::Parts;
use s3_gateway::gateway::Gateway;
use s3_gateway::sign_in::person::client_of;
use s3_gateway::sign_in::{code_flow, directory, roles};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use telemetry::audit::note::AuditNote;

use super::response::{self, AdminResponse};

pub fn methods(gateway: &Gateway) -> AdminResponse {
    let config = &gateway.config.sign_in;
    respond(SignInMethods { oidc: config.oidc.as_ref().map(|oidc| oidc.label.clone()), ldap: config.ldap.is_some() })
}

pub async fn by_ldap(gateway: &Gateway, parts: &Parts, body: &[u8]) -> ApiResult<AdminResponse> {
    let LdapSignIn { user, password, role } = parse(body)?;
    let note = AuditNote::of(parts);
    note.detail("LDAPUsername", &user);
    let person = directory::authenticate(gateway, client_of(parts), &user, &password).await?;
    Ok(respond(roles::sign_in(gateway, &person, role.as_deref(), &note).await?))
}

pub async fn start_oidc(gateway: &Gateway, parts: &Parts, body: &[u8]) -> ApiResult<AdminResponse> {
    let StartOidc { redirect_uri } = parse(body)?;
    Ok(respond(code_flow::start(gateway, client_of(parts), &redirect_uri).await?))
}

pub async fn finish_oidc(gateway: &Gateway, parts: &Parts, body: &[u8]) -> ApiResult<AdminResponse> {
    let request: FinishOidc = parse(body)?;
    let person = code_flow::finish(gateway, client_of(parts), &request).await?;
    Ok(respond(roles::sign_in(gateway, &person, request.role.as_deref(), &AuditNote::of(parts)).await?))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    serde_json::from_slice(body).map_err(|error| ApiError::invalid(error.to_string()))
}

fn respond(document: impl Serialize) -> AdminResponse {
    response::encoded(json!(document).encode(200))
}
