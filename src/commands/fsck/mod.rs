//! `bixi fsck`: compares every disk with the metadata, page by page, and prints the shards whose presence or length
//! differs. It changes nothing; the leader runs the same check continuously and repairs what it finds. Shard contents
//! are verified by the scrub. Trees, reference counts and usage are checked too, as is the
//! presence of cold data in remotes. None of those is repaired.

mod cold_data;
pub mod trees;

use admin_api::disks::{CheckDisk, DifferenceKind, Disk, DiskCondition, ShardDifference};
use admin_api::status::{ChunkCounts, GetStatus};
use admin_api::usage::{CheckObjects, ObjectCheck};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Output, ReadArgs};
use cli::output::screen::Screen;
use cli::output::{print_bytes, print_json, printable, table};
use i18n::{Sentence, sentence};
use platform::Platform;
use serde::Serialize;

use self::cold_data::RemoteReport;
use self::trees::TreeReport;

#[derive(Serialize)]
struct Report {
    /// Every disk that is not lost was compared, nothing differs, no chunk lacks a shard, and the metadata is consistent.
    sound: bool,
    /// Nothing was found wrong, but it is not known yet whether all disks work, or the chunks are still being counted.
    undecided: bool,
    differences: usize,
    disks_unchecked: usize,
    chunks: Option<ChunkCounts>,
    disks: Vec<DiskReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    trees: Vec<TreeReport>,
    /// The result of the check of reference counts and usage, which is skipped in a cluster that predates reference
    /// counts.
    objects: ObjectCheck,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cold_data: Vec<RemoteReport>,
}

#[derive(Serialize)]
struct DiskReport {
    disk: u64,
    path: String,
    state: DiskCondition,
    /// Why it is silent, if that may end by itself.
    #[serde(skip)]
    pending: Option<String>,
    shards: u64,
    differences: Vec<ShardDifference>,
}

pub async fn run(platform: Platform, args: ReadArgs) -> Result<(), Failure> {
    let admin = Admin::new(&platform, &args.access)?;
    let status = admin.call(&GetStatus).await?;
    let mut disks = Vec::new();
    for disk in &status.disks {
        disks.push(check_disk(&admin, disk).await?);
    }
    if status.meta.keeps_shards_seconds.is_some() {
        leave_out_kept_shards(&mut disks);
    }
    let request = CheckObjects { id: platform.random().next_u64() };
    let ask = async || Ok(admin.call(&request).await?.body);
    let objects = trees::poll(&platform, ask, |check: &ObjectCheck| check.done).await?;
    let report = report(status.body.chunks, disks, trees::check_all(&platform, &admin).await?, objects);
    let cold_data = cold_data::check_all(&admin).await?;
    let is_cold_sound = cold_data.iter().all(RemoteReport::is_sound);
    let report = Report {
        sound: report.sound && is_cold_sound,
        undecided: report.undecided && is_cold_sound,
        cold_data,
        ..report
    };
    match args.output {
        Output::Json => print_json(&report)?,
        Output::Table => {
            print_bytes(as_text(&report).as_bytes())?;
            Screen::of_user(&platform).print_summary(&next_steps(&report))?;
        }
    }
    match (report.sound, report.differences) {
        (true, _) => Ok(()),
        _ if report.undecided => Err(Failure::unavailable("not everything could be checked yet")),
        (_, 0) if trees::problem_count(&report.trees) > 0 => Err(Failure::failed("a tree is inconsistent")),
        (_, 0) if report.objects.problem_count > 0 => Err(Failure::failed("reference counts or usage are wrong")),
        (_, 0) => Err(Failure::failed("not everything is there, or could be compared")),
        _ => Err(Failure::failed("disks and metadata differ")),
    }
}

/// Leaves out the shards that a recovery of the metadata has orphaned. They are kept on purpose until the recovery is
/// finished.
fn leave_out_kept_shards(disks: &mut [DiskReport]) {
    let is_kept = |one: &mut ShardDifference| one.kind == DifferenceKind::Unknown;
    let kept: usize = disks.iter_mut().map(|disk| disk.differences.extract_if(.., is_kept).count()).sum();
    if kept > 0 {
        eprintln!(
            "bixi: {kept} shards are newer than the recovered metadata; they stay until `bixi meta recover --finish`"
        );
    }
}

async fn check_disk(admin: &Admin, disk: &Disk) -> Result<DiskReport, Failure> {
    let mut shards = 0;
    let mut differences = Vec::new();
    let mut after = 0;
    while disk.state.is_served() && after < u64::MAX {
        let page = admin.call(&CheckDisk { disk: disk.disk, after }).await?.body;
        if page.upto <= after {
            return Err(Failure::failed("the server's answer cannot be understood"));
        }
        shards += page.expected;
        differences.extend(page.differences);
        after = page.upto;
    }
    let pending = disk.is_pending().then(|| disk.condition());
    Ok(DiskReport { disk: disk.disk, path: disk.path.clone(), state: disk.state, pending, shards, differences })
}

fn report(chunks: Option<ChunkCounts>, disks: Vec<DiskReport>, trees: Vec<TreeReport>, objects: ObjectCheck) -> Report {
    let differences = disks.iter().map(|disk| disk.differences.len()).sum();
    let unchecked = || disks.iter().filter(|disk| !disk.state.is_served() && disk.state != DiskCondition::Lost);
    let disks_unchecked = unchecked().count();
    let is_faultless = differences == 0
        && unchecked().all(|disk| disk.pending.is_some())
        && chunks
            .as_ref()
            .is_some_and(|chunks| chunks.degraded + chunks.lost + chunks.damaged + chunks.doubtful_volumes == 0)
        && objects.problem_count == 0
        && objects.lost_count == 0
        && trees.iter().all(TreeReport::is_sound);
    let is_complete = disks_unchecked == 0 && chunks.as_ref().is_some_and(|chunks| !chunks.counting);
    Report {
        sound: is_faultless && is_complete,
        undecided: is_faultless && !is_complete,
        differences,
        disks_unchecked,
        chunks,
        disks,
        trees,
        objects,
        cold_data: Vec::new(),
    }
}

fn next_steps(report: &Report) -> Vec<Sentence> {
    let ChunkCounts { degraded, lost, damaged, doubtful_volumes, .. } = report.chunks.clone().unwrap_or_default();
    let pending_count = report.disks.iter().filter(|disk| disk.pending.is_some()).count();
    let steps = [
        (report.sound, "cli.fsck_sound"),
        (report.undecided, "cli.fsck_undecided"),
        (report.disks_unchecked > pending_count || lost > 0, "cli.fsck_unreached"),
        (damaged + doubtful_volumes > 0, "finding.data_damaged.remedy"),
        (report.differences > 0 || degraded > 0, "cli.fsck_repairs"),
        (report.objects.problem_count > 0 || trees::problem_count(&report.trees) > 0, "cli.fsck_metadata"),
        (!report.cold_data.iter().all(RemoteReport::is_sound), "cli.fsck_cold_data"),
        (report.objects.lost_count > 0, "cli.fsck_lost"),
    ];
    steps.into_iter().filter(|(applies, _)| *applies).map(|(_, code)| sentence!(code)).collect()
}

fn as_text(report: &Report) -> String {
    let ChunkCounts { degraded, lost, damaged, doubtful_volumes, .. } = report.chunks.clone().unwrap_or_default();
    let mut out = if report.sound {
        "sound: every disk holds what the metadata says\n\n".to_owned()
    } else if report.undecided {
        "not checked: disks are still starting, or chunks are being counted; nothing else is wrong\n\n".to_owned()
    } else {
        let trees = match report.trees.iter().filter(|tree| !tree.is_sound()).count() {
            0 => String::new(),
            count => format!(", {count} trees inconsistent or not checked"),
        };
        let counts = [(damaged, "damaged"), (doubtful_volumes, "volumes with blocks in doubt")].into_iter();
        let damage = String::from_iter(counts.filter(|one| one.0 > 0).map(|(count, what)| format!(", {count} {what}")));
        format!(
            "NOT SOUND: {} differences, {} disks not reached, {degraded} chunks degraded, {lost} lost{damage}{trees}\n\n",
            report.differences, report.disks_unchecked
        )
    };
    let cells = |cells: &[&dyn ToString]| cells.iter().map(|cell| cell.to_string()).collect::<Vec<_>>();
    let mut disks = Vec::new();
    let mut rows = Vec::new();
    for disk in &report.disks {
        let state = disk.pending.clone().unwrap_or_else(|| disk.state.to_string());
        disks.push(cells(&[&disk.disk, &state, &disk.shards, &disk.differences.len(), &disk.path]));
        for one in &disk.differences {
            rows.push(cells(&[&disk.disk, &one.kind, &one.chunk, &one.placement, &one.have, &one.want]));
        }
    }
    out.push_str(&table(&["disk", "state", "shards", "differences", "path"], &disks));
    if !rows.is_empty() {
        out.push('\n');
        out.push_str(&table(&["disk", "kind", "chunk", "placement", "have", "want"], &rows));
    }
    out.extend(report.objects.problems.iter().map(|what| format!("objects: {}\n", printable(what))));
    out.extend(report.objects.lost.iter().map(|name| format!("without its bytes: {}\n", printable(name))));
    out.extend(report.cold_data.iter().map(RemoteReport::as_text));
    out + &trees::as_text(&report.trees)
}

#[cfg(test)]
mod tests {
    use admin_api::disks::DifferenceKind;
    use admin_api::disks::DiskCondition::{In, Lost, Silent};
    use admin_api::trees::TreeCheck;

    use super::{ChunkCounts, DiskReport, ObjectCheck, ShardDifference, TreeReport, as_text, report};

    #[test]
    fn wrong_reference_count_is_not_sound() {
        let objects =
            ObjectCheck { done: true, problem_count: 1, problems: vec!["blob 7".into()], ..ObjectCheck::default() };
        let text = as_text(&report(Some(ChunkCounts::default()), Vec::new(), Vec::new(), objects));
        assert!(text.starts_with("NOT SOUND") && text.contains("blob 7"), "{text}");
    }

    #[test]
    fn tree_with_a_problem_or_without_a_check_is_not_sound() {
        let of = |done, problems: Vec<String>| {
            let check = TreeCheck { done, problem_count: problems.len() as u64, problems, ..TreeCheck::default() };
            report(
                Some(ChunkCounts::default()),
                Vec::new(),
                vec![TreeReport { totals: Default::default(), check }],
                ObjectCheck::default(),
            )
        };
        assert!(of(true, vec![]).sound && !of(false, vec![]).sound);
        let text = as_text(&of(true, vec!["inode 7 has no entry".into()]));
        assert!(text.starts_with("NOT SOUND") && text.contains("inode 7 has no entry"), "{text}");
    }

    #[test]
    fn starting_disk_is_neither_sound_nor_a_fault() {
        let of = |lost| {
            let pending = Some("starting".to_owned());
            let disk =
                DiskReport { disk: 1, path: "/d".into(), state: Silent, pending, shards: 0, differences: vec![] };
            let chunks = ChunkCounts { lost, unknown: 3, counting: true, ..ChunkCounts::default() };
            as_text(&report(Some(chunks), vec![disk], Vec::new(), ObjectCheck::default()))
        };
        assert!(of(0).starts_with("not checked") && !of(0).contains("silent"), "{}", of(0));
        assert!(of(1).starts_with("NOT SOUND"), "{}", of(1));
    }

    #[test]
    fn only_a_whole_and_fully_compared_cluster_is_sound() {
        let of = |degraded, state, differences| {
            let disk = DiskReport { disk: 1, path: "/d".into(), state, pending: None, shards: 3, differences };
            report(
                Some(ChunkCounts { degraded, ..ChunkCounts::default() }),
                vec![disk],
                Vec::new(),
                ObjectCheck::default(),
            )
        };
        assert!(of(0, In, vec![]).sound);
        assert!(of(0, Lost, vec![]).sound, "its chunks count as degraded until they are repaired");
        assert!(!of(1, In, vec![]).sound);
        assert!(!of(0, Silent, vec![]).sound);
        let report = of(0, In, vec![ShardDifference { kind: DifferenceKind::Missing, ..ShardDifference::default() }]);
        assert!(!report.sound);
        let text = as_text(&report);
        assert!(text.starts_with("NOT SOUND: 1 differences") && text.contains("missing"), "{text}");
    }
}
