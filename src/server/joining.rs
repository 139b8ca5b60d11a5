//! `bixi server --join`: empty directories become a node without an operator, as the pods of a StatefulSet must.
//!
//! The server joins the cluster that responds, and waits as long as none does. Meanwhile it tells every peer that
//! connects to its internal port that it is empty. The first of the founders starts a cluster only when all founders
//! and all other peers have reported that they are empty.
//!
//! Invariant: a peer that does not respond never counts as empty. A peer that is down, slow or not yet scheduled may
//! have data.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use admin_api::cluster::CreateToken;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::Access;
use node::directories::naming::{NODE_FILE, check_label};
use node::membership::founding::{self, NodeOptions};
use platform::Platform;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::settings::Settings;

const EMPTY: &str = "bixi is empty: ";
const ANSWER_LEN_MAX: u64 = 512;
const TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(1);

/// Whether the directories are empty and have to join a cluster. A directory that cannot be read does not count as
/// empty; the start then reports what is wrong with it.
pub fn is_needed(settings: &Settings) -> bool {
    let is_empty = |dir: &PathBuf| matches!(dir.join(NODE_FILE).try_exists(), Ok(false));
    settings.args.joining.join.is_some() && settings.node.dirs.iter().all(is_empty)
}

/// Returns when the directories belong to a cluster.
pub async fn become_node(platform: &Platform, settings: &Settings) -> Result<(), Failure> {
    let args = &settings.args.joining;
    let node = &settings.node;
    let admin_addr = args.join.clone().unwrap_or_default();
    let internal = node.internal_addr.clone().unwrap_or_default();
    // A failed attempt to join is repeated, so what can never succeed is refused first.
    args.name.iter().try_for_each(|name| check_label("--name", name))?;
    args.founders.iter().try_for_each(|name| check_label("--founders", name))?;
    node.zone.iter().try_for_each(|zone| check_label("--zone", zone))?;
    node.rack.iter().try_for_each(|rack| check_label("--rack", rack))?;
    let needed = || Failure::usage("--join needs BIXI_ROOT_ACCESS_KEY and BIXI_ROOT_SECRET_KEY");
    let credentials = settings.provision.given_root().ok_or_else(needed)?.clone();
    let ca_file = std::env::var_os("BIXI_CA_FILE").map(Into::into);
    let access = Access {
        admin_addr,
        credentials: Default::default(),
        s3_url: None,
        ca_file,
        timeout: TIMEOUT.as_secs(),
        ports: Default::default(),
    };
    let zone = node.zone.clone().unwrap_or_default();
    let rack = node.rack.clone().unwrap_or_default();
    let candidate = Candidate {
        platform,
        settings,
        admin: Admin::with_credentials(platform, &access, credentials)?,
        options: NodeOptions {
            name: args.name.clone(),
            internal,
            zone,
            rack,
            state_dir: node.state_dir.clone(),
            disk_policy: node.disk_policy.clone(),
            key_source: node.key_source.clone(),
        },
    };
    candidate.join_or_found().await
}

struct Candidate<'a> {
    platform: &'a Platform,
    settings: &'a Settings,
    admin: Admin,
    options: NodeOptions,
}

enum Decision {
    Join { token: String },
    Found,
}

impl Candidate<'_> {
    async fn join_or_found(&self) -> Result<(), Failure> {
        let dirs = &self.settings.node.dirs;
        loop {
            // The server stops reporting that it is empty before it writes anything.
            let decision = tokio::select! {
                biased;
                never = self.say_empty() => match never {},
                decision = self.decide() => decision,
            };
            let Decision::Join { token } = decision else {
                tracing::info!("all peers are empty, so this node founds the cluster");
                return Ok(founding::init(self.platform, dirs, self.options.clone()).await.map(drop)?);
            };
            match founding::join(self.platform, &token, dirs, self.options.clone()).await {
                Ok(_) => return Ok(()),
                Err(error) => tracing::warn!(why = error.text, "this node has not joined the cluster yet"),
            }
            self.platform.clock().sleep(2 * PAUSE).await;
        }
    }

    async fn decide(&self) -> Decision {
        // A pod's name resolves only some time after its start, and the server needs it.
        while let Err(error) = self.platform.net().resolve(&self.options.internal).await {
            tracing::warn!(address = self.options.internal, %error, "waiting for the internal address to resolve");
            self.platform.clock().sleep(PAUSE).await;
        }
        let is_first =
            self.options.name.is_some() && self.settings.args.joining.founders.first() == self.options.name.as_ref();
        loop {
            let mut why = match self.admin.call(&CreateToken { days: 1 }).await {
                Ok(issued) => return Decision::Join { token: issued.body.token },
                Err(failure) => failure.message,
            };
            if is_first {
                match self.require_all_empty().await {
                    Ok(()) => return Decision::Found,
                    Err(obstacle) => why = format!("{why}; none is founded because {obstacle}"),
                }
            }
            tracing::warn!(why, "waiting for a cluster to join");
            self.platform.clock().sleep(PAUSE).await;
        }
    }

    async fn require_all_empty(&self) -> Result<(), String> {
        let args = &self.settings.args.joining;
        let mut empty = Vec::new();
        for peer in &args.peers {
            for address in self.platform.net().resolve(peer).await.map_err(|error| format!("{peer}: {error}"))? {
                let name = self.platform.clock().timeout(TIMEOUT, self.name_if_empty(&address.to_string())).await;
                empty.push(name.ok().flatten().ok_or_else(|| format!("{address} does not say that it is empty"))?);
            }
        }
        match args.founders.iter().find(|founder| !empty.contains(founder)) {
            Some(missing) => Err(format!("{missing} is not among the peers")),
            None => Ok(()),
        }
    }

    async fn name_if_empty(&self, address: &str) -> Option<String> {
        let mut answer = String::new();
        self.platform.net().connect(address).await.ok()?.take(ANSWER_LEN_MAX).read_to_string(&mut answer).await.ok()?;
        answer.strip_prefix(EMPTY).map(str::to_owned)
    }

    async fn say_empty(&self) -> Infallible {
        let address = self.settings.node.internal_listen.as_ref().unwrap_or(&self.options.internal);
        let answer = format!("{EMPTY}{}", self.options.name.as_deref().unwrap_or_default());
        loop {
            match self.platform.net().listen(address).await {
                Ok(listener) => {
                    while let Ok(mut stream) = listener.accept().await {
                        let _ = stream.write_all(answer.as_bytes()).await;
                    }
                }
                Err(error) => tracing::warn!(%error, "the internal port is not open yet"),
            }
            self.platform.clock().sleep(PAUSE).await;
        }
    }
}
