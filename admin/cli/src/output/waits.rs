//! Why repairs and drains wait, for `bixi plan` and for the commands that wait for a drain.

use admin_api::cluster::{Plan, PlanWait, WaitReason};
use i18n::{Sentence, sentence};

/// One sentence for each reason.
pub fn reasons(plan: &Plan) -> Vec<Sentence> {
    let blocked: u64 = plan.totals.iter().map(|total| total.blocked).sum();
    if plan.waits.is_empty() && blocked > 0 {
        // An older server knows only this reason.
        return vec![sentence!("cli.plan_blocked", count = blocked)];
    }
    plan.waits.iter().filter_map(reason).collect()
}

fn reason(wait: &PlanWait) -> Option<Sentence> {
    let code = match wait.waits_for {
        WaitReason::Turn => "cli.wait_turn",
        WaitReason::Room => "cli.plan_blocked",
        WaitReason::Retry => "cli.wait_retry",
        WaitReason::Heartbeats => "cli.wait_heartbeats",
        WaitReason::FormerLeader => "cli.wait_former_leader",
        WaitReason::Executor => "cli.wait_executor",
        WaitReason::Clients => "cli.wait_clients",
        WaitReason::Seal => "cli.wait_seal",
        WaitReason::Shards => "cli.wait_shards",
        WaitReason::RebuildDelay => "cli.wait_rebuild_delay",
        WaitReason::Other => return None,
    };
    Some(sentence!(code, count = wait.chunks))
}
