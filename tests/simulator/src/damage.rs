//! Kinds of damage to a metaserver's directory. `metadata` inflicts them.

use platform::buffer::BLOCK;
use platform::sim::Simulation;
use proto::disk::log_sector::{Arrival, SECTOR, is_stamped, strip_stamps};

/// What happens to a directory while its replica is down.
#[derive(Clone, Copy, Debug)]
pub enum Damage {
    /// A bit flips in the log, not at its end.
    RotInLog,
    /// A bit flips in the last blocks of the log.
    RotAtEnd,
    /// The log is an older copy.
    OldLog,
    /// The vote state is an older copy.
    OldVoteState,
    NoVoteState,
    /// A bit flips in the vote state.
    RottenVoteState,
    Emptied,
    /// Everything but the applied state is gone.
    OnlyState,
    NoState,
    /// The applied state cannot be read.
    RottenState,
}

pub const DAMAGES: &[Damage] = &[
    Damage::RotInLog,
    Damage::RotAtEnd,
    Damage::OldLog,
    Damage::OldVoteState,
    Damage::NoVoteState,
    Damage::RottenVoteState,
    Damage::Emptied,
    Damage::OnlyState,
    Damage::NoState,
    Damage::RottenState,
];

/// The file and the index of each block that a node's Raft log has written. A reused file has further blocks.
pub fn log_blocks(simulation: &Simulation, node: &str, dir: &str) -> Vec<(String, u64)> {
    let mut blocks = Vec::new();
    for (file, _) in simulation.disk_files(node, dir) {
        let number = file.strip_prefix("log-").and_then(|rest| u64::from_str_radix(rest.get(..16)?, 16).ok());
        let Some((number, mut bytes)) = number.zip(simulation.file_content(node, dir, &file)) else { continue };
        let sector_count = match is_stamped(number) {
            true => strip_stamps(&mut bytes, number).iter().take_while(|arrival| **arrival != Arrival::Earlier).count(),
            false => bytes.len() / SECTOR,
        };
        blocks.extend((0..(sector_count * SECTOR / BLOCK) as u64).map(|block| (file.clone(), block)));
    }
    blocks
}
