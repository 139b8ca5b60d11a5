//! The settings of the audit log and the three administrator roles.

use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;

use super::trail::Trail;

/// The section `[audit]`.
#[derive(Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditConfig {
    /// The directory of the log. Default: none, no log is kept.
    pub dir: Option<PathBuf>,
    /// The size at which a new file begins. Default 16 MiB.
    pub file_bytes: u64,
    /// Files to keep; the oldest are deleted. 0 keeps all. Default 256.
    pub files_max: usize,
    /// How much of the deleted files is kept in `older/`, where the account with the most records loses its oldest. 0 keeps nothing.
    /// Default: an eighth of `file_bytes` times `files_max`.
    pub older_bytes: Option<u64>,
    /// Divides the root user's admin rights. Default: none, root has them all.
    pub roles: Option<Roles>,
    /// Where the records go. Clones of these settings share it.
    #[serde(skip)]
    pub trail: Arc<Trail>,
}

/// The access key ids of each role. Roles belong to keys and not to users, because the security administrator can
/// create a key for any user.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Roles {
    system: Vec<String>,
    security: Vec<String>,
    audit: Vec<String>,
}

/// A kind of administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Operates machines, disks, volumes and trees.
    System,
    /// Manages access keys, encryption keys and the certificate authority.
    Security,
    /// Reads and verifies the audit log.
    Audit,
}

impl Default for AuditConfig {
    fn default() -> AuditConfig {
        AuditConfig {
            dir: None,
            file_bytes: 16 << 20,
            files_max: 256,
            older_bytes: None,
            roles: None,
            trail: Arc::default(),
        }
    }
}

impl AuditConfig {
    pub fn older_bytes(&self) -> u64 {
        self.older_bytes.unwrap_or(self.file_bytes.saturating_mul(self.files_max as u64) / 8)
    }

    /// Says what is wrong with the values.
    pub fn check(&self) -> Result<(), String> {
        if !(4096..=1 << 30).contains(&self.file_bytes) {
            return Err(format!("file_bytes: {} is not between 4096 and 1073741824", self.file_bytes));
        }
        self.roles.as_ref().map_or(Ok(()), Roles::check)
    }
}

impl Roles {
    pub fn of(&self, access_key: &str) -> Option<Role> {
        self.all().into_iter().find(|(_, keys)| keys.iter().any(|key| key == access_key)).map(|(role, _)| role)
    }

    /// The access keys of the system administrators.
    pub fn system_keys(&self) -> &[String] {
        &self.system
    }

    fn check(&self) -> Result<(), String> {
        for (role, keys) in self.all() {
            if keys.is_empty() {
                return Err(format!("roles: {} has no access key; each role needs one", role.name()));
            }
            if let Some(key) = keys.iter().find(|key| self.of(key) != Some(role)) {
                return Err(format!("roles: the key {key:?} has two roles; give each role keys of its own"));
            }
        }
        Ok(())
    }

    fn all(&self) -> [(Role, &[String]); 3] {
        [(Role::System, &self.system), (Role::Security, &self.security), (Role::Audit, &self.audit)]
    }
}

impl Role {
    /// Its name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Role::System => "system",
            Role::Security => "security",
            Role::Audit => "audit",
        }
    }
}
