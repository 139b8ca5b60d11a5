//! Issues the certificate and the secret with which a host reaches the cluster.

use admin_api::volumes::{HostCertificates, HostCredentials};
use client::meta::MetaClient;
use crypto::hash::hex_encode;
use proto::revoked_hosts::HOST_CERTIFICATE_DAYS;
use proto::roles::{Roles, key_uri};

use crate::NodeError;
use crate::certificates::{Authority, NodeCertificates};

/// A host that asks for a certificate.
pub struct Applicant {
    pub host: String,
    pub roles: Roles,
    /// The access key that has signed the request, and the one that has begun its session. Revoking either shuts the host out.
    pub access_keys: Vec<String>,
}

/// Issues credentials to a host, which is to trust the authorities in `trusted`.
pub fn credentials(
    meta: &MetaClient,
    authority: &Authority,
    trusted: &str,
    Applicant { host, roles, access_keys }: &Applicant,
) -> Result<HostCredentials, NodeError> {
    let name = format!("host {}", host.chars().take(200).collect::<String>());
    let cluster = meta.peers().cluster();
    let mut uris = roles.uris(cluster);
    uris.extend(access_keys.iter().map(|access_key| key_uri(cluster, access_key)));
    let NodeCertificates { version, authorities, certificate, key, ends } =
        authority.issue_with_uris(meta.platform(), &name, &uris, HOST_CERTIFICATE_DAYS, trusted)?;
    tracing::info!(host, %roles, access_keys = access_keys.join(" "), "a host was given a certificate");
    Ok(HostCredentials {
        cluster: format!("{:016x}", meta.peers().cluster().0),
        secret: hex_encode(&meta.peers().secret()),
        incarnation: meta.peers().incarnation().own(),
        addresses: meta.addresses(),
        certificates: HostCertificates { version, authorities, certificate, key, ends },
    })
}
