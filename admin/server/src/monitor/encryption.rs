//! What is encrypted, and who holds the keys, from the nodes' reports.
//!
//! Nothing is called encrypted that no running process has checked. So a node that is down or too old counts as unknown, and
//! so does a disk that its node no longer reports.

pub(super) mod answers;

use std::collections::BTreeMap;

use admin_api::encryption::{
    DirectoryEncryption, Encryption, EncryptionState, EncryptionTotals, NodeEncryption, PortEncryption, RootKeyState,
    SecretsState,
};
use admin_api::overview::Finding;
use proto::protection::{
    DirectoryReport, DirectoryUse, DiskEncryption, KeyHolder, PortReport, PortTls, RootKeyReport, SecretsHealth,
};
use proto::query::DiskEntry;

use super::survey::Survey;

/// The whole document, with the given findings about keys and secrets.
pub fn describe(survey: &Survey, findings: Vec<Finding>) -> Encryption {
    let facts = facts(survey);
    Encryption { answers: answers::all(&facts), findings, ..facts }
}

/// The document without its answers and findings.
pub fn facts(survey: &Survey) -> Encryption {
    let reporting = survey.health.servers.iter().map(|server| &server.node);
    let mut disks = BTreeMap::from_iter(survey.machines.keys().chain(reporting).map(|name| (name, Vec::new())));
    survey.disks.iter().for_each(|entry| disks.entry(&entry.row.node).or_default().push(entry));
    let nodes = Vec::from_iter(disks.iter().map(|(name, disks)| node(survey, name, disks)));
    let backups = Vec::from_iter(survey.status.backups.iter().map(|backup| DirectoryEncryption {
        path: backup.name.place.clone(),
        used_for: name_of_use(DirectoryUse::MetadataBackup).to_owned(),
        state: state_of(backup.encryption()),
    }));
    let secrets = survey.health.secrets.map(secrets);
    Encryption { disks: totals(&nodes, &backups), nodes, backups, secrets, ..Encryption::default() }
}

/// A directory as the admin API shows it.
pub fn directory(report: &DirectoryReport) -> DirectoryEncryption {
    let used_for = DirectoryUse::try_from(report.used_for).map_or("other", name_of_use).to_owned();
    DirectoryEncryption { path: report.path.clone(), used_for, state: state_of(report.encryption()) }
}

fn node(survey: &Survey, name: &str, disks: &[&DiskEntry]) -> NodeEncryption {
    // The leader keeps a report for some seconds after its node has stopped.
    let server = survey.server(name).filter(|_| survey.machines.get(name) != Some(&false));
    let report = server.and_then(|server| server.protection.as_ref());
    let mut directories = Vec::from_iter(report.iter().flat_map(|report| &report.directories).map(directory));
    for entry in disks {
        let is_open = report.is_some() && survey.store(entry).is_some();
        if !is_open && directories.iter().all(|known| known.path != entry.row.path) {
            directories
                .push(directory(&DirectoryReport { path: entry.row.path.clone(), ..DirectoryReport::default() }));
        }
    }
    let unreported = NodeEncryption { name: name.to_owned(), directories, ..NodeEncryption::default() };
    let Some(report) = report else { return unreported };
    NodeEncryption {
        reported: true,
        requires_encrypted_disks: report.requires_encrypted_disks,
        root_key: report.root_key.as_ref().map(root_key),
        ports: report.ports.iter().map(port).collect(),
        revocations_version: report.revocations_version,
        node_secret_generation: report.node_secret_generation,
        ..unreported
    }
}

fn totals(nodes: &[NodeEncryption], backups: &[DirectoryEncryption]) -> EncryptionTotals {
    let all = || nodes.iter().flat_map(|node| &node.directories).chain(backups);
    let count = |state| all().filter(|directory| directory.state == state).count() as u64;
    let encrypted = count(EncryptionState::Encrypted);
    let declared = count(EncryptionState::Declared);
    let plain = count(EncryptionState::Plain);
    let unknown = count(EncryptionState::Unknown);
    let unknown_nodes = nodes.iter().filter(|node| !node.reported).count() as u64;
    let state = if plain > 0 {
        EncryptionState::Plain
    } else if unknown + unknown_nodes > 0 || encrypted + declared == 0 {
        EncryptionState::Unknown
    } else if declared > 0 {
        EncryptionState::Declared
    } else {
        EncryptionState::Encrypted
    };
    EncryptionTotals { state, encrypted, declared, plain, unknown, unknown_nodes }
}

fn state_of(encryption: DiskEncryption) -> EncryptionState {
    match encryption {
        DiskEncryption::Unknown => EncryptionState::Unknown,
        DiskEncryption::Plain => EncryptionState::Plain,
        DiskEncryption::Encrypted => EncryptionState::Encrypted,
        DiskEncryption::Declared => EncryptionState::Declared,
    }
}

fn name_of_use(used_for: DirectoryUse) -> &'static str {
    match used_for {
        DirectoryUse::Data => "data",
        DirectoryUse::State => "state",
        DirectoryUse::AuditLog => "audit_log",
        DirectoryUse::Cache => "cache",
        DirectoryUse::MetadataBackup => "metadata_backup",
        DirectoryUse::Events => "events",
    }
}

fn root_key(report: &RootKeyReport) -> RootKeyState {
    let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let holder = match report.holder() {
        KeyHolder::File => "file",
        KeyHolder::Service if !report.awaits_level => "service",
        KeyHolder::Command if !report.awaits_level => "command",
        KeyHolder::Directories | KeyHolder::Service | KeyHolder::Command => "directories",
    };
    RootKeyState {
        holder: holder.to_owned(),
        source: given(&report.source),
        name: given(&report.name),
        problem: given(&report.problem),
        has_lain_plain: report.has_lain_plain,
        awaits_finalize: report.awaits_level,
    }
}

fn port(report: &PortReport) -> PortEncryption {
    let tls = match report.tls() {
        PortTls::Off => "off",
        PortTls::Optional => "optional",
        PortTls::Required => "required",
    };
    PortEncryption { service: report.service.clone(), tls: tls.to_owned() }
}

fn secrets(health: SecretsHealth) -> SecretsState {
    SecretsState {
        generation: health.generation,
        rotating_since_ms: health.rotating_since_ms,
        rotated_ms: health.rotated_ms,
        exposed: health.exposed_count,
        revoked_keys: health.revoked_key_count,
    }
}
