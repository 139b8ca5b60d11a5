//! `bixi mount` and `bixi fs`.

use std::path::PathBuf;

use clap::Args;

use super::Access;

/// `bixi mount NAME[/DIR] PLACE`.
#[derive(Args, Clone, Debug)]
pub struct MountArgs {
    /// A tree bucket, or a directory in it
    #[arg(value_name = "NAME[/DIR]")]
    pub source: String,
    /// The directory to mount it on
    pub place: PathBuf,
    /// Separated by commas: ro, sync, allow_other (the default for root), noallow_other, noexec, suid, dev,
    /// timeout=SECONDS (until a call fails with EIO; 120, 0 = never), admin=HOST:PORT, credentials=FILE, log=FILE (of
    /// --daemon), and the usual words of fstab
    #[arg(short, long, value_delimiter = ',')]
    pub options: Vec<String>,
    /// Return when it is mounted, and serve in the background
    #[arg(long)]
    pub daemon: bool,
    /// This is the background process of --daemon
    #[arg(long, hide = true)]
    pub detached: bool,
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
}
