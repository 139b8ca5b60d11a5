//! `bixi bench volume`: measures on a volume that is made for it, filled once and removed again.
//!
//! Amplification is bytes of the journal, counted once however many copies there are, against bytes written in the
//! same time. If the server has an NVMe/TCP port, each load is run by both protocols, and the server's processor time is compared.

use admin_api::exports::{CreateExport, DeleteExport};
use admin_api::overview::GetOverview;
use admin_api::process::GetMetrics;
use admin_api::volume_trash::DeleteVolume;
use admin_api::volumes::CreateVolume;
use benches::volume::{VolumeBench, VolumeOperation, Workload, as_text, fill, limits};
use benches::volume_connection::{Endpoint, fits_nvme};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::Output;
use cli::nvme_host::paths::{as_reached, nvme_of};
use cli::output::{print_json, print_line};
use platform::Platform;
use serde_json::{Value, json};

use super::flags::BenchVolumeArgs;

const SERVER_TIME: &str = "server_us_per_request";

pub async fn run(platform: Platform, args: BenchVolumeArgs) -> Result<(), Failure> {
    let admin = Admin::new(&platform, &args.access)?;
    let (name, is_ours) = match &args.overwrite {
        Some(name) => (name.clone(), false),
        None => (format!("bixi-bench-{:016x}", platform.random().next_u64()), true),
    };
    if is_ours {
        let redundancy = args.redundancy.clone().unwrap_or_default();
        admin
            .call(&CreateVolume { name: name.clone(), size: args.volume_size, redundancy, ..CreateVolume::default() })
            .await?;
    }
    let measured = measure_with_export(&platform, &admin, &args, &name).await;
    if is_ours && !args.keep {
        let deleted =
            admin.apply(&DeleteVolume { name: name.clone(), keep_days: Some(0.0), ..DeleteVolume::default() }).await;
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

/// NVMe/TCP serves only exports, so one is made for the time of the measurement.
async fn measure_with_export(
    platform: &Platform,
    admin: &Admin,
    args: &BenchVolumeArgs,
    name: &str,
) -> Result<Vec<Value>, Failure> {
    let own_port = admin.call(&GetOverview).await.ok().and_then(|overview| overview.body.addresses.nvme);
    let Some(address) = args.nvme.clone().or(own_port.map(|address| as_reached(&address, &args.access))) else {
        return measure(platform, admin, args, name, None).await;
    };
    let volume = Some(name.to_owned());
    let from = vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()];
    // The export expires by itself, in case this program is killed.
    let expires_seconds = Some(20 * args.secs + 86_400);
    let export = admin.call(&CreateExport { volume, from, expires_seconds, ..CreateExport::default() }).await?;
    let measuring = async {
        let nvme = Endpoint::Nvme { address: &address, nqn: &nvme_of(&export)?.nqn };
        measure(platform, admin, args, name, Some(nvme)).await
    };
    let measured = measuring.await;
    admin.call(&DeleteExport { export: export.export.id.clone(), dry_run: false }).await?;
    measured
}

async fn measure(
    platform: &Platform,
    admin: &Admin,
    args: &BenchVolumeArgs,
    name: &str,
    nvme: Option<Endpoint<'_>>,
) -> Result<Vec<Value>, Failure> {
    let mut reports = Vec::new();
    let BenchVolumeArgs { volume_size, connections, secs, .. } = *args;
    let bench = VolumeBench { endpoint: Endpoint::Nbd { address: &args.nbd, name }, volume_size, connections, secs };
    let disk = super::disk_of(&args.access.credentials);
    if args.overwrite.is_none() {
        fill(platform, &bench).await?;
    }
    for step in steps(args) {
        let limit = limits(platform, &step, &disk).await;
        let before = journal(admin, name).await?;
        let mut report = with_server_time(platform, admin, &bench, step).await?;
        report["limit"] = limit;
        if step.op.is_write() {
            report["journal"] = amplification(&before, &journal(admin, name).await?);
            report["space"] = space(admin, name).await?;
        }
        if let Some(endpoint) = nvme.filter(|_| fits_nvme(step.size, step.depth.div_ceil(connections))) {
            let mut other = with_server_time(platform, admin, &VolumeBench { endpoint, ..bench }, step).await?;
            let times = other[SERVER_TIME].as_f64().zip(report[SERVER_TIME].as_f64());
            other["server_time_of_nbd"] = json!(times.map(|(nvme, nbd)| (nvme / nbd * 100.0).round() / 100.0));
            report["nvme"] = other;
        }
        if args.output == Output::Table {
            print_line(&as_text(&report))?;
        }
        reports.push(report);
    }
    Ok(reports)
}

/// Runs one load, and adds the processor time that the server took for a request. An older server does not say that.
async fn with_server_time(
    platform: &Platform,
    admin: &Admin,
    bench: &VolumeBench<'_>,
    step: Workload,
) -> Result<Value, Failure> {
    let used =
        async || Ok::<_, Failure>(sample(&admin.call_for_bytes(&GetMetrics).await?, "bixi_processor_seconds_total"));
    let before = used().await?;
    let mut report = benches::volume::measure(platform, bench, step).await?;
    if let (Some(before), Some(after), Some(requests)) = (before, used().await?, report["requests"].as_f64()) {
        report[SERVER_TIME] = json!(((after - before) / requests * 1e7).round() / 10.0);
    }
    Ok(report)
}

fn sample(metrics: &[u8], series: &str) -> Option<f64> {
    String::from_utf8_lossy(metrics).lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// A volume's byte counters from the server's metrics: written, changes, moved, index.
async fn journal(admin: &Admin, name: &str) -> Result<[f64; 4], Failure> {
    let text = admin.call_for_bytes(&GetMetrics).await?;
    let of = |kind: &str| sample(&text, &format!("bixi_volume_{kind}_bytes_total{{volume=\"{name}\"}}")).unwrap_or(0.0);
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
