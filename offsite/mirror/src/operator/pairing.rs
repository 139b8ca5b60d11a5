//! Tokens, pairing and settings.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use crypto::hash::{base64_decode, base64_encode};
use proto::site::change::{IssueToken, Nothing, Pair, SiteChange};
use proto::site::link::{PairRequest, PeerQuestion, Token};
use proto::site::query::AskReports;
use proto::site::questions;
use proto::site::rows::{LinkCredentials, PeerRow, SiteSettings};
use types::ids::ClusterId;

use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Link;
use crate::link::credentials::{self, Issued};
use crate::sending::addresses;

const TOKEN_PREFIX: &str = "bixi-site-";
const SECRET_LEN: usize = 32;
/// A few lost packets or a short stall make a connection time out. So the other site is asked again, but only within this time.
const RETRIES: usize = 2;
const RETRY_TIME: Duration = Duration::from_secs(6);

/// Returns a token with which one other site can pair with this one. Without a name the site keeps its own, or takes its address.
#[boxed(?Send)]
pub async fn token(context: &SiteContext, name: Option<String>, lifetime: Duration) -> Result<String> {
    let random = context.platform().random();
    let link = random.next_u64() | 1;
    let mut secret = vec![0; SECRET_LEN];
    random.fill(&mut secret);
    let (issuer, own, for_token) = introduce(context, link, name, secret).await?;
    context.meta.change(SiteChange::IssueToken(IssueToken { lifetime_ms: lifetime.as_millis() as u64, ..own })).await?;
    context.wake_workers().await;
    Ok(format!("{TOKEN_PREFIX}{}", base64_encode(&proto::encode(&Token { link, issuer, credentials: for_token }))))
}

/// Makes this site the standby of the site that issued the token, and returns that site's name. If either site refuses,
/// nothing is changed.
#[boxed(?Send)]
pub async fn pair(
    context: &SiteContext,
    token: &str,
    name: Option<String>,
    settings: SiteSettings,
    is_dry_run: bool,
) -> Result<String> {
    let Token { link, issuer, credentials } = parse(token).ok_or_else(|| {
        SiteError::Invalid("that is no token of `bixi site token`, or a part of it is missing".into())
    })?;
    let (joiner, own, _) = introduce(context, link, name, credentials.secret.clone()).await?;
    let pair = Pair { link, peer: issuer.clone(), settings: settings.clone(), own: Some(own), is_dry_run: true };
    context.meta.change(SiteChange::Pair(pair.clone())).await?;
    if is_dry_run {
        return Ok(issuer.name);
    }
    let question = PeerQuestion::Pair(PairRequest { joiner, settings });
    let new_link = || Link::new(&context.meta.0, link, &credentials, issuer.clone());
    let retry_until = context.clock().now() + RETRY_TIME;
    let mut asked = new_link()?.ask(question.clone()).await;
    for _ in 0..RETRIES {
        if matches!(asked, Err(SiteError::Unreachable(_))) && context.clock().now() < retry_until {
            asked = new_link()?.ask(question.clone()).await;
        }
    }
    asked.map_err(|error| match error {
        SiteError::Unreachable(why) => {
            SiteError::Unreachable(format!("{why}. If it runs, a later token or an unpairing has ended this token"))
        }
        error => error,
    })?;
    context.meta.change(SiteChange::Pair(Pair { is_dry_run: false, ..pair })).await?;
    context.wake_workers().await;
    Ok(issuer.name)
}

/// Ends the link to the other site without notifying it.
#[boxed(?Send)]
pub async fn unpair(context: &SiteContext) -> Result<()> {
    context.meta.change(SiteChange::Unpair(Nothing {})).await?;
    context.wake_workers().await;
    Ok(())
}

#[boxed(?Send)]
pub async fn configure(context: &SiteContext, settings: SiteSettings) -> Result<()> {
    context.meta.change(SiteChange::Configure(settings)).await?;
    context.wake_workers().await;
    Ok(())
}

/// Parses a pairing token, which may have been pasted with line breaks in it.
fn parse(token: &str) -> Option<Token> {
    let text: String = token.split_whitespace().collect();
    proto::decode::<Token>(&base64_decode(text.strip_prefix(TOKEN_PREFIX)?)?)
        .ok()
        .filter(|token| token.credentials.secret.len() == SECRET_LEN)
}

/// Makes this site's certificates for a link. Returns what the peer learns of it, what it stores itself, and what a token gets.
async fn introduce(
    context: &SiteContext,
    link: u64,
    name: Option<String>,
    secret: Vec<u8>,
) -> Result<(PeerRow, IssueToken, LinkCredentials)> {
    let reports = context.meta.ask(questions::Reports(AskReports::default())).await?;
    let addresses = addresses(context, reports.workers);
    let Some(first) = addresses.first() else {
        return Err(SiteError::Conflict(
            "no server of this cluster has a port for the other site; start them with --site-addr HOST:PORT".into(),
        ));
    };
    let name = name.or(reports.site.map(|site| site.name)).unwrap_or_else(|| first.clone());
    let Issued { own, for_token } =
        (context.issuer)(context.platform(), ClusterId(link)).map_err(SiteError::Unavailable)?;
    let own = LinkCredentials { secret: secret.clone(), ..own };
    let sealed_credentials = credentials::seal(context.objects.accounts(), &own).await?.into();
    let introduced = PeerRow { cluster: context.cluster(), name: name.clone(), addresses, authority: own.authority };
    Ok((
        introduced,
        IssueToken { link, name, sealed_credentials, lifetime_ms: 0 },
        LinkCredentials { secret, ..for_token },
    ))
}
