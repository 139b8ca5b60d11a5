//! `bixi damage` lists what cannot be read because of damage, and where it can be restored from. `bixi volume accept-loss` gives up
//! the damaged blocks of a volume.

use admin_api::damage::{AcceptLoss, ByteRange, DamageReport, DamagedData, DamagedKind, FindDamage};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::screen::Screen;
use cli::output::{end_dry_run, print_bytes, print_json, print_result, printable, table};
use i18n::{Sentence, sentence};
use platform::Platform;
use s3_client::dates::iso8601;
use types::size::format_size;

use super::fsck::trees::poll;

/// Further ranges are only in the JSON.
const SHOWN_RANGES_MAX: usize = 4;

pub async fn run(platform: Platform, args: ReadArgs) -> Result<(), Failure> {
    let admin = Admin::new(&platform, &args.access)?;
    let request = FindDamage { id: platform.random().next_u64() };
    let ask = async || Ok(admin.call(&request).await?.body);
    let report = poll(&platform, ask, |report: &DamageReport| report.done).await?;
    if !report.done {
        return Err(Failure::failed("the server is too old to list damaged data"));
    }
    match args.output {
        Output::Json => print_json(&report)?,
        Output::Table => {
            print_bytes(as_text(&report).as_bytes())?;
            Screen::of_user(&platform).print_summary(&next_steps(&report))?;
        }
    }
    match report.unexamined {
        _ if !report.damaged.is_empty() => {
            Err(Failure::failed("some data is damaged: restore it, delete it, or use `bixi volume accept-loss`"))
        }
        Some(why) => Err(Failure::unavailable(format!("not everything could be examined: {why}"))),
        None => Ok(()),
    }
}

pub async fn accept_loss(platform: &Platform, name: &str, yes: bool, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    if change.dry_run {
        admin.call(&admin_api::volumes::GetVolume { name: name.to_owned() }).await?;
        return end_dry_run(change.output, &format!("would be given up: the damaged blocks of volume {name}"));
    }
    if !yes {
        let text =
            format!("the damaged blocks of {name} would read as zeros or as older bytes; say --yes if that is meant");
        return Err(Failure::usage(text));
    }
    let accepted = admin.call(&AcceptLoss { name: name.to_owned() }).await?;
    let text = match accepted.ranges.iter().map(|range| range.length).sum() {
        0 => format!("volume {name} has no damaged blocks"),
        bytes => format!(
            "volume {name} can be read again; {} were given up: {}",
            format_size(bytes),
            ranges(&accepted.ranges)
        ),
    };
    print_result(change.output, &accepted.json, &text)
}

fn as_text(report: &DamageReport) -> String {
    if report.damaged.is_empty() {
        return if report.unexamined.is_none() { "no damaged data is known\n".to_owned() } else { String::new() };
    }
    let row = |one: &DamagedData| {
        let version = one.version_id.as_ref().map(|id| format!(" (version {id})")).unwrap_or_default();
        let place = if one.in_trash { " (in the trash)" } else { "" };
        vec![kind(one.kind).to_owned(), format!("{}{version}{place}", one.name), ranges(&one.ranges), copies(one)]
    };
    let mut out =
        table(&["kind", "name", "unreadable bytes", "also in"], &Vec::from_iter(report.damaged.iter().map(row)));
    if report.unlisted_count > 0 {
        out += &format!("and {} more\n", report.unlisted_count);
    }
    out.extend(report.unexamined.iter().map(|why| format!("there may be more: {}\n", printable(why))));
    out
}

fn kind(kind: DamagedKind) -> &'static str {
    match kind {
        DamagedKind::Object => "object",
        DamagedKind::OldVersion => "old version",
        DamagedKind::Upload => "upload",
        DamagedKind::File => "file",
        DamagedKind::BucketSnapshot => "bucket snapshot",
        DamagedKind::Volume => "volume",
        DamagedKind::VolumeSnapshot => "volume snapshot",
    }
}

/// The first and the last byte of each, as in an HTTP range.
fn ranges(ranges: &[ByteRange]) -> String {
    let shown = ranges.iter().take(SHOWN_RANGES_MAX);
    let shown =
        Vec::from_iter(shown.map(|one| format!("{}-{}", one.offset, one.offset + one.length.saturating_sub(1))));
    match ranges.len() - shown.len() {
        _ if shown.is_empty() => "-".to_owned(),
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn copies(one: &DamagedData) -> String {
    let backups = one.backups.iter().map(|backup| {
        let doubt = if backup.incomplete { " (incomplete; only if an earlier one had it)" } else { "" };
        format!("backup {} of {}{doubt}", backup.remote, iso8601(backup.taken_ms))
    });
    let replicas = one.replicas.iter().map(|remote| format!("replica {remote}"));
    let all = Vec::from_iter(backups.chain(replicas).chain(one.second_site.iter().map(|site| format!("site {site}"))));
    if all.is_empty() { "no known copy".to_owned() } else { all.join(", ") }
}

fn next_steps(report: &DamageReport) -> Vec<Sentence> {
    let has = |kinds: &[DamagedKind]| report.damaged.iter().any(|one| kinds.contains(&one.kind));
    let steps = [
        (
            has(&[DamagedKind::Object, DamagedKind::OldVersion, DamagedKind::Upload, DamagedKind::File]),
            "cli.damage_objects",
        ),
        (has(&[DamagedKind::Volume]), "cli.damage_volumes"),
        (has(&[DamagedKind::BucketSnapshot, DamagedKind::VolumeSnapshot]), "cli.damage_snapshots"),
        (report.damaged.iter().any(|one| one.in_trash), "cli.damage_trash"),
    ];
    steps.into_iter().filter(|(applies, _)| *applies).map(|(_, code)| sentence!(code)).collect()
}
