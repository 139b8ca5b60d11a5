//! Tokens, the pairing of two sites, and their settings.
//!
//! An unpairing only ends the link. Datasets keep their roles and their history, so a failover can follow, and the same two
//! clusters can pair again and go on.

use proto::encryption::{DEFAULT_KEY, KmsKeyRow};
use proto::keys;
use proto::refusal::Refusal;
use proto::rows::ClusterRow;
use proto::site::change::{IssueToken, Pair};
use proto::site::rows::{ACCOUNTS, AWAITED_NAMES_MAX, Awaited, DatasetRow, PeerRow, Role, SiteRow, SiteSettings};

use super::{accounts, datasets};
use crate::apply::context::{Applied, Env, refuse};
use crate::apply::txn::{Row, Txn};

const EVERY_MS_MIN: u64 = 100;
const TEXTS_MAX: usize = 256;
const TEXT_LEN_MAX: usize = 256;

pub(super) fn issue_token(txn: &mut Txn<'_>, env: &Env, body: &IssueToken) -> Applied {
    let site = with_link(unpaired(txn)?, body)?;
    txn.put(keys::site(), &SiteRow { token_ends_clock_ms: env.clock_after(body.lifetime_ms), ..site });
    Ok(())
}

pub(super) fn pair(txn: &mut Txn<'_>, env: &Env, cluster: ClusterRow, body: &Pair) -> Applied {
    if body.peer.cluster == cluster.cluster {
        return refuse(Refusal::SiteState, "the token is of this site; give it to the other one");
    }
    check_settings(&body.settings)?;
    check_peer(&body.peer)?;
    let known: Option<DatasetRow> = txn.get(&keys::dataset(ACCOUNTS))?;
    let is_known_peer = known.as_ref().is_some_and(|accounts| accounts.peer == body.peer.cluster);
    let site = match &body.own {
        Some(own) => {
            let site = with_link(unpaired(txn)?, own)?;
            if known.is_some() && !is_known_peer {
                return refuse(
                    Refusal::SiteState,
                    "this site has datasets of an earlier pair; issue the token here instead",
                );
            }
            if known.is_none() {
                require_no_accounts(txn)?;
            }
            site
        }
        None => {
            let site = datasets::site(txn)?;
            // This is a repeated request from the joining site, which did not receive the first answer.
            if site.link == body.link && site.peer.as_ref().is_some_and(|peer| peer.authority == body.peer.authority) {
                return Ok(());
            }
            if site.link != body.link || site.peer.is_some() {
                return refuse(Refusal::SiteState, "the token is used");
            }
            if env.clock_ms >= site.token_ends_clock_ms {
                return refuse(Refusal::SiteState, "the token has expired");
            }
            if known.as_ref().is_some_and(|accounts| accounts.role() != Role::Primary && !is_known_peer) {
                return refuse(
                    Refusal::SiteState,
                    "the token's site is the standby of an earlier pair; run bixi site failover there",
                );
            }
            site
        }
    };
    if body.is_dry_run {
        return Ok(());
    }
    let peer = Some(body.peer.clone());
    let settings = body.settings.clone();
    txn.put(keys::site(), &SiteRow { peer, settings, token_ends_clock_ms: 0, ..site.registering_anew() });
    txn.put(keys::cluster(), &ClusterRow { has_datasets: true, ..cluster });
    match known {
        Some(accounts) => datasets::save(txn, &DatasetRow { peer: body.peer.cluster, ..accounts }),
        None => accounts::create(
            txn,
            env,
            body.peer.cluster,
            if body.own.is_some() { Role::Standby } else { Role::Primary },
        )?,
    }
    Ok(())
}

/// Also ends a token that was not used.
pub(super) fn unpair(txn: &mut Txn<'_>) -> Applied {
    let site = datasets::site(txn)?;
    if site.link == 0 {
        return refuse(Refusal::SiteState, "this cluster is not paired with a site");
    }
    txn.put(keys::site(), &SiteRow { link: 0, sealed_credentials: Default::default(), peer: None, ..site });
    Ok(())
}

pub(super) fn configure(txn: &mut Txn<'_>, settings: &SiteSettings) -> Applied {
    check_settings(settings)?;
    txn.put(keys::site(), &SiteRow { settings: settings.clone(), ..datasets::site(txn)?.registering_anew() });
    Ok(())
}

/// The peer's nodes have changed. Its name and authority stay as they were at the pairing.
pub(super) fn note_peer(txn: &mut Txn<'_>, heard: &PeerRow) -> Applied {
    check_peer(heard)?;
    let mut site = datasets::site(txn)?;
    if let Some(peer) = site.peer.as_mut().filter(|peer| peer.cluster == heard.cluster) {
        peer.addresses.clone_from(&heard.addresses);
        txn.put(keys::site(), &site);
    }
    Ok(())
}

pub(super) fn note_awaited(txn: &mut Txn<'_>, awaited: &Awaited) -> Applied {
    if awaited.first.len() > AWAITED_NAMES_MAX || awaited.first.iter().any(|one| one.name.len() > TEXT_LEN_MAX) {
        return refuse(Refusal::Malformed, "too many or too long names");
    }
    txn.put(keys::site(), &SiteRow { awaited: awaited.clone(), ..datasets::site(txn)? });
    Ok(())
}

fn unpaired(txn: &Txn<'_>) -> Applied<SiteRow> {
    match txn.get::<SiteRow>(&keys::site())?.unwrap_or_default() {
        SiteRow { peer: Some(peer), .. } => {
            refuse(Refusal::SiteState, format!("this site is paired with {}; bixi site unpair ends that", peer.name))
        }
        site => Ok(site),
    }
}

fn with_link(site: SiteRow, own: &IssueToken) -> Applied<SiteRow> {
    check_texts(std::slice::from_ref(&own.name))?;
    Ok(SiteRow { link: own.link, name: own.name.clone(), sealed_credentials: own.sealed_credentials.clone(), ..site })
}

/// Refuses if this site has accounts of its own, because the primary's accounts would replace them.
fn require_no_accounts(txn: &Txn<'_>) -> Applied {
    let mut has_kms_keys = false;
    for (_, value) in txn.scan_prefix(&keys::kms_key(""), 2)? {
        has_kms_keys |= KmsKeyRow::from_bytes(&value)?.name != DEFAULT_KEY;
    }
    match accounts::existing(txn)?.or(has_kms_keys.then_some("KMS keys")) {
        Some(what) => refuse(
            Refusal::SiteState,
            format!("this site has {what}, and a standby takes those of its primary; delete them first"),
        ),
        None => Ok(()),
    }
}

fn check_settings(settings: &SiteSettings) -> Applied {
    if settings.every_ms < EVERY_MS_MIN || settings.max_lag_ms <= settings.every_ms {
        return refuse(
            Refusal::Malformed,
            format!("the interval is at least {EVERY_MS_MIN} ms, and shorter than the longest lag"),
        );
    }
    check_texts(&settings.excluded)
}

fn check_peer(peer: &PeerRow) -> Applied {
    if peer.addresses.is_empty() {
        return refuse(Refusal::Malformed, "the other site has no address");
    }
    check_texts(std::slice::from_ref(&peer.name))?;
    check_texts(&peer.addresses)
}

fn check_texts(texts: &[String]) -> Applied {
    let is_fine = |text: &String| (1..=TEXT_LEN_MAX).contains(&text.len()) && !text.contains(char::is_control);
    if texts.len() > TEXTS_MAX || !texts.iter().all(is_fine) {
        return refuse(
            Refusal::Malformed,
            format!(
                "there are at most {TEXTS_MAX} names, addresses or patterns, of 1 to {TEXT_LEN_MAX} printable bytes"
            ),
        );
    }
    Ok(())
}
