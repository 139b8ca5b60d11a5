//! Finds the sender of a request, and gives out tokens. Hadoop uses a bearer token, and fsspec a password or a token in the URL.

use crypto::secret::Secret;
use http::request::Parts;
use http::{HeaderMap, Method};
use s3_client::uri::Query;
use serde_json::json;

use super::errors::{Exception, HdfsError, HdfsResult};
use super::json;
use super::request::HdfsRequest;
use crate::authentication::Authenticated;
use crate::authentication::bearer::{self, ClientCredentials};
use crate::body::payload::Payload;
use crate::body::request_body::RequestBody;
use crate::gateway::Gateway;
use crate::protocol::headers;
use crate::protocol::reply::Reply;

pub const TOKEN_PATH: &str = "/oauth2/token";
const FORM_LEN_MAX: usize = 32 << 10;

/// A request without credentials is anonymous. Hadoop's `user.name` and `doas` prove nothing, and are ignored.
pub async fn authenticate(gateway: &Gateway, parts: &Parts, request: &HdfsRequest) -> HdfsResult<Authenticated> {
    let directory = &gateway.directory;
    let now_ms = gateway.platform.clock().unix_ms();
    Ok(match (Offered::in_header(parts)?, request.text("delegation").filter(|token| !token.is_empty())) {
        (Some(Offered::Password(credentials)), _) => credentials.authenticate(directory, now_ms).await?,
        (Some(Offered::Token(token)), _) => bearer::of_token(token, "REST-HEADER", directory, now_ms).await?,
        (None, Some(token)) => bearer::of_token(token, "REST-QUERY-STRING", directory, now_ms).await?,
        (None, None) => Authenticated::anonymous(),
    })
}

/// These headers have no effect here, so they must not meet the conditions of a policy.
pub fn drop_headers_of_s3(headers: &mut HeaderMap) {
    let is_dropped = |name: &str| ["x-amz-", "if-", "authorization"].iter().any(|start| name.starts_with(start));
    for name in Vec::from_iter(headers.keys().filter(|name| is_dropped(name.as_str())).cloned()) {
        headers.remove(name);
    }
}

/// Reads a request for a token.
pub async fn offered_credentials(gateway: &Gateway, parts: &Parts, body: RequestBody) -> HdfsResult<ClientCredentials> {
    let malformed = || {
        Exception::IllegalArgument.because(
            "POST a form with grant_type=client_credentials, an access key as client_id, and its secret as client_secret.",
        )
    };
    let mut payload = Payload::of_any_length(&gateway.platform, body, gateway.config.header_timeout());
    let mut bytes = Vec::new();
    while let Some(piece) = payload.next().await? {
        if bytes.len() + piece.len() > FORM_LEN_MAX {
            return Err(malformed());
        }
        bytes.extend_from_slice(&piece);
    }
    let form = str::from_utf8(&bytes).ok().and_then(|text| Query::parse(text.trim()));
    let form = form.filter(|_| parts.method == Method::POST).ok_or_else(malformed)?;
    if form.get("grant_type").ok_or_else(malformed)? != "client_credentials" {
        return Err(Exception::Unsupported.because("The only grant_type is client_credentials."));
    }
    match (Offered::in_header(parts)?, form.get("client_id").zip(form.get("client_secret"))) {
        (Some(Offered::Password(credentials)), _) => Ok(credentials),
        (_, Some((id, secret))) => Ok(ClientCredentials { id: id.to_owned(), secret: Secret::new(secret.to_owned()) }),
        (_, None) => Err(malformed()),
    }
}

pub fn grant(token: &str) -> Reply {
    json::reply(&json!({"access_token": token, "token_type": "Bearer", "expires_in": bearer::LIFETIME_S}))
}

/// An error in the form of RFC 6749, 5.2.
pub fn refusal(error: &HdfsError) -> Reply {
    let code = match error.exception {
        Exception::Security => "invalid_client",
        Exception::AccessControl => "unauthorized_client",
        Exception::Unsupported => "unsupported_grant_type",
        Exception::Retriable => "temporarily_unavailable",
        _ => "invalid_request",
    };
    let document = json!({"error": code, "error_description": error.message});
    Reply { status: error.exception.status(), ..json::reply(&document) }
}

/// The content of an `Authorization` header.
enum Offered<'a> {
    Password(ClientCredentials),
    Token(&'a str),
}

impl Offered<'_> {
    fn in_header(parts: &Parts) -> HdfsResult<Option<Offered<'_>>> {
        let Some(header) = headers::text(&parts.headers, "authorization")? else { return Ok(None) };
        let (scheme, value) = header.split_once(' ').unwrap_or((header, ""));
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => Ok(Some(Offered::Password(ClientCredentials::of_basic(value.trim())?))),
            "bearer" => Ok(Some(Offered::Token(value.trim()))),
            _ => Err(Exception::Security.because("The header Authorization must be of the kind Bearer or Basic.")),
        }
    }
}
