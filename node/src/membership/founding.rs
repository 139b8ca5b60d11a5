//! How directories become a cluster or a node of one: by `bixi cluster init`, `bixi cluster join`, or the
//! first start with `--internal-addr`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use client::meta::MetaClient;
use platform::Platform;
use proto::chunk::ListShards;
use proto::members::JoinNode;
use proto::roles::Roles;
use proto::rows::{DiskRow, DiskState};
use proto::service::Request;
use proto::{ask, level};
use rpc::call::CallError;
use rpc::peers::Peers;
use types::ids::StoreId;

use super::handed_keys::HandedKeys;
use super::service::{Token, authority_of};
use crate::NodeError;
use crate::certificates::identity_files::{self, IdentityFiles};
use crate::certificates::{AUTHORITY_FILE, Authority, FILE, NODE_DAYS, NodeCertificates, is_old};
use crate::directories::bootstrap::{check_encryption, found_or_join, open_data_dirs};
use crate::directories::document::{read, write};
use crate::directories::encryption::DiskPolicy;
use crate::directories::identity::{self, DataDir, Members};
use crate::directories::key_source::KeySource;
use crate::directories::key_store::KeyStore;
use crate::directories::mounts::KnownMounts;
use crate::directories::naming::{NODE_FILE, NodeFile};
use crate::directories::state_dir::StateDir;
use crate::directories::{incarnation, node_secrets, root_key};

/// A node's name, address and failure domain, from the command line.
#[derive(Clone, Default)]
pub struct NodeOptions {
    /// Its name; the machine's if none is given.
    pub name: Option<String>,
    /// Where the others reach it.
    pub internal: String,
    /// Zone and rack, empty = none.
    pub zone: String,
    pub rack: String,
    /// The state directory of the server that will run on the directories.
    pub state_dir: Option<StateDir>,
    pub disk_policy: DiskPolicy,
    pub key_source: KeySource,
}

impl NodeOptions {
    async fn open(&self, platform: &Platform, dirs: &[PathBuf]) -> Result<Vec<DataDir>, NodeError> {
        check_encryption(platform, dirs, self.state_dir.as_ref(), &self.disk_policy).await?;
        Ok(open_data_dirs(platform, dirs, self.state_dir.as_ref()).await?.0)
    }

    fn file(&self) -> Result<NodeFile, NodeError> {
        let NodeOptions { name, internal, zone, rack, .. } = self.clone();
        let name = name.or_else(machine_name).unwrap_or_default();
        let file = NodeFile { version: 1, name, internal, zone, rack, contacts: BTreeMap::new() };
        file.check()?;
        Ok(file)
    }
}

#[expect(clippy::disallowed_methods, reason = "the host name is only a default")]
fn machine_name() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(text.trim().to_owned()).filter(|name| !name.is_empty())
}

/// Makes directories the first node of a cluster that others can join. They may hold the data of a stopped standalone
/// server. Returns the new `node.json`.
///
/// Fails if the directories are in use or belong to several clusters, or if a disk fails.
pub async fn init(platform: &Platform, dirs: &[PathBuf], options: NodeOptions) -> Result<NodeFile, NodeError> {
    let file = options.file()?;
    let mut data_dirs = options.open(platform, dirs).await?;
    if let Some(old) = NodeFile::find(&data_dirs).await? {
        return Err(NodeError::conflict(format!(
            "these directories are node {} of a cluster already; start it with bixi server",
            old.name
        )));
    }
    found_or_join(platform, &mut data_dirs, &options.key_source).await?;
    KeyStore::load(platform, &data_dirs, &options.key_source, is_source(&data_dirs)).await?;
    certify(platform, &data_dirs, &file).await?;
    KnownMounts::record(platform, &data_dirs, options.state_dir.as_ref()).await;
    Ok(file)
}

/// Writes the authority and the first node's certificates, then `node.json`.
async fn certify(platform: &Platform, data_dirs: &[DataDir], file: &NodeFile) -> Result<(), NodeError> {
    let Some(own) = data_dirs.iter().find_map(|data_dir| data_dir.identity.as_ref()) else {
        return Err(NodeError::new("directory without identity"));
    };
    let mut known = None;
    for data_dir in data_dirs {
        known = known.or(read::<Authority>(&data_dir.disk, AUTHORITY_FILE).await?);
    }
    let authority = match known {
        Some(authority) => authority,
        None => Authority::new(platform, own.cluster)?,
    };
    let made = authority.issue(platform, &file.name, Roles::ALL, NODE_DAYS, &authority.certificate)?;
    for data_dir in data_dirs {
        write(&data_dir.disk, AUTHORITY_FILE, &authority).await?;
        write(&data_dir.disk, FILE, &made).await?;
    }
    for data_dir in data_dirs {
        write(&data_dir.disk, NODE_FILE, file).await?;
    }
    Ok(())
}

/// Makes empty directories a node of the token's cluster, and returns the new `node.json`. Fails if the join is
/// refused, a directory is not empty, or a disk fails.
pub async fn join(
    platform: &Platform,
    token: &str,
    dirs: &[PathBuf],
    options: NodeOptions,
) -> Result<NodeFile, NodeError> {
    let token = Token::parse(token)?;
    let cluster = token.cluster()?;
    let secret = token.secret()?;
    let mut file = options.file()?;
    let mut data_dirs = options.open(platform, dirs).await?;
    for data_dir in &data_dirs {
        let is_other = data_dir.identity.as_ref().is_some_and(|own| own.cluster != cluster);
        if is_other || read::<NodeFile>(&data_dir.disk, NODE_FILE).await?.is_some() {
            let whose = if is_other { "belongs to another cluster" } else { "is part of a node already" };
            return Err(NodeError::conflict(format!(
                "{} {whose}; give empty directories",
                data_dir.disk.path().display()
            )));
        }
    }
    data_dirs.iter().filter(|data_dir| data_dir.members.is_none()).try_for_each(DataDir::check_new)?;
    let wraps_root_keys = options.key_source.wrapper().is_some();
    let joined = token.ask(platform, JoinNode { name: file.name.clone(), renews: false, wraps_root_keys }).await?;
    let made: NodeCertificates = serde_json::from_str(&joined.certificates)
        .map_err(|error| NodeError::new(format!("the certificate that came cannot be read: {error}")))?;
    let root_keys = match HandedKeys::of(&joined)? {
        Some(handed) => Some(handed.stored(platform, &options.key_source, joined.feature_level).await?),
        None => None,
    };
    // A program that cannot read wrapped keys must refuse the directories.
    let first_level =
        if options.key_source.wraps_at(joined.feature_level) { level::WRAPPED_ROOT_KEYS } else { level::FIRST };
    let authority = authority_of(&joined)?;
    let secrets = BTreeSet::from_iter(joined.node_secrets);
    let known = joined.member_ids.iter().zip(joined.members);
    file.contacts = known.map(|(id, address)| (format!("{id:016x}"), address)).collect();
    let no_founders = Members::of(&BTreeMap::new());
    for data_dir in &mut data_dirs {
        if data_dir.members.is_none() {
            let fresh = identity::fresh(platform, cluster, secret, first_level, false);
            identity::write_identity(data_dir, fresh).await?;
            identity::write_members(data_dir, &no_founders).await?;
        }
        incarnation::adopt(data_dir, joined.incarnation).await?;
        write(&data_dir.disk, FILE, &made).await?;
        if let Some(keys) = &root_keys {
            for stored in &keys.former {
                root_key::write_named(&data_dir.disk, stored).await?;
            }
            root_key::write(&data_dir.disk, root_key::FILE, &keys.current).await?;
        }
        node_secrets::add_to(&data_dir.disk, &secrets).await?;
        if let Some(authority) = &authority {
            write(&data_dir.disk, AUTHORITY_FILE, authority).await?;
        }
    }
    for data_dir in &data_dirs {
        write(&data_dir.disk, NODE_FILE, &file).await?;
    }
    KnownMounts::record(platform, &data_dirs, options.state_dir.as_ref()).await;
    Ok(file)
}

/// Whether a process with these directories would be the one to make a root key: the cluster was founded in one of
/// them. Nodes that joined know no founders.
pub fn is_source(data_dirs: &[DataDir]) -> bool {
    data_dirs.iter().filter_map(|data_dir| data_dir.members.as_ref()).any(|members| !members.founders.is_empty())
}

/// Reads `node.json` from the first `bases` directories, those from the command line. With `internal`, a standalone
/// server becomes the first node of a cluster, and a node changes its address. In that case the old address is returned
/// too, and `move_to` must persist the change.
///
/// Fails on a disk error, or if the address is invalid.
pub async fn node_file(
    platform: &Platform,
    data_dirs: &[DataDir],
    bases: usize,
    internal: Option<&str>,
) -> Result<(Option<NodeFile>, Option<String>), NodeError> {
    let bases = data_dirs.get(..bases).unwrap_or(data_dirs);
    let found = NodeFile::find(bases).await?;
    let Some(internal) = internal else { return Ok((found, None)) };
    match found {
        Some(known) if known.internal == internal => Ok((Some(known), None)),
        Some(known) => {
            let file = NodeFile { internal: internal.to_owned(), ..known.clone() };
            file.check()?;
            Ok((Some(file), Some(known.internal)))
        }
        None => {
            let file = NodeOptions { internal: internal.to_owned(), ..NodeOptions::default() }.file()?;
            certify(platform, bases, &file).await?;
            Ok((Some(file), None))
        }
    }
}

/// Fails if another machine serves disks under this node's name. Two machines that joined under one name would be taken
/// for one node, and be removed together.
pub async fn check_name_unique(meta: &MetaClient, own: &NodeFile) -> Result<(), NodeError> {
    let disks = meta.query(ask::Disks).await.map_err(|error| NodeError::new(error.to_string()))?;
    let is_other = |row: &DiskRow| row.node == own.name && row.state() == DiskState::In && row.address != own.internal;
    let peers = meta.peers();
    let asked = disks.into_iter().map(|entry| entry.row).filter(is_other).map(|row| async move {
        let ask = Request::ListShards(ListShards { after: u64::MAX });
        let store = StoreId(row.store);
        let called = peers.call(&row.address, store, peers.new_request(), ask, Bytes::new(), TWIN_TIMEOUT).await;
        called.is_ok().then_some(row.address)
    });
    match futures_util::future::join_all(asked).await.into_iter().flatten().next() {
        Some(address) => Err(NodeError::conflict(format!(
            "another machine is node {} already, at {address}: this one joined by the same name. Empty its \
             directories and let it join again, with another --name",
            own.name
        ))),
        None => Ok(()),
    }
}

/// The timeout for probing whether another process serves the same node.
const TWIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Persists a new address. Fails if a disk fails, or if a process serves the same stores at the old address: these
/// directories are then copies, and two voters with one Raft id could undo committed entries.
pub async fn move_to(peers: &Peers, data_dirs: &[DataDir], file: &NodeFile, before: &str) -> Result<(), NodeError> {
    for data_dir in data_dirs {
        let Some(own) = &data_dir.identity else { continue };
        let ask = Request::ListShards(ListShards { after: u64::MAX });
        let called = peers.call(before, own.store, peers.new_request(), ask, Bytes::new(), TWIN_TIMEOUT).await;
        match called {
            Ok(_) => {
                return Err(NodeError::conflict(format!(
                    "{} is a copy: the same store is served at {before}, where node {} runs; stop that one first, or \
                     give empty directories",
                    data_dir.disk.path().display(),
                    file.name
                )));
            }
            Err(CallError::Refused(_)) => {}
            // The old address is unreachable, so the other stores need no probe.
            Err(_) => break,
        }
    }
    remember(data_dirs, file).await
}

/// Persists another zone or rack. The disks are registered with it at this start, and their shards move as it requires.
/// Fails if a name is invalid, or if a disk fails.
pub async fn relocate(
    data_dirs: &[DataDir],
    known: NodeFile,
    zone: Option<&String>,
    rack: Option<&String>,
) -> Result<NodeFile, NodeError> {
    let zone = zone.unwrap_or(&known.zone).clone();
    let rack = rack.unwrap_or(&known.rack).clone();
    let file = NodeFile { zone, rack, ..known.clone() };
    if file != known {
        file.check()?;
        remember(data_dirs, &file).await?;
    }
    Ok(file)
}

/// Rewrites every copy of `node.json`. The next start reads the first directory's copy, so that is written last: after
/// an earlier crash the whole move is repeated.
async fn remember(data_dirs: &[DataDir], file: &NodeFile) -> Result<(), NodeError> {
    for data_dir in data_dirs.iter().rev() {
        if read::<NodeFile>(&data_dir.disk, NODE_FILE).await.is_ok_and(|held| held.is_some()) {
            write(&data_dir.disk, NODE_FILE, file).await?;
        }
    }
    Ok(())
}

/// Loads a node's certificates at startup. If the authority is here, old ones are renewed before the first connection,
/// because peers refuse an expired certificate. It also replaces damaged ones. Fails if no directory has certificates or the
/// authority, or if a disk fails.
pub async fn certificates(
    platform: &Platform,
    data_dirs: &[DataDir],
    name: &str,
) -> Result<NodeCertificates, NodeError> {
    let lacking =
        || NodeError::new(format!("no directory of this node holds a sound {FILE}; restore it, or join again"));
    let held = IdentityFiles::of(platform, data_dirs, true).await.trust().0;
    // The worker that renews certificates fetches a damaged authority from another node.
    let authority = identity_files::authority(platform, data_dirs).await;
    let authority =
        authority.inspect_err(|error| tracing::error!(%error, "this node issues no certificates")).unwrap_or(None);
    let is_due = held.as_ref().is_none_or(|held| is_old(platform, held));
    let Some((authority, trusted)) = authority.filter(|_| is_due) else { return held.ok_or_else(lacking) };
    let made = authority.issue(platform, name, Roles::ALL, NODE_DAYS, &trusted)?;
    identity_files::put(data_dirs, FILE, &made).await?;
    Ok(made)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use super::{DataDir, NODE_FILE, NodeFile, NodeOptions, identity, read, remember, write};

    #[test]
    fn a_node_whose_move_was_cut_short_moves_at_the_next_start() {
        let dir = std::env::temp_dir().join(format!("bixi-move-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let options = |internal: &str| NodeOptions {
                internal: internal.to_owned(),
                name: Some("n".into()),
                ..NodeOptions::default()
            };
            let old = options("h:1").file().expect("file");
            let new = options("h:2").file().expect("file");
            let mut data_dirs: Vec<DataDir> = Vec::new();
            for name in ["a", "b", "c"] {
                let Ok(data_dir) = identity::open(&platform, &path.join(name)).await else { panic!("no directory") };
                write(&data_dir.disk, NODE_FILE, &old).await.expect("written");
                data_dirs.push(data_dir);
            }
            // Make writes to the second directory fail.
            for number in 0..4 {
                std::fs::create_dir(path.join("b").join(format!(".{NODE_FILE}.{number}.tmp"))).expect("in the way");
            }
            assert!(remember(&data_dirs, &new).await.is_err());
            let found = NodeFile::find(&data_dirs).await.expect("read").expect("there");
            assert_eq!(found.internal, "h:1", "the next start sees that it has to move");
            let last = read::<NodeFile>(&data_dirs[2].disk, NODE_FILE).await.expect("read").expect("there");
            assert_eq!(last.internal, "h:2");
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
