//! `bixi mount`: serves a tree bucket to this machine's kernel by FUSE, or with a tenant's key mounts it by NFS.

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

use clap::builder::ArgPredicate;
use clap::{Args, FromArgMatches};
use cli::failure::{Failure, NOT_PERMITTED};
use cli::flags::Access;
use cli::output::print_line;
use client::trees::FOR_EVER;
use file_gateway::fuse::control;
use file_gateway::fuse::session::{self, Options, Session};
use futures_util::future::select;
use platform::Platform;
use platform::stop::Stop;
use proto::tree::errno::Errno;

use super::mount_guard::MountGuard;
use super::mount_place;
use super::nfs_mount::{NfsMount, NfsOptions};
use super::tree::{Tree, failure, split};

/// `bixi mount NAME[/DIR] PLACE`.
#[derive(Args, Clone, Debug)]
pub struct MountArgs {
    /// A tree bucket, or a directory in it
    #[arg(value_name = "NAME[/DIR]", default_value_if("flush", ArgPredicate::IsPresent, "none"))]
    pub source: String,
    /// The directory to mount it on
    #[arg(default_value_if("flush", ArgPredicate::IsPresent, "/"))]
    pub place: PathBuf,
    /// Separated by commas: ro, sync, allow_other (the default for root), noallow_other, noexec, suid, dev,
    /// writeback (many small files are made much faster, and are durable only after fsync or a second), remount, context=LABEL,
    /// cache=SIZE (for names and attributes; 128M, 0 = none), strict (the kernel keeps no names), timeout=SECONDS (until a call fails with EIO; 120, 0 = never), admin=HOST:PORT, credentials=FILE, log=FILE (with
    /// --daemon the system's log by default), saveto=DIR (for changes that the tree does not take; /var/tmp),
    /// nfs=HOST:PORT (with a tenant's key, which mounts by NFS: not the address that the server names), tls (NFS only inside TLS; a direct
    /// mount always uses it), and the usual words of fstab
    #[arg(short, long, value_delimiter = ',')]
    pub options: Vec<String>,
    /// The same as -o ro
    #[arg(long)]
    pub read_only: bool,
    /// Return when it is mounted, and serve in the background
    #[arg(long)]
    pub daemon: bool,
    /// This is the background process of --daemon
    #[arg(long, hide = true)]
    pub detached: bool,
    /// For the unmount helper: only wait until the mount on PLACE has stored everything
    // It is no `PathBuf`, because the parser looks at those, and that would wait for the cluster.
    #[arg(long, hide = true, value_name = "PLACE", conflicts_with_all = ["source", "place", "daemon", "options"])]
    pub flush: Option<OsString>,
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
    if let Some(place) = &args.flush {
        return flush(Path::new(place));
    }
    let settings = Settings::parse(args)?;
    if settings.is_remount {
        return remount(args, &settings);
    }
    mount_place::require_free(&settings.fuse.place)?;
    if args.daemon && !args.detached {
        return start_daemon(args);
    }
    let log = (args.detached || settings.log.is_some()).then(|| open_log(settings.log.as_deref())).transpose()?;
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
fn remount(args: &MountArgs, settings: &Settings) -> Result<(), Failure> {
    let place = &settings.fuse.place;
    let subject = format!("cannot remount {}", place.display());
    if mount_place::mounted_tree(place).map_err(|error| Failure::caused(&subject, &error))?.is_none() {
        return Err(Failure::not_found(format!("{subject}: no tree is mounted there")));
    }
    // mount(8) repeats the options of fstab, so only those that differ are refused. A mount of an older release does not tell.
    if let Ok(running) = control::fixed_options(place) {
        let options = running.split(',').map(str::to_owned).chain(args.options.clone()).collect();
        let wanted = Settings::parse(&MountArgs { options, ..args.clone() })?.fuse.fixed_options;
        if let Some(option) = wanted.split(',').find(|option| !running.split(',').any(|own| own == *option)) {
            return Err(Failure::usage(format!("{subject}: -o {option} needs a new mount")));
        }
    }
    session::remount(&settings.fuse).map_err(|error| Failure::caused(&subject, &error))?;
    if settings.fuse.read_only { flush(place) } else { Ok(()) }
}

/// Waits until a mount has stored everything. One that was dead before, is another user's or is of an older release cannot
/// be asked, which must not keep it from being unmounted.
fn flush(place: &Path) -> Result<(), Failure> {
    match control::flush(place) {
        Err(error) if !matches!(error.raw_os_error(), Some(libc::ENOTCONN | libc::EACCES | libc::EOPNOTSUPP)) => Err(
            Failure::caused(&format!("{}: not all changes are stored; see the mount's log", place.display()), &error),
        ),
        _ => Ok(()),
    }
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
    is_detached: bool,
    log: Option<PathBuf>,
    nfs: NfsOptions,
    rescue_directory: Option<PathBuf>,
}

impl Settings {
    fn parse(args: &MountArgs) -> Result<Settings, Failure> {
        let place = mount_place::resolve(&args.place)?;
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
            is_remount: args.options.iter().any(|option| option == "remount"),
            is_detached: args.detached,
            log: None,
            nfs: NfsOptions::default(),
            rescue_directory: None,
        };
        join_quoted(&args.options).iter().try_for_each(|option| settings.apply(option))?;
        settings.fuse.read_only |= args.read_only;
        // A remount with `sync` concerns only writes.
        let is_sync = settings.fuse.sync && !settings.is_remount;
        if settings.writes_back && (settings.cache_bytes == 0 || is_sync || settings.is_dirsync) {
            return Err(Failure::usage("-o writeback cannot be combined with sync, dirsync or cache=0"));
        }
        settings.fuse.fixed_options = settings.fixed_options();
        Ok(settings)
    }

    /// The options that a remount cannot change.
    fn fixed_options(&self) -> String {
        let switch = |is_on: bool, name: &str| format!("{}{name}", if is_on { "" } else { "no" });
        let options = [
            switch(self.writes_back, "writeback"),
            switch(self.fuse.strict, "strict"),
            switch(self.fuse.allow_other, "allow_other"),
            format!("cache={}", self.cache_bytes),
            format!("timeout={}", if self.timeout == FOR_EVER { 0 } else { self.timeout.as_secs() }),
        ];
        options.join(",")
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
            ("remount", None) => {}
            // An open quote would swallow the options after it.
            (name, Some(label))
                if LABEL_OPTIONS.contains(&name) && (label.is_empty() || label.matches('"').count() % 2 == 1) =>
            {
                return Err(Failure::usage(format!("-o {option}: give a label, and close its quotes")));
            }
            ("admin" | "credentials" | "log" | "nfs", Some("")) => {
                return Err(Failure::usage(format!("-o {option}: give a value")));
            }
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
            ("nfs", Some(address)) => self.nfs.address = Some(address.to_owned()),
            ("tls", None) => self.nfs.requires_tls = true,
            ("log", Some(file)) => self.log = Some(file.into()),
            ("saveto", Some(directory)) => {
                let directory = Path::new(directory);
                if !directory.is_absolute() || directory.starts_with(&self.fuse.place) || !directory.is_dir() {
                    return Err(Failure::usage(format!(
                        "-o {option}: give the full path of a directory outside the mount"
                    )));
                }
                self.rescue_directory = Some(directory.into());
            }
            ("timeout", Some(seconds)) => {
                self.timeout = match seconds.parse() {
                    Ok(0) => FOR_EVER,
                    Ok(seconds) => Duration::from_secs(seconds).min(FOR_EVER),
                    Err(_) => return Err(Failure::usage(format!("-o {option}: give a number of seconds"))),
                }
            }
            // These are for mount(8) and systemd.
            ("" | "defaults" | "auto" | "noauto" | "nofail" | "_netdev", None) | ("comment" | "user", _) => {}
            ("nouser" | "users" | "owner" | "group", None) => {}
            ("X-mount.subdir" | "X-mount.idmap" | "X-mount.owner" | "X-mount.group" | "X-mount.mode", _) => {
                return Err(Failure::usage(format!("-o {option}: only mount(8) can carry that out")));
            }
            (name, _) if name.starts_with("x-") || name.starts_with("X-") => {}
            // Reads never change access times.
            ("atime" | "noatime" | "diratime" | "nodiratime" | "relatime" | "norelatime", None) => {}
            ("strictatime", None) if !self.is_detached && !self.is_remount => {
                eprintln!("warning: -o strictatime has no effect, since reads do not change access times");
            }
            ("strictatime" | "nostrictatime" | "lazytime" | "nolazytime", None) => {}
            // These always hold, or come back from the kernel's table with a remount.
            ("default_permissions" | "acl" | "user_xattr" | "iversion" | "noiversion" | "nomand", None) => {}
            ("silent" | "loud" | "seclabel", None) => {}
            (name @ ("user_id" | "group_id"), Some(id)) => {
                // SAFETY: the calls have no arguments and cannot fail.
                let own = unsafe { if name == "user_id" { libc::getuid() } else { libc::getgid() } };
                if !self.is_remount && id.parse() != Ok(own) {
                    return Err(Failure::usage(format!("-o {option}: a mount belongs to the user that makes it")));
                }
            }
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

async fn serve(platform: Platform, settings: Settings, log: Option<OwnedFd>) -> Result<(), Failure> {
    let mut tree =
        match Tree::connect(&platform, &settings.access, split(&settings.fuse.source).0, settings.timeout).await {
            Err(refusal) if refusal.exit_code == NOT_PERMITTED => {
                return serve_by_nfs(&platform, &settings, log, refusal).await;
            }
            tree => tree?,
        };
    let Settings { fuse, cache_bytes, writes_back, is_detached, rescue_directory, .. } = settings;
    let (_, path) = split(&fuse.source);
    if writes_back {
        tree.client = tree.client.with_write_back(cache_bytes);
    } else if cache_bytes > 0 {
        tree.client = tree.client.with_cache(cache_bytes);
    }
    tree.client.set_place(fuse.place.display().to_string());
    if let Some(directory) = rescue_directory {
        tree.rescue_directory = directory;
    }
    let root = tree.client.resolve(path.as_bytes()).await.map_err(failure(&fuse.source))?.attributes;
    if !tree::mode::is_directory(root.mode) {
        return Err(failure(&fuse.source)(Errno::NotDirectory));
    }
    // Signal handlers are installed before mounting, so that no signal leaves a dead mount behind.
    let signal = platform.tasks().spawn(platform::signal::wait_for_stop());
    let starting = mount_place::lock(&platform, &fuse.place).await;
    mount_place::require_free(&fuse.place)?;
    let mount = Rc::new(tree.mount().await?);
    let subject = format!("{} on {}", fuse.source, fuse.place.display());
    let place = fuse.place.clone();
    let options = Options { root: root.inode, ..fuse };
    let exit = Stop::default();
    let mut guard = None;
    let served = match Session::start(&platform, Rc::clone(&mount), options, exit.clone()).await {
        Ok(session) => {
            // Nothing is served before the next `await`, so no notification goes without the guard.
            match session.abort_handle(mount_place::connection(&place)).and_then(MountGuard::start) {
                Ok(started) => guard = Some(started),
                Err(error) => {
                    tracing::warn!(%error, "the mount has no guard; if it is killed, it may need `umount -f`")
                }
            }
            drop(starting);
            announce(&subject, log.as_ref(), is_detached);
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
    exit.begin();
    exit.finished().await;
    if let Some(guard) = guard {
        guard.dismiss();
    }
    finished.and(served)
}

/// `refusal` says why the key may not connect directly.
async fn serve_by_nfs(
    platform: &Platform,
    settings: &Settings,
    log: Option<OwnedFd>,
    refusal: Failure,
) -> Result<(), Failure> {
    let wanted = &settings.fuse;
    let mount = match NfsMount::plan(platform, &settings.access, wanted, &settings.nfs).await {
        Err(why) if why.message != refusal.message && (why.is_conflict() || why.exit_code == NOT_PERMITTED) => {
            return Err(Failure {
                message: format!("it cannot be mounted by NFS ({}), nor directly: {}", why.message, refusal.message),
                ..refusal
            });
        }
        planned => planned?,
    };
    let has_own_timeout = ![TIMEOUT, FOR_EVER].contains(&settings.timeout);
    if settings.writes_back || settings.cache_bytes != CACHE_BYTES || has_own_timeout || !wanted.allow_other {
        return Err(Failure::usage(
            "this key mounts by NFS, which has no -o writeback, cache, timeout or noallow_other",
        ));
    }
    let signal = platform.tasks().spawn(platform::signal::wait_for_stop());
    let starting = mount_place::lock(platform, &wanted.place).await;
    mount_place::require_free(&wanted.place)?;
    let export = mount.start().await?;
    drop(starting);
    announce(&format!("{} on {} by NFS", wanted.source, wanted.place.display()), log.as_ref(), settings.is_detached);
    select(pin!(signal), pin!(mount.ended(&export))).await;
    mount.stop(&export).await
}

fn announce(subject: &str, log: Option<&OwnedFd>, is_detached: bool) {
    // A closed standard output is no reason to stop serving.
    let _ = print_line(&format!("mounted {subject}"));
    match log {
        Some(log) if is_detached => detach(log),
        Some(log) => log_into(log),
        None => {}
    }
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
        libc::dup2(log.as_raw_fd(), libc::STDOUT_FILENO);
    }
    log_into(log);
}

fn log_into(log: &OwnedFd) {
    // SAFETY: `log` is open.
    unsafe { libc::dup2(log.as_raw_fd(), libc::STDERR_FILENO) };
}
