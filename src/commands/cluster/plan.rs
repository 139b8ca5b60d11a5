//! `bixi plan`: what the cluster would move now, why, from where to where, and how long it takes.

use admin_api::cluster::{GetPlan, Plan, PlanTotal, PlannedMove};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{Output, ReadArgs};
use cli::output::screen::Screen;
use cli::output::{print_bytes, print_json, table, waits};
use i18n::sentence;
use platform::Platform;
use types::size::format_size;

/// The most moves that the table lists.
const SHOWN: usize = 20;

pub async fn run(platform: Platform, args: ReadArgs) -> Result<(), Failure> {
    let plan = Admin::new(&platform, &args.access)?.call(&GetPlan).await?;
    match args.output {
        Output::Json => print_json(&plan.json),
        Output::Table => print_bytes(as_text(&Screen::of_user(&platform), &plan).as_bytes()),
    }
}

fn as_text(screen: &Screen, plan: &Plan) -> String {
    let count = plan.moves_total;
    let reasons: String = waits::reasons(plan).iter().map(|reason| screen.say(reason) + "\n").collect();
    if count == 0 && !reasons.is_empty() {
        return reasons;
    }
    if count == 0 {
        return screen.say(&sentence!(if plan.counting { "cli.plan_counting" } else { "cli.plan_empty" })) + "\n";
    }
    let bytes = plan.bytes_total;
    let eta = plan.eta_seconds;
    let speed = plan.bytes_per_second;
    let mut summary = vec![sentence!("cli.plan", count = count, bytes = bytes, eta = eta, speed = speed)];
    summary.extend(plan.counting.then(|| sentence!("cli.plan_counting")));
    let mut out = screen.say_all(&summary) + "\n" + &reasons + "\n";
    let total = |row: &PlanTotal| {
        let blocked = row.blocked.to_string();
        vec![row.why.to_string(), row.moves.to_string(), format_size(row.bytes), blocked]
    };
    let totals: Vec<Vec<String>> = plan.totals.iter().map(total).collect();
    out.push_str(&table(&["WHY", "MOVES", "BYTES", "NO ROOM NOW"], &totals));
    out.push('\n');
    let disks = |disks: &[u64]| {
        let disks: Vec<String> = disks.iter().map(u64::to_string).collect();
        if disks.is_empty() { "-".to_owned() } else { disks.join(",") }
    };
    let one = |row: &PlannedMove| {
        let state = if row.under_way { "under way" } else { "waits" };
        let reason = row.waits_for.map(|reason| format!(" ({reason})").replace('_', " ")).unwrap_or_default();
        let size = format_size(row.bytes);
        vec![row.why.to_string(), row.chunk.clone(), size, disks(&row.from), disks(&row.to), state.to_owned() + &reason]
    };
    let moves: Vec<Vec<String>> = plan.moves.iter().take(SHOWN).map(one).collect();
    let more = count - moves.len() as u64;
    out.push_str(&table(&["WHY", "CHUNK", "BYTES", "FROM", "TO", "STATE"], &moves));
    if more > 0 {
        out.push_str(&format!("and {more} more\n"));
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn as_text(json: &Value) -> String {
        super::as_text(&super::Screen::default(), &serde_json::from_value(json.clone()).expect("a plan"))
    }

    #[test]
    fn plan_says_why_chunks_wait_even_if_none_can_move() {
        let text = as_text(&json!({"waits": [{"waits_for": "rebuild_delay", "chunks": 2}]}));
        assert!(text.starts_with("2 chunks have a shard on a silent disk"), "{text}");
        let text = as_text(&json!({"moves_total": 1, "moves": [{"under_way": true, "waits_for": "former_leader"}]}));
        assert!(text.ends_with("under way (former leader)\n"), "{text}");
    }

    #[test]
    fn plan_says_what_moves_why_and_from_where_to_where() {
        assert_eq!(as_text(&json!({"moves_total": 0})), "nothing is to be moved\n");
        let text = as_text(&json!({
            "moves_total": 30, "bytes_total": 4096, "bytes_per_second": 2048, "eta_seconds": 2,
            "totals": [{"why": "drain", "moves": 30, "bytes": 4096, "blocked": 1}],
            "moves": [{"why": "drain", "chunk": "c7", "bytes": 4096, "from": [3], "to": [7], "under_way": false}],
        }));
        assert!(text.starts_with("30 moves") && text.contains("about 2 s"), "{text}");
        let line = text.lines().find(|line| line.contains("c7")).unwrap_or_default();
        assert!(line.contains("drain") && line.contains('3') && line.ends_with("waits"), "{text}");
        assert!(text.ends_with("and 29 more\n"), "{text}");
    }
}
