//! Handlers for tokens, the pairing of two sites, and their settings.

use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::sites::{
    self as api, ConfigureSite, IssueSiteToken, PairSite, PeerSite, SettingsChange, SiteToken, UnpairSite,
};
use mirror::context::SiteContext;
use mirror::operator::{pairing, status};
use proto::level;
use proto::site::rows::{SiteRow, SiteSettings};

use super::AdminCall;
use super::errors::site_error;

const DAY_MS: u64 = 86_400_000;
const EVERY_MS: u64 = 2000;
const HISTORY_MS: u64 = 14 * DAY_MS;
const MAX_LAG_MS: u64 = 60_000;
/// The default lag limit in snapshot intervals. The lag of a healthy standby reaches two intervals.
const MAX_LAG_INTERVALS: u64 = 3;
/// No period is longer, so that sums of them cannot overflow.
const PERIOD_MAX_MS: u64 = 36_500 * DAY_MS;

impl Handle<IssueSiteToken> for AdminCall {
    async fn handle(&self, IssueSiteToken { name, lifetime_ms }: IssueSiteToken) -> ApiResult<SiteToken> {
        let lifetime_ms = period(lifetime_ms.unwrap_or(DAY_MS))?;
        if lifetime_ms == 0 {
            return Err(ApiError::invalid("a token that is valid for no time cannot be used; give a longer period"));
        }
        let token = pairing::token(self.site().await?, name, Duration::from_millis(lifetime_ms)).await;
        Ok(SiteToken { token: token.map_err(site_error)?, expires_ms: self.now_ms() + lifetime_ms })
    }
}

impl Handle<PairSite> for AdminCall {
    async fn handle(&self, PairSite { token, name, settings, dry_run }: PairSite) -> ApiResult<PeerSite> {
        let defaults = SiteSettings {
            every_ms: EVERY_MS,
            history_ms: HISTORY_MS,
            max_lag_ms: MAX_LAG_MS,
            ..SiteSettings::default()
        };
        // Earlier settings are kept, so that pairing again does not shorten the history unless the request asks for it.
        let known = Some(self.site_row().await?.settings).filter(|known| known.every_ms != 0);
        self.require_level_for(&settings).await?;
        let settings = changed(known.unwrap_or(defaults), settings)?;
        let peer = pairing::pair(&self.parts.site, &token, name, settings, dry_run).await;
        Ok(PeerSite { peer: peer.map_err(site_error)? })
    }
}

impl Handle<UnpairSite> for AdminCall {
    async fn handle(&self, UnpairSite { dry_run }: UnpairSite) -> ApiResult<PeerSite> {
        let site = self.site_row().await?;
        if site.link == 0 {
            return Err(unpaired());
        }
        if !dry_run {
            pairing::unpair(&self.parts.site).await.map_err(site_error)?;
        }
        Ok(PeerSite { peer: site.peer.map(|peer| peer.name).unwrap_or_default() })
    }
}

impl Handle<ConfigureSite> for AdminCall {
    async fn handle(&self, ConfigureSite { settings, dry_run }: ConfigureSite) -> ApiResult<api::SiteSettings> {
        let known = Some(self.site_row().await?.settings).filter(|known| known.every_ms != 0);
        self.require_level_for(&settings).await?;
        let settings = changed(known.ok_or_else(unpaired)?, settings)?;
        if !dry_run {
            pairing::configure(&self.parts.site, settings.clone()).await.map_err(site_error)?;
        }
        Ok(describe_settings(settings))
    }
}

impl AdminCall {
    pub(super) async fn site(&self) -> ApiResult<&SiteContext> {
        self.require_level(level::SITES).await.map(|()| &*self.parts.site)
    }

    async fn require_level_for(&self, change: &SettingsChange) -> ApiResult<()> {
        self.require_level(if change.history_factor.is_some() { level::PROVEN_MIRROR } else { level::SITES }).await
    }

    async fn site_row(&self) -> ApiResult<SiteRow> {
        status::site(self.site().await?).await.map_err(site_error)
    }
}

pub(super) fn describe_settings(settings: SiteSettings) -> api::SiteSettings {
    let SiteSettings { every_ms, history_ms, max_lag_ms, bandwidth, excluded, history_factor } = settings;
    let history_factor = history_factor.unwrap_or(proto::site::rows::HISTORY_FACTOR);
    api::SiteSettings { every_ms, history_ms, max_lag_ms, bandwidth, exclude: excluded, history_factor }
}

fn changed(known: SiteSettings, change: SettingsChange) -> ApiResult<SiteSettings> {
    let every_ms = period(change.every_ms.unwrap_or(known.every_ms))?;
    let least_lag_ms = change.every_ms.map_or(0, |every_ms| every_ms * MAX_LAG_INTERVALS);
    Ok(SiteSettings {
        every_ms,
        history_ms: period(change.history_ms.unwrap_or(known.history_ms))?,
        max_lag_ms: period(change.max_lag_ms.unwrap_or(known.max_lag_ms.max(least_lag_ms)))?,
        bandwidth: change.bandwidth.unwrap_or(known.bandwidth),
        excluded: change.exclude.unwrap_or(known.excluded),
        history_factor: change.history_factor.or(known.history_factor),
    })
}

fn period(ms: u64) -> ApiResult<u64> {
    if ms > PERIOD_MAX_MS { Err(ApiError::invalid("a period is at most 100 years")) } else { Ok(ms) }
}

fn unpaired() -> ApiError {
    ApiError::conflict("this cluster is not paired with a site")
}
