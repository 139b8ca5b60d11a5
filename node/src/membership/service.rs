//! Join tokens, and the service that a cluster node offers to other nodes.
//!
//! ```text
//! cluster init  -> directories founded, authority.json, tls.json, node.json   (first node)
//! cluster token -> a certificate that may ask to join, for a day, with the cluster's secret
//! cluster join  -> JoinNode by that certificate -> tls.json, identity, members, node.json
//! server        -> finds node.json, opens its internal address, serves stores, replicas and gateways
//! ```
//!
//! `node.json` is written last: after an earlier crash, `cluster join` accepts the directories again.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::volumes::HostCredentials;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use client::meta::MetaClient;
use crypto::hash::hex_encode;
use platform::Platform;
use platform::injected::InjectedBug;
use platform::tls::MutualTls;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ask;
use proto::members::{JoinNode, NodeJoined};
use proto::roles::{Roles, member_name};
use proto::service::{Answer, Failure, Request, class, code};
use rpc::call::{Call, Handler, Reply};
use rpc::peers::Peers;
use serde::{Deserialize, Serialize};
use types::checksum::crc64;
use types::ids::{ClusterId, StoreId};

use super::discovery;
use super::disks::Directories;
use super::handed_keys::HandedKeys;
use super::host_credentials::{self, Applicant};
use super::node_secrets;
use super::replicas::Replicas;
use super::root_keys::RootKeys;
use super::rotation_state::RotationState;
use crate::NodeError;
use crate::certificates::identity_files::{self, IdentityFiles};
use crate::certificates::{AUTHORITY_FILE, Authority, FILE, NODE_DAYS, NodeCertificates, is_old};
use crate::directories::identity::DataDir;
use crate::directories::naming::NodeFile;

/// The prefix of a token, with its format version.
const TOKEN_PREFIX: &str = "bixi-join-1.";
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval for checking whether the node's certificate needs renewal.
const RENEW_PERIOD: Duration = Duration::from_secs(300);
const RENEW_FIRST: Duration = Duration::from_secs(30);

/// A join token. It permits a join request and nothing else. No `Debug`: it holds secrets.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    cluster: String,
    /// The address of the node that issued it.
    address: String,
    /// The cluster's secret, hex.
    secret: String,
    certificates: NodeCertificates,
}

impl Token {
    pub fn text(&self) -> Result<String, NodeError> {
        let json = serde_json::to_vec(self).map_err(|error| NodeError::new(error.to_string()))?;
        Ok(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(json)))
    }

    /// Parses a token. Fails if it is malformed or of another version.
    pub fn parse(text: &str) -> Result<Token, NodeError> {
        let bad = |why: &str| NodeError { text: format!("this is no token of `bixi cluster token`: {why}"), exit: 2 };
        let body = text.trim().strip_prefix(TOKEN_PREFIX).ok_or_else(|| bad("it does not begin like one"))?;
        let json = URL_SAFE_NO_PAD.decode(body).map_err(|_| bad("it is cut short or altered"))?;
        serde_json::from_slice(&json).map_err(|_| bad("it is cut short or altered"))
    }

    /// Returns the cluster to join. Fails if the token was altered.
    pub fn cluster(&self) -> Result<ClusterId, NodeError> {
        let number = u64::from_str_radix(&self.cluster, 16);
        number.map(ClusterId).map_err(|_| NodeError { text: "the token is altered".into(), exit: 2 })
    }

    /// Returns the cluster's secret. Fails if the token was altered.
    pub fn secret(&self) -> Result<[u8; 32], NodeError> {
        secret_of(&self.secret).ok_or_else(|| NodeError { text: "the token is altered".into(), exit: 2 })
    }

    /// Requests to join. Fails with the cause if the issuing node cannot be reached or refuses.
    pub async fn ask(&self, platform: &Platform, ask: JoinNode) -> Result<NodeJoined, NodeError> {
        let cluster = self.cluster()?;
        let held = &self.certificates;
        let tls = MutualTls::new(
            &member_name(cluster),
            held.authorities.as_bytes(),
            held.certificate.as_bytes(),
            held.key.as_bytes(),
        )
        .map_err(|error| NodeError::new(format!("the token's certificate: {error}")))?;
        let peers = Peers::secured(platform.clone(), cluster, self.secret()?.to_vec(), Some(tls));
        ask_for_certificate(&peers, &self.address, ask).await.map_err(|error| {
            let ends = platform.clock().unix_ms() / 1000 > held.ends;
            let hint = match (ends, error.exit) {
                (true, _) => "the token has expired; get another one with `bixi cluster token`; ",
                (false, 1) => "the node that gave the token must answer; any other node gives one too; ",
                _ => "",
            };
            NodeError { text: format!("{hint}{}", error.text), ..error }
        })
    }
}

async fn ask_for_certificate(peers: &Peers, address: &str, ask: JoinNode) -> Result<NodeJoined, NodeError> {
    let ask = Request::JoinNode(ask);
    let called = peers.call(address, StoreId(0), peers.new_request(), ask, Bytes::new(), ASK_TIMEOUT).await;
    match called.map(|reply| reply.answer) {
        Ok(Answer::NodeJoined(joined)) => Ok(joined),
        Ok(_) => Err(NodeError::new(format!("{address} answered something else than was asked"))),
        Err(rpc::call::CallError::Refused(failure)) if failure.code == code::CONFLICT => {
            Err(NodeError::conflict(failure.text))
        }
        Err(error) => Err(NodeError::new(error.to_string())),
    }
}

/// Parses the cluster's id and secret in a host's credentials.
pub fn cluster_of(credentials: &HostCredentials) -> Result<(ClusterId, [u8; 32]), NodeError> {
    let damaged = || NodeError::new("the credentials from the server are damaged");
    let cluster = u64::from_str_radix(&credentials.cluster, 16).map_err(|_| damaged())?;
    Ok((ClusterId(cluster), secret_of(&credentials.secret).ok_or_else(damaged)?))
}

/// Hands a call from another process to the local stores, to the readers of cold data, or to the replica that it names.
pub async fn serve_storage(replicas: &Replicas, stores: &Handler, call: Call) -> Reply {
    if matches!(call.body, Request::ReadCold(_)) {
        return match replicas.peers().local_handler(proto::cold_reads::OWN_NODE) {
            Some(readers) => readers(call).await,
            None => Reply::failed(class::ELSEWHERE, code::BUSY, "this node is starting"),
        };
    }
    if call.body.servers().meets(Roles::CHUNK) {
        return stores(call).await;
    }
    let Some(server) = replicas.addressed(call.store.0) else {
        let text = "that metaserver replica is not here";
        return Reply::failed(class::ELSEWHERE, code::NOT_LEADER, text);
    };
    let reply = server.handle(call).await;
    reply.unwrap_or_else(|| Reply::failed(class::GIVE_UP, code::BAD_REQUEST, "not a metaserver's request"))
}

/// Parses 64 hex digits.
fn secret_of(digits: &str) -> Option<[u8; 32]> {
    let mut secret = [0; 32];
    if digits.len() != 64 || !digits.is_ascii() {
        return None;
    }
    for (byte, pair) in secret.iter_mut().zip(digits.as_bytes().as_chunks::<2>().0) {
        *byte = u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(secret)
}

#[derive(Clone)]
pub struct NodeService {
    pub platform: Platform,
    /// Its directories: each has its certificates and the cluster's authority.
    pub directories: Directories,
    pub tls: MutualTls,
    pub file: NodeFile,
    pub cluster: (ClusterId, [u8; 32]),
    pub meta: MetaClient,
    pub replicas: Replicas,
    pub stores: Handler,
    pub root_keys: RootKeys,
    pub exchange: RotationState,
    /// The other nodes were asked for their incarnation. Until then no replica here votes.
    pub has_asked_nodes: Rc<Cell<bool>>,
    /// Serves other nodes' clients of the volumes that are attached here, once the gateways have started.
    pub volumes: Rc<OnceCell<Handler>>,
    /// Renews the certificates of hosts, once the admin API has started.
    pub host_renewals: Rc<OnceCell<Handler>>,
}

/// The cluster's authority that came with a certificate; older nodes give none.
pub fn authority_of(joined: &NodeJoined) -> Result<Option<Authority>, NodeError> {
    if joined.authority.is_empty() {
        return Ok(None);
    }
    let parsed = serde_json::from_str(&joined.authority);
    parsed.map(Some).map_err(|error| NodeError::new(format!("the authority that came: {error}")))
}

impl NodeService {
    /// The cluster's authority, if a directory has it, and the authorities that this node trusts.
    async fn authority(&self) -> Result<Option<(Authority, String)>, NodeError> {
        identity_files::authority(&self.platform, &self.directories.data_dirs()).await
    }

    /// Like [`Self::authority`], but its absence is an error.
    async fn authority_here(&self) -> Result<(Authority, String), NodeError> {
        self.authority().await?.ok_or_else(|| {
            let text = format!("node {} does not keep {AUTHORITY_FILE} yet; ask another node", self.file.name);
            NodeError::conflict(text)
        })
    }

    /// The handler of calls from other nodes.
    pub fn handler(self) -> Handler {
        let this = Rc::new(self);
        Rc::new(move |call: Call| {
            let this = Rc::clone(&this);
            Box::pin(async move {
                match &call.body {
                    Request::JoinNode(ask) => {
                        let admitted = this.admit_node(ask, call.roles).await;
                        return admitted.unwrap_or_else(|failure| Reply::of(Answer::Failed(failure)));
                    }
                    Request::ExchangeAuthority(ask) => return this.exchange_step(ask).await,
                    Request::AddRootKey(ask) => {
                        return match this.root_keys.add(ask).await {
                            Ok(()) => Reply::of(Answer::Done(Default::default())),
                            Err(error) => Reply::failed(class::GIVE_UP, code::CONFLICT, error.text),
                        };
                    }
                    Request::AddNodeSecret(secret) => {
                        return match node_secrets::keep(&this.directories, &this.meta, [secret.clone()]).await {
                            Ok(()) => Reply::of(Answer::Done(Default::default())),
                            Err(error) => Reply::failed(class::GIVE_UP, code::CONFLICT, error.text),
                        };
                    }
                    Request::HasRootKey(ask) => {
                        return match this.root_keys.store.keyring().named_or_first(&ask.name) {
                            Some(_) => Reply::of(Answer::Done(Default::default())),
                            None => Reply::failed(class::GIVE_UP, code::CONFLICT, "this node lacks the root key"),
                        };
                    }
                    Request::ForwardVolume(_) => {
                        return match this.volumes.get() {
                            Some(volumes) => volumes(call).await,
                            None => Reply::failed(class::REFETCH, code::NO_LINK, "this node is starting"),
                        };
                    }
                    Request::RenewHost(_) => {
                        return match this.host_renewals.get() {
                            Some(renewals) => renewals(call).await,
                            None => Reply::failed(class::ELSEWHERE, code::BUSY, "this node is starting"),
                        };
                    }
                    Request::StoppedReplicas(_) => {
                        let replicas = this.replicas.stopped();
                        return Reply::of(Answer::StoppedReplicas(proto::query::health::StoppedReplicas { replicas }));
                    }
                    Request::Raft(_) if !this.has_asked_nodes.get() => {
                        return Reply::failed(class::RETRY, code::BUSY, "this node is starting");
                    }
                    _ => {}
                }
                let asks_for_group = call.store.0 == 0 && matches!(call.body, Request::LogEnd(ask) if ask.raft_id == 0);
                if asks_for_group
                    && this.replicas.servers().is_empty()
                    && let Some(end) = discovery::relay_group(&this.meta).await
                {
                    return Reply::of(Answer::LogEnd(end));
                }
                serve_storage(&this.replicas, &this.stores, call).await
            })
        })
    }

    /// Fails while a newcomer would be handed secrets that are meant to shut a thief out.
    ///
    /// A node that trusts two authorities may sign with the new one, while its caller has only a certificate of the old. That is
    /// read from its files, so it also holds after a restart or an interruption.
    async fn require_no_rotation(&self, is_member: bool) -> Result<(Authority, String), NodeError> {
        if !is_member && node_secrets::sealing_row(&self.meta).await?.rotation.is_some() {
            return Err(NodeError::conflict(
                "the cluster's secrets are being rotated, so no node can join. If `bixi cluster rotate-secrets` has been \
                 interrupted, run it again. Then get a new token",
            ));
        }
        let (authority, trusted) = self.authority_here().await?;
        let trusts_others =
            trusted != authority.certificate && !self.platform.injected(InjectedBug::JoinDuringRotation);
        // The files are written first. Until the port follows them, it still admits callers of the old authority.
        let is_port_behind = crc64(trusted.as_bytes()) != self.tls.trust();
        if trusts_others || is_port_behind || self.exchange.is_on(self.platform.clock().now()) {
            return Err(NodeError::conflict(
                "the cluster's authority is being exchanged; join in a minute, with a new token. If that has been interrupted, \
                 run `bixi cluster rotate-certificates --authority` again",
            ));
        }
        Ok((authority, trusted))
    }

    async fn admit_node(&self, ask: &JoinNode, caller: Roles) -> Result<Reply, Failure> {
        let refused = |code: u32, text: String| Failure::new(class::GIVE_UP, code, text);
        let other = |error: &dyn std::fmt::Display| refused(code::OTHER, error.to_string());
        let of_node =
            |error: NodeError| refused(if error.exit == 1 { code::OTHER } else { code::CONFLICT }, error.text);
        if ask.renews && !caller.meets(Roles::META) {
            return Err(refused(code::NOT_PERMITTED, "a token allows a join, and no renewal".into()));
        }
        let (authority, trusted) = self.require_no_rotation(ask.renews).await.map_err(of_node)?;
        let file = NodeFile { name: ask.name.clone(), ..self.file.clone() };
        file.check().map_err(|error| refused(code::BAD_REQUEST, error.text))?;
        let disks = self.meta.query(ask::Disks).await.map_err(|error| other(&error))?;
        let is_taken = disks.iter().any(|disk| disk.row.node == ask.name && disk.row.holds_shards());
        if (is_taken || ask.name == self.file.name) && !ask.renews {
            return Err(refused(
                code::CONFLICT,
                format!(
                    "there is a node {0} already; give --name, or if its data is gone, first run `bixi cluster remove {0} --lost --yes`",
                    ask.name
                ),
            ));
        }
        let made = authority.issue(&self.platform, &ask.name, Roles::ALL, NODE_DAYS, &trusted);
        let made = made.map_err(|error| other(&error))?;
        let certificates = serde_json::to_string(&made).map_err(|error| other(&error))?;
        let group = self.group().await.map_err(|error| other(&error))?;
        let (member_ids, members) = group.into_iter().unzip();
        let mut answer = NodeJoined {
            certificates,
            member_ids,
            members,
            authority: serde_json::to_string(&authority).map_err(|error| other(&error))?,
            incarnation: self.meta.peers().incarnation().own(),
            ..NodeJoined::default()
        };
        self.root_keys.hand_out(ask, &mut answer).await.map_err(of_node)?;
        answer.node_secrets = Vec::from_iter(self.meta.peers().node_secrets().all());
        // The queries above may have waited for so long that the keys are those of a rotation.
        if self.require_no_rotation(ask.renews).await.map_err(of_node)?.0.serial != authority.serial {
            return Err(refused(
                code::CONFLICT,
                "the cluster's authority has just been exchanged; get a new token".into(),
            ));
        }
        tracing::info!(node = %ask.name, renews = ask.renews, "a node was given a certificate");
        Ok(Reply::of(Answer::NodeJoined(answer)))
    }

    /// Issues a join token that is valid for `days`. Fails if this node does not have the authority's key.
    pub async fn token(&self, days: u64) -> Result<String, NodeError> {
        let (authority, trusted) = self.authority_here().await?;
        let name = format!("token of {}", self.file.name);
        let certificates = authority.issue(&self.platform, &name, Roles::JOIN, days.clamp(1, 30), &trusted)?;
        let token = Token {
            cluster: format!("{:016x}", self.cluster.0.0),
            address: self.file.internal.clone(),
            secret: hex_encode(&self.cluster.1),
            certificates,
        };
        token.text()
    }

    /// The metadata's replicas and where they are reached. A node without one asks those it knows of.
    pub(super) async fn group(&self) -> Result<BTreeMap<u64, String>, NodeError> {
        let known = self.replicas.known();
        if !known.is_empty() {
            return Ok(known);
        }
        // Not the contacts in `file`: it is as it was at this node's start, and the machines in it may all be gone.
        let contacts = self.meta.addresses().into_iter().collect();
        let group = discovery::ask_group(&self.meta, &contacts).await?;
        Ok(group.member_ids.into_iter().zip(group.members).collect())
    }

    /// Issues the credentials with which a host attaches volumes or mounts trees. Fails if this node does not have the
    /// authority's key.
    pub async fn host_credentials(&self, applicant: &Applicant) -> Result<HostCredentials, NodeError> {
        let (authority, trusted) = self.authority_here().await?;
        let credentials = host_credentials::credentials(&self.meta, &authority, &trusted, applicant)?;
        Ok(HostCredentials { addresses: self.group().await?.into_values().collect(), ..credentials })
    }

    /// The worker that renews this node's certificate. It also fetches the authority and the root key if the node
    /// joined under a version that did not hand them out, or first started after the key was replaced.
    pub fn renewal(self) -> impl Worker {
        CertificateRenewal { node: self, has_waited: false, last: None }
    }

    /// Without its node secret a node can authenticate no request. So one that has lost it fetches it before it serves any.
    pub async fn fetch_missing_node_secret(&self) {
        if node_secrets::is_missing(&self.meta).await.unwrap_or(false)
            && let Err(error) = self.renew_if_old().await
        {
            tracing::error!(%error, "no other node has given this one the node secret that it lacks");
        }
    }

    async fn renew_if_old(&self) -> Result<(), NodeError> {
        let turn = self.exchange.identity_files.lock().await;
        let data_dirs = self.directories.data_dirs();
        let held = IdentityFiles::of(&self.platform, &data_dirs, true).await.trust().0;
        let is_old = held.is_none_or(|held| is_old(&self.platform, &held));
        // A damaged one is fetched from another node, as a missing one is.
        let authority = self.authority().await.inspect_err(|error| tracing::warn!(%error)).unwrap_or(None);
        if let Some((authority, trusted)) = &authority
            && is_old
        {
            let name = &self.file.name;
            let made = authority.issue(&self.platform, name, Roles::ALL, NODE_DAYS, trusted)?;
            self.install_certificates(&data_dirs, &made).await?;
        }
        drop(turn);
        // The key may have been replaced between this node's join and its first start.
        let lacks_root = self.root_keys.is_missing().await?;
        if authority.is_some() && !lacks_root && !node_secrets::is_missing(&self.meta).await? {
            return Ok(());
        }
        let disks = self.meta.query(ask::Disks).await.map_err(|error| NodeError::new(error.to_string()))?;
        let mut nodes: Vec<String> = disks.into_iter().map(|disk| disk.row.address).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let mut last = NodeError::new("no other node is known");
        for address in nodes.into_iter().filter(|address| *address != self.file.internal) {
            let wraps_root_keys = self.root_keys.store.source().wrapper().is_some();
            let ask = JoinNode { name: self.file.name.clone(), renews: true, wraps_root_keys };
            match ask_for_certificate(self.meta.peers(), &address, ask).await {
                Ok(joined) if lacks_root && joined.root_key.is_empty() && authority.is_some() => {
                    last = NodeError::new(format!("{address} does not hand out the root key"));
                }
                Ok(joined) => {
                    let made: NodeCertificates = serde_json::from_str(&joined.certificates)
                        .map_err(|error| NodeError::new(format!("{address}: {error}")))?;
                    // Store the root key first: a node with the authority but no root key would generate a new one.
                    if let Some(handed) = HandedKeys::of(&joined)?.filter(|_| lacks_root) {
                        self.root_keys.take(&handed).await?;
                    }
                    node_secrets::keep(&self.directories, &self.meta, joined.node_secrets.clone()).await?;
                    if let Some(authority) = authority_of(&joined)? {
                        identity_files::put(&data_dirs, AUTHORITY_FILE, &authority).await?;
                    }
                    return self.install_certificates(&data_dirs, &made).await;
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    pub(super) async fn install_certificates(
        &self,
        data_dirs: &[DataDir],
        made: &NodeCertificates,
    ) -> Result<(), NodeError> {
        identity_files::put(data_dirs, FILE, made).await?;
        let replaced = self.tls.replace(made.authorities.as_bytes(), made.certificate.as_bytes(), made.key.as_bytes());
        replaced.map_err(|error| NodeError::new(format!("{FILE}: {error}")))
    }
}

struct CertificateRenewal {
    node: NodeService,
    has_waited: bool,
    last: Option<Result<(), NodeError>>,
}

impl Worker for CertificateRenewal {
    fn name(&self) -> String {
        "certificate-renewal".to_owned()
    }

    fn state(&self) -> String {
        match &self.last {
            None => "not checked yet".to_owned(),
            Some(Ok(())) => "up to date".to_owned(),
            Some(Err(error)) => error.to_string(),
        }
    }

    async fn step(&mut self) -> StepResult {
        if !std::mem::replace(&mut self.has_waited, true) && !self.node.root_keys.is_missing().await.unwrap_or(false) {
            return Ok(Next::After(RENEW_FIRST));
        }
        if let Err(error) = self.last.insert(self.node.renew_if_old().await) {
            tracing::warn!(%error, "the node's certificate was not renewed; it is tried again");
            return Err(Problem::new("the node's certificate was not renewed", error, RENEW_FIRST));
        }
        Ok(Next::After(RENEW_PERIOD))
    }
}

#[cfg(test)]
mod tests {
    use super::Token;

    #[test]
    fn what_is_no_token_is_refused() {
        for text in ["", "bixi-join-1.", "bixi-join-1.@", "bixi-join-2.e30", "bixi-join-1.e30"] {
            assert!(Token::parse(text).is_err(), "{text}");
        }
    }
}
