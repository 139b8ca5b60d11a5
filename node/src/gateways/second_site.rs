//! Starts a process's part in a pair of sites, and makes the certificates of their link.

use std::rc::Rc;

use client::volume::VolumeContext;
use mirror::context::SiteContext;
use mirror::link::credentials::Issued;
use platform::Platform;
use platform::net::Listener;
use proto::roles::Roles;
use proto::site::rows::LinkCredentials;
use types::ids::ClusterId;

use super::reactors::ClientStack;
use crate::NodeError;
use crate::certificates::Authority;

/// The lifetime of the link's certificates. A link is ended by unpairing and not by expiry: the certificates cannot be
/// renewed, since the authority's key is not kept.
const LINK_DAYS: u64 = 36_500;

/// The port for the other site.
pub struct SitePort {
    pub listener: Listener,
    /// HOST:PORT at which the other site reaches it.
    pub address: String,
}

/// Serves the port, and starts the workers. A site that starts cold first asks its peer, so call it before clients are served.
pub async fn start(
    ClientStack { meta, chunks, objects }: &ClientStack,
    owner: &str,
    port: Option<SitePort>,
) -> Rc<SiteContext> {
    let volumes = VolumeContext {
        meta: meta.clone(),
        shards: chunks.shards.clone(),
        reader: chunks.reader.clone(),
        owner: owner.to_owned(),
    };
    let context =
        SiteContext::new(objects, &volumes, port.as_ref().map(|port| port.address.clone()).unwrap_or_default(), issue);
    if let Some(port) = port {
        mirror::sending::port::spawn(&context, port.listener);
    }
    mirror::worker::ask_peer_first(&context).await;
    mirror::worker::start(&context);
    context
}

fn issue(platform: &Platform, link: ClusterId) -> Result<Issued, String> {
    let issue_both = || {
        let authority = Authority::new(platform, link)?;
        let issue = |name: &str, roles: Roles| {
            let issued = authority.issue(platform, name, roles, LINK_DAYS, &authority.certificate)?;
            Ok::<_, NodeError>(LinkCredentials {
                authority: issued.authorities,
                certificate: issued.certificate,
                key: issued.key,
                secret: Vec::new(),
            })
        };
        Ok(Issued { own: issue("site", Roles::SITE)?, for_token: issue("token", Roles::JOIN)? })
    };
    issue_both().map_err(|error: NodeError| error.text)
}
