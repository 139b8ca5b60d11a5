//! The thief of a node. It has all that the node had, and keeps asking the others to let it in.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::accounts::sealing::Sealer;
use crypto::envelope::RootKey;
use node::certificates::NodeCertificates;
use node::membership::service::{Token, authority_of};
use platform::Platform;
use platform::tls::MutualTls;
use proto::ask;
use proto::members::{JoinNode, NodeJoined};
use proto::roles::member_name;
use proto::service::{Answer, Request};
use rpc::peers::Peers;
use types::ids::{ClusterId, StoreId};

use super::Outcome;
use super::nodes::{Node, Nodes};
use crate::checkers::Checker;

const TIMEOUT: Duration = Duration::from_secs(2);
const CONTEXT: &str = "session";

pub(super) struct Thief {
    cluster: (ClusterId, [u8; 32]),
    of_node: NodeCertificates,
    of_token: NodeCertificates,
    /// What a node hands to one that joins, at the time of the theft.
    loot: NodeJoined,
    sealer: Rc<Sealer>,
    /// A session token that it has made up.
    forged: Vec<u8>,
}

impl Thief {
    pub async fn of(node: &Node) -> Outcome<Thief> {
        let token = Token::parse(&node.service.token(1).await?)?;
        let loot = token.ask(node.meta().platform(), join_request(false)).await?;
        let of_node = serde_json::from_str(&loot.certificates)?;
        let of_token = certificates_of(&token)?;
        let sealer = node.objects.accounts().sealer().await?;
        let forged = sealer.seal(CONTEXT, b"{}");
        Ok(Thief { cluster: node.service.cluster, of_node, of_token, loot, sealer, forged })
    }

    /// Asks to join and to renew, for ever. It may be given again what it has, and nothing else.
    pub async fn keep_asking(self: Rc<Self>, nodes: Rc<Nodes>, platform: Platform) {
        let site = &nodes.site;
        loop {
            let machine = site.draw.pick(&site.machines);
            let address = format!("{}:7000", machine.name);
            if let Some(Ok(authorities)) = nodes.on(machine, async |node| public_authorities(&node).await).await
                && let Some(given) = self.ask(&platform, &address, &authorities, site.draw.chance(0.7)).await
            {
                let is_known = |key: &String| *key == self.loot.root_key || self.loot.former_root_keys.contains(key);
                let serial = |joined| authority_of(joined).ok().flatten().map(|authority| authority.serial);
                let has_new_key = !given.root_key.is_empty() && !is_known(&given.root_key);
                if serial(&given) != serial(&self.loot) || has_new_key || given.node_secrets != self.loot.node_secrets {
                    site.violated(Checker::Secrets, format!("the thief is handed a new secret by {address}"));
                }
            }
            platform.clock().sleep(site.draw.millis(100, 2000)).await;
        }
    }

    /// With the node's certificate, or else with its token. It trusts the `authorities` of the node that it asks, since a real
    /// thief would not refuse a node for its new certificate.
    pub async fn ask(&self, platform: &Platform, address: &str, authorities: &str, renews: bool) -> Option<NodeJoined> {
        let (cluster, secret) = self.cluster;
        let NodeCertificates { certificate, key, .. } = if renews { &self.of_node } else { &self.of_token };
        let tls = MutualTls::new(&member_name(cluster), authorities.as_bytes(), certificate.as_bytes(), key.as_bytes());
        let tls = tls.expect("the certificates are those of nodes");
        let peers = Peers::secured(platform.clone(), cluster, secret.to_vec(), Some(tls));
        let request = Request::JoinNode(join_request(renews));
        match peers.call(address, StoreId(0), peers.new_request(), request, Bytes::new(), TIMEOUT).await.ok()?.answer {
            Answer::NodeJoined(joined) => Some(joined),
            _ => None,
        }
    }

    /// After the rotation, on a node: what the thief can still do, if anything.
    pub async fn remaining_power(&self, node: &Node) -> Outcome<Option<&'static str>> {
        let accounts = node.objects.accounts();
        let forged = accounts.open_secret(CONTEXT, &self.forged).await?.ok_or("a former sealing key is lost")?;
        if accounts.trusted_until_ms(forged.sealed_by).await? > 0 {
            return Ok(Some("it can forge temporary credentials"));
        }
        if self.sealer.keys().open(CONTEXT, &accounts.sealer().await?.seal(CONTEXT, b"new")).is_some() {
            return Ok(Some("it opens a new secret"));
        }
        let own = Peers::new(node.meta().platform().clone(), self.cluster.0, self.cluster.1.to_vec());
        own.node_secrets().add(self.loot.node_secrets.clone());
        if own.sealing_keys(&node.meta().query(ask::SealingKey).await?.unwrap_or_default()).is_some() {
            return Ok(Some("it opens the sealing key in a later copy of the metadata"));
        }
        let stolen = self.loot.former_root_keys.iter().chain([&self.loot.root_key]);
        let stolen =
            BTreeSet::from_iter(stolen.filter_map(|text| Some(RootKey::parse(text.as_bytes()).ok()?.name().to_vec())));
        let in_use = node.meta().query(ask::Cluster).await?.unwrap_or_default().root_key;
        Ok((in_use.is_empty() || stolen.contains(&in_use)).then_some("it has the root key in use"))
    }
}

/// The certificates of the authorities that a node trusts. They are no secret.
pub(super) async fn public_authorities(node: &Node) -> Outcome<String> {
    Ok(certificates_of(&Token::parse(&node.service.token(1).await?)?)?.authorities)
}

fn certificates_of(token: &Token) -> Outcome<NodeCertificates> {
    Ok(serde_json::from_value(serde_json::to_value(token)?["certificates"].take())?)
}

fn join_request(renews: bool) -> JoinNode {
    JoinNode { name: "thief".to_owned(), renews, wraps_root_keys: true }
}
