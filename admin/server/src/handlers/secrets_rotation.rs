//! Handlers for the rotation of the secrets, and for the secrets that are older than it.

use std::collections::BTreeSet;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::secrets::{
    AcceptExposedSecrets, ExposedSecret, ExposedSecrets, ListExposedSecrets, RotateSecrets, RotatedSecrets,
    RotatingNode,
};
use client::meta::MetaError;
use node::membership::secret_rotation::SecretRotation;
use proto::operations::Body;
use proto::refusal::Refusal;
use proto::sealing::{AcceptExposure, ExposureView, SecretKind};
use proto::{ask, level};
use types::ids::Partition;

use super::AdminCall;
use super::errors::meta_error;

impl Handle<RotateSecrets> for AdminCall {
    async fn handle(&self, RotateSecrets { nodes, dry_run }: RotateSecrets) -> ApiResult<RotatedSecrets> {
        self.require_level(level::SECRET_ROTATION).await?;
        let confirmed = BTreeSet::from_iter(nodes);
        self.on_node(async move |parts| {
            let root_keys =
                parts.root_keys.clone().ok_or_else(|| ApiError::conflict("bixi dev cannot rotate its secrets"))?;
            let accounts = parts.gateway.objects.accounts().clone();
            let rotation = SecretRotation { root_keys, node: parts.node_service.clone(), accounts };
            let rotate = async move {
                match dry_run {
                    true if confirmed.is_empty() => rotation.check().await.map(|nodes| (nodes, None)),
                    true => rotation.check_confirmed(&confirmed).await.map(|nodes| (nodes, None)),
                    false => rotation.run(&confirmed).await.map(|done| (done.nodes.clone(), Some(done))),
                }
            };
            // In a task of its own, so that it continues if the client disconnects.
            let result = parts.meta().platform().tasks().spawn(rotate).await;
            let result = result.map_err(|_| ApiError::unavailable("the server is stopping; run the command again"))?;
            let (nodes, done) = result.map_err(|error| ApiError::conflict(error.text))?;
            let mut nodes = Vec::from_iter(nodes.into_iter().map(|(address, name)| RotatingNode { name, address }));
            nodes.sort_by(|one, other| one.name.cmp(&other.name));
            let is_rewrapping = done.as_ref().is_some_and(|done| !done.is_rewrapped);
            Ok(RotatedSecrets { nodes, exposed: done.map(|done| describe(done.exposure)), is_rewrapping })
        })
        .await
    }
}

impl Handle<ListExposedSecrets> for AdminCall {
    async fn handle(&self, _: ListExposedSecrets) -> ApiResult<ExposedSecrets> {
        self.require_level(level::SECRET_ROTATION).await?;
        Ok(describe(self.meta().query(ask::Exposure).await.map_err(meta_error)?.unwrap_or_default()))
    }
}

impl Handle<AcceptExposedSecrets> for AdminCall {
    async fn handle(&self, AcceptExposedSecrets { generation }: AcceptExposedSecrets) -> ApiResult<ExposedSecrets> {
        self.require_level(level::SECRET_ROTATION).await?;
        let accepted = self.meta().command(Partition(0), Body::AcceptExposure(AcceptExposure { generation })).await;
        accepted.map_err(|error| match error {
            MetaError::Refused { refusal: Refusal::Malformed, text } => ApiError::conflict(text),
            other => meta_error(other),
        })?;
        self.handle(ListExposedSecrets).await
    }
}

fn describe(view: ExposureView) -> ExposedSecrets {
    let secrets = view.listed.into_iter().map(|secret| {
        let (kind, remedy) = kind_and_remedy(secret.kind());
        ExposedSecret { kind: kind.to_owned(), name: secret.name, owner: secret.owner, remedy: remedy.to_owned() }
    });
    ExposedSecrets {
        generation: view.generation,
        secrets: secrets.collect(),
        count: view.count,
        is_accepted: view.is_accepted,
        awaiting_seal: view.old_seal_count,
    }
}

fn kind_and_remedy(kind: SecretKind) -> (&'static str, &'static str) {
    match kind {
        SecretKind::RootCredentials => {
            ("root_credentials", "first of all: bixi key create --user root, then bixi key delete NAME --revoke-hosts")
        }
        SecretKind::AccessKey => {
            ("access_key", "bixi key create --user OWNER, then bixi key delete NAME --revoke-hosts")
        }
        SecretKind::IamKey => ("iam_key", "give the user a new key, then bixi key delete NAME --revoke-hosts"),
        SecretKind::Export => ("export", "move its clients to a new export, then bixi export delete NAME"),
        SecretKind::MigrationSource => {
            ("migration_source", "change the key in the other store, and run bixi migrate again")
        }
        SecretKind::EventTarget => ("event_target", "change its token or password, and add the target again"),
        SecretKind::SitePairing => ("site_pairing", "unpair the sites and pair them again"),
        SecretKind::RemoteCredentials => {
            ("remote_credentials", "change the key in the other store, then bixi remote set NAME")
        }
        SecretKind::RemoteProxyLogin => {
            ("remote_proxy_login", "change the password of the proxy, then bixi remote set NAME")
        }
        SecretKind::BackupKey => ("backup_key", "it cannot be changed: back up to a new remote, or accept it"),
        SecretKind::ColdDataKey => {
            ("cold_data_key", "it cannot be changed: move the class to a new remote, or accept it")
        }
    }
}
