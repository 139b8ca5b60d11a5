//! The roles that a process can have.
//!
//! A certificate names its holder's roles by URIs `bixi://CLUSTER/role/ROLE` (cluster: 16 hex
//! digits). That of a host also names the access keys with which it was obtained, by `bixi://CLUSTER/key/ID`.

use types::ids::ClusterId;

/// A set of roles that a process holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Roles(u8);

const NAMES: [(Roles, &str); 8] = [
    (Roles::META, "meta"),
    (Roles::CHUNK, "chunk"),
    (Roles::GATEWAY, "gateway"),
    (Roles::JOIN, "join"),
    (Roles::VOLUME, "volume"),
    (Roles::MOUNT, "mount"),
    (Roles::BACKUP, "backup"),
    (Roles::SITE, "site"),
];

impl Roles {
    /// None: everything is refused.
    pub const NONE: Roles = Roles(0);
    /// A metaserver replica.
    pub const META: Roles = Roles(1);
    /// A chunkserver with its background executor.
    pub const CHUNK: Roles = Roles(2);
    /// A gateway: S3, block, file.
    pub const GATEWAY: Roles = Roles(4);
    /// A machine that may ask to become a member, and nothing else.
    pub const JOIN: Roles = Roles(8);
    /// A volume's device in the host of a virtual machine.
    pub const VOLUME: Roles = Roles(16);
    /// A host that mounts tree buckets.
    pub const MOUNT: Roles = Roles(32);
    /// A host that keeps a backup of the metadata. It reads all of that, and no chunk.
    pub const BACKUP: Roles = Roles(64);
    /// Either end of the link between two sites. No authority of a cluster issues it.
    pub const SITE: Roles = Roles(128);
    /// Every role of a member: the parts of one process among themselves.
    pub const ALL: Roles = Roles(7);

    /// The roles of processes outside the cluster, which get their certificates with an access key.
    pub const HOSTS: Roles = Roles::VOLUME.and(Roles::MOUNT).and(Roles::BACKUP);

    /// Both sets together.
    #[must_use]
    pub const fn and(self, other: Roles) -> Roles {
        Roles(self.0 | other.0)
    }

    /// Whether the sets have a role in common.
    pub const fn meets(self, other: Roles) -> bool {
        self.0 & other.0 != 0
    }

    /// The roles that the URI names of a certificate grant in `cluster`. What is not understood
    /// grants nothing.
    pub fn of_uris(cluster: ClusterId, uris: &[String]) -> Roles {
        let mut found = Roles::NONE;
        for (role, _) in NAMES {
            if role.uris(cluster).iter().any(|uri| uris.contains(uri)) {
                found = found.and(role);
            }
        }
        found
    }

    /// The URI names for a certificate that grants these roles in `cluster`.
    pub fn uris(self, cluster: ClusterId) -> Vec<String> {
        let held = NAMES.iter().filter(|(role, _)| self.meets(*role));
        held.map(|(_, name)| format!("bixi://{:016x}/role/{name}", cluster.0)).collect()
    }
}

impl std::fmt::Display for Roles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let held: Vec<&str> = NAMES.iter().filter(|(role, _)| self.meets(*role)).map(|(_, name)| *name).collect();
        f.write_str(if held.is_empty() { "none" } else { "" })?;
        f.write_str(&held.join("+"))
    }
}

/// The DNS name that every member's certificate carries.
pub fn member_name(cluster: ClusterId) -> String {
    format!("{:016x}.bixi.internal", cluster.0)
}

/// The URI name by which a host's certificate names an access key. All but letters and digits are percent-encoded.
pub fn key_uri(cluster: ClusterId, access_key: &str) -> String {
    let encode =
        |byte: u8| if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    format!("bixi://{:016x}/key/{}", cluster.0, String::from_iter(access_key.bytes().map(encode)))
}
