//! The transit engine of Vault and OpenBao, as a service that wraps root keys.
//!
//! It only encrypts and decrypts, so its token needs no right to read or to create a key. A redirect is not followed, because the
//! root key would go to wherever it points.

use std::path::PathBuf;
use std::time::Duration;

use crypto::hash::{base64_decode, base64_encode};
use crypto::secret::Secret;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::tls::ClientTls;
use proto::protection::KeyHolder;
use s3_client::egress::{Egress, Url};
use serde_json::{Value, json};

use crate::directories::key_source::{Direction, KeyWrapper};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How much of the service's own words an error quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// A key of a transit engine: `https://HOST:PORT/v1/MOUNT/keys/NAME`. MOUNT may begin with a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransitKey {
    origin: String,
    mount: String,
    name: String,
}

pub struct Transit {
    pub key: TransitKey,
    /// It is read for every call, since an agent may renew the token at any time.
    pub token_file: PathBuf,
    /// `None` if the machine trusts no authority.
    pub tls: Option<ClientTls>,
}

impl TransitKey {
    /// Refuses a URL of another form, and plain HTTP to another machine. The error does not quote a URL that may hold a password.
    pub fn parse(text: &str) -> Result<TransitKey, String> {
        const FORM: &str = "this is not the URL of a transit key, such as https://vault:8200/v1/transit/keys/bixi";
        let text = text.trim().trim_end_matches('/');
        let url = Url::parse(text).map_err(|_| FORM)?;
        let (origin, path) = text.split_once("/v1/").ok_or(FORM)?;
        let (mount, name) = path.rsplit_once("/keys/").ok_or(FORM)?;
        let is_name = |part: &str| {
            !part.trim_matches('.').is_empty()
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if !mount.split('/').all(is_name) || !is_name(name) || origin.contains(['?', '#']) {
            return Err(FORM.to_owned());
        }
        if !url.is_confidential() {
            return Err("the root key would cross the network plain; use https, or an agent on 127.0.0.1".to_owned());
        }
        Ok(TransitKey { origin: origin.to_owned(), mount: mount.to_owned(), name: name.to_owned() })
    }

    /// The policy that a token needs. It lacks `create`, with which the engine would make a missing key when asked to encrypt.
    pub fn policy(&self) -> String {
        let rule = |direction| format!("path \"{}\" {{\n  capabilities = [\"update\"]\n}}\n", self.path(direction));
        rule(Direction::Wrap) + &rule(Direction::Unwrap)
    }

    fn path(&self, direction: Direction) -> String {
        let operation = if direction == Direction::Wrap { "encrypt" } else { "decrypt" };
        format!("{}/{operation}/{}", self.mount, self.name)
    }
}

impl KeyWrapper for Transit {
    fn holder(&self) -> KeyHolder {
        KeyHolder::Service
    }

    fn location(&self) -> String {
        let TransitKey { origin, mount, name } = &self.key;
        format!("{origin}/v1/{mount}/keys/{name}")
    }

    fn call<'a>(
        &'a self,
        platform: &'a Platform,
        direction: Direction,
        bytes: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Secret<Vec<u8>>, String>> {
        Box::pin(async move {
            let answer = platform.clock().timeout(TIMEOUT, self.exchange(platform, direction, bytes)).await;
            answer.map_err(|_| format!("it has not answered within {} seconds", TIMEOUT.as_secs()))?
        })
    }

    /// A ciphertext begins with `vault:vN:`.
    fn version<'a>(&self, wrapped: &'a [u8]) -> Option<&'a [u8]> {
        wrapped.split(|byte| *byte == b':').nth(1)
    }
}

impl Transit {
    async fn exchange(
        &self,
        platform: &Platform,
        direction: Direction,
        bytes: &[u8],
    ) -> Result<Secret<Vec<u8>>, String> {
        let token = self.token(platform).await?;
        let url = Url::parse(&format!("{}/v1/{}", self.key.origin, self.key.path(direction)));
        let url = url.map_err(|error| error.to_string())?;
        let sent = Secret::new(match direction {
            Direction::Wrap => base64_encode(bytes),
            Direction::Unwrap => String::from_utf8_lossy(bytes).into_owned(),
        });
        let (sent_as, returned_as) = match direction {
            Direction::Wrap => ("plaintext", "ciphertext"),
            Direction::Unwrap => ("ciphertext", "plaintext"),
        };
        let headers = [("x-vault-token", token.expose().as_str()), ("content-type", "application/json")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let body = json!({ sent_as: sent.expose() }).to_string().into();
        let answer = Egress::of_operator(platform, self.tls.clone()).fetch("POST", &url, &headers, body).await;
        let (status, body) = answer.map_err(|error| error.to_string())?;
        let body: Value = serde_json::from_slice(Secret::new(body).expose()).unwrap_or_default();
        if !status.is_success() {
            let said = body["errors"][0].as_str().unwrap_or_default();
            let plain = String::from_utf8_lossy(bytes);
            let repeats_secret =
                [token.expose(), sent.expose(), plain.trim()].iter().any(|secret| said.contains(secret));
            return Err(self.describe_refusal(status.as_u16(), if repeats_secret { "" } else { said }));
        }
        let returned = body["data"][returned_as].as_str().and_then(|text| match direction {
            Direction::Wrap => Some(text.as_bytes().to_vec()),
            Direction::Unwrap => base64_decode(text),
        });
        returned.map(Secret::new).ok_or_else(|| "its answer is not that of a transit engine".to_owned())
    }

    async fn token(&self, platform: &Platform) -> Result<Secret<String>, String> {
        let path = self.token_file.clone();
        let text = platform.blocking_pool().run(move || platform::text_file::read(&path)).await;
        let failed = |why: &dyn std::fmt::Display| format!("the token file {}: {why}", self.token_file.display());
        let text = Secret::new(text.map_err(|error| failed(&error))?);
        let token = text.expose().trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(failed(&"it must hold the token and nothing else"));
        }
        Ok(Secret::new(token.to_owned()))
    }

    fn describe_refusal(&self, status: u16, said: &str) -> String {
        let words = said.split(|letter: char| !letter.is_ascii_graphic()).filter(|word| !word.is_empty());
        let said: String = Vec::from_iter(words).join(" ").chars().take(QUOTED_CHARS_MAX).collect();
        let meaning = match status {
            300..=399 => {
                "it redirects, which is not followed; give the address of its active node or of a load balancer"
                    .to_owned()
            }
            401 | 403 => format!(
                "it refuses the token in {}, or its key `{}` does not exist. `bixi kms key-service-policy` prints what the token needs",
                self.token_file.display(),
                self.key.name
            ),
            404 => format!("it has no transit engine at `{}`", self.key.mount),
            503 => "it is sealed or not in service; unseal it".to_owned(),
            _ => "it refuses".to_owned(),
        };
        if said.is_empty() {
            format!("{meaning} (status {status})")
        } else {
            format!("{meaning} (status {status}: {said})")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TransitKey;

    #[test]
    fn the_policy_grants_only_update_on_the_two_paths() {
        let key = TransitKey::parse("https://vault.example:8200/v1/team/transit/keys/bixi/").expect("a key");
        let rule = |path: &str| format!("path \"team/transit/{path}/bixi\" {{\n  capabilities = [\"update\"]\n}}\n");
        assert_eq!(key.policy(), rule("encrypt") + &rule("decrypt"));
    }

    #[test]
    fn only_the_url_of_a_key_is_taken_and_plain_http_only_on_loopback() {
        let is_taken = |url: &&str| TransitKey::parse(url).is_ok();
        let good =
            ["http://127.0.0.1:8200/v1/t/keys/k", "http://[::1]:8200/v1/t/keys/k", "http://localhost/v1/t/keys/k"];
        assert!(good.iter().all(is_taken));
        let bad = [
            "http://vault:8200/v1/transit/keys/bixi",
            "http://127.0.0.1.example/v1/transit/keys/bixi",
            "https://user:password@vault/v1/transit/keys/bixi",
            "https://vault:8200",
            "vault:8200/v1/transit/keys/bixi",
            "https://vault/v1/transit/encrypt/bixi",
            "https://vault/v1/transit/keys/",
            "https://vault/v1/transit/keys/a/rotate",
            "https://vault/v1/transit/keys/a?b",
            "https://vault/v1/../keys/a",
            "https://vault/v1/transit/keys/*",
        ];
        assert_eq!(Vec::from_iter(bad.into_iter().filter(is_taken)), [""; 0]);
    }
}
