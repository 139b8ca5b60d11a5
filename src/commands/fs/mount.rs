//! `bixi mount`: serves a tree bucket to this machine's kernel by FUSE.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::pin::pin;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use client::trees::FOR_EVER;
use file_gateway::fuse::session::{Options, Session};
use futures_util::future::select;
use platform::Platform;
use proto::tree::errno::Errno;

use super::tree::{Tree, failure, split};
use crate::failure::Failure;
use crate::flags::Access;
use crate::output::print_line;

/// `bixi mount NAME[/DIR] PLACE`.
#[derive(Args, Clone, Debug)]
pub struct MountArgs {
    /// A tree bucket, or a directory in it
    #[arg(value_name = "NAME[/DIR]")]
    pub source: String,
    /// The directory to mount it on
    pub place: PathBuf,
    /// Separated by commas: ro, sync, allow_other (the default for root), noallow_other, noexec, suid, dev,
    /// cache=SIZE (for names and attributes; 128M, 0 = none), strict (the kernel keeps no names), timeout=SECONDS (until a call fails with EIO; 120, 0 = never), admin=HOST:PORT, credentials=FILE, log=FILE (of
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

/// The default of `-o timeout`.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The default of `-o cache`: enough for about 150,000 files.
const CACHE_BYTES: usize = 128 << 20;

/// Serves until `umount`, SIGINT or SIGTERM; with `--daemon`, starts a process that does.
pub fn run(args: &MountArgs) -> Result<(), Failure> {
    let settings = Settings::parse(args)?;
    if args.daemon && !args.detached {
        return start_daemon();
    }
    let log = args.detached.then(|| File::options().create(true).append(true).open(&settings.log)).transpose();
    let log = log.map_err(|error| Failure::caused(&settings.log.display().to_string(), &error))?;
    platform::run(|platform| serve(platform, settings, log))
}

/// The arguments, with those of `-o` applied.
struct Settings {
    fuse: Options,
    access: Access,
    timeout: Duration,
    cache_bytes: usize,
    log: PathBuf,
}

impl Settings {
    fn parse(args: &MountArgs) -> Result<Settings, Failure> {
        let subject = format!("cannot mount on {}", args.place.display());
        let place = args.place.canonicalize().and_then(|place| place.read_dir().map(|_| place));
        let place = place.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Failure::not_found(format!("{subject}: there is no such directory")),
            io::ErrorKind::NotConnected => {
                Failure::conflict(format!("{subject}: a dead mount is there; umount it first"))
            }
            _ => Failure::caused(&subject, &error),
        })?;
        // SAFETY: the call has no arguments and cannot fail.
        let allow_other = unsafe { libc::geteuid() } == 0;
        let fuse = Options { source: args.source.clone(), place, allow_other, ..Options::default() };
        let mut settings = Settings {
            fuse,
            access: args.access.clone(),
            timeout: TIMEOUT,
            cache_bytes: CACHE_BYTES,
            log: "/dev/null".into(),
        };
        args.options.iter().try_for_each(|option| settings.apply(option))?;
        Ok(settings)
    }

    fn apply(&mut self, option: &str) -> Result<(), Failure> {
        match option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value))) {
            ("ro" | "rw", None) => self.fuse.read_only = option == "ro",
            ("sync" | "async", None) => self.fuse.sync = option == "sync",
            ("allow_other" | "noallow_other", None) => self.fuse.allow_other = option == "allow_other",
            ("exec" | "noexec", None) => self.fuse.no_exec = option == "noexec",
            ("suid" | "nosuid", None) => self.fuse.suid = option == "suid",
            ("dev" | "nodev", None) => self.fuse.dev = option == "dev",
            ("strict" | "nostrict", None) => self.fuse.strict = option == "strict",
            ("cache", Some(size)) => {
                let bytes =
                    types::size::parse_size(size).map_err(|error| Failure::usage(format!("-o {option}: {error}")))?;
                self.cache_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            }
            ("admin", Some(address)) => self.access.admin_addr = address.to_owned(),
            ("credentials", Some(file)) => self.access.credentials = file.into(),
            ("log", Some(file)) => self.log = file.into(),
            ("timeout", Some(seconds)) => {
                self.timeout = match seconds.parse() {
                    Ok(0) => FOR_EVER,
                    Ok(seconds) => Duration::from_secs(seconds).min(FOR_EVER),
                    Err(_) => return Err(Failure::usage(format!("-o {option}: give a number of seconds"))),
                }
            }
            // These are for mount(8) and systemd.
            ("" | "defaults" | "auto" | "noauto" | "nofail" | "_netdev" | "comment", _) => {}
            ("user" | "nouser" | "users" | "owner" | "group", _) => {}
            (name, _) if name.starts_with("x-") || name.starts_with("X-") => {}
            // Reads never change access times, and changes of directories are always synchronous.
            ("noatime" | "nodiratime" | "relatime" | "lazytime" | "dirsync" | "default_permissions", None) => {}
            _ => return Err(Failure::usage(format!("unknown mount option `{option}`; see bixi mount --help"))),
        }
        Ok(())
    }
}

async fn serve(platform: Platform, settings: Settings, daemon_log: Option<File>) -> Result<(), Failure> {
    let Settings { fuse, access, timeout, cache_bytes, .. } = settings;
    let (bucket, path) = split(&fuse.source);
    let mut tree = Tree::connect(&platform, &access, bucket, timeout).await?;
    if cache_bytes > 0 {
        tree.client = tree.client.with_cache(cache_bytes);
    }
    let root = tree.client.resolve(path.as_bytes()).await.map_err(failure(&fuse.source))?.attributes;
    if !tree::mode::is_directory(root.mode) {
        return Err(failure(&fuse.source)(Errno::NotDirectory));
    }
    // Before mounting, so that no signal leaves a dead mount.
    let signal = platform.tasks().spawn(platform::signal::wait_for_stop());
    let mount = Rc::new(tree.mount().await?);
    let subject = format!("{} on {}", fuse.source, fuse.place.display());
    let served = match Session::start(&platform, Rc::clone(&mount), Options { root: root.inode, ..fuse }).await {
        Ok(session) => {
            // A closed standard output is no reason to stop serving.
            let _ = print_line(&format!("mounted {subject}"));
            if let Some(log) = &daemon_log {
                detach(log);
            }
            select(pin!(signal), pin!(session.ended())).await;
            session.stop().await.map_err(|error| Failure::caused(&format!("cannot unmount {subject}"), &error))
        }
        Err(error) => Err(Failure::caused(
            &format!("cannot mount {subject} (it takes /dev/fuse, and root or fusermount3)"),
            &error,
        )),
    };
    mount.stop().await.map_err(failure("the last writes may not be stored")).and(served)
}

/// Runs this command again in the background, and waits for the line that it prints when it has mounted.
fn start_daemon() -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::caused("cannot start the background process", &error);
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command.args(["mount", "--detached"]).args(std::env::args_os().skip(2));
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map_err(failed)?;
    // The pipe closes when the child has detached or exited.
    if child.stdout.take().is_some_and(|pipe| BufReader::new(pipe).lines().map_while(Result::ok).count() > 0) {
        return Ok(());
    }
    // The child has printed the reason.
    Err(Failure { exit_code: child.wait().map_err(failed)?.code().unwrap_or(1), message: String::new() })
}

/// Leaves the caller's terminal, working directory and output streams.
fn detach(log: &File) {
    // SAFETY: the path is a C string, and `log` is open.
    unsafe {
        libc::setsid();
        libc::chdir(c"/".as_ptr());
        libc::dup2(log.as_raw_fd(), libc::STDERR_FILENO);
        libc::dup2(log.as_raw_fd(), libc::STDOUT_FILENO);
    }
}
