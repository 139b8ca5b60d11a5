//! What a leader's answer leaves open. While anything is uncertain, nothing is called safe, and no part is blamed that may turn out
//! to work. Damage that the leader reports is certain, and is shown at once.

use admin_api::overview::{Finding, Level, Verdict};
use i18n::sentence;
use proto::ask::ClusterView;
use proto::rows::DiskState;

use super::survey::Survey;

/// Why the cluster's state is not known yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Uncertainty {
    /// A disk or a voter has had no time to report to the leader. That ends within seconds.
    Heartbeats,
    /// A store is being opened, which can take minutes.
    Starting,
    /// Some data is only on disks that have just begun to hang.
    Stalled,
    /// The disks are known, and the chunks are being counted.
    Counting,
}

impl Uncertainty {
    pub fn of(survey: &Survey) -> Option<Uncertainty> {
        let pending = || survey.disks.iter().filter(|entry| entry.is_pending());
        if pending().any(|entry| entry.is_awaited) || survey.voters.iter().any(|voter| voter.progress.is_awaited) {
            Some(Uncertainty::Heartbeats)
        } else if pending().next().is_some() {
            Some(Uncertainty::Starting)
        } else if survey.status.unknown > Some(0) && survey.disks.iter().any(|entry| survey.is_hanging(entry)) {
            Some(Uncertainty::Stalled)
        } else {
            survey.status.is_counting.then_some(Uncertainty::Counting)
        }
    }

    /// Whether an earlier finding may still hold although the leader does not report it.
    pub(super) fn hides(self, finding: &Finding) -> bool {
        match self {
            Uncertainty::Heartbeats => finding.code != "no_quorum",
            Uncertainty::Counting => ["data_unreadable", "data_damaged"].contains(&finding.code.as_str()),
            Uncertainty::Starting | Uncertainty::Stalled => false,
        }
    }

    /// The answer to "Is it safe?", with the next step.
    pub(super) fn answer(self, survey: &Survey) -> Verdict {
        let (code, step) = match self {
            Uncertainty::Heartbeats => ("safe.awaiting", sentence!("safe.ask_again")),
            Uncertainty::Starting => {
                let starting = survey.disks.iter().filter(|entry| entry.is_pending()).map(|entry| entry.disk);
                ("safe.starting", sentence!("safe.wait_for_start", disks = Vec::from_iter(starting)))
            }
            Uncertainty::Stalled => ("safe.stalled", sentence!("safe.ask_again")),
            Uncertainty::Counting => ("safe.counting", sentence!("safe.ask_again")),
        };
        Verdict::new(Level::Unknown, sentence!(code)).with([step])
    }
}

/// An older leader counts the disks that it has not heard yet as silent, and says only that there are such disks. This marks
/// them, and takes back the damage that follows from them.
pub(super) fn correct_older_leader(view: &mut ClusterView) {
    let is_settling = view.health.as_ref().is_some_and(|health| health.is_settling);
    let Some(status) = view.status.as_mut().filter(|status| is_settling && status.unknown.is_none()) else { return };
    status.unknown = Some(std::mem::take(&mut status.degraded) + std::mem::take(&mut status.lost));
    status.is_counting = true;
    if !view.disks.iter().any(|entry| entry.is_pending()) {
        for entry in &mut view.disks {
            entry.is_awaited = !entry.alive && entry.row.state() == DiskState::In;
        }
    }
}
