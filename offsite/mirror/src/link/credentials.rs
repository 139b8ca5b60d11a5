//! The certificates of a link. Each site makes an authority for it, issues its own certificate, and forgets the authority's key.
//! The token pins the issuer's authority, and the one request that its certificate allows pins the joiner's.

use client::accounts::Accounts;
use platform::Platform;
use platform::tls::MutualTls;
use proto::roles::member_name;
use proto::sealing::OF_SITE_LINK;
use proto::site::rows::{LinkCredentials, SiteRow};
use types::ids::ClusterId;

use crate::error::{Result, SiteError};

/// Makes the certificates for a link of this id.
pub type Issuer = fn(&Platform, ClusterId) -> std::result::Result<Issued, String>;

/// Two certificates of one new authority. Their secrets are left empty.
pub struct Issued {
    pub own: LinkCredentials,
    /// The credentials that go into the pairing token. They allow only the request to pair.
    pub for_token: LinkCredentials,
}

pub(crate) async fn seal(accounts: &Accounts, credentials: &LinkCredentials) -> Result<Vec<u8>> {
    let text = crypto::hash::base64_encode(&proto::encode(credentials));
    Ok(accounts.sealer().await?.seal(OF_SITE_LINK, text.as_bytes()))
}

pub(crate) async fn open(accounts: &Accounts, site: &SiteRow) -> Result<LinkCredentials> {
    let opened = accounts.open_secret(OF_SITE_LINK, &site.sealed_credentials).await?;
    let bytes = opened.and_then(|opened| crypto::hash::base64_decode(opened.text.expose()));
    let damaged = || SiteError::Conflict("the link's key cannot be opened; unpair and pair again".into());
    bytes.and_then(|bytes| proto::decode(&bytes).ok()).ok_or_else(damaged)
}

/// Trusts the own authority and the peer's.
pub(crate) fn tls(link: u64, own: &LinkCredentials, peer_authority: &str) -> Result<MutualTls> {
    let name = member_name(ClusterId(link));
    let authorities = format!("{}\n{peer_authority}", own.authority);
    let tls = MutualTls::new(&name, authorities.as_bytes(), own.certificate.as_bytes(), own.key.as_bytes());
    tls.map_err(|error| SiteError::Invalid(format!("the link's certificates are unusable: {error}")))
}
