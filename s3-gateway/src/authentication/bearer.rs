//! For clients that cannot sign: an access key with its secret, or a bearer token that was given for them (RFC 6749, 4.4).
//!
//! A token is `CLIENT.EXPIRY.MAC`, and its MAC is keyed by the secret. So nothing is stored, every node accepts it, and it ends
//! with its key.

use crypto::hash::{base64_decode, constant_time_eq, hex_decode, hex_encode, hmac_sha256};
use crypto::secret::Secret;

use super::{Authenticated, Mechanism};
use crate::accounts::directory::Directory;
use crate::accounts::sender::Credential;
use crate::errors::{Code, S3Error, S3Result};

pub const LIFETIME_S: u64 = 3600;
/// The clocks of two nodes may differ by this much.
const SKEW_MS: u64 = 15 * 60_000;

/// OAuth's client id and client secret. The id is an access key, and for a temporary key also a space and its session token.
pub struct ClientCredentials {
    pub id: String,
    pub secret: Secret<String>,
}

impl ClientCredentials {
    /// Reads what follows `Basic` in an `Authorization` header.
    pub fn of_basic(encoded: &str) -> S3Result<ClientCredentials> {
        let text = base64_decode(encoded).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(wrong_key)?;
        let (id, secret) = text.split_once(':').ok_or_else(wrong_key)?;
        Ok(ClientCredentials { id: id.to_owned(), secret: Secret::new(secret.to_owned()) })
    }

    pub async fn authenticate(&self, directory: &Directory, now_ms: u64) -> S3Result<Authenticated> {
        of_token(&self.token(now_ms), "REST-HEADER", directory, now_ms).await
    }

    /// The token is valid only if the credentials are.
    pub fn token(&self, now_ms: u64) -> String {
        let claims = format!("{}.{}", hex_encode(self.id.as_bytes()), now_ms + LIFETIME_S * 1000);
        format!("{claims}.{}", mac(&self.secret, &claims))
    }
}

/// `location` says where the token stood, in the words of [`Mechanism`].
pub async fn of_token(
    token: &str,
    location: &'static str,
    directory: &Directory,
    now_ms: u64,
) -> S3Result<Authenticated> {
    let (claims, given_mac) = token.rsplit_once('.').ok_or_else(wrong_key)?;
    let (id, expiry) = claims.split_once('.').ok_or_else(wrong_key)?;
    let id = hex_decode(id).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(wrong_key)?;
    let credential = credential_of(&id, directory).await?;
    if !constant_time_eq(mac(&credential.secret, claims).as_bytes(), given_mac.as_bytes()) {
        return Err(wrong_key());
    }
    let expires_ms: u64 = expiry.parse().map_err(|_| wrong_key())?;
    let issued_ms = expires_ms.saturating_sub(LIFETIME_S * 1000);
    if expires_ms <= now_ms || issued_ms > now_ms + SKEW_MS {
        return Err(Code::ExpiredToken.into());
    }
    directory.note_use(&credential.identity, "s3");
    Ok(Authenticated::signed(credential, Mechanism { version: "WebHDFS", location, signed_ms: Some(issued_ms) }))
}

async fn credential_of(id: &str, directory: &Directory) -> S3Result<Credential> {
    let (access_key, session) = id.split_once(' ').map_or((id, None), |(key, session)| (key, Some(session)));
    match directory.credential(access_key, session).await {
        Err(error) if matches!(error.code, Code::InvalidAccessKeyId | Code::InvalidToken) => Err(wrong_key()),
        found => found,
    }
}

fn mac(secret: &Secret<String>, claims: &str) -> String {
    hex_encode(&hmac_sha256(secret.expose().as_bytes(), &[b"bixi bearer token v1\n", claims.as_bytes()]))
}

fn wrong_key() -> S3Error {
    S3Error::new(Code::InvalidAccessKeyId, "The access key, its secret or the token is not valid.")
}
