//! All facts together, and the support bundle that holds them.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use cli::failure::Failure;
use i18n::{Sentence, sentence};
use platform::Platform;
use serde::{Deserialize, Serialize};

use super::certificates::Certificates;
use super::directories::Directories;
use super::encryption::DiskEncryption;
use super::files;
use super::finding::{Finding, Findings};
use super::logs::{Log, Redactor};
use super::machine::Machine;
use super::network::Network;
use super::server::Server;
use super::setup::Setup;

const BUNDLE_VERSION: u32 = 1;

/// What was seen on one machine at one moment.
#[derive(Serialize, Deserialize)]
pub struct Facts {
    bixi_bundle: u32,
    now_ms: u64,
    is_packaged: bool,
    settings_errors: Vec<String>,
    machine: Machine,
    directories: Directories,
    #[serde(default)]
    pub encryption: DiskEncryption,
    certificates: Certificates,
    network: Network,
    server: Server,
    log: Log,
}

impl Facts {
    pub async fn gather(platform: &Platform, setup: &Setup) -> Result<Facts, Failure> {
        let now_ms = platform.clock().unix_ms();
        let redactor = Redactor::new(setup);
        let log = Log::gather(setup, &redactor, now_ms)?;
        let directories = Directories::gather(setup);
        Ok(Facts {
            bixi_bundle: BUNDLE_VERSION,
            now_ms,
            is_packaged: setup.is_packaged,
            settings_errors: setup.errors.iter().map(|error| redactor.redact(error)).collect(),
            machine: Machine::gather(setup),
            encryption: DiskEncryption::gather(setup, directories.usable_paths()),
            certificates: Certificates::gather(setup),
            network: Network::gather(setup, directories.node()),
            server: Server::gather(platform, setup).await,
            directories,
            log,
        })
    }

    pub fn findings(&self) -> Vec<Finding> {
        let mut found = Findings::default();
        for error in &self.settings_errors {
            found.error(sentence!("settings_invalid", why = error));
        }
        self.machine.check(self.now_ms, &mut found);
        self.directories.check(self.now_ms, &mut found);
        // A user who cannot read the directories sees neither the server's process nor its key.
        let is_hidden = found.has("dir_unreadable") && !self.server.is_running();
        if !is_hidden {
            self.encryption.check(&mut found);
            self.network.check(self.server.is_running(), &mut found);
            self.server.check(self.is_packaged || self.directories.hold_a_store(), &mut found);
        }
        self.certificates.check(&self.machine.host, self.now_ms, &mut found);
        self.log.check(&mut found);
        found.sorted()
    }

    pub fn scope(&self) -> Sentence {
        let dirs = self.directories.count();
        let lines = self.log.lines_read;
        sentence!("doctor.scope", host = self.machine.host, time = self.now_ms, dirs = dirs, lines = lines)
    }

    /// Writes a new file that only its owner can read.
    pub fn write_bundle(&self, path: &Path) -> Result<(), Failure> {
        let write = || {
            let text = serde_json::to_vec_pretty(self)?;
            std::fs::File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(&text)
        };
        write().map_err(|error| Failure::caused(&format!("cannot write the bundle {}", path.display()), &error))
    }

    /// Reads what [`Facts::write_bundle`] wrote.
    pub fn read_bundle(path: &Path) -> Result<Facts, Failure> {
        let shown = path.display();
        let bytes = files::read(path).map_err(|error| Failure::not_found(format!("cannot read {shown}: {error}")))?;
        let facts = serde_json::from_slice::<Facts>(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes));
        facts.ok().filter(|facts| facts.bixi_bundle == BUNDLE_VERSION).ok_or_else(|| {
            Failure::usage(format!("{shown} is not a bundle of this version; `bixi doctor --bundle FILE` writes one"))
        })
    }
}
