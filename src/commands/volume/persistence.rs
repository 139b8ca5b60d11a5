//! The unit of systemd that connects a volume again at each boot. It is named after the device's serial number.

#![allow(clippy::disallowed_methods, reason = "it writes this machine's configuration")]

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use cli::failure::Failure;
use cli::flags::ChangeArgs;
use cli::input::credentials;

use super::flags::ConnectArgs;

const UNITS: &str = "/etc/systemd/system";
const WANTED_BY: &str = "remote-fs.target";
/// The user's own files may move, or lie on a file system that is mounted later.
const KEYS: &str = "/etc/bixi/volumes";

/// The file beside the keys that says how the user has named the volume.
const NAMED: &str = "volume";

/// What the unit needs, read before anything is connected.
pub struct Persistence {
    credentials: String,
    authorities: Option<Vec<u8>>,
}

impl Persistence {
    pub fn prepare(args: &ConnectArgs) -> Result<Persistence, Failure> {
        let access = &args.change.access;
        if credentials::read(&access.credentials)?.session_token.is_some() {
            return Err(Failure::usage("--persistent needs a permanent key, and these credentials expire"));
        }
        if !Path::new(UNITS).is_dir() {
            return Err(Failure::conflict(format!(
                "--persistent needs systemd, and there is no {UNITS}; run the command from a boot script"
            )));
        }
        let unreadable = |error| Failure::caused("cannot copy the credentials", &error);
        Ok(Persistence {
            credentials: platform::text_file::read(&credentials::locate(&access.credentials)).map_err(unreadable)?,
            authorities: access.ca_file.as_ref().map(fs::read).transpose().map_err(unreadable)?,
        })
    }

    /// Returns the unit's name.
    pub fn install(&self, args: &ConnectArgs, serial: &str) -> Result<String, Failure> {
        let failed = |error| Failure::caused("the volume is connected, but its unit is not written", &error);
        self.write_files(args, serial).map_err(failed)?;
        reload();
        Ok(unit_name(serial))
    }

    fn write_files(&self, args: &ConnectArgs, serial: &str) -> io::Result<()> {
        let keys = Path::new(KEYS).join(serial);
        fs::create_dir_all(KEYS)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&keys)?;
        let mut words =
            vec![std::env::current_exe()?.display().to_string(), "volume".into(), "connect".into(), args.name.clone()];
        let switches = [(args.read_only, "--read-only"), (args.shared, "--shared"), (args.chap, "--chap")];
        words.extend(switches.iter().filter(|(is_given, _)| *is_given).map(|(_, flag)| (*flag).to_owned()));
        words.extend(args.from.iter().map(|network| format!("--from={network}")));
        words.push(format!("--serial={serial}"));
        write_durably(&keys.join(NAMED), named(&args.name, &args.change).as_bytes())?;
        words.push(format!("--admin-addr={}", args.change.access.admin_addr));
        for (flag, content) in
            [("credentials", Some(self.credentials.as_bytes())), ("ca-file", self.authorities.as_deref())]
        {
            if let Some(content) = content {
                write_durably(&keys.join(flag), content)?;
                words.push(format!("--{flag}={}", keys.join(flag).display()));
            }
        }
        let [unit, link] = unit_paths(serial);
        write_durably(&unit, unit_text(&args.name, &words).as_bytes())?;
        let wants = link.parent().expect("it lies in a directory");
        fs::create_dir_all(wants)?;
        unless_missing(fs::remove_file(&link))?;
        symlink(&unit, &link)?;
        [wants, &keys, Path::new(KEYS), Path::new(UNITS)]
            .into_iter()
            .try_for_each(|directory| File::open(directory)?.sync_all())
    }
}

pub fn exists(serial: &str) -> bool {
    unit_paths(serial)[0].exists()
}

pub fn remove(serial: &str) -> Result<(), Failure> {
    if !exists(serial) {
        return Ok(());
    }
    // It may still be trying to connect.
    _ = Command::new("systemctl").args(["stop", &unit_name(serial)]).output();
    let [unit, link] = unit_paths(serial);
    let results = [fs::remove_file(link), fs::remove_dir_all(Path::new(KEYS).join(serial)), fs::remove_file(unit)];
    reload();
    results
        .into_iter()
        .try_for_each(unless_missing)
        .map_err(|error| Failure::caused("cannot remove the volume's unit", &error))
}

/// The serial numbers of the units that were made under this name. The name may have no volume now, or another one.
pub fn made_for(name: &str, change: &ChangeArgs) -> Vec<String> {
    let all = fs::read_dir(KEYS).into_iter().flatten().flatten();
    let wanted =
        all.filter(|keys| fs::read(keys.path().join(NAMED)).is_ok_and(|text| text == named(name, change).as_bytes()));
    wanted.map(|keys| keys.file_name().to_string_lossy().into_owned()).collect()
}

fn named(name: &str, change: &ChangeArgs) -> String {
    format!("{name} at {}\n", change.access.admin_addr)
}

fn unit_name(serial: &str) -> String {
    format!("bixi-connect-{serial}.service")
}

/// The unit, and the link that enables it.
fn unit_paths(serial: &str) -> [PathBuf; 2] {
    [UNITS.to_owned(), format!("{UNITS}/{WANTED_BY}.wants")]
        .map(|directory| Path::new(&directory).join(unit_name(serial)))
}

/// The boot does not wait for it, and it tries until the cluster answers. A mount with `_netdev` waits for the device.
fn unit_text(name: &str, words: &[String]) -> String {
    let quoted = |word: &String| {
        format!("\"{}\"", word.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n").replace('%', "%%"))
    };
    let command = Vec::from_iter(words.iter().map(quoted)).join(" ");
    format!(
        "# Written by bixi volume connect --persistent. bixi volume disconnect removes it.
[Unit]
Description=Bixi volume {name}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
ExecStart={command}
RemainAfterExit=yes
Restart=on-failure
RestartSec=5

[Install]
WantedBy={WANTED_BY}
"
    )
}

fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    let mut file = File::create(&unfinished)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(unfinished, path)
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// A systemd that does not run reads the files at the next boot.
fn reload() {
    _ = Command::new("systemctl").arg("daemon-reload").output();
}
