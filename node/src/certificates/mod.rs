//! The cluster's own certificate authority, and the certificates of its processes.
//!
//! A process keeps its certificate, its key and the authorities it trusts in one file, `tls.json` of its directory,
//! which is replaced whole: a crash leaves the old one or the new one. It reads the file again every few seconds, so
//! certificates are rotated without a restart. The authority's key is in the directory of `bixi dev`; in a cluster
//! every node has it, so that any surviving node can renew certificates (docs/decisions/directories.md).

pub mod identity_files;
use std::time::Duration;

use platform::Platform;
use platform::disk::Disk;
use platform::tls::MutualTls;
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::roles::{Roles, member_name};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use serde::{Deserialize, Serialize};
use types::ids::ClusterId;

use super::NodeError;
use crate::directories::document::read;

/// A process's certificates, in its directory.
pub const FILE: &str = "tls.json";
/// The authority, in the directory of `bixi dev`, or in those of nodes.
pub const AUTHORITY_FILE: &str = "authority.json";
/// The interval for checking whether the file has changed.
pub const RELOAD_PERIOD: Duration = Duration::from_secs(5);

const DAY: u64 = 86_400;
pub const AUTHORITY_DAYS: u64 = 3_650;
/// The lifetime of a process's certificate.
pub const NODE_DAYS: u64 = 365;
/// Certificates are backdated by this much, to allow for clock skew.
const EARLIER_DAYS: u64 = 2;
/// 2026-01-01. A clock before this date has been reset and must not trigger a renewal.
pub const FIRST_CLOCK: u64 = 1_767_225_600;

/// The file `tls.json`: PEM texts. No `Debug`: it holds a private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeCertificates {
    /// Format version, 1.
    pub version: u32,
    /// The trusted authorities; two during a rotation.
    pub authorities: String,
    pub certificate: String,
    /// Its private key (PKCS 8).
    pub key: String,
    /// Seconds since 1970 at which the certificate ends.
    pub ends: u64,
}

impl NodeCertificates {
    /// Orders certificates at `now` (Unix seconds): those already valid rank higher, then those that expire later.
    pub fn rank(&self, now: u64) -> (bool, u64) {
        (self.has_begun(now), self.ends)
    }

    /// Whether its validity has begun, derived from its expiry and the longest lifetime.
    fn has_begun(&self, now: u64) -> bool {
        self.ends <= now + (NODE_DAYS + EARLIER_DAYS) * DAY
    }
}

/// The file `authority.json`. No `Debug`: it holds a private key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Authority {
    /// Format version, 1.
    pub version: u32,
    /// 16 hex digits.
    pub cluster: String,
    /// Distinguishes the authorities that a cluster had.
    pub serial: u64,
    /// Its own certificate, PEM.
    pub certificate: String,
    /// Its private key (PKCS 8), PEM.
    key: String,
}

fn failed(error: impl std::fmt::Display) -> NodeError {
    NodeError::new(format!("cannot make a certificate: {error}"))
}

fn new_key(platform: &Platform) -> Result<KeyPair, NodeError> {
    KeyPair::try_from(platform.random().signing_key()).map_err(failed)
}

/// Seconds since 1970.
pub fn seconds(platform: &Platform) -> u64 {
    platform.clock().unix_ms() / 1000
}

fn lasting(params: &mut CertificateParams, now: u64, days: u64) -> u64 {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let ends = now + days * DAY;
    params.not_before = epoch + Duration::from_secs(now.saturating_sub(EARLIER_DAYS * DAY));
    params.not_after = epoch + Duration::from_secs(ends);
    ends
}

fn named(common: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common);
    name
}

impl Authority {
    /// Creates a new authority for a cluster, with a key of its own. Fails if the system's source of randomness fails.
    pub fn new(platform: &Platform, cluster: ClusterId) -> Result<Authority, NodeError> {
        let key = new_key(platform)?;
        let mut this = Authority {
            version: 1,
            cluster: format!("{:016x}", cluster.0),
            serial: platform.random().next_u64() >> 1,
            certificate: String::new(),
            key: key.serialize_pem(),
        };
        let mut params = this.params()?;
        lasting(&mut params, seconds(platform), AUTHORITY_DAYS);
        this.certificate = params.self_signed(&key).map_err(failed)?.pem();
        Ok(this)
    }

    /// The subject and key usages, which must be the same for every signature.
    fn params(&self) -> Result<CertificateParams, NodeError> {
        let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
        params.distinguished_name = named(&format!("Bixi cluster {} authority {:016x}", self.cluster, self.serial));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }

    /// Returns the cluster that the authority belongs to. Fails if its file was altered.
    pub fn cluster(&self) -> Result<ClusterId, NodeError> {
        u64::from_str_radix(&self.cluster, 16)
            .map(ClusterId)
            .map_err(|_| NodeError::new(format!("{AUTHORITY_FILE}: `{}` is no cluster", self.cluster)))
    }

    /// Issues a certificate with `roles` for the process `name`, valid for `days`. The process is to trust
    /// `authorities`. Fails if the authority's key is unusable.
    pub fn issue(
        &self,
        platform: &Platform,
        name: &str,
        roles: Roles,
        days: u64,
        authorities: &str,
    ) -> Result<NodeCertificates, NodeError> {
        self.issue_with_uris(platform, name, &roles.uris(self.cluster()?), days, authorities)
    }

    /// When it was made, in Unix seconds, if it expires at `expiry_s`.
    pub fn made_s(expiry_s: u64) -> u64 {
        expiry_s.saturating_sub(AUTHORITY_DAYS * DAY)
    }

    /// As [`Authority::issue`], for a certificate whose URI names say more than its roles.
    pub fn issue_with_uris(
        &self,
        platform: &Platform,
        name: &str,
        uris: &[String],
        days: u64,
        authorities: &str,
    ) -> Result<NodeCertificates, NodeError> {
        let cluster = self.cluster()?;
        let issuer = Issuer::new(self.params()?, KeyPair::from_pem(&self.key).map_err(failed)?);
        let key = new_key(platform)?;
        let mut params = CertificateParams::new(vec![member_name(cluster)]).map_err(failed)?;
        for uri in uris {
            params.subject_alt_names.push(SanType::URI(uri.as_str().try_into().map_err(failed)?));
        }
        params.distinguished_name = named(name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let ends = lasting(&mut params, seconds(platform), days);
        let certificate = params.signed_by(&key, &issuer).map_err(failed)?.pem();
        Ok(NodeCertificates {
            version: 1,
            authorities: authorities.to_owned(),
            certificate,
            key: key.serialize_pem(),
            ends,
        })
    }
}

/// Builds the mutual TLS configuration. Fails if the certificates are unusable.
pub fn secured(cluster: ClusterId, held: &NodeCertificates) -> Result<MutualTls, NodeError> {
    let authorities = &held.authorities;
    let certificate = &held.certificate;
    let key = &held.key;
    MutualTls::new(&member_name(cluster), authorities.as_bytes(), certificate.as_bytes(), key.as_bytes())
        .map_err(|error| NodeError::new(format!("{FILE}: {error}")))
}

/// Loads the mutual TLS configuration of a process with one directory, and starts the worker that reloads it. Fails if
/// the directory has no certificates, or unusable ones.
pub async fn load(platform: &Platform, disk: &Disk, cluster: ClusterId) -> Result<MutualTls, NodeError> {
    let place = disk.path().join(FILE).display().to_string();
    let held: NodeCertificates = read(disk, FILE).await?.ok_or_else(|| {
        NodeError::new(format!("{place} is missing; processes speak to each other by mutual TLS only"))
    })?;
    let tls = secured(cluster, &held).map_err(|error| NodeError::new(format!("{place}: {error}")))?;
    let disks = vec![disk.clone()];
    spawn_reload(platform, move || disks.clone(), tls.clone(), held);
    Ok(tls)
}

/// Starts the worker that watches `tls.json` on `disks` and switches to the certificates that are valid longest.
pub fn spawn_reload(
    platform: &Platform,
    disks: impl Fn() -> Vec<Disk> + 'static,
    tls: MutualTls,
    held: NodeCertificates,
) {
    platform.spawn_worker(CertificateReload { platform: platform.clone(), disks: Box::new(disks), tls, held });
}

struct CertificateReload {
    platform: Platform,
    disks: Box<dyn Fn() -> Vec<Disk>>,
    tls: MutualTls,
    held: NodeCertificates,
}

impl Worker for CertificateReload {
    fn name(&self) -> String {
        "node-certificate-reload".to_owned()
    }

    fn state(&self) -> String {
        format!("expires in {} days", self.held.ends.saturating_sub(seconds(&self.platform)) / DAY)
    }

    async fn step(&mut self) -> StepResult {
        let mut newest: Option<NodeCertificates> = None;
        let now: u64 = seconds(&self.platform);
        let disks = (self.disks)();
        // A node that was removed serves no directory.
        if disks.is_empty() {
            return Ok(Next::After(RELOAD_PERIOD));
        }
        for disk in disks {
            match read::<NodeCertificates>(&disk, FILE).await {
                Ok(found) => {
                    let is_better = |found: &NodeCertificates| {
                        newest.as_ref().is_none_or(|newest| found.rank(now) > newest.rank(now))
                    };
                    newest = found.filter(is_better).or(newest);
                }
                Err(error) => tracing::warn!(%error, "the current certificates stay in use"),
            }
        }
        let Some(found) = newest else {
            tracing::warn!("{FILE} is gone; the current certificates stay in use");
            return Err(Problem::new(
                "the certificates were not read",
                format!("no directory has a readable {FILE}"),
                RELOAD_PERIOD,
            ));
        };
        if found == self.held {
            return Ok(Next::After(RELOAD_PERIOD));
        }
        match self.tls.replace(found.authorities.as_bytes(), found.certificate.as_bytes(), found.key.as_bytes()) {
            Ok(()) => tracing::info!("certificates exchanged"),
            Err(error) => tracing::warn!(%error, "unusable; the current certificates stay in use"),
        }
        self.held = found;
        Ok(Next::After(RELOAD_PERIOD))
    }
}

/// Whether a certificate needs renewal: two thirds of its lifetime have passed, or it is not valid yet because the
/// clock was ahead when it was issued.
pub fn is_old(platform: &Platform, held: &NodeCertificates) -> bool {
    let now = seconds(platform);
    now >= FIRST_CLOCK && (now + NODE_DAYS * DAY / 3 >= held.ends || !held.has_begun(now))
}

#[cfg(test)]
mod tests {
    use super::{DAY, EARLIER_DAYS, NODE_DAYS, NodeCertificates};

    #[test]
    fn certificates_made_while_the_clock_was_ahead_stand_behind_all_others() {
        let made = |at: u64| NodeCertificates {
            version: 1,
            authorities: String::new(),
            certificate: String::new(),
            key: String::new(),
            ends: at + NODE_DAYS * DAY,
        };
        let now = 1_800_000_000;
        let old = made(now - 100 * DAY);
        let new = made(now - DAY);
        let ahead = made(now + 30 * DAY);
        assert!(new.rank(now) > old.rank(now) && old.rank(now) > ahead.rank(now));
        assert!(made(now + EARLIER_DAYS * DAY - 1).has_begun(now), "clocks of machines differ");
        assert!(!ahead.has_begun(now));
        // After a clock reset only the expiry can decide.
        assert!(new.rank(7) > old.rank(7));
    }
}
