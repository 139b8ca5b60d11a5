//! Warns of a drain after which the cluster no longer survives the loss of a machine.

use std::collections::BTreeSet;

use admin_api::disks::{Disk, DiskCondition};
use admin_api::status::{GetStatus, Status};
use admin_server::monitor::survival::folded;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::output::screen::Screen;
use i18n::{Sentence, sentence};
use platform::Platform;
use types::redundancy::Redundancy;

/// With fewer machines, the metadata loses its majority with one of them.
const MACHINES_MIN: u64 = 3;

/// Prints the warning, if there is one, to standard error.
pub async fn print(platform: &Platform, admin: &Admin, leaves: impl Fn(&Disk) -> bool) -> Result<(), Failure> {
    if let Some(warning) = warning(&admin.call(&GetStatus).await?.body, leaves) {
        eprintln!("{}", Screen::of_user(platform).say(&warning));
    }
    Ok(())
}

fn warning(status: &Status, leaves: impl Fn(&Disk) -> bool) -> Option<Sentence> {
    let policy: Redundancy = status.redundancy.parse().ok()?;
    let in_use = || status.disks.iter().filter(|disk| !disk.draining && disk.state != DiskCondition::Lost);
    let before = BTreeSet::from_iter(in_use().map(|disk| &disk.node)).len() as u64;
    let left = BTreeSet::from_iter(in_use().filter(|disk| !leaves(disk)).map(|disk| &disk.node)).len() as u64;
    let (_, survives) = folded(policy.shards() as u64, policy.parity() as u64, left);
    let is_fragile = left < MACHINES_MIN || survives == 0;
    ((1..before).contains(&left) && is_fragile).then(|| sentence!("cli.drain_leaves_few", count = left))
}

#[cfg(test)]
mod tests {
    use super::{Disk, DiskCondition, Status, warning};

    #[test]
    fn draining_one_machine_of_three_warns_but_one_of_four_or_a_single_disk_does_not() {
        let warns = |redundancy: &str, machines: u64, leaving: u64| {
            let disk =
                |disk| Disk { disk, node: format!("n{}", disk / 2), state: DiskCondition::In, ..Disk::default() };
            let disks = (0..2 * machines).map(disk).collect();
            warning(&Status { redundancy: redundancy.into(), disks, ..Status::default() }, |row| row.disk < leaving)
                .is_some()
        };
        assert!(warns("copies:3", 3, 2) && warns("ec:4+2", 3, 2) && warns("ec:8+3", 4, 2));
        assert!(!warns("ec:4+2", 4, 2) && !warns("copies:3", 3, 1));
    }
}
