//! Handlers for remotes.

use admin_api::error::{ApiError, ApiResult};
use admin_api::remotes::{
    AddRemote, CheckColdData, ColdDataCheck, ConfigureRemote, ListRemotes, Remote, RemoteList, RemoteProbe,
    RemoteSettings, RemoveRemote,
};
use admin_api::routes::Handle;
use crypto::hash::{hex_decode, hex_encode};
use crypto::secret::Secret;
use proto::remote::rows::{RemoteAccess, RemoteRow};
use proto::remote::tiering::TierView;
use proto::{ask, level};
use remotes::backup::operator;
use remotes::backup::remote_setup::{self, AddedRemote, NewRemote, NewSecrets, RemoteUpdate};
use remotes::remote::abilities::Versioning;
use remotes::remote::location::check_authorities;
use remotes::tiering::checking;
use s3_client::proxy::Proxy;
use types::size::format_size;

use super::AdminCall;
use super::errors::{meta_error, remote_error};

const DEFAULT_REGION: &str = "us-east-1";
const ACCOUNTS_MAX: usize = 1000;
const KEY_LEN_MAX: usize = 256;
const TOKEN_LEN_MAX: usize = 16 << 10;
/// The storage classes of AWS whose objects cannot be read without a restore. Not every store refuses that in a test.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
/// The lowest bandwidth limit. A slower transfer would look like a stalled one.
const BANDWIDTH_MIN: u64 = 16 << 10;

impl Handle<ListRemotes> for AdminCall {
    async fn handle(&self, _: ListRemotes) -> ApiResult<RemoteList> {
        Ok(RemoteList { schema: 1, remotes: self.remotes().await?.0.iter().map(describe).collect() })
    }
}

impl Handle<AddRemote> for AdminCall {
    async fn handle(&self, request: AddRemote) -> ApiResult<Remote> {
        self.require_level(level_for(&request.settings)).await?;
        check_authorities(&request.url, request.settings.ca_pem.as_deref()).map_err(remote_error)?;
        let (access, secrets) =
            changed(RemoteAccess { region: DEFAULT_REGION.into(), ..RemoteAccess::default() }, request.settings)?;
        if secrets.secret_key.is_none() || access.access_key.is_empty() {
            return Err(ApiError::invalid("a remote needs an access key and its secret"));
        }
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
        let new = NewRemote { name, url, is_virtual_hosted, access, secrets, is_read_only, takes_over };
        let AddedRemote { row, abilities, has_backups } =
            remote_setup::add(&self.backups, new, request.dry_run).await.map_err(remote_error)?;
        let probe = RemoteProbe {
            has_backups,
            versioning: abilities.map(|found| found.versioning == Versioning::Enabled),
            lists_versions: abilities.map(|found| found.lists_versions),
            deletes_versions: abilities.map(|found| found.deletes_versions),
            keeps_tags: abilities.map(|found| found.keeps_tags),
        };
        Ok(Remote { probe: Some(probe), ..describe(&row) })
    }
}

impl Handle<ConfigureRemote> for AdminCall {
    async fn handle(&self, request: ConfigureRemote) -> ApiResult<Remote> {
        let ConfigureRemote { name, settings, url, virtual_hosted: is_virtual_hosted, dry_run } = request;
        let moves = url.is_some() || is_virtual_hosted.is_some();
        self.require_level(if moves { level::REMOTE_OPTIONS } else { level_for(&settings) }).await?;
        let remote = self.remote(&name).await?;
        check_authorities(url.as_ref().unwrap_or(&remote.url), settings.ca_pem.as_deref()).map_err(remote_error)?;
        let (access, secrets) = changed(remote.access.clone(), settings)?;
        let update = RemoteUpdate { access, secrets, url, is_virtual_hosted };
        Ok(describe(&remote_setup::update(&self.backups, remote, update, dry_run).await.map_err(remote_error)?))
    }
}

impl Handle<RemoveRemote> for AdminCall {
    async fn handle(&self, RemoveRemote { name, lose_cold_data, dry_run }: RemoveRemote) -> ApiResult<Remote> {
        let remote = self.remote(&name).await?;
        if remote.plan.is_some() {
            return Err(ApiError::conflict(format!("backups go to {name}; end that first: bixi backup stop {name}")));
        }
        // Pending deletions in the remote block its removal, unless the remote does not work.
        let tier = operator::tier(&self.backups, &remote).await.map_err(remote_error)?;
        let is_in_use =
            |tier: &TierView| remote.outage.is_none() || !tier.classes.is_empty() || tier.row.stored.count > 0;
        if let Some(tier) = tier.filter(|tier| is_in_use(tier) && !lose_cold_data) {
            return Err(ApiError::conflict(format!(
                "objects lie in {name}; bring them back first: bixi class set CLASS --local, and see bixi class list. If the \
                 remote is gone for good, --lose-cold-data gives up their {}",
                format_size(tier.row.stored.bytes)
            )));
        }
        if lose_cold_data {
            self.require_level(level::REMOTE_OPTIONS).await?;
        }
        if lose_cold_data && !dry_run {
            remote_setup::give_up_cold_data(&self.backups, &remote).await.map_err(remote_error)?;
        }
        if !dry_run {
            remote_setup::remove(&self.backups, &remote).await.map_err(remote_error)?;
        }
        Ok(describe(&remote))
    }
}

impl Handle<CheckColdData> for AdminCall {
    async fn handle(&self, CheckColdData { name, cursor }: CheckColdData) -> ApiResult<ColdDataCheck> {
        let remote = self.remote(&name).await?;
        if !remote.has_tier {
            return Ok(ColdDataCheck::default());
        }
        let cursor = hex_decode(cursor.as_deref().unwrap_or_default());
        let cursor = cursor.ok_or_else(|| ApiError::invalid("the cursor is not one that a page has returned"))?;
        let page = checking::check_page(&self.backups, &remote, cursor.into()).await.map_err(remote_error)?;
        Ok(ColdDataCheck {
            checked_count: page.checked_count,
            missing_count: page.missing_count,
            missing_bytes: page.missing_bytes,
            next: page.next.map(|next| hex_encode(&next)),
        })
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
        proxy: Some(remote.access.proxy.clone()).filter(|proxy| !proxy.is_empty()),
        temporary_key: !remote.access.sealed_token.is_empty(),
        storage_class: Some(remote.access.storage_class.clone()).filter(|class| !class.is_empty()),
        probe: None,
    }
}

fn level_for(settings: &RemoteSettings) -> u64 {
    let options = [&settings.session_token, &settings.proxy, &settings.storage_class];
    if options.iter().any(|option| option.is_some()) { level::REMOTE_OPTIONS } else { level::REMOTES }
}

/// The new secrets are returned apart, since they are not sealed yet.
fn changed(known: RemoteAccess, settings: RemoteSettings) -> ApiResult<(RemoteAccess, NewSecrets)> {
    let RemoteSettings {
        access_key,
        secret_key,
        region,
        ca_pem,
        bandwidth,
        accounts,
        session_token,
        proxy,
        storage_class,
    } = settings;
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
    if session_token
        .as_ref()
        .is_some_and(|token| token.len() > TOKEN_LEN_MAX || !token.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(ApiError::invalid(format!("a session token has at most {TOKEN_LEN_MAX} printable characters")));
    }
    if let Some(class) = storage_class.as_ref().filter(|class| !class.is_empty())
        && (!is_word(class) || ARCHIVE_CLASSES.iter().any(|archive| archive.eq_ignore_ascii_case(class)))
    {
        return Err(ApiError::invalid(
            "the storage class is one word, and its objects must be readable without a restore",
        ));
    }
    let no_proxy = || ApiError::invalid("a proxy has the form http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT");
    let proxy = match proxy.as_deref() {
        None => None,
        Some("") => Some(Proxy { addr: String::new(), login: None }),
        Some(url) => Some(Proxy::parse(url).filter(|_| url.len() <= TOKEN_LEN_MAX).ok_or_else(no_proxy)?),
    };
    let none = || Secret::new(String::new());
    let secrets = NewSecrets {
        // A token belongs to one key.
        session_token: session_token.map(Secret::new).or(access_key.as_ref().map(|_| none())),
        secret_key: secret_key.map(Secret::new),
        proxy_login: proxy.as_ref().map(|proxy| proxy.login.clone().unwrap_or_else(none)),
    };
    let access = RemoteAccess {
        access_key: access_key.unwrap_or(known.access_key),
        region: region.unwrap_or(known.region),
        ca_pem: ca_pem.unwrap_or(known.ca_pem),
        bandwidth: bandwidth.unwrap_or(known.bandwidth),
        accounts: accounts.unwrap_or(known.accounts),
        proxy: proxy.map_or(known.proxy, |proxy| proxy.addr),
        storage_class: storage_class.unwrap_or(known.storage_class),
        ..known
    };
    Ok((access, secrets))
}
