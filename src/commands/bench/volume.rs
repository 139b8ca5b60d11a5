//! `bixi bench volume`: measures on a volume that is made for it, filled once and removed again.
//!
//! Amplification is bytes of the journal, counted once however many copies there are, against bytes written in the
//! same time.

use admin_api::process::GetMetrics;
use admin_api::volume_trash::DeleteVolume;
use admin_api::volumes::CreateVolume;
use benches::volume::{VolumeBench, VolumeOperation, Workload, as_text, fill, limits};
use platform::Platform;
use serde_json::{Value, json};

use super::flags::BenchVolumeArgs;
use crate::clients::admin::Admin;
use crate::failure::Failure;
use crate::flags::Output;
use crate::output::{print_json, print_line};

pub async fn run(platform: Platform, args: BenchVolumeArgs) -> Result<(), Failure> {
    let admin = Admin::new(&platform, &args.access)?;
    let (name, is_ours) = match &args.overwrite {
        Some(name) => (name.clone(), false),
        None => (format!("bixi-bench-{:016x}", platform.random().next_u64()), true),
    };
    if is_ours {
        let redundancy = args.redundancy.clone().unwrap_or_default();
        admin
            .call(&CreateVolume { name: name.clone(), size: args.volume_size, redundancy, cipher: String::new() })
            .await?;
    }
    let measured = measure(&platform, &admin, &args, &name).await;
    if is_ours && !args.keep {
        let deleted = admin.apply(&DeleteVolume { name: name.clone(), keep_days: Some(0.0), dry_run: false }).await;
        if let Err(failure) = deleted {
            eprintln!("bixi: volume {name} was not deleted: {}", failure.message);
        }
    }
    let steps = measured?;
    if args.output == Output::Json {
        return print_json(&json!({ "schema": 1, "volume_size_bytes": args.volume_size, "steps": steps }));
    }
    Ok(())
}

fn steps(args: &BenchVolumeArgs) -> Vec<Workload> {
    use VolumeOperation::{Read, SeqRead, SeqWrite, Write, Zipf};
    let step = |op, size, depth| Workload { op, size, depth };
    match args.op {
        Some(op) => vec![step(op, args.size, args.depth)],
        None => vec![
            step(SeqWrite, 1 << 20, 8),
            step(SeqRead, 1 << 20, 8),
            step(Write, 4096, 1),
            step(Write, 4096, 32),
            step(Read, 4096, 1),
            step(Read, 4096, 32),
            step(Zipf, 4096, 32),
        ],
    }
}

async fn measure(
    platform: &Platform,
    admin: &Admin,
    args: &BenchVolumeArgs,
    name: &str,
) -> Result<Vec<Value>, Failure> {
    let mut reports = Vec::new();
    let BenchVolumeArgs { volume_size, connections, secs, .. } = *args;
    let bench = VolumeBench { nbd: &args.nbd, name, volume_size, connections, secs };
    let disk = super::disk_of(&args.access.credentials);
    if args.overwrite.is_none() {
        fill(platform, &bench).await?;
    }
    for step in steps(args) {
        let limit = limits(platform, &step, &disk).await;
        let before = journal(admin, name).await?;
        let mut report = benches::volume::measure(platform, &bench, step).await?;
        report["limit"] = limit;
        if step.op.is_write() {
            report["journal"] = amplification(&before, &journal(admin, name).await?);
            report["space"] = space(admin, name).await?;
        }
        if args.output == Output::Table {
            print_line(&as_text(&report))?;
        }
        reports.push(report);
    }
    Ok(reports)
}

/// A volume's byte counters from the server's metrics: written, changes, moved, index.
async fn journal(admin: &Admin, name: &str) -> Result<[f64; 4], Failure> {
    let text = admin.call_for_bytes(&GetMetrics).await?;
    let text = String::from_utf8_lossy(&text).into_owned();
    let of = |kind: &str| {
        let start = format!("bixi_volume_{kind}_bytes_total{{volume=\"{name}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<f64>().ok()).unwrap_or(0.0)
    };
    Ok([of("written"), of("change"), of("moved"), of("index")])
}

/// What went into the journal for each byte written; null where the server does not hold the volume itself.
fn amplification(before: &[f64; 4], after: &[f64; 4]) -> Value {
    let [written, changes, moved, index] = std::array::from_fn(|at| after[at] - before[at]);
    let of = |bytes: f64| if written > 0.0 { json!((bytes / written * 1000.0).round() / 1000.0) } else { Value::Null };
    json!({
        "write_amplification": of(changes + moved + index),
        "changes": of(changes),
        "moved": of(moved),
        "index": of(index),
    })
}

async fn space(admin: &Admin, name: &str) -> Result<Value, Failure> {
    let found = admin.volume(name).await?;
    let used = found.volume.used;
    let amplification = (used > 0).then(|| (found.stored as f64 / used as f64 * 1000.0).round() / 1000.0);
    Ok(json!({
        "used_bytes": used,
        "journal_bytes": found.journal,
        "stored_bytes": found.stored,
        "space_amplification": amplification,
    }))
}
