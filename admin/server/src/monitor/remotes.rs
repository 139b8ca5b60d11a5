//! Says what is wrong with remotes, their backups and their replicas.

use i18n::{Sentence, sentence};
use proto::remote::query::RemoteHealth;

/// A longer replication lag is reported. S3 guarantees replication within this time to customers who pay for that
/// guarantee.
const LAG_MS_MAX: u64 = 15 * 60_000;
/// A replication that stands still is reported sooner.
const STUCK_MS_MAX: u64 = 10_000;

/// The codes of the findings, each with its cause. Of several remotes with one problem the first is named.
pub(super) fn causes(remotes: &[RemoteHealth]) -> impl Iterator<Item = (&'static str, Sentence)> {
    let first = |cause: fn(&RemoteHealth) -> Option<Sentence>| remotes.iter().find_map(cause);
    let causes = [
        ("remote_down", first(down)),
        ("backup_overdue", first(overdue)),
        ("backup_damaged", first(damaged)),
        ("replication_behind", first(behind)),
        ("replication_failed", first(refused)),
        ("tiering_stuck", first(stuck)),
    ];
    causes.into_iter().filter_map(|(code, cause)| Some((code, cause?)))
}

/// Says when a restore was last rehearsed with success. Of several remotes with backups, the one that waits longest is named.
pub(super) fn rehearsal(remotes: &[RemoteHealth]) -> Option<Sentence> {
    let succeeded_ms = |remote: &RemoteHealth| Some(remote.record.rehearsal.as_ref()?.succeeded?.clock_ms);
    let tried = remotes.iter().filter(|remote| remote.record.rehearsal.is_some());
    let oldest = tried.min_by_key(|remote| succeeded_ms(remote))?;
    Some(match succeeded_ms(oldest) {
        Some(at_ms) => {
            sentence!("safe.rehearsed", remote = oldest.name, by = oldest.clock_ms.saturating_sub(at_ms) / 1000)
        }
        None => sentence!("safe.never_rehearsed", remote = oldest.name),
    })
}

fn down(remote: &RemoteHealth) -> Option<Sentence> {
    let outage = remote.outage.as_ref()?;
    let by = remote.clock_ms.saturating_sub(outage.since.clock_ms) / 1000;
    Some(sentence!("finding.remote_down.cause", remote = remote.name, by = by, why = outage.problem))
}

fn overdue(remote: &RemoteHealth) -> Option<Sentence> {
    let code = if remote.record.failure.is_empty() {
        "finding.backup_overdue.cause"
    } else {
        "finding.backup_overdue.cause_failed"
    };
    let by = remote.backup_age_ms() / 1000;
    remote.is_overdue().then(|| sentence!(code, remote = remote.name, by = by, why = remote.record.failure))
}

fn damaged(remote: &RemoteHealth) -> Option<Sentence> {
    let what = Some(&remote.record.damage).filter(|what| !what.is_empty())?;
    Some(sentence!("finding.backup_damaged.cause", remote = remote.name, what = what))
}

fn behind(remote: &RemoteHealth) -> Option<Sentence> {
    let health = remote.replication.as_ref()?;
    let (code, limit_ms) = match health.problem.is_empty() {
        true => ("finding.replication_behind.cause", LAG_MS_MAX),
        false => ("finding.replication_behind.cause_stuck", STUCK_MS_MAX),
    };
    let by = health.lag_ms / 1000;
    (health.lag_ms > limit_ms)
        .then(|| sentence!(code, remote = remote.name, bucket = health.lagging_bucket, by = by, why = health.problem))
}

fn refused(remote: &RemoteHealth) -> Option<Sentence> {
    let health = remote.replication.as_ref().filter(|health| health.failed_count > 0)?;
    Some(sentence!(
        "finding.replication_failed.cause",
        remote = remote.name,
        bucket = health.failed_bucket,
        count = health.failed_count
    ))
}

fn stuck(remote: &RemoteHealth) -> Option<Sentence> {
    let tier = remote.tier.as_ref().filter(|tier| !tier.problem.is_empty() && remote.outage.is_none())?;
    Some(sentence!("finding.tiering_stuck.cause", remote = remote.name, why = tier.problem))
}

#[cfg(test)]
mod tests {
    use proto::site::rows::Moment;

    use super::{RemoteHealth, causes};

    fn codes(remote: &RemoteHealth) -> Vec<String> {
        causes(std::slice::from_ref(remote)).map(|(_, cause)| cause.code.to_string()).collect()
    }

    #[test]
    fn a_backup_is_overdue_after_two_intervals_unless_it_has_no_schedule() {
        let mut remote = RemoteHealth { every_ms: Some(3_600_000), clock_ms: 8_000_000, ..RemoteHealth::default() };
        assert_eq!(codes(&remote), ["finding.backup_overdue.cause"]);
        remote.record.failure = "it broke".into();
        assert_eq!(codes(&remote), ["finding.backup_overdue.cause_failed"]);
        assert!(codes(&RemoteHealth { every_ms: Some(0), ..remote.clone() }).is_empty());
        remote.record.complete = Some(Moment { unix_ms: 0, clock_ms: 1_000_000 });
        assert!(codes(&remote).is_empty());
    }
}
