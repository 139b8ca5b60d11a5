//! `bixi kms`.

use clap::{Args, Subcommand};

use super::{ChangeArgs, ReadArgs};

/// `bixi kms ...`.
#[derive(Subcommand)]
pub enum KmsCommand {
    /// Make a key that S3 requests can name
    Create(KmsKeyArgs),
    /// List keys
    #[command(visible_alias = "ls")]
    List(ReadArgs),
    /// Refuse reads and writes of a key's objects until it is enabled again
    Disable(KmsKeyArgs),
    /// Take a disabled key back into use
    Enable(KmsKeyArgs),
    /// Give a key a new version for new objects; existing objects stay readable
    Rotate(KmsKeyArgs),
    /// Delete a key; its objects can never be read again
    Delete {
        #[command(flatten)]
        key: KmsKeyArgs,
        /// Yes, I mean it
        #[arg(long)]
        yes: bool,
    },
}

/// A command that changes one key.
#[derive(Args, Clone, Debug)]
pub struct KmsKeyArgs {
    /// The key's name: letters, digits and -_.
    pub name: String,
    #[command(flatten)]
    pub change: ChangeArgs,
}
