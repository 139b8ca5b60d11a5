//! Whether the directories that the server writes to are encrypted, and the machine's swap.
//!
//! A machine need not encrypt, so these are notes unless the server has `--require-encrypted-disks`.

use std::path::{Path, PathBuf};

use admin_api::encryption::{DirectoryEncryption, EncryptionState};
use admin_server::monitor::encryption::directory;
use cli::output::shell_word;
use i18n::{Sentence, sentence};
use platform::hardware::{self, Encryption};
use proto::protection::{DirectoryReport, DirectoryUse};
use serde::{Deserialize, Serialize};

use super::finding::Findings;
use super::setup::Setup;

#[derive(Default, Serialize, Deserialize)]
pub struct DiskEncryption {
    is_required: bool,
    pub directories: Vec<DirectoryEncryption>,
    plain_swap: Vec<String>,
    unknown_swap: Vec<String>,
}

impl DiskEncryption {
    pub fn gather<'a>(setup: &Setup, data_dirs: impl Iterator<Item = &'a str>) -> DiskEncryption {
        let policy = setup.server.disk_encryption.policy();
        let judge = |(used_for, path): (DirectoryUse, PathBuf)| {
            let encryption = policy.judge_blocking(&path).into();
            directory(&DirectoryReport { path: path.display().to_string(), used_for: used_for.into(), encryption })
        };
        let data = data_dirs.map(|path| (DirectoryUse::Data, Path::new(path).to_owned()));
        let areas = hardware::swap_areas();
        // A swap file can lie in a declared directory.
        let swap = |encryption| {
            let found = areas.iter().filter(|area| area.encryption == encryption);
            let open = found.filter(|area| !(area.path.is_file() && policy.judge_blocking(&area.path).is_protected()));
            open.map(|area| area.path.display().to_string()).collect()
        };
        DiskEncryption {
            is_required: policy.is_required,
            directories: data.chain(setup.other_dirs.iter().cloned()).map(judge).collect(),
            plain_swap: swap(Encryption::Plain),
            unknown_swap: swap(Encryption::Unknown),
        }
    }

    pub fn check(&self, found: &mut Findings) {
        let answers = [(EncryptionState::Plain, "disk_plain"), (EncryptionState::Unknown, "disk_encryption_unknown")];
        for (state, code) in answers {
            match self.paths(state) {
                paths if paths.is_empty() => {}
                paths if self.is_required => found.error(sentence!("disk_refused", paths = paths)),
                paths => found.note(sentence!(code, paths = paths)),
            }
        }
        for path in &self.plain_swap {
            let swap = sentence!("swap_plain", path = shell_word(path));
            if self.is_required { found.warning(swap) } else { found.note(swap) }
        }
        self.unknown_swap.iter().for_each(|path| found.note(sentence!("swap_unknown", path = shell_word(path))));
    }

    /// Names the directories that have no finding.
    pub fn summary(&self) -> Vec<Sentence> {
        let answers =
            [(EncryptionState::Encrypted, "doctor.encrypted"), (EncryptionState::Declared, "doctor.declared")];
        let named = answers.into_iter().map(|(state, code)| (code, self.paths(state)));
        named.filter(|(_, paths)| !paths.is_empty()).map(|(code, paths)| sentence!(code, paths = paths)).collect()
    }

    fn paths(&self, state: EncryptionState) -> Vec<String> {
        self.directories.iter().filter(|one| one.state == state).map(|one| shell_word(&one.path)).collect()
    }
}
