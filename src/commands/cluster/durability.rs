//! `bixi durability`: how likely the cluster as it stands loses data within a year, and what that depends on.
//!
//! The model is a birth-death Markov chain (Angus, "On computing MTBF for a k-out-of-n:G repairable system", 1988; for
//! copysets Cidon et al., "Copysets: Reducing the Frequency of Data Loss in Cloud Storage", 2013): one of `N` parts
//! fails, another one before the first is rebuilt, and so on until more have failed than a chunk survives; then a chunk
//! must have shards on exactly these. It counts parts that never come back, independent of each other. It does not
//! count operator errors and bugs, which are likelier than anything it prints beyond nine nines.

use std::collections::BTreeSet;

use admin_api::disks::{Disk, DiskCondition};
use admin_api::status::{FailureDomains, GetStatus, Status};
use admin_server::monitor::survival::folded;
use clap::Args;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Access, Output};
use cli::output::screen::Screen;
use cli::output::{print_json, print_line};
use i18n::{Sentence, sentence};
use platform::Platform;
use proto::background::RepairShare;
use serde::Serialize;
use types::redundancy::Redundancy;

/// `bixi durability`.
#[derive(Args, Clone, Debug)]
pub struct DurabilityArgs {
    /// Annual rate of permanent disk failures
    #[arg(long, default_value_t = 2.0, value_name = "PERCENT", value_parser = parse_percent)]
    pub disk_failures_percent: f64,
    /// Annual rate of permanent node failures
    #[arg(long, default_value_t = 0.5, value_name = "PERCENT", value_parser = parse_percent)]
    pub node_failures_percent: f64,
    /// What each remaining disk or node rebuilds in a second, instead of the measured rate
    #[arg(long, value_name = "MIB", value_parser = parse_above_zero)]
    pub repair_mib_per_s: Option<f64>,
    /// From a failure to the beginning of the repair
    #[arg(long, default_value_t = 10.0, value_name = "MINUTES", value_parser = parse_above_zero)]
    pub notice_minutes: f64,
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
    /// How to print
    #[arg(long, short, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// Parses an annual failure rate. The model is undefined at 100 %.
fn parse_percent(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(percent) if (0.0..100.0).contains(&percent) => Ok(percent),
        _ => Err("a number from 0 to below 100 is wanted".to_owned()),
    }
}

fn parse_above_zero(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
        _ => Err("a number above 0 is wanted".to_owned()),
    }
}

const YEAR_S: f64 = 365.25 * 86_400.0;
/// Seconds for a new metadata replica to catch up.
const REPLICA_S: f64 = 60.0;
/// The bytes of pieces that a hard disk transfers in a second. It stands in until the disks have been measured.
const HARD_DISK_BYTES_PER_S: f64 = 150e6;

pub async fn run(platform: Platform, args: DurabilityArgs) -> Result<(), Failure> {
    let status = Admin::new(&platform, &args.access)?.call(&GetStatus).await?;
    let answer = of_cluster(&status, &args)?;
    match args.output {
        Output::Json => print_json(&answer),
        Output::Table => {
            let screen = Screen::of_user(&platform);
            lines(&answer).iter().try_for_each(|line| print_line(&screen.say(line)))
        }
    }
}

/// The model's parameters for one kind of part: disks or nodes.
#[derive(Clone, Copy, Debug)]
struct FailureModel {
    count: u64,
    /// How many of them hold shards of one chunk.
    width: u64,
    /// How many of those a chunk can lose.
    survives: u64,
    chunks: u64,
    /// Likelihood that a part fails permanently within a year.
    yearly: f64,
    /// From a failure to the last byte rebuilt, seconds.
    rebuild_s: f64,
}

/// The probability that `survives + 1` simultaneous failures destroy some chunk.
fn hit(parts: &FailureModel) -> f64 {
    let fatal = parts.survives + 1;
    // The share of all sets of `fatal` parts whose failure destroys one given chunk. Chunks are placed independently.
    let one: f64 = (0..fatal).map(|i| (parts.width as f64 - i as f64) / (parts.count as f64 - i as f64)).product();
    -f64::exp_m1(parts.chunks as f64 * f64::ln_1p(-one.clamp(0.0, 1.0 - 1e-15)))
}

/// Losses of data a year.
fn yearly_losses(parts: &FailureModel) -> f64 {
    if parts.chunks == 0 || parts.survives >= parts.count {
        return 0.0;
    }
    let rate = -f64::ln_1p(-parts.yearly.min(0.999_999)) / YEAR_S;
    let first = parts.count as f64 * rate * YEAR_S;
    let further: f64 =
        (1..=parts.survives).map(|i| (parts.count - i) as f64 * rate * parts.rebuild_s / i as f64).product();
    first * further * hit(parts)
}

/// The command's output.
#[derive(Serialize, Debug)]
struct Estimate {
    schema: u32,
    redundancy: String,
    used: bool,
    chunks: u64,
    shard_bytes: u64,
    /// The rate at which a disk is rebuilt, and how that is known.
    rebuild_bytes_per_second: u64,
    rebuild_rate_from: RateSource,
    repair_share_percent: u32,
    disks: Risk,
    nodes: Risk,
    metadata: Risk,
    chance_of_loss_per_year: f64,
    nines: Option<f64>,
}

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
enum RateSource {
    Flag,
    LastRebuild,
    DiskSpeed,
    Assumption,
}

/// The bytes a second at which one of `count` equal parts is rebuilt, in a cluster of so many `disks`.
fn rebuild_rate(
    status: &Status,
    args: &DurabilityArgs,
    policy: Redundancy,
    count: u64,
    disks: u64,
) -> (f64, RateSource) {
    let others = |count: u64| count.saturating_sub(1).max(1) as f64;
    if let Some(mib_per_s) = args.repair_mib_per_s {
        return (mib_per_s * 1_048_576.0 * others(count), RateSource::Flag);
    }
    // All surviving disks share the rebuild.
    let surviving = (disks as f64 * others(count) / count.max(1) as f64).max(1.0);
    let Some(rate) = status.rebuild_rate.filter(|rate| rate.bytes_per_second > 0) else {
        let rate = RepairShare::stated(status.repair_share_percent)
            .rebuild_rate((HARD_DISK_BYTES_PER_S * surviving) as u64, policy);
        return (rate as f64, RateSource::Assumption);
    };
    let source = if rate.of_last_rebuild { RateSource::LastRebuild } else { RateSource::DiskSpeed };
    (rate.bytes_per_second as f64 * surviving / others(disks), source)
}

/// The risk from one kind of failure.
#[derive(Serialize, Debug)]
struct Risk {
    count: u64,
    failures_percent_per_year: f64,
    survives: u64,
    rebuild_seconds: f64,
    chance_that_the_next_hits_a_chunk: f64,
    losses_per_year: f64,
}

fn risk(parts: &FailureModel) -> Risk {
    Risk {
        count: parts.count,
        failures_percent_per_year: parts.yearly * 100.0,
        survives: parts.survives,
        rebuild_seconds: parts.rebuild_s.round(),
        chance_that_the_next_hits_a_chunk: hit(parts),
        losses_per_year: yearly_losses(parts),
    }
}

fn of_cluster(status: &Status, args: &DurabilityArgs) -> Result<Estimate, Failure> {
    let policy: Redundancy =
        status.redundancy.parse().map_err(|_| Failure::failed("the server's status lacks a known redundancy"))?;
    let shards = policy.shards() as u64;
    let parity = policy.parity() as u64;
    let disks: Vec<&Disk> = status.disks.iter().filter(|disk| disk.state == DiskCondition::In).collect();
    let counts = status.chunks.clone().unwrap_or_default();
    if counts.unknown > 0 {
        return Err(Failure::unavailable("it is not known yet which disks work; ask again when `bixi status` knows"));
    }
    let chunks = counts.healthy + counts.co_located + counts.degraded;
    // Older servers do not report shared file systems; each directory then counts as a disk.
    let domains = status.spread.clone().unwrap_or_else(|| {
        let nodes = disks.iter().map(|disk| &disk.node).collect::<BTreeSet<_>>().len() as u64;
        FailureDomains { disks: disks.len() as u64, nodes, metadata_disks: disks.len() as u64, metadata_nodes: nodes }
    });
    let bytes: u64 = disks.iter().map(|disk| disk.shard_bytes).sum();
    // A chunk may have less redundancy than the policy until it is repaired.
    let least = counts.survives_losses.unwrap_or(parity);
    let part = |count: u64, percent: f64| {
        let (width, survives) = folded(shards, parity.min(least), count);
        let (speed, _) = rebuild_rate(status, args, policy, count, domains.disks);
        let rebuild_s = args.notice_minutes * 60.0 + bytes as f64 / count.max(1) as f64 / speed;
        FailureModel { count, width, survives, chunks, yearly: percent / 100.0, rebuild_s }
    };
    let disk = part(domains.disks, args.disk_failures_percent);
    let node = part(domains.nodes, args.node_failures_percent);
    // Losing the metadata's majority permanently loses everything. A replica fails with its disk or its node.
    let replicas = status.meta.voters.max(1);
    let either = 1.0 - (1.0 - args.disk_failures_percent / 100.0) * (1.0 - args.node_failures_percent / 100.0);
    let spare = status.meta.survives_losses;
    let (width, survives) = folded(replicas, spare, domains.metadata_disks);
    let is_used = chunks > 0 || status.used;
    let metadata = FailureModel {
        count: width,
        width,
        survives,
        // The metadata holds tiny objects, and chunks are meaningless without it.
        chunks: u64::from(is_used),
        yearly: either,
        rebuild_s: args.notice_minutes * 60.0 + REPLICA_S,
    };
    let losses = yearly_losses(&disk) + yearly_losses(&node) + yearly_losses(&metadata);
    let chance = -f64::exp_m1(-losses);
    let (speed, rebuild_rate_from) = rebuild_rate(status, args, policy, domains.disks, domains.disks);
    Ok(Estimate {
        schema: 1,
        redundancy: status.redundancy.clone(),
        used: is_used,
        chunks,
        shard_bytes: bytes,
        rebuild_bytes_per_second: speed.round() as u64,
        rebuild_rate_from,
        repair_share_percent: RepairShare::stated(status.repair_share_percent).percent(),
        disks: risk(&disk),
        nodes: risk(&node),
        metadata: risk(&metadata),
        chance_of_loss_per_year: chance,
        nines: (chance > 0.0).then(|| -chance.log10()),
    })
}

fn lines(answer: &Estimate) -> Vec<Sentence> {
    if !answer.used {
        return vec![sentence!("cli.durability_empty")];
    }
    let total = answer.nines.map_or_else(
        || sentence!("cli.durability_certain"),
        |nines| {
            let odds = odds(answer.chance_of_loss_per_year);
            let nines = format!("{nines:.1}");
            sentence!("cli.durability", odds = odds, nines = nines, redundancy = answer.redundancy)
        },
    );
    let part = |name, risk: &Risk| {
        sentence!(
            "cli.risk",
            part = sentence!(name),
            count = risk.count,
            survives = risk.survives,
            percent = risk.failures_percent_per_year,
            rebuild = risk.rebuild_seconds,
            odds = odds(-f64::exp_m1(-risk.losses_per_year)),
        )
    };
    let advice = match (answer.disks.survives.min(answer.metadata.survives), answer.nodes.survives) {
        (0, _) => "cli.durability_add_disks",
        (_, 0) => "cli.durability_add_machines",
        _ => "cli.durability_back_up",
    };
    let mut lines = vec![total];
    // Without chunks, all data is in the metadata.
    if answer.chunks > 0 {
        lines.extend([part("cli.risk_disks", &answer.disks), part("cli.risk_machines", &answer.nodes)]);
    }
    lines.push(part("cli.risk_metadata", &answer.metadata));
    lines.extend((answer.chunks > 0).then(|| rate_line(answer)));
    lines.push(sentence!(advice));
    lines
}

fn rate_line(answer: &Estimate) -> Sentence {
    let rate = answer.rebuild_bytes_per_second;
    let share = answer.repair_share_percent;
    match answer.rebuild_rate_from {
        RateSource::Flag => sentence!("cli.rebuild_rate_given", rate = rate),
        RateSource::LastRebuild => sentence!("cli.rebuild_rate_last", rate = rate),
        RateSource::DiskSpeed => sentence!("cli.rebuild_rate_measured", rate = rate, share = share),
        RateSource::Assumption => sentence!("cli.rebuild_rate_assumed", rate = rate, share = share),
    }
}

/// A probability as "1 in N", with two significant digits.
fn odds(chance: f64) -> Sentence {
    if chance < 1e-12 {
        return sentence!("cli.odds_tiny");
    }
    let step = 10f64.powf(chance.recip().log10().floor() - 1.0);
    sentence!("cli.odds", n = (chance.recip() / step).round() * step)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A Monte Carlo check of the formula: parts fail and are rebuilt, and a chunk is on `width` random parts. Returns
    /// the losses in `years`; after a loss everything counts as rebuilt.
    fn simulated(parts: &FailureModel, years: f64, seed: u64) -> f64 {
        let mut state = seed;
        let mut draw = move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 11) as f64 / (1u64 << 53) as f64
        };
        let rate = -f64::ln_1p(-parts.yearly) / YEAR_S;
        let mut now = 0.0;
        let mut back = Vec::<f64>::new();
        let mut losses = 0.0;
        while now < years * YEAR_S {
            now += -(1.0 - draw()).ln() / (rate * (parts.count - back.len() as u64) as f64);
            back.retain(|until| *until > now);
            back.push(now + parts.rebuild_s);
            if back.len() as u64 > parts.survives {
                if draw() < hit(parts) {
                    losses += 1.0;
                }
                back.clear();
            }
        }
        losses
    }

    #[test]
    fn formula_agrees_with_playing_it_through() {
        let parts =
            FailureModel { count: 12, width: 6, survives: 2, chunks: 40, yearly: 0.9, rebuild_s: YEAR_S / 400.0 };
        for (parts, years) in [
            (parts, 40_000.0),
            (FailureModel { survives: 1, width: 3, chunks: 7, ..parts }, 8_000.0),
            (FailureModel { survives: 0, width: 1, chunks: 1, ..parts }, 2_000.0),
        ] {
            let predicted = yearly_losses(&parts) * years;
            let seen = simulated(&parts, years, 7);
            assert!(seen > 100.0, "{seen} losses say little");
            assert!((predicted / seen - 1.0).abs() < 0.25, "{parts:?}: {predicted} by the formula, {seen} by playing");
        }
    }

    #[derive(clap::Parser)]
    struct Words {
        #[command(flatten)]
        args: DurabilityArgs,
    }

    fn of(status: &Value) -> Estimate {
        let Words { args } = clap::Parser::parse_from(["durability"]);
        let typed = serde_json::from_value(status.clone()).expect("a status");
        of_cluster(&typed, &args).unwrap_or_else(|_| panic!("no answer for {status}"))
    }

    #[test]
    fn one_disk_with_all_the_metadata_is_no_safe_place_for_small_objects() {
        let status = |disks: u64, used: bool| {
            json!({
                "redundancy": "copies:3", "used": used, "chunks": {"healthy": 0},
                "meta": {"voters": 3, "survives_losses": 1},
                "disks": [{"state": "in", "shard_bytes": 0}],
                "spread": {"disks": disks, "nodes": 1, "metadata_disks": disks, "metadata_nodes": 1},
            })
        };
        let one = of(&status(1, true));
        let three = of(&status(3, true));
        assert!(one.chance_of_loss_per_year > 0.01, "{one:?}");
        assert!(three.chance_of_loss_per_year < 1e-5, "{three:?}");
        assert!(one.nines > Some(0.0) && three.nines > one.nines);
        let empty = of(&status(1, false));
        assert!(empty.nines.is_none() && lines(&empty).last().is_some_and(|line| line.code == "cli.durability_empty"));
    }

    #[test]
    fn rebuilds_take_as_long_as_the_cluster_has_measured_and_the_answer_says_how() {
        let with = |rate: Value| {
            of(&json!({
                "redundancy": "ec:4+2", "chunks": {"healthy": 9}, "rebuild_rate": rate,
                "disks": [{"state": "in", "shard_bytes": 8_400_000}], "spread": {"disks": 8, "nodes": 4},
            }))
        };
        let last = with(json!({"bytes_per_second": 1050, "of_last_rebuild": true}));
        assert_eq!((last.rebuild_rate_from, last.rebuild_bytes_per_second), (RateSource::LastRebuild, 1050));
        assert_eq!(
            [last.disks.rebuild_seconds, last.nodes.rebuild_seconds].map(|time| time as u64 - 600),
            [1000, 2333]
        );
        assert_eq!(rate_line(&with(json!({"bytes_per_second": 1050}))).code, "cli.rebuild_rate_measured");
        assert_eq!(rate_line(&with(Value::Null)).code, "cli.rebuild_rate_assumed");
    }

    #[test]
    fn more_redundancy_and_quicker_repair_give_more_nines() {
        let parts = FailureModel { count: 100, width: 6, survives: 2, chunks: 10_000, yearly: 0.02, rebuild_s: 3600.0 };
        let losses = yearly_losses(&parts);
        assert!(losses > 0.0 && losses < 1e-6, "{losses}");
        assert!(yearly_losses(&FailureModel { survives: 3, width: 7, ..parts }) < losses / 100.0);
        assert!(yearly_losses(&FailureModel { rebuild_s: 36_000.0, ..parts }) > losses * 90.0);
        assert!(yearly_losses(&FailureModel { chunks: 0, ..parts }) == 0.0);
        // Every chunk is on all three parts, so losing them always destroys data.
        assert!(hit(&FailureModel { count: 3, width: 3, survives: 2, chunks: 1, ..parts }) > 0.999);
    }
}
