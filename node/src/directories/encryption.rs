//! Whether the directories of a process lie on encrypted disks, and the demand that they do (docs/decisions/secrets.md).
//!
//! The kernel encrypts, and `platform::hardware` finds out whether it does. This adds the operator's declarations.

use std::path::{Path, PathBuf};

use platform::Platform;
use platform::hardware::{self, Encryption};
use platform::mount::mount_of;
use proto::protection::DiskEncryption;

use crate::NodeError;

/// `--require-encrypted-disks` and `--declare-encrypted`.
#[derive(Clone, Debug, Default)]
pub struct DiskPolicy {
    pub is_required: bool,
    /// Each covers what lies below it on the same mount.
    pub declared: Vec<PathBuf>,
}

impl DiskPolicy {
    /// Judges a directory, or the place where it would be made.
    pub async fn judge(&self, platform: &Platform, path: &Path) -> DiskEncryption {
        let policy = self.clone();
        let path = path.to_owned();
        platform.blocking_pool().run(move || policy.judge_blocking(&path)).await
    }

    /// Refuses a directory that does not meet the demand, if there is one. It writes nothing.
    pub async fn check(&self, platform: &Platform, path: &Path) -> Result<(), NodeError> {
        if self.is_required { require(path, self.judge(platform, path).await) } else { Ok(()) }
    }

    /// As [`DiskPolicy::check`], before there is a reactor.
    pub fn check_blocking(&self, path: &Path) -> Result<(), NodeError> {
        if self.is_required { require(path, self.judge_blocking(path)) } else { Ok(()) }
    }

    /// As [`DiskPolicy::judge`], before there is a reactor.
    pub fn judge_blocking(&self, path: &Path) -> DiskEncryption {
        match hardware::encryption_of(path) {
            Encryption::Encrypted => DiskEncryption::Encrypted,
            _ if self.is_declared(path) => DiskEncryption::Declared,
            Encryption::Plain => DiskEncryption::Plain,
            Encryption::Unknown => DiskEncryption::Unknown,
        }
    }

    fn is_declared(&self, path: &Path) -> bool {
        let place = resolved(path);
        let covers =
            |declared: &PathBuf| place.starts_with(resolved(declared)) && mount_of(declared) == mount_of(&place);
        self.declared.iter().any(covers)
    }
}

/// Where a directory lies, or will lie once it is made, without symbolic links and `..`. It blocks.
pub fn resolved(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute.components().fold(PathBuf::new(), |mut above, name| {
        match name {
            std::path::Component::ParentDir => _ = above.pop(),
            _ => above.push(name),
        }
        above.canonicalize().unwrap_or(above)
    })
}

fn require(path: &Path, found: DiskEncryption) -> Result<(), NodeError> {
    let what = match found {
        DiskEncryption::Encrypted | DiskEncryption::Declared => return Ok(()),
        DiskEncryption::Plain => "is not encrypted",
        DiskEncryption::Unknown => "is not known to be encrypted, because no disk was found below it",
    };
    let path = path.display();
    Err(NodeError::conflict(format!(
        "{path} {what}, and --require-encrypted-disks is given. Put it on an encrypted disk (docs/operate/disk-encryption.md). \
         If ZFS, the cloud or the drive itself encrypts it, add --declare-encrypted {path}"
    )))
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use std::path::Path;

    use super::DiskPolicy;

    #[test]
    fn a_declaration_covers_neither_a_neighbour_nor_another_mount_nor_a_link_that_leads_out() {
        let root = std::env::temp_dir().join(format!("bixi-declared-{}", std::process::id()));
        std::fs::create_dir_all(root.join("tank")).expect("a directory");
        std::fs::create_dir_all(root.join("tank2")).expect("a directory");
        std::os::unix::fs::symlink(root.join("tank2"), root.join("tank/out")).expect("a link");
        let policy = DiskPolicy { is_required: true, declared: vec![root.join("tank")] };
        let covered = ["tank", "tank/new/deeper", "tank2/../tank", "tank2", "tank/../tank2", "tank/out/data", ""];
        let covered = covered.map(|below| policy.is_declared(&root.join(below)));
        std::fs::remove_dir_all(&root).expect("clean up");
        assert_eq!(covered, [true, true, true, false, false, false, false]);
        let everything = DiskPolicy { is_required: true, declared: vec!["/".into()] };
        assert!(!everything.is_declared(Path::new("/proc/self")));
    }
}
