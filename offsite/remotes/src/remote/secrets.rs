//! Seals and opens the secrets of remotes, by the cluster's sealing key.

use bytes::Bytes;
use client::accounts::Accounts;
use crypto::data_key::DataKey;
use crypto::hash::hex_decode;
use crypto::secret::Secret;
use crypto::suite::gcm::GcmSuite;
use platform::tls::ClientTls;
use proto::remote::rows::RemoteRow;
use proto::sealing::OF_REMOTE;
use s3_client::proxy::Proxy;
use s3_client::signer::Credentials;

use super::location::Location;
use super::store::RemoteConfig;
use crate::error::{RemoteError, Result};

#[derive(Clone)]
pub(crate) struct RemoteSecrets {
    pub accounts: Accounts,
    /// The authorities that the machine trusts.
    pub system_tls: Option<ClientTls>,
}

impl RemoteSecrets {
    pub async fn config_of(&self, remote: &RemoteRow) -> Result<RemoteConfig> {
        let access = &remote.access;
        let login = self.open_if_present(&access.sealed_proxy_login).await?;
        Ok(RemoteConfig {
            name: remote.name.clone(),
            location: Location::parse(&remote.url, remote.is_virtual_hosted)?,
            access: remote.access.clone(),
            credentials: Credentials {
                access_key: access.access_key.clone(),
                secret_key: self.open(&access.sealed_secret).await?,
                session_token: self.open_if_present(&access.sealed_token).await?,
            },
            proxy: (!access.proxy.is_empty()).then(|| Proxy { addr: access.proxy.clone(), login }),
            system_tls: self.system_tls.clone(),
        })
    }

    pub async fn seal(&self, secret: &Secret<String>) -> Result<Bytes> {
        Ok(self.accounts.sealer().await?.seal(OF_REMOTE, secret.expose().as_bytes()).into())
    }

    pub async fn open(&self, sealed: &[u8]) -> Result<Secret<String>> {
        Ok(self.accounts.open_secret(OF_REMOTE, sealed).await?.ok_or_else(cannot_open)?.text)
    }

    async fn open_if_present(&self, sealed: &[u8]) -> Result<Option<Secret<String>>> {
        if sealed.is_empty() { Ok(None) } else { self.open(sealed).await.map(Some) }
    }

    /// Decrypts a data key that was sealed in hex form.
    pub async fn open_data_key(&self, sealed: &[u8]) -> Result<DataKey> {
        let secret = Secret::new(hex_decode(self.open(sealed).await?.expose()).ok_or_else(cannot_open)?);
        Ok(DataKey { suite: GcmSuite::Aes256, secret })
    }
}

pub(crate) fn cannot_open() -> RemoteError {
    RemoteError::Conflict(
        "a secret of the remote cannot be opened; give it again with bixi remote set or bixi backup set".into(),
    )
}
