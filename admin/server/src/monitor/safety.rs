//! Is it safe, and what if a machine fails? Both take the worse of data and metadata.

use std::collections::BTreeSet;

use admin_api::overview::{Level, Safety, Verdict, Work};
use i18n::{Sentence, sentence};
use proto::query::DiskEntry;
use proto::query::health::Exposure;
use proto::rows::{DiskState, SPACE_MIN};
use proto::verdict::Sickness;
use types::redundancy::losses_survived;

use super::capacity;
use super::survey::{Survey, Voter};
use super::survival::folded;
use super::uncertainty::Uncertainty;

/// The rebuild delay of older leaders, which do not report theirs.
const OLD_REBUILD_DELAY_S: u64 = 600;

/// What may fail now. `rebuild` is the rebuild under way.
pub(super) fn figures(survey: &Survey, rebuild: Option<&Work>) -> Safety {
    let data = exposure(survey);
    let majority = survey.voters.len() / 2 + 1;
    let voters = || survey.answering_voters();
    // A majority needs a leader that reaches it, which the two ends of a cut link cannot give each other.
    let is_cut = |one: &Voter, other: &Voter| {
        let mut cut = survey.health.verdicts.iter().filter(|verdict| verdict.sickness() == Sickness::CutLink);
        one.machine != other.machine
            && cut.any(|link| link.nodes.contains(&one.machine) && link.nodes.contains(&other.machine))
    };
    let has_leader_without = |machine: &String| {
        let left = || voters().filter(|voter| voter.machine != *machine);
        left().any(|leader| left().filter(|voter| !is_cut(leader, voter)).count() >= majority)
    };
    let is_needed = |machine: &&String| data.needed_nodes.contains(machine) || !has_leader_without(machine);
    let of_disks = data.filesystems.min(losses_survived(voters().map(|voter| voter.place).collect(), majority));
    let of_machines = data.nodes.min(losses_survived(voters().map(|voter| &voter.machine).collect(), majority));
    let of_machines = if voters().all(|voter| has_leader_without(&voter.machine)) { of_machines } else { 0 };
    let may_be_unreadable = survey.status.lost > 0 || survey.status.unknown > Some(0);
    let (survives_disks, survives_machines) = if may_be_unreadable { (0, 0) } else { (of_disks, of_machines) };
    Safety {
        survives_disks,
        survives_machines,
        // Disks that do not answer still count, as their machines do.
        disks: survey.disks.iter().map(DiskEntry::place).collect::<BTreeSet<_>>().len() as u64,
        machines: survey.machines.len() as u64,
        must_run: survey.machines.keys().filter(is_needed).cloned().collect(),
        until_ms: rebuild.and_then(|work| work.until_ms),
    }
}

pub(super) fn answer(survey: &Survey, safety: &Safety, rebuild: Option<&Work>) -> Verdict {
    let maintenance = |machine: &String| {
        survey
            .maintenance_until_ms(machine)
            .map(|until| sentence!("safe.maintenance", machine = machine, until = until))
    };
    judge(survey, safety, rebuild).with(survey.machines.keys().filter_map(maintenance))
}

fn judge(survey: &Survey, safety: &Safety, rebuild: Option<&Work>) -> Verdict {
    if survey.status.lost > 0 {
        return Verdict::new(Level::Trouble, sentence!("safe.unreadable", share = share_unreadable(survey)))
            .with([sentence!("finding.data_unreadable.remedy")]);
    }
    if survey.status.has_damaged_data() {
        return Verdict::new(Level::Trouble, sentence!("safe.damaged"))
            .with([sentence!("finding.data_damaged.remedy")]);
    }
    if let Some(uncertainty) = Uncertainty::of(survey) {
        return uncertainty.answer(survey);
    }
    let answering = survey.answering_voters().count();
    let voters = survey.voters.len();
    let has_cut_link = survey.health.verdicts.iter().any(|verdict| verdict.sickness() == Sickness::CutLink);
    if survey.status.degraded == 0 && answering == voters && (!has_cut_link || safety.must_run.is_empty()) {
        return at_rest(survey, safety);
    }
    let waiting = waiting(survey).filter(|_| survey.status.degraded > 0);
    let metadata = (answering < voters).then(|| sentence!("safe.metadata", answering = answering, of = voters));
    let progress = rebuild.map(|work| work.sentence.clone()).or(waiting).or(metadata);
    let shared = (survey.filesystems().len() == 1 && survey.working().count() > 1).then(|| shared_filesystem(survey));
    Verdict::new(Level::Care, after_a_failure(survey, safety)).with(progress).with(shared)
}

/// Why the data of a silent disk is not rebuilt yet.
fn waiting(survey: &Survey) -> Option<Sentence> {
    let is_awaited =
        |entry: &&DiskEntry| !entry.alive && entry.row.state() == DiskState::In && entry.maintenance_left_ms.is_none();
    let entry = survey.disks.iter().filter(is_awaited).min_by_key(|entry| entry.is_overdue)?;
    Some(match entry.is_overdue {
        true => sentence!("safe.not_rebuilt"),
        false => sentence!("safe.waiting", delay = survey.status.rebuild_delay_s.unwrap_or(OLD_REBUILD_DELAY_S)),
    })
}

/// Whether too few disks with room are left for new chunks without this machine.
pub(super) fn stops_writes(survey: &Survey, machine: &str) -> bool {
    let takes_shards = |entry: &&DiskEntry| entry.row.takes_shards() && entry.available_bytes >= SPACE_MIN;
    let others = survey.working().filter(takes_shards).filter(|entry| entry.row.node != machine).count();
    let has_own = survey.working().filter(takes_shards).any(|entry| entry.row.node == machine);
    has_own && survey.policies().any(|policy| others * policy.parity().max(1) < policy.shards())
}

/// Whether the metadata or some data could depend on a sick part without this machine.
pub(super) fn leaves_sick_parts(survey: &Survey, machine: &str) -> bool {
    leaves_sick_majority(survey, machine) || may_leave_sick_shards(survey, machine)
}

/// Unless every chunk survives the loss of so many machines, or of so many file systems, only `bixi safe-to-remove` can tell.
fn may_leave_sick_shards(survey: &Survey, machine: &str) -> bool {
    let is_sick = |entry: &DiskEntry| {
        let mut verdicts = survey.health.verdicts.iter();
        verdicts.any(|verdict| verdict.discounts(&entry.row.node, entry.disk, |node| node == machine))
    };
    let storing = || survey.working().filter(|entry| !entry.row.is_metadata_only);
    let lost = || storing().filter(|entry| entry.row.node == machine || is_sick(entry));
    if survey.status.live_bytes == 0 || lost().all(|entry| entry.row.node == machine) {
        return false;
    }
    let survived = exposure(survey);
    let machines: BTreeSet<&String> = lost().map(|entry| &entry.row.node).collect();
    let filesystems: BTreeSet<_> = lost().map(DiskEntry::place).collect();
    machines.len() as u64 > survived.nodes && filesystems.len() as u64 > survived.filesystems
}

fn leaves_sick_majority(survey: &Survey, machine: &str) -> bool {
    let is_sick = |voter: &Voter| {
        let disk = voter.disk.unwrap_or_default();
        survey.health.verdicts.iter().any(|verdict| verdict.discounts(&voter.machine, disk, |node| node == machine))
    };
    let healthy = survey.answering_voters().filter(|voter| voter.machine != machine && !is_sick(voter)).count();
    survey.voters.iter().any(|voter| voter.machine == machine) && healthy <= survey.voters.len() / 2
}

/// What happens if a machine stops now.
pub(super) fn if_it_fails(survey: &Survey, safety: &Safety, machine: &String) -> Verdict {
    let (level, code) = match safety.must_run.contains(machine) {
        _ if !survey.machines[machine] => (Level::Unknown, "what_if.down"),
        _ if safety.machines == 1 => (Level::Trouble, "what_if.only"),
        true if exposure(survey).needed_nodes.contains(machine) => (Level::Trouble, "what_if.data"),
        true => (Level::Trouble, "what_if.metadata"),
        false if leaves_sick_majority(survey, machine) => (Level::Care, "what_if.sick"),
        false if may_leave_sick_shards(survey, machine) => (Level::Care, "what_if.sick_data"),
        false if stops_writes(survey, machine) => (Level::Care, "what_if.read_only"),
        false => (Level::Whole, "what_if.fine"),
    };
    let until = safety.until_ms.filter(|_| code == "what_if.data");
    Verdict::new(level, sentence!(code, machine = machine))
        .with(until.map(|until| sentence!("what_if.wait", until = until)))
}

/// The share of the chunks that cannot be read, rounded up to a percent.
pub(super) fn share_unreadable(survey: &Survey) -> f64 {
    let status = &survey.status;
    (status.lost * 100).div_ceil(status.chunk_count().max(1)) as f64 / 100.0
}

/// Returns the exposure of the chunks to failures, as the leader has counted it. If the leader reports no count, shards
/// are assumed to be spread evenly.
fn exposure(survey: &Survey) -> Exposure {
    survey.status.exposure.as_deref().cloned().unwrap_or_else(|| {
        let policy = survey.policy();
        let machines = survey.storing_machines();
        let spare = (policy.parity() as u64).min(survey.status.survives.into());
        let survived = |parts: usize| folded(policy.shards() as u64, spare, parts as u64).1;
        let filesystems = survived(survey.filesystems().len());
        let nodes = survived(machines.len());
        let has_chunks = survey.status.live_bytes > 0;
        let needed_nodes = machines.into_iter().filter(|_| nodes == 0 && has_chunks).map(str::to_owned).collect();
        Exposure { filesystems, nodes, needed_nodes }
    })
}

fn after_a_failure(survey: &Survey, safety: &Safety) -> Sentence {
    let machines = &safety.must_run;
    match (safety.machines > 1 && !machines.is_empty(), safety.until_ms) {
        // A rebuild does not bring a replica of the metadata back.
        (true, Some(until)) if survey.answering_voters().count() == survey.voters.len() => {
            sentence!("safe.keep_until", machines = machines, until = until)
        }
        (true, _) => sentence!("safe.keep", machines = machines),
        _ if capacity::blocks_rebuild(survey) => sentence!("safe.no_room"),
        _ if safety.survives_disks == 0 => sentence!("safe.no_other_disk"),
        _ => sentence!("safe.reduced", disks = safety.survives_disks),
    }
}

fn at_rest(survey: &Survey, safety: &Safety) -> Verdict {
    let Safety { survives_disks, survives_machines, .. } = *safety;
    let working_count = survey.filesystems().len() as u64;
    if working_count <= 1 {
        let shared = (survey.working().count() > 1).then(|| shared_filesystem(survey));
        return Verdict::new(Level::Care, sentence!("safe.one_disk")).with(shared).with([sentence!("safe.add_disks")]);
    }
    if survives_disks == 0 {
        let step = match survey.policy().parity() {
            0 => "safe.add_copies",
            _ if survey.status.chunk_count() > 0 && survey.status.survives == 0 && working_count >= 3 => {
                "safe.older_copies"
            }
            _ => "safe.three_disks",
        };
        return Verdict::new(Level::Care, sentence!("safe.no_spare")).with([sentence!(step)]);
    }
    let (level, sentence) = match (survey.is_used(), survives_machines) {
        (false, 0) => (Level::Unknown, sentence!("safe.empty_disk")),
        (false, _) => (Level::Unknown, sentence!("safe.empty_machine")),
        (true, 0) if safety.machines == 1 => (Level::Whole, sentence!("safe.one_machine")),
        // No chunks exist yet, and the metadata depends on no single machine. The sentence is about the chunks that
        // will be written.
        (true, 0) if safety.must_run.is_empty() => (Level::Care, sentence!("safe.empty_disk")),
        (true, 0) => (Level::Care, sentence!("safe.few_machines", machines = safety.must_run)),
        (true, 1) => (Level::Whole, sentence!("safe.any_machine")),
        (true, _) => (Level::Whole, sentence!("safe.any_machines", count = survives_machines)),
    };
    let margin = sentence!("safe.margin", disks = survives_disks, of = working_count);
    Verdict::new(level, sentence).with([margin]).with((survives_machines == 0).then(|| sentence!("safe.add_machines")))
}

fn shared_filesystem(survey: &Survey) -> Sentence {
    sentence!("safe.one_filesystem", directories = survey.working().count())
}
