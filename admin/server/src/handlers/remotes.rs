//! Handlers for remotes.

use admin_api::error::{ApiError, ApiResult};
use admin_api::remotes::{AddRemote, ConfigureRemote, ListRemotes, Remote, RemoteList, RemoteSettings, RemoveRemote};
use admin_api::routes::Handle;
use crypto::secret::Secret;
use proto::remote::rows::{RemoteAccess, RemoteRow};
use proto::{ask, level};
use remotes::backup::operator::{self, NewRemote};

use super::AdminCall;
use super::errors::{meta_error, remote_error};

const DEFAULT_REGION: &str = "us-east-1";
const ACCOUNTS_MAX: usize = 1000;
const KEY_LEN_MAX: usize = 256;
/// The lowest bandwidth limit. A slower transfer would look like a stalled one.
const BANDWIDTH_MIN: u64 = 16 << 10;

impl Handle<ListRemotes> for AdminCall {
    async fn handle(&self, _: ListRemotes) -> ApiResult<RemoteList> {
        Ok(RemoteList { schema: 1, remotes: self.remotes().await?.0.iter().map(describe).collect() })
    }
}

impl Handle<AddRemote> for AdminCall {
    async fn handle(&self, request: AddRemote) -> ApiResult<Remote> {
        self.require_level(level::REMOTES).await?;
        let (access, secret_key) =
            changed(RemoteAccess { region: DEFAULT_REGION.into(), ..RemoteAccess::default() }, request.settings)?;
        let Some(secret_key) = secret_key.filter(|_| !access.access_key.is_empty()) else {
            return Err(ApiError::invalid("a remote needs an access key and its secret"));
        };
        let AddRemote {
            name,
            url,
            virtual_hosted: is_virtual_hosted,
            read_only: is_read_only,
            take_over: takes_over,
            ..
        } = request;
        if is_read_only && takes_over {
            return Err(ApiError::invalid("a remote that is read-only is not taken over"));
        }
        let new = NewRemote { name, url, is_virtual_hosted, access, secret_key, is_read_only, takes_over };
        Ok(describe(&operator::add(&self.backups, new, request.dry_run).await.map_err(remote_error)?))
    }
}

impl Handle<ConfigureRemote> for AdminCall {
    async fn handle(&self, ConfigureRemote { name, settings, dry_run }: ConfigureRemote) -> ApiResult<Remote> {
        let remote = self.remote(&name).await?;
        let (access, secret_key) = changed(remote.access.clone(), settings)?;
        Ok(describe(
            &operator::set_access(&self.backups, remote, access, secret_key, dry_run).await.map_err(remote_error)?,
        ))
    }
}

impl Handle<RemoveRemote> for AdminCall {
    async fn handle(&self, RemoveRemote { name, dry_run }: RemoveRemote) -> ApiResult<Remote> {
        let remote = self.remote(&name).await?;
        if remote.plan.is_some() {
            return Err(ApiError::conflict(format!("backups go to {name}; end that first: bixi backup stop {name}")));
        }
        // Pending deletions in the remote block its removal, unless the remote does not work.
        let tier = operator::tier(&self.backups, &remote).await.map_err(remote_error)?;
        if tier.is_some_and(|tier| remote.outage.is_none() || !tier.classes.is_empty() || tier.row.stored.count > 0) {
            return Err(ApiError::conflict(format!(
                "objects lie in {name}; bring them back first: bixi class set CLASS --local, and see bixi class list"
            )));
        }
        if !dry_run {
            operator::remove(&self.backups, &remote).await.map_err(remote_error)?;
        }
        Ok(describe(&remote))
    }
}

impl AdminCall {
    pub(super) async fn remote(&self, name: &str) -> ApiResult<RemoteRow> {
        self.require_level(level::REMOTES).await?;
        operator::named(&self.backups, name).await.map_err(remote_error)
    }

    /// Returns the remotes and the time of the cluster clock. A cluster of a lower feature level has no remotes.
    pub(super) async fn remotes(&self) -> ApiResult<(Vec<RemoteRow>, u64)> {
        if self.meta().query(ask::Cluster).await.map_err(meta_error)?.unwrap_or_default().feature_level < level::REMOTES
        {
            return Ok(Default::default());
        }
        operator::remotes(&self.backups).await.map_err(remote_error)
    }
}

pub(super) fn describe(remote: &RemoteRow) -> Remote {
    Remote {
        name: remote.name.clone(),
        url: remote.url.clone(),
        virtual_hosted: remote.is_virtual_hosted,
        region: remote.access.region.clone(),
        access_key: remote.access.access_key.clone(),
        bandwidth: remote.access.bandwidth,
        accounts: remote.access.accounts.clone(),
        read_only: remote.is_read_only,
        problem: remote.outage.as_ref().map(|outage| outage.problem.clone()),
        down_since_ms: remote.outage.as_ref().map(|outage| outage.since.unix_ms),
    }
}

/// The new secret is returned apart, since it is not sealed yet.
fn changed(known: RemoteAccess, settings: RemoteSettings) -> ApiResult<(RemoteAccess, Option<Secret<String>>)> {
    let RemoteSettings { access_key, secret_key, region, ca_pem, bandwidth, accounts } = settings;
    if accounts
        .as_ref()
        .is_some_and(|all| all.len() > ACCOUNTS_MAX || all.iter().any(|name| !(1..=KEY_LEN_MAX).contains(&name.len())))
    {
        return Err(ApiError::invalid(format!(
            "a remote is granted to at most {ACCOUNTS_MAX} accounts, each with a name"
        )));
    }
    // The access key and the region go into HTTP headers, so their characters are restricted.
    let is_word = |text: &String| {
        (1..=KEY_LEN_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
    };
    if !access_key.iter().chain(&region).all(is_word)
        || secret_key.as_ref().is_some_and(|secret| !(1..=KEY_LEN_MAX).contains(&secret.len()))
    {
        return Err(ApiError::invalid(format!(
            "a key, a secret or a region is empty, longer than {KEY_LEN_MAX} bytes, or has odd characters"
        )));
    }
    if bandwidth.is_some_and(|bandwidth| (1..BANDWIDTH_MIN).contains(&bandwidth)) {
        return Err(ApiError::invalid("the bandwidth is at least 16K a second, or 0 for no limit"));
    }
    let access = RemoteAccess {
        access_key: access_key.unwrap_or(known.access_key),
        region: region.unwrap_or(known.region),
        ca_pem: ca_pem.unwrap_or(known.ca_pem),
        bandwidth: bandwidth.unwrap_or(known.bandwidth),
        accounts: accounts.unwrap_or(known.accounts),
        sealed_secret: known.sealed_secret,
    };
    Ok((access, secret_key.map(Secret::new)))
}
