//! Kinds of damage to a metaserver's directory. `metadata` inflicts them.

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
