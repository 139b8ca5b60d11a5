//! How directories become a cluster or a node of one: by `bixi cluster init`, `bixi cluster join`, or the
//! first start with `--internal-addr`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use client::meta::MetaClient;
use platform::Platform;
use proto::chunk::ListShards;
use proto::level;
use proto::query::{Ask, AskAll};
use proto::roles::Roles;
use proto::rows::{DiskRow, DiskState};
use proto::service::Request;
use rpc::call::CallError;
use rpc::peers::Peers;
use types::ids::StoreId;

use super::certificates::{AUTHORITY_FILE, Authority, FILE, NODE_DAYS, NodeCertificates, is_old};
use super::cluster::{NODE_FILE, NodeFile, Token, authority_of, root_key_of};
use super::document::{read, write};
use super::identity::{self, Home, Members};
use super::papers::{self, Papers};
use super::{NodeError, root_key};
use crate::server::{found_or_join, open_homes};

/// What a person says of a node.
#[derive(Clone, Debug, Default)]
pub struct Said {
    /// Its name; the machine's if none is given.
    pub name: Option<String>,
    /// Where the others reach it.
    pub internal: String,
    /// Zone and rack, empty = none.
    pub zone: String,
    /// See `zone`.
    pub rack: String,
}

impl Said {
    fn file(self) -> Result<NodeFile, NodeError> {
        let Said { name, internal, zone, rack } = self;
        let name = name.or_else(machine_name).unwrap_or_default();
        let file = NodeFile { version: 1, name, internal, zone, rack, contacts: BTreeMap::new() };
        file.check()?;
        Ok(file)
    }
}

#[expect(clippy::disallowed_methods, reason = "the machine's name, for people")]
fn machine_name() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(text.trim().to_owned()).filter(|name| !name.is_empty())
}

/// Makes directories the first node of a cluster that others can join. They may hold a cluster of one
/// process already, whose server does not run. Answers what it wrote.
///
/// # Errors
/// In use, of several clusters, or the disk.
pub async fn init(platform: &Platform, dirs: &[PathBuf], said: Said) -> Result<NodeFile, NodeError> {
    let file = said.file()?;
    let (mut homes, _) = open_homes(platform, dirs).await?;
    if let Some(old) = NodeFile::find(&homes).await? {
        return Err(NodeError::conflict(format!(
            "these directories are node {} of a cluster already; start it with bixi server",
            old.name
        )));
    }
    found_or_join(platform, &mut homes, None).await?;
    root_key::load(platform, &homes, None, is_source(&homes)).await?;
    certify(platform, &homes, &file).await?;
    Ok(file)
}

/// The authority and the first node's certificates, then the file that makes it a node.
async fn certify(platform: &Platform, homes: &[Home], file: &NodeFile) -> Result<(), NodeError> {
    let Some(own) = homes.iter().find_map(|home| home.identity.as_ref()) else {
        return Err(NodeError::new("directory without identity"));
    };
    let mut known = None;
    for home in homes {
        known = known.or(read::<Authority>(&home.disk, AUTHORITY_FILE).await?);
    }
    let authority = match known {
        Some(authority) => authority,
        None => Authority::new(platform, own.cluster)?,
    };
    let made = authority.issue(platform, &file.name, Roles::ALL, NODE_DAYS, &authority.certificate)?;
    for home in homes {
        write(&home.disk, AUTHORITY_FILE, &authority).await?;
        write(&home.disk, FILE, &made).await?;
    }
    for home in homes {
        write(&home.disk, NODE_FILE, file).await?;
    }
    Ok(())
}

/// Makes empty directories a node of the cluster that gave the token. Answers what it wrote.
///
/// # Errors
/// Not let in, not empty, or the disk.
pub async fn join(platform: &Platform, token: &str, dirs: &[PathBuf], said: Said) -> Result<NodeFile, NodeError> {
    let token = Token::parse(token)?;
    let (cluster, secret) = (token.cluster()?, token.secret()?);
    let mut file = said.file()?;
    let (mut homes, _) = open_homes(platform, dirs).await?;
    for home in &homes {
        let is_other = home.identity.as_ref().is_some_and(|own| own.cluster != cluster);
        if is_other || read::<NodeFile>(&home.disk, NODE_FILE).await?.is_some() {
            let whose = if is_other { "belongs to another cluster" } else { "is part of a node already" };
            return Err(NodeError::conflict(format!("{} {whose}; give empty directories", home.disk.path().display())));
        }
    }
    homes.iter().filter(|home| home.members.is_none()).try_for_each(Home::check_new)?;
    let joined = token.ask(platform, &file.name).await?;
    let made: NodeCertificates = serde_json::from_str(&joined.certificates)
        .map_err(|error| NodeError::new(format!("the certificate that came cannot be read: {error}")))?;
    let (root, authority) = (root_key_of(&joined)?, authority_of(&joined)?);
    let known = joined.member_ids.iter().zip(joined.members);
    file.contacts = known.map(|(id, address)| (format!("{id:016x}"), address)).collect();
    let nobody = Members::of(&BTreeMap::new());
    for home in &mut homes {
        if home.members.is_none() {
            let fresh = identity::fresh(platform, cluster, secret, level::FIRST, false);
            identity::write_identity(home, fresh).await?;
            identity::write_members(home, &nobody).await?;
        }
        write(&home.disk, FILE, &made).await?;
        if let Some(root) = &root {
            root_key::write(&home.disk, root).await?;
        }
        if let Some(authority) = &authority {
            write(&home.disk, AUTHORITY_FILE, authority).await?;
        }
    }
    for home in &homes {
        write(&home.disk, NODE_FILE, &file).await?;
    }
    Ok(file)
}

/// Whether a process with these directories would be the one to make a root key: the cluster was founded in one of them.
/// Nodes that joined know no founders.
pub fn is_source(homes: &[Home]) -> bool {
    homes.iter().filter_map(|home| home.members.as_ref()).any(|members| !members.founders.is_empty())
}

/// What node a process is, from its directories; with `internal` it becomes the first node of a cluster
/// if it is none, or is reached there from now on: `move_to` has that remembered. `bases` of the homes were given by a
/// person. Also answers where it was reached before, if that was elsewhere.
///
/// # Errors
/// The disk, or an address that cannot be.
pub async fn node_file(
    platform: &Platform,
    homes: &[Home],
    bases: usize,
    internal: Option<&str>,
) -> Result<(Option<NodeFile>, Option<String>), NodeError> {
    let bases = homes.get(..bases).unwrap_or(homes);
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
            let file = Said { internal: internal.to_owned(), ..Said::default() }.file()?;
            certify(platform, bases, &file).await?;
            Ok((Some(file), None))
        }
    }
}

/// Two machines that joined by one name would pass for one node, and be removed as one.
///
/// # Errors
/// Another machine serves disks under the node's name.
pub async fn is_only_one(meta: &MetaClient, own: &NodeFile) -> Result<(), NodeError> {
    let disks = meta.query(Ask::Disks(AskAll {})).await.map_err(|error| NodeError::new(error.to_string()))?.disks;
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
            "another machine is node {} already, at {address}: this one joined by the same name. Empty its directories and let \
             it join again, with another --name",
            own.name
        ))),
        None => Ok(()),
    }
}

/// How long the process at the earlier address may take to say that it is there.
const TWIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The node is reached elsewhere from now on. It is not while another process serves the same stores at its earlier
/// address: then these directories are copies, and two that vote under one name would undo what was decided.
///
/// # Errors
/// Somebody is there; the disk.
pub async fn move_to(peers: &Peers, homes: &[Home], file: &NodeFile, before: &str) -> Result<(), NodeError> {
    for home in homes {
        let Some(own) = &home.identity else { continue };
        let ask = Request::ListShards(ListShards { after: u64::MAX });
        let called = peers.call(before, own.store, peers.new_request(), ask, Bytes::new(), TWIN_TIMEOUT).await;
        match called {
            Ok(_) => {
                return Err(NodeError::conflict(format!(
                    "{} is a copy: the same store is served at {before}, where node {} runs; stop that one first, or give \
                     empty directories",
                    home.disk.path().display(),
                    file.name
                )));
            }
            Err(CallError::Refused(_)) => {}
            // Nobody is there: neither are the others.
            Err(_) => break,
        }
    }
    remember(homes, file).await
}

/// Writes `node.json` anew wherever it is. The first directory's copy is what the next start goes by, so it is written last:
/// a crash before that has the next start move the node once more, as a whole.
async fn remember(homes: &[Home], file: &NodeFile) -> Result<(), NodeError> {
    for home in homes.iter().rev() {
        if read::<NodeFile>(&home.disk, NODE_FILE).await.is_ok_and(|held| held.is_some()) {
            write(&home.disk, NODE_FILE, file).await?;
        }
    }
    Ok(())
}

/// The certificates of a node that starts. Such as grow old are renewed before anybody is spoken to, if the authority is
/// here: nobody listens to who shows one that has ended.
///
/// # Errors
/// No directory has any; the disk.
pub async fn certificates(platform: &Platform, homes: &[Home], name: &str) -> Result<NodeCertificates, NodeError> {
    let lacking = || NodeError::new(format!("no directory of this node holds {FILE}; restore it, or join anew"));
    let held = Papers::of(platform, homes, true).await.trust().0.ok_or_else(lacking)?;
    let authority = papers::authority(platform, homes).await?;
    let Some((authority, trusted)) = authority.filter(|_| is_old(platform, &held)) else { return Ok(held) };
    let made = authority.issue(platform, name, Roles::ALL, NODE_DAYS, &trusted)?;
    papers::put(homes, FILE, &made).await?;
    Ok(made)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test makes directories and cleans up behind itself")]
mod tests {
    use super::{Home, NODE_FILE, NodeFile, Said, identity, read, remember, write};

    #[test]
    fn a_node_whose_move_was_cut_short_moves_at_the_next_start() {
        let dir = std::env::temp_dir().join(format!("bixi-move-{}", std::process::id()));
        let path = dir.clone();
        platform::run(|platform| async move {
            let said =
                |internal: &str| Said { internal: internal.to_owned(), name: Some("n".into()), ..Said::default() };
            let (old, new) = (said("h:1").file().expect("file"), said("h:2").file().expect("file"));
            let mut homes: Vec<Home> = Vec::new();
            for name in ["a", "b", "c"] {
                let Ok(home) = identity::open(&platform, &path.join(name)).await else { panic!("no directory") };
                write(&home.disk, NODE_FILE, &old).await.expect("written");
                homes.push(home);
            }
            // The second directory takes nothing more.
            for number in 0..4 {
                std::fs::create_dir(path.join("b").join(format!(".{NODE_FILE}.{number}.tmp"))).expect("in the way");
            }
            assert!(remember(&homes, &new).await.is_err());
            let found = NodeFile::find(&homes).await.expect("read").expect("there");
            assert_eq!(found.internal, "h:1", "the next start sees that it has to move");
            let last = read::<NodeFile>(&homes[2].disk, NODE_FILE).await.expect("read").expect("there");
            assert_eq!(last.internal, "h:2");
        });
        std::fs::remove_dir_all(&dir).expect("clean up");
    }
}
