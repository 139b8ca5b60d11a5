//! Says how far behind the standby is, and what is wrong with a pair of sites.

use admin_api::overview::{Level, Verdict};
use i18n::{Sentence, sentence};
use proto::site::query::{Progress, SiteHealth};
use proto::site::rows::Role;

/// A shorter lag is given in seconds.
const SECONDS_BELOW: u64 = 120;

pub fn answer(site: &SiteHealth) -> Verdict {
    let has = |role: Role| site.progress.iter().any(|progress| progress.role() == role);
    let code = match (has(Role::Primary), has(Role::Standby)) {
        _ if site.peer.is_empty() => return Verdict::new(Level::Unknown, sentence!("site.unpaired")),
        _ if has(Role::Fenced) => "site.fenced",
        _ if has(Role::Demoted) => "site.demoted",
        (true, true) => "site.mixed",
        (true, false) => "site.primary",
        (false, true) => "site.standby",
        (false, false) => "site.paired",
    };
    let uncopied = mirrored(site).filter(|progress| progress.lag_ms.is_none()).count();
    let seconds = longest_lag_ms(site).map(|lag_ms| lag_ms.div_ceil(1000));
    let lag = match seconds {
        // A primary learns the state of the copies only from the standby, so it reports no lag while the link has a
        // problem.
        None if uncopied == 0 || code != "site.standby" && !site.problem.is_empty() => None,
        None => Some(sentence!("site.first_copy", count = uncopied)),
        Some(0..SECONDS_BELOW) if code == "site.standby" => Some(sentence!("site.own_lag", seconds = seconds)),
        Some(0..SECONDS_BELOW) => Some(sentence!("site.lag", seconds = seconds)),
        Some(_) => Some(sentence!("site.long_lag", seconds = seconds)),
    };
    let level = if uncopied == 0 && causes(site).next().is_none() { Level::Whole } else { Level::Care };
    Verdict::new(level, sentence!(code, name = site.name, peer = site.peer)).with(awaited_handover(site)).with(lag)
}

/// `None` unless every dataset has a complete copy.
pub fn longest_lag_ms(site: &SiteHealth) -> Option<u64> {
    mirrored(site).map(|progress| progress.lag_ms).collect::<Option<Vec<u64>>>()?.into_iter().max()
}

/// The codes of the findings, each with its cause.
pub(super) fn causes(site: &SiteHealth) -> impl Iterator<Item = (&'static str, Sentence)> {
    let differs = site.progress.iter().find(|progress| progress.difference_count > 0);
    let differs = differs.map(|progress| {
        sentence!("finding.site_differs.cause", dataset = progress.name, count = progress.difference_count)
    });
    let causes = [("site_not_writable", not_writable(site)), ("site_behind", behind(site)), ("site_differs", differs)];
    causes.into_iter().filter_map(|(code, cause)| Some((code, cause?)))
}

fn mirrored(site: &SiteHealth) -> impl Iterator<Item = &Progress> {
    site.progress.iter().filter(|progress| !site.peer.is_empty() && progress.role() != Role::Fenced)
}

fn not_writable(site: &SiteHealth) -> Option<Sentence> {
    let of_role = |role: Role, code: &str| {
        Some(sentence!(code, dataset = site.progress.iter().find(|progress| progress.role() == role)?.name))
    };
    of_role(Role::Fenced, "finding.site_not_writable.cause")
        .or_else(|| of_role(Role::Demoted, "finding.site_not_writable.cause_demoted"))
        .or_else(|| awaited_handover(site))
}

fn awaited_handover(site: &SiteHealth) -> Option<Sentence> {
    let awaited = site.progress.iter().find(|progress| progress.awaits_handover && progress.role() == Role::Standby)?;
    Some(sentence!("finding.site_not_writable.cause_demoted", dataset = awaited.name))
}

fn behind(site: &SiteHealth) -> Option<Sentence> {
    if site.peer.is_empty() {
        return None;
    }
    let worst = mirrored(site)
        .filter(|progress| progress.lag_ms > Some(site.max_lag_ms))
        .max_by_key(|progress| progress.lag_ms);
    if site.silence_ms > site.max_lag_ms && !site.has_workers {
        return Some(sentence!("finding.site_behind.cause_no_server", by = site.silence_ms / 1000));
    }
    if !site.problem.is_empty() && (worst.is_some() || site.silence_ms > site.max_lag_ms) {
        let by_ms = worst.and_then(|worst| worst.lag_ms).unwrap_or(site.silence_ms);
        return Some(sentence!("finding.site_behind.cause_link", by = by_ms / 1000, why = site.problem));
    }
    if let Some(worst) = worst {
        let code =
            if worst.problem.is_empty() { "finding.site_behind.cause" } else { "finding.site_behind.cause_stuck" };
        return Some(sentence!(code, dataset = worst.name, by = worst.lag_ms.unwrap_or(0) / 1000, why = worst.problem));
    }
    let uncopied = mirrored(site).find(|progress| progress.lag_ms.is_none() && !progress.problem.is_empty())?;
    Some(sentence!("finding.site_behind.cause_no_copy", dataset = uncopied.name, why = uncopied.problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standby(lags_ms: &[Option<u64>]) -> SiteHealth {
        let progress =
            lags_ms.iter().map(|lag_ms| Progress { name: "photos".into(), lag_ms: *lag_ms, ..Progress::default() });
        SiteHealth {
            name: "west".into(),
            peer: "east".into(),
            max_lag_ms: 60_000,
            has_workers: true,
            progress: progress.collect(),
            ..SiteHealth::default()
        }
    }

    fn said(site: &SiteHealth) -> String {
        let answer = answer(site);
        format!("{} {}", answer.sentence.text, answer.details[0].text)
    }

    #[test]
    fn the_slowest_dataset_gives_the_lag() {
        let site = standby(&[Some(100), Some(2100)]);
        assert_eq!(said(&site), "west is the standby of east. It has everything written more than 3 s ago.");
        assert_eq!((answer(&site).level, causes(&site).count()), (Level::Whole, 0));
    }

    #[test]
    fn no_lag_is_claimed_while_a_dataset_has_no_copy() {
        let site = standby(&[Some(100), None]);
        assert_eq!((longest_lag_ms(&site), answer(&site).level), (None, Level::Care));
    }

    #[test]
    fn a_long_lag_is_a_finding_that_names_a_broken_link() {
        let mut site = standby(&[Some(61_000)]);
        let codes = |site: &SiteHealth| Vec::from_iter(causes(site).map(|(_, cause)| cause.code));
        assert_eq!(codes(&site), ["finding.site_behind.cause"]);
        site.problem = "site east does not answer".into();
        assert_eq!(codes(&site), ["finding.site_behind.cause_link"]);
    }
}
