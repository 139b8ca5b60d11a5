//! The command line's client of the admin API.

use std::ops::Deref;
use std::time::Duration;

use admin_api::error::ErrorResponse;
use admin_api::outcome::Outcome;
use admin_api::routes::{REGION, Request};
use admin_api::volumes::{GetVolume, VolumeStatus};
use bytes::Bytes;
use crypto::hash::{hex_encode, sha256};
use crypto::secret::Secret;
use platform::Platform;
use proto::members::STILL_COUNTING;
use s3_client::client::Client;
use s3_client::connection::{ClientError, RequestBody};
use s3_client::signer::{Credentials, Unsigned};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::Failure;
use crate::flags::Access;
use crate::input::credentials;

/// How often a request is sent while the leader is still counting chunks. Each request waits 20 s, so this is ten
/// minutes.
const COUNT_REQUESTS_MAX: usize = 30;

pub struct Admin {
    client: Client,
}

impl Admin {
    /// Creates a client for the server that `access` names.
    pub fn new(platform: &Platform, access: &Access) -> Result<Admin, Failure> {
        Admin::with_credentials(platform, access, credentials::read(&access.credentials)?)
    }

    /// Creates a client that uses the given credentials instead of reading them from a file.
    pub fn with_credentials(platform: &Platform, access: &Access, credentials: Credentials) -> Result<Admin, Failure> {
        let endpoint = super::s3_endpoint::of_admin(access)?;
        Ok(Admin { client: Client::new(platform, endpoint, credentials, REGION, Duration::from_secs(access.timeout)) })
    }

    /// Creates a client for the paths at which people sign in, where the server looks at no signature.
    pub fn without_key(platform: &Platform, access: &Access) -> Result<Admin, Failure> {
        Admin::with_credentials(platform, access, Credentials::new("none".into(), Secret::new(String::new())))
    }

    pub async fn get_public<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        Ok(Reply::parse(&self.send("GET", path, Bytes::new()).await?)?.body)
    }

    pub async fn post_public<T: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<T, Failure> {
        Ok(Reply::parse(&self.send("POST", path, admin_api::body::to_json(request).into()).await?)?.body)
    }

    /// Sends a request whose response is JSON.
    pub async fn call<T: DeserializeOwned>(&self, request: &impl Request<Response = T>) -> Result<Reply<T>, Failure> {
        Reply::parse(&self.call_for_bytes(request).await?)
    }

    /// Sends a request that has `dry_run` set.
    pub async fn preview<P: DeserializeOwned, D>(
        &self,
        request: &impl Request<Response = Outcome<P, D>>,
    ) -> Result<P, Failure> {
        Ok(Reply::parse(&self.call_for_bytes(request).await?)?.body)
    }

    /// Sends a request that has `dry_run` unset.
    pub async fn apply<P, D: DeserializeOwned>(
        &self,
        request: &impl Request<Response = Outcome<P, D>>,
    ) -> Result<Reply<D>, Failure> {
        Reply::parse(&self.call_for_bytes(request).await?)
    }

    pub async fn volume(&self, name: &str) -> Result<Reply<VolumeStatus>, Failure> {
        self.call(&GetVolume { name: name.to_owned() }).await
    }

    pub async fn has_no_volume(&self, name: &str) -> Result<(), Failure> {
        match self.volume(name).await {
            Ok(_) => Err(Failure::conflict(format!("there is a volume {name}"))),
            Err(failure) if failure.is_not_found() => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Sends a request and returns the body of the response. A request about full disks is repeated for as long as the
    /// leader is still counting their chunks, which is safe because it changes nothing until then.
    pub async fn call_for_bytes<R: Request>(&self, request: &R) -> Result<Bytes, Failure> {
        let (parameters, body) = request.encode();
        let path = format!("{}{parameters}", R::ROUTE.prefix());
        for _ in 1..COUNT_REQUESTS_MAX {
            match self.send(R::ROUTE.method, &path, body.clone()).await {
                Err(failure) if failure.message.contains(STILL_COUNTING) => {}
                answer => return answer,
            }
        }
        self.send(R::ROUTE.method, &path, body).await
    }

    async fn send(&self, method: &str, path: &str, body: Bytes) -> Result<Bytes, Failure> {
        let payload_hash = hex_encode(&sha256(&body));
        let request = Unsigned { method, path, query: &[], headers: &[], payload_hash: &payload_hash };
        let exchange = async {
            // The connection is not kept: commands that poll go on while a server restarts.
            let (mut response, _connection) = self.client.send_encoded(&request, RequestBody::Whole(body)).await?;
            Ok((response.status, self.client.read(&mut response, usize::MAX).await?))
        };
        let (status, bytes) = exchange.await.map_err(|error| match error {
            ClientError::Connect { .. } => {
                Failure::no_answer(&error, "is the server running? --admin-addr or BIXI_ADMIN_ADDR says where it is")
            }
            _ => Failure::no_answer(&error, ""),
        })?;
        if status.is_success() {
            return Ok(bytes);
        }
        let ErrorResponse { error } = serde_json::from_slice(&bytes).unwrap_or_default();
        Err(Failure::from_admin_api(status.as_u16(), &error.code, &error.message))
    }
}

/// A response, both typed and as it was sent.
pub struct Reply<T> {
    pub body: T,
    /// What `--output json` prints: a newer server's keys are kept, and those an older one lacks are not invented.
    pub json: Value,
}

impl<T: DeserializeOwned> Reply<T> {
    fn parse(bytes: &[u8]) -> Result<Reply<T>, Failure> {
        let parsed =
            serde_json::from_slice(bytes).and_then(|json: Value| Ok(Reply { body: T::deserialize(&json)?, json }));
        parsed.map_err(|error| Failure::caused("the server's response cannot be read", &error))
    }
}

impl<T> Deref for Reply<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}
