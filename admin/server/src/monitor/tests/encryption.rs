//! What is said about disks, keys and secrets.

use admin_api::encryption::{Encryption, EncryptionState};
use admin_api::overview::Level;
use proto::protection::{DirectoryReport, DiskEncryption, KeyHolder, ProtectionReport, RootKeyReport, SecretsHealth};

use super::Cluster;
use crate::monitor::units::MINUTE_MS;
use crate::monitor::{encryption, findings};

impl Cluster {
    fn protected(disks: DiskEncryption, holder: KeyHolder) -> Cluster {
        let mut cluster = Cluster::of_three();
        let directory = DirectoryReport { path: "/disk".into(), encryption: disks.into(), ..Default::default() };
        let key =
            RootKeyReport { holder: holder.into(), name: "0a".into(), source: "vault".into(), ..Default::default() };
        let report = ProtectionReport { directories: vec![directory], root_key: Some(key), ..Default::default() };
        cluster.health.servers.iter_mut().for_each(|server| server.protection = Some(report.clone()));
        cluster.health.secrets = Some(SecretsHealth::default());
        cluster.status.backups[0].encryption = disks.into();
        cluster
    }

    fn encrypted() -> Cluster {
        Cluster::protected(DiskEncryption::Encrypted, KeyHolder::Service)
    }

    /// The report of cedar.
    fn report(&mut self) -> &mut ProtectionReport {
        self.health.servers[2].protection.as_mut().unwrap()
    }

    fn key(&mut self) -> &mut RootKeyReport {
        self.report().root_key.as_mut().unwrap()
    }

    fn secrets(&mut self) -> &mut SecretsHealth {
        self.health.secrets.as_mut().unwrap()
    }

    fn encryption(&mut self) -> Encryption {
        self.after(0);
        let described = encryption::describe(self.assessor.survey(), findings::secrets::all(&self.health));
        let json = serde_json::to_string(&described).unwrap();
        assert!(!json.contains('?') && !json.contains(r#""text":"""#), "a value or a sentence is missing: {json}");
        described
    }

    fn cause_codes(&mut self) -> Vec<String> {
        self.encryption();
        self.after(0).findings.iter().map(|found| found.cause.code.replace("finding.", "")).collect()
    }
}

fn state_after(change: impl Fn(&mut Cluster)) -> EncryptionState {
    let mut cluster = Cluster::encrypted();
    change(&mut cluster);
    cluster.encryption().disks.state
}

#[test]
fn a_cluster_is_encrypted_only_if_every_directory_is() {
    assert_eq!(state_after(|_| {}), EncryptionState::Encrypted);
    let states = [
        (DiskEncryption::Declared, EncryptionState::Declared),
        (DiskEncryption::Unknown, EncryptionState::Unknown),
        (DiskEncryption::Plain, EncryptionState::Plain),
    ];
    for (one, whole) in states {
        assert_eq!(state_after(|cluster| cluster.report().directories[0].encryption = one.into()), whole);
        assert_eq!(state_after(|cluster| cluster.status.backups[0].encryption = one.into()), whole);
    }
}

#[test]
fn older_nodes_stopped_nodes_and_missing_disks_count_as_unknown() {
    let stop = |cluster: &mut Cluster| {
        cluster.disks[2].alive = false;
        cluster.health.replicas[2].is_answering = false;
    };
    assert_eq!(state_after(stop), EncryptionState::Unknown);
    assert_eq!(state_after(|cluster| cluster.health.servers[2].protection = None), EncryptionState::Unknown);
    assert_eq!(state_after(|cluster| cluster.health.servers.truncate(2)), EncryptionState::Unknown);
    assert_eq!(state_after(|cluster| cluster.health.servers[2].stores.clear()), EncryptionState::Unknown);
    assert_eq!(state_after(|cluster| cluster.report().directories[0].encryption = 99), EncryptionState::Unknown);
}

#[test]
fn a_cluster_that_does_not_encrypt_has_no_finding() {
    let mut cluster = Cluster::protected(DiskEncryption::Plain, KeyHolder::Directories);
    cluster.health.now_ms = 10 * MINUTE_MS;
    cluster.key().name.clear();
    assert_eq!(cluster.cause_codes(), [""; 0]);
    assert_eq!(
        cluster.encryption().answers.disks.sentence.text,
        "Not encrypted: 4 of 4 directories lie on a plain disk."
    );
}

#[test]
fn a_key_that_cannot_be_unwrapped_is_named_with_its_cause() {
    let mut cluster = Cluster::encrypted();
    cluster.key().problem = "Vault is sealed".into();
    assert_eq!(cluster.cause_codes(), ["root_key_check_failing.cause"]);
    cluster.key().name.clear();
    let [found] = &cluster.encryption().findings[..] else { panic!("one finding") };
    assert_eq!((found.level, found.machine.as_deref()), (Level::Trouble, Some("cedar")));
    assert!(found.cause.text.ends_with("Vault is sealed"));
    cluster.key().problem.clear();
    assert_eq!(cluster.cause_codes(), [""; 0]);
    cluster.health.now_ms = MINUTE_MS;
    assert_eq!(cluster.cause_codes(), ["root_key_unavailable.cause_waiting"]);
}

#[test]
fn an_exposed_root_key_names_the_next_step() {
    let mut cluster = Cluster::encrypted();
    cluster.key().has_lain_plain = true;
    assert_eq!(cluster.cause_codes(), ["root_key_exposed.cause"]);
    cluster.key().awaits_level = true;
    assert_eq!(cluster.cause_codes(), ["root_key_exposed.cause_not_finalized"]);
    assert_eq!(cluster.encryption().answers.root_key.sentence.code, "encryption.key.directories");
    *cluster.key() = RootKeyReport { name: "0a".into(), ..RootKeyReport::default() };
    assert_eq!(cluster.cause_codes(), ["root_key_exposed.cause_partly"]);
}

#[test]
fn a_rotation_is_a_finding_only_when_it_is_overdue_or_was_undone() {
    let mut cluster = Cluster::encrypted();
    cluster.report().node_secret_generation = 1;
    cluster.secrets().rotating_since_ms = Some(0);
    cluster.health.now_ms = 2 * MINUTE_MS;
    assert_eq!(cluster.cause_codes(), [""; 0]);
    cluster.health.now_ms = 6 * MINUTE_MS;
    assert_eq!(cluster.cause_codes(), ["rotation_unfinished.cause"]);
    cluster.secrets().rotating_since_ms = None;
    assert_eq!(cluster.cause_codes(), ["rotation_unfinished.cause_went_back"]);
    *cluster.secrets() =
        SecretsHealth { generation: 1, rotated_ms: Some(1), exposed_count: Some(2), ..Default::default() };
    assert_eq!(cluster.cause_codes(), ["old_secrets_in_use.cause"]);
    cluster.secrets().exposed_count = Some(0);
    assert_eq!(cluster.cause_codes(), [""; 0]);
}

#[test]
fn nodes_without_the_newest_list_of_revoked_hosts_are_named() {
    let mut cluster = Cluster::encrypted();
    cluster.secrets().revoked_key_count = 1;
    cluster.report().revocations_version = Some(4);
    assert_eq!(
        cluster.encryption().answers.hosts.details[0].text,
        "alder and birch have not confirmed the newest list."
    );
}
