//! Finds out how the server is started: from its running process, else from the package, else from our arguments.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Args, FromArgMatches};
use cli::failure::Failure;
use cli::flags::{Access, CREDENTIALS_FILE};
use cli::input::credentials;
use cli::input::package::PackageSettings;
use node::certificates::identity_files::CREDENTIALS;
use proto::protection::DirectoryUse;

use super::files::{self, Permissions};
use super::flags::DoctorArgs;
use crate::commands::arguments;
use crate::config;
use crate::config::keys::ADMIN_ADDR;
use crate::server::flags::ServerArgs;
use crate::server::settings::{Settings, merged, state_dir_in};
use crate::server::surface::other_directories;

/// What the unit of the package gets from systemd.
const SERVICE_STATE_DIRECTORY: &str = "/var/lib/bixi";

pub struct Setup {
    /// Its settings, with absolute paths.
    pub server: ServerArgs,
    /// What it writes to besides its data directories.
    pub other_dirs: Vec<(DirectoryUse, PathBuf)>,
    /// Why it would refuse these settings.
    pub errors: Vec<String>,
    /// `/proc/PID`, if it runs.
    pub process: Option<PathBuf>,
    /// It is the package's service.
    pub is_packaged: bool,
    /// The user that it runs as.
    pub uid: u32,
    pub access: Access,
    pub log: Option<PathBuf>,
}

impl Setup {
    pub fn find(args: &DoctorArgs) -> Result<Setup, Failure> {
        let dirs = named_dirs(args);
        let process = dirs.iter().find_map(|dir| process_of(dir));
        let package = PackageSettings::read().filter(|package| package.dirs().iter().any(|dir| dirs.contains(dir)));
        let invocation = match (&process, &package) {
            _ if !args.server_flags.is_empty() => Invocation::of_flags(&args.server_flags),
            (Some(process), _) => Invocation::of_process(process),
            (None, Some(package)) => Invocation::of_package(package),
            (None, None) => Invocation::of_flags(&[]),
        };
        let (mut server, errors) = invocation.settings(args.config.as_deref())?;
        let named = dirs.iter().map(|dir| absolute(dir));
        let more: Vec<PathBuf> = named.filter(|dir| !server.dirs.iter().any(|own| is_same(own, dir))).collect();
        server.dirs.extend(more);
        let running_as = process.as_ref().and_then(Permissions::of).map(|owner| owner.uid);
        let uid = match &args.user {
            Some(user) => uid_of(user).ok_or_else(|| Failure::usage(format!("there is no user {user:?}")))?,
            // SAFETY: geteuid touches no memory.
            None => running_as.or(package.as_ref().and(uid_of("bixi"))).unwrap_or(unsafe { libc::geteuid() }),
        };
        let access = access_to(&server, args.read.access.clone());
        let other_dirs = invocation.other_dirs(&server);
        Ok(Setup {
            server,
            other_dirs,
            errors,
            process,
            is_packaged: package.is_some(),
            uid,
            access,
            log: args.log.clone(),
        })
    }
}

/// What `bixi server` is started with.
struct Invocation {
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
    working_dir: PathBuf,
}

impl Invocation {
    fn of_flags(flags: &[String]) -> Invocation {
        Invocation { arguments: flags.to_vec(), ..Invocation::of_process(Path::new("/proc/self")) }
    }

    fn of_package(package: &PackageSettings) -> Invocation {
        let mut environment = package.0.clone();
        environment.entry("STATE_DIRECTORY".to_owned()).or_insert_with(|| SERVICE_STATE_DIRECTORY.to_owned());
        Invocation { arguments: package.arguments(), environment, working_dir: "/".into() }
    }

    fn of_process(process: &Path) -> Invocation {
        let environment = files::text(process.join("environ"));
        let variables = environment.split('\0').filter_map(|variable| variable.split_once('='));
        Invocation {
            arguments: files::text(process.join("cmdline")).split_terminator('\0').skip(2).map(Into::into).collect(),
            environment: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            working_dir: process.join("cwd").read_link().unwrap_or_default(),
        }
    }

    /// The settings as far as they can be read, and the errors that the server would print.
    fn settings(&self, config: Option<&Path>) -> Result<(ServerArgs, Vec<String>), Failure> {
        let mut errors = Vec::new();
        let parsed = parse(self.arguments.iter().cloned().chain(self.environment_as_flags())).or_else(|error| {
            errors.extend(error.to_string().lines().next().map(|line| line.replacen("error: ", "", 1)));
            parse([])
        });
        let matches = parsed.map_err(|error| Failure::usage(error.to_string()))?;
        errors
            .extend(arguments::check(&server_command().name("server"), &matches).err().map(|failure| failure.message));
        let mut server = ServerArgs::from_arg_matches(&matches).map_err(|error| Failure::usage(error.to_string()))?;
        server.config = config.map(absolute).or(server.config.map(|path| self.working_dir.join(path)));
        let keys = &mut server.key_service;
        let places = [&mut server.audit_dir, &mut server.cache_dir, &mut keys.key_command, &mut keys.key_service_ca];
        for path in places.into_iter().flatten().chain(&mut server.disk_encryption.declare_encrypted) {
            *path = absolute(&self.working_dir.join(&path));
        }
        // Directories that are not encrypted have findings of their own.
        let mut lenient = server.clone();
        lenient.disk_encryption.require_encrypted_disks = false;
        if let Err(failure) = Settings::load(lenient) {
            errors.extend(failure.message.split("\nbixi: ").map(Into::into));
        }
        let mut server = merged(server.clone()).map_or(server, |(complete, ..)| complete);
        let named_files = [&mut server.tls_cert, &mut server.tls_key, &mut server.root_key];
        for path in server.dirs.iter_mut().chain(named_files.into_iter().flatten()) {
            *path = absolute(&self.working_dir.join(&path));
        }
        Ok((server, errors))
    }

    fn other_dirs(&self, server: &ServerArgs) -> Vec<(DirectoryUse, PathBuf)> {
        let state = state_dir_in(&server.dirs, &|name| self.environment.get(name).map(OsString::from));
        let state = state.map(|dir| (DirectoryUse::State, dir.path().to_owned()));
        let s3 = merged(server.clone()).map(|(_, s3, _)| s3).unwrap_or_default();
        state.into_iter().chain(other_directories(server, &s3)).collect()
    }

    /// Converts the server's environment variables to flags, because clap reads only the environment of this process.
    fn environment_as_flags(&self) -> Vec<String> {
        let as_flag = |arg: &clap::Arg| {
            let flag = format!("--{}", arg.get_long()?);
            let value = self.environment.get(arg.get_env()?.to_str()?)?;
            let is_given = self.arguments.iter().any(|word| word.split('=').next() == Some(&flag));
            if arg.get_action().takes_values() {
                return (!is_given).then(|| format!("{flag}={value}"));
            }
            let is_on = BoolishValueParser::new().parse_ref(&clap::Command::default(), None, value.as_ref()).ok()?;
            (is_on && !is_given).then_some(flag)
        };
        server_command().get_arguments().filter_map(as_flag).collect()
    }
}

fn server_command() -> clap::Command {
    ServerArgs::augment_args(clap::Command::new("bixi server")).no_binary_name(true)
}

fn parse(arguments: impl IntoIterator<Item = String>) -> Result<clap::ArgMatches, clap::Error> {
    let optional = |dirs: clap::Arg| dirs.required_unless_present(clap::builder::Resettable::Reset);
    let command = cli::input::tilde::expand_in_arguments(server_command())
        .mut_args(|arg| arg.env(None))
        .mut_arg("dirs", optional);
    command.try_get_matches_from(arguments)
}

/// The directories from our arguments, else from the configuration file, else the one with the credentials.
fn named_dirs(args: &DoctorArgs) -> Vec<PathBuf> {
    if !args.dirs.is_empty() {
        return args.dirs.clone();
    }
    if let Some(path) = &args.config {
        return config::load(path, |_| true).map(|file| file.config.server.dirs).unwrap_or_default();
    }
    let given = &args.read.access.credentials;
    let file = credentials::locate(given);
    let dir = file.parent().filter(|dir| file != *given || dir.join("lock").exists());
    dir.map(absolute).into_iter().collect()
}

/// Replaces defaults by what the server's settings say.
fn access_to(server: &ServerArgs, mut access: Access) -> Access {
    if let Some(address) = server.admin_addr.as_ref().filter(|_| access.admin_addr == ADMIN_ADDR) {
        access.admin_addr.clone_from(address);
    }
    if server.admin_tls == Some(crate::server::flags::AdminTlsMode::Required) && !access.admin_addr.contains("://") {
        access.admin_addr.insert_str(0, "https://");
    }
    if access.credentials == Path::new(CREDENTIALS_FILE) {
        let copies = server.dirs.iter().map(|dir| dir.join(CREDENTIALS));
        access.credentials = copies.min_by_key(|file| !file.exists()).unwrap_or(access.credentials);
    }
    access
}

/// The server that has the directory's lock open. Trying the lock instead could keep a server from starting.
fn process_of(dir: &Path) -> Option<PathBuf> {
    let lock = dir.join("lock").canonicalize().ok()?;
    let entries = |dir: &Path| dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    entries(Path::new("/proc"))
        .filter(|process| files::text(process.join("cmdline")).split('\0').nth(1) == Some("server"))
        .find(|process| entries(&process.join("fd")).any(|open| open.read_link().is_ok_and(|path| path == lock)))
}

fn uid_of(user: &str) -> Option<u32> {
    let users = files::text("/etc/passwd");
    let listed = users.lines().find_map(|line| line.strip_prefix(user)?.strip_prefix(':')?.split(':').nth(1));
    listed.unwrap_or(user).parse().ok()
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}
