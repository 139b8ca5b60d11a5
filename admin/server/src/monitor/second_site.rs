//! Says how far behind the standby is, and what is wrong with a pair of sites.

use admin_api::overview::{Level, Verdict};
use i18n::{Sentence, sentence};
use proto::site::own_settings::SiteSetting;
use proto::site::query::{Progress, SiteHealth};
use proto::site::rows::{Coverage, Role};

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
    let is_incomplete = went_back(site).or_else(|| unreadable(site));
    // No sentence may say that the standby has everything while it has not.
    let lag = match is_incomplete {
        Some(cause) => Some(cause),
        None if seconds.is_some_and(|seconds| seconds < SECONDS_BELOW) && unmirrored(site).is_some() => {
            Some(sentence!("site.lag_of_mirrored", seconds = seconds))
        }
        None => lag,
    };
    let level = if uncopied == 0 && causes(site).next().is_none() { Level::Whole } else { Level::Care };
    let verdict = Verdict::new(level, sentence!(code, name = site.name, peer = site.peer));
    gaps(site, &[])
        .fold(verdict.with(awaited_handover(site)).with(lag), |verdict, (_, cause)| verdict.with(Some(cause)))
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
    let causes = [
        ("site_not_writable", not_writable(site)),
        ("site_went_back", went_back(site)),
        ("site_behind", behind(site)),
        ("site_differs", unreadable(site).or(differs)),
    ];
    causes.into_iter().filter_map(|(code, cause)| Some((code, cause?)))
}

/// Like [`causes`], for what is not protected although nothing has failed.
pub(super) fn gaps(
    site: &SiteHealth,
    lacking_targets: &[String],
) -> impl Iterator<Item = (&'static str, Sentence)> + use<> {
    let own_settings = settings_left_behind(site, lacking_targets);
    let left_behind = match (left_behind(site), own_settings) {
        (Some(first), Some(second)) => {
            Some(sentence!("finding.protection_left_behind.cause_all", first = first, second = second))
        }
        (first, second) => first.or(second),
    };
    let gaps = [("site_unmirrored", unmirrored(site)), ("protection_left_behind", left_behind)];
    gaps.into_iter().filter_map(|(code, cause)| Some((code, cause?)))
}

/// The other settings that the site which has taken over lacks. Only that site knows which targets it lacks.
fn settings_left_behind(site: &SiteHealth, lacking_targets: &[String]) -> Option<Sentence> {
    let views = [
        (&site.name, &site.coverage, &site.peer_coverage, lacking_targets),
        (&site.peer, &site.peer_coverage, &site.coverage, &[]),
    ];
    let (primary, own, other, targets) =
        views.into_iter().find(|(name, own, ..)| own.has_taken_over && !name.is_empty())?;
    let lacking = |setting: SiteSetting| match setting {
        SiteSetting::BackupPlans | SiteSetting::ReplicationRules | SiteSetting::SignInNames => None,
        SiteSetting::EventTargets => (!targets.is_empty())
            .then(|| sentence!("finding.protection_left_behind.targets", names = targets.join(", "))),
        SiteSetting::GroupMappings => (other.has_group_mappings && !own.has_group_mappings)
            .then(|| sentence!("finding.protection_left_behind.groups")),
        SiteSetting::StorageClasses => {
            let classes = other.classes.iter().filter(|class| !own.classes.contains(class));
            let names = Vec::from_iter(classes.filter_map(|class| proto::class::NAMES.get(*class as usize).copied()));
            (!names.is_empty()).then(|| sentence!("finding.protection_left_behind.classes", names = names.join(", ")))
        }
    };
    let join = |first, second| sentence!("finding.protection_left_behind.cause_all", first = first, second = second);
    let what = SiteSetting::ALL.into_iter().filter_map(lacking).reduce(join)?;
    Some(sentence!("finding.protection_left_behind.cause_settings", primary = primary, what = what))
}

fn went_back(site: &SiteHealth) -> Option<Sentence> {
    let ahead = mirrored(site).find(|progress| progress.is_ahead)?;
    let (primary, standby) =
        if ahead.role() == Role::Standby { (&site.peer, &site.name) } else { (&site.name, &site.peer) };
    Some(sentence!("finding.site_went_back.cause", primary = primary, standby = standby, dataset = ahead.name))
}

fn unreadable(site: &SiteHealth) -> Option<Sentence> {
    let lacking = mirrored(site).find(|progress| progress.unreadable_count > 0)?;
    Some(sentence!(
        "finding.site_differs.cause_unreadable",
        dataset = lacking.name,
        count = lacking.unreadable_count,
        key = lacking.first_unreadable
    ))
}

fn unmirrored(site: &SiteHealth) -> Option<Sentence> {
    let both = [(&site.name, &site.coverage), (&site.peer, &site.peer_coverage)];
    let (name, coverage) = both.into_iter().find(|(_, coverage)| coverage.unmirrored_count > 0)?;
    (!site.peer.is_empty()).then(|| {
        sentence!(
            "finding.site_unmirrored.cause",
            site = name,
            count = coverage.unmirrored_count,
            names = coverage.unmirrored.join(", ")
        )
    })
}

/// Backups and replication name a site's own remotes, so they do not move with the primary role.
fn left_behind(site: &SiteHealth) -> Option<Sentence> {
    let lacks = |own: &Coverage, other: &Coverage, role: Role| {
        let has_stopped = |progress: &&Progress| {
            progress.role() == role
                && other.replicated.contains(&progress.dataset)
                && !own.replicated.contains(&progress.dataset)
        };
        let lacks_backups = own.has_taken_over && own.backup_remotes.is_empty() && !other.backup_remotes.is_empty();
        (lacks_backups, site.progress.iter().find(has_stopped).map(|progress| progress.name.clone()))
    };
    let views = [
        (&site.name, lacks(&site.coverage, &site.peer_coverage, Role::Primary)),
        (&site.peer, lacks(&site.peer_coverage, &site.coverage, Role::Standby)),
    ];
    views.into_iter().filter(|(primary, _)| !primary.is_empty()).find_map(|(primary, (lacks_backups, bucket))| {
        let code = match (lacks_backups, &bucket) {
            (true, None) => "finding.protection_left_behind.cause",
            (false, Some(_)) => "finding.protection_left_behind.cause_replication",
            (true, Some(_)) => "finding.protection_left_behind.cause_both",
            (false, None) => return None,
        };
        Some(sentence!(code, primary = primary, bucket = bucket.unwrap_or_default()))
    })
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
