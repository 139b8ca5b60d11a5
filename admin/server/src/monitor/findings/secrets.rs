//! Findings about the root key and the rotation of the secrets. A cluster that neither wraps its key nor rotates has none.

use admin_api::overview::{Finding, Level};
use i18n::sentence;
use proto::protection::{KeyHolder, RootKeyReport};
use proto::query::health::{HealthView, ServerReport};

use super::{finding, of_machine};

/// How long a node that has just started may wait for its first answer from the key service.
const FIRST_UNWRAP_MS: u64 = 30_000;
/// A rotation takes about a minute.
const ROTATION_OVERDUE_MS: u64 = 5 * 60_000;

/// The findings, the most severe first.
pub fn all(health: &HealthView) -> Vec<Finding> {
    let mut all = Vec::from_iter(keys(health).filter_map(|(server, key)| unusable_key(health.now_ms, server, key)));
    all.extend([unfinished_rotation(health), old_secrets(health), exposed_key(health)].into_iter().flatten());
    all.sort_by_key(|found| found.level);
    all
}

fn keys(health: &HealthView) -> impl Iterator<Item = (&ServerReport, &RootKeyReport)> {
    health.servers.iter().filter_map(|server| Some((server, server.protection.as_ref()?.root_key.as_ref()?)))
}

fn is_told_to_wrap(key: &RootKeyReport) -> bool {
    matches!(key.holder(), KeyHolder::Service | KeyHolder::Command)
}

fn unusable_key(now_ms: u64, server: &ServerReport, key: &RootKeyReport) -> Option<Finding> {
    let machine = &server.node;
    let cause = |code| sentence!(code, machine = machine, problem = key.problem, source = key.source);
    let has_problem = !key.problem.is_empty();
    if !key.name.is_empty() {
        return has_problem
            .then(|| of_machine("root_key_check_failing", machine, cause("finding.root_key_check_failing.cause")));
    }
    let has_waited = is_told_to_wrap(key) && now_ms.saturating_sub(server.started_ms) >= FIRST_UNWRAP_MS;
    let code =
        if has_problem { "finding.root_key_unavailable.cause" } else { "finding.root_key_unavailable.cause_waiting" };
    (has_problem || has_waited)
        .then(|| Finding { level: Level::Trouble, ..of_machine("root_key_unavailable", machine, cause(code)) })
}

/// Names only the next step, because a rotation helps only once every node wraps the new key.
fn exposed_key(health: &HealthView) -> Option<Finding> {
    let wrapping = Vec::from_iter(keys(health).map(|(_, key)| key).filter(|key| is_told_to_wrap(key)));
    let others = Vec::from_iter(keys(health).filter(|(_, key)| !is_told_to_wrap(key)).map(|(server, _)| &server.node));
    let variant = if !wrapping.is_empty() && !others.is_empty() {
        "_partly"
    } else if wrapping.iter().any(|key| key.awaits_level) {
        "_not_finalized"
    } else if wrapping.iter().any(|key| key.has_lain_plain) {
        ""
    } else {
        return None;
    };
    let cause = sentence!(&format!("finding.root_key_exposed.cause{variant}"), machines = others);
    let remedy = sentence!(&format!("finding.root_key_exposed.remedy{variant}"));
    Some(Finding { remedy, ..finding("root_key_exposed", Level::Note, cause) })
}

fn unfinished_rotation(health: &HealthView) -> Option<Finding> {
    let secrets = health.secrets?;
    let cause = match secrets.rotating_since_ms {
        Some(since_ms) => (health.now_ms.saturating_sub(since_ms) >= ROTATION_OVERDUE_MS)
            .then(|| sentence!("finding.rotation_unfinished.cause", since = since_ms)),
        None => {
            let is_ahead = |server: &&ServerReport| {
                server.protection.as_ref().is_some_and(|report| report.node_secret_generation > secrets.generation)
            };
            let machines = Vec::from_iter(health.servers.iter().filter(is_ahead).map(|server| &server.node));
            (!machines.is_empty())
                .then(|| sentence!("finding.rotation_unfinished.cause_went_back", machines = machines))
        }
    };
    Some(finding("rotation_unfinished", Level::Care, cause?))
}

fn old_secrets(health: &HealthView) -> Option<Finding> {
    let secrets = health.secrets.filter(|secrets| secrets.rotating_since_ms.is_none())?;
    let count = secrets.exposed_count.filter(|count| *count > 0)?;
    Some(finding("old_secrets_in_use", Level::Care, sentence!("finding.old_secrets_in_use.cause", count = count)))
}
