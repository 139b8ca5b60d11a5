//! `bixi mount`: serves a tree bucket to this machine's kernel by FUSE.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use clap::{Args, FromArgMatches};
use cli::failure::Failure;
use cli::flags::Access;
use cli::output::print_line;
use client::trees::FOR_EVER;
use file_gateway::fuse::session::{self, Options, Session};
use futures_util::future::select;
use platform::Platform;
use proto::tree::errno::Errno;

use super::tree::{Tree, failure, split};

/// `bixi mount NAME[/DIR] PLACE`.
#[derive(Args, Clone, Debug)]
pub struct MountArgs {
    /// A tree bucket, or a directory in it
    #[arg(value_name = "NAME[/DIR]")]
    pub source: String,
    /// The directory to mount it on
    pub place: PathBuf,
    /// Separated by commas: ro, sync, allow_other (the default for root), noallow_other, noexec, suid, dev,
    /// writeback (many small files are made much faster, and are durable only after fsync or a second), remount, context=LABEL,
    /// cache=SIZE (for names and attributes; 128M, 0 = none), strict (the kernel keeps no names), timeout=SECONDS (until a call fails with EIO; 120, 0 = never), admin=HOST:PORT, credentials=FILE, log=FILE (of
    /// --daemon; the system's log by default), and the usual words of fstab
    #[arg(short, long, value_delimiter = ',')]
    pub options: Vec<String>,
    /// Return when it is mounted, and serve in the background
    #[arg(long)]
    pub daemon: bool,
    /// This is the background process of --daemon
    #[arg(long, hide = true)]
    pub detached: bool,
    /// See [`from_fuse_helper`].
    #[arg(skip)]
    pub is_from_helper: bool,
    /// Where the server is.
    #[command(flatten)]
    pub access: Access,
}

/// The default of `-o timeout`.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The default of `-o cache`: enough for about 150,000 files.
const CACHE_BYTES: usize = 128 << 20;

/// How long the process waits to tell the cluster that it has ended. Otherwise the cluster notices it after 30 s.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);
const SYSTEM_LOG: &str = "/dev/log";
const LABEL_OPTIONS: [&str; 4] = ["context", "fscontext", "defcontext", "rootcontext"];

/// For the type `fuse.bixi`, FUSE's mount helper runs `bixi SOURCE PLACE -o OPTIONS`. Returns the command that this stands for.
pub fn from_fuse_helper(arguments: &[OsString]) -> Option<MountArgs> {
    let [_, source, place, flag, options] = arguments else { return None };
    if flag != "-o" || !Path::new(place).is_absolute() {
        return None;
    }
    let words = ["mount".as_ref(), "--daemon".as_ref(), flag.as_os_str(), options, "--".as_ref(), source, place];
    let matches = MountArgs::augment_args(clap::Command::new("mount")).try_get_matches_from(words).ok()?;
    Some(MountArgs { is_from_helper: true, ..MountArgs::from_arg_matches(&matches).ok()? })
}

/// Serves until `umount`, SIGINT or SIGTERM; with `--daemon`, starts a process that does.
pub fn run(args: &MountArgs) -> Result<(), Failure> {
    let settings = Settings::parse(args)?;
    if settings.is_remount {
        return remount(&settings.fuse);
    }
    if args.daemon && !args.detached {
        return start_daemon(args);
    }
    let log = args.detached.then(|| open_log(settings.log.as_deref())).transpose()?;
    platform::run(|platform| serve(platform, settings, log))
}

/// Where a background process logs: into the file, or else to syslog or the journal, if the machine has one.
fn open_log(file: Option<&Path>) -> Result<OwnedFd, Failure> {
    let connect = |socket: UnixDatagram| {
        // A log that is stuck loses lines, and does not stop the reactor.
        socket.set_nonblocking(true)?;
        socket.connect(SYSTEM_LOG).map(|()| socket)
    };
    if file.is_none()
        && let Ok(socket) = UnixDatagram::unbound().and_then(connect)
    {
        return Ok(socket.into());
    }
    let path = file.unwrap_or(Path::new("/dev/null"));
    let opened = File::options().create(true).append(true).open(path);
    opened.map(OwnedFd::from).map_err(|error| Failure::caused(&path.display().to_string(), &error))
}

/// Changes the options of a mounted tree. It first checks that a tree is mounted there, because the kernel would change
/// any file system at that path.
fn remount(options: &Options) -> Result<(), Failure> {
    let subject = format!("cannot remount {}", options.place.display());
    let table = std::fs::read("/proc/self/mounts").map_err(|error| Failure::caused(&subject, &error))?;
    let place = options.place.to_string_lossy();
    let escaped = ['\\', ' ', '\t', '\n']
        .into_iter()
        .fold(place.into_owned(), |text, letter| text.replace(letter, &format!("\\{:03o}", letter as u32)));
    let table = String::from_utf8_lossy(&table);
    let kind = table.lines().rev().find_map(|line| line.split_once(&format!(" {escaped} "))?.1.split(' ').next());
    if kind != Some("fuse.bixi") {
        return Err(Failure::not_found(format!("{subject}: no tree is mounted there")));
    }
    session::remount(options).map_err(|error| Failure::caused(&subject, &error))
}

/// The arguments, with those of `-o` applied.
struct Settings {
    fuse: Options,
    access: Access,
    timeout: Duration,
    cache_bytes: usize,
    writes_back: bool,
    /// Changes of directories must be committed before they return.
    is_dirsync: bool,
    is_remount: bool,
    log: Option<PathBuf>,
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
            writes_back: false,
            is_dirsync: false,
            is_remount: false,
            log: None,
        };
        join_quoted(&args.options).iter().try_for_each(|option| settings.apply(option))?;
        if settings.writes_back && (settings.cache_bytes == 0 || settings.fuse.sync || settings.is_dirsync) {
            return Err(Failure::usage("-o writeback cannot be combined with sync, dirsync or cache=0"));
        }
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
            ("writeback" | "nowriteback", None) => self.writes_back = option == "writeback",
            ("dirsync", None) => self.is_dirsync = true,
            ("remount", None) => self.is_remount = true,
            // Like mount(8), this drops the SELinux label options on a machine where the kernel would refuse them.
            (name, Some(_)) if LABEL_OPTIONS.contains(&name) => {
                self.fuse.labels.extend(Path::new("/sys/fs/selinux/enforce").exists().then(|| option.to_owned()));
            }
            ("cache", Some(size)) => {
                let bytes =
                    types::size::parse_size(size).map_err(|error| Failure::usage(format!("-o {option}: {error}")))?;
                self.cache_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            }
            ("admin", Some(address)) => self.access.admin_addr = address.to_owned(),
            ("credentials", Some(file)) => self.access.credentials = file.into(),
            ("log", Some(file)) => self.log = Some(file.into()),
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
            // Reads never change access times.
            ("atime" | "noatime" | "diratime" | "nodiratime" | "relatime" | "norelatime", None) => {}
            ("strictatime" | "nostrictatime" | "lazytime" | "nolazytime", None) => {}
            // These always hold, or come back from the kernel's table with a remount.
            ("default_permissions" | "acl" | "user_xattr" | "iversion" | "noiversion" | "nomand", None) => {}
            ("silent" | "loud" | "seclabel", None) | ("user_id" | "group_id", Some(_)) => {}
            _ => return Err(Failure::usage(format!("unknown mount option `{option}`; see bixi mount --help"))),
        }
        Ok(())
    }
}

/// An SELinux label may have commas between its quotes.
fn join_quoted(parts: &[String]) -> Vec<String> {
    let mut options: Vec<String> = Vec::new();
    for part in parts {
        match options.last_mut().filter(|last| last.contains("context=") && last.matches('"').count() % 2 == 1) {
            Some(open) => *open = format!("{open},{part}"),
            None => options.push(part.clone()),
        }
    }
    options
}

async fn serve(platform: Platform, settings: Settings, daemon_log: Option<OwnedFd>) -> Result<(), Failure> {
    let Settings { fuse, access, timeout, cache_bytes, writes_back, .. } = settings;
    let (bucket, path) = split(&fuse.source);
    let mut tree = Tree::connect(&platform, &access, bucket, timeout).await?;
    if writes_back {
        tree.client = tree.client.with_write_back(cache_bytes);
    } else if cache_bytes > 0 {
        tree.client = tree.client.with_cache(cache_bytes);
    }
    let root = tree.client.resolve(path.as_bytes()).await.map_err(failure(&fuse.source))?.attributes;
    if !tree::mode::is_directory(root.mode) {
        return Err(failure(&fuse.source)(Errno::NotDirectory));
    }
    // Signal handlers are installed before mounting, so that no signal leaves a dead mount behind.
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
    if let Some(queue) = mount.tree().queue().filter(|queue| !queue.is_empty()) {
        tracing::info!(count = queue.len(), "the process ends when the last changes are committed");
    }
    let finished = mount.finish().await.map_err(failure("the last writes may not be stored"));
    if !matches!(platform.clock().timeout(UNREGISTER_TIMEOUT, mount.unregister()).await, Ok(Ok(()))) {
        tracing::info!("the cluster does not answer; it will notice the unmount within 30 s");
    }
    finished.and(served)
}

/// Runs this command again in the background, and waits for the line that it prints when it has mounted.
fn start_daemon(args: &MountArgs) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::caused("cannot start the background process", &error);
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    // The background process starts on this terminal but does not log there, so colours are turned off.
    command.args(["mount", "--detached"]).env("NO_COLOR", "1");
    if args.is_from_helper {
        command.args(["-o", &args.options.join(","), "--", &args.source]).arg(&args.place);
    } else {
        command.args(std::env::args_os().skip(2));
    }
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map_err(failed)?;
    // The pipe closes when the child has detached or exited.
    if child.stdout.take().is_some_and(|pipe| BufReader::new(pipe).lines().map_while(Result::ok).count() > 0) {
        return Ok(());
    }
    // The child has printed the reason.
    Err(Failure { exit_code: child.wait().map_err(failed)?.code().unwrap_or(1), ..Failure::failed("") })
}

/// Leaves the caller's terminal, working directory and output streams.
fn detach(log: &OwnedFd) {
    // SAFETY: the path is a C string, and `log` is open.
    unsafe {
        libc::setsid();
        libc::chdir(c"/".as_ptr());
        libc::dup2(log.as_raw_fd(), libc::STDERR_FILENO);
        libc::dup2(log.as_raw_fd(), libc::STDOUT_FILENO);
    }
}
