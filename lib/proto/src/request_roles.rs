//! Which roles may send a request, and which serve it. A request without a row here does not compile. For commands and
//! queries of the metadata see [`operations`](crate::operations).

use crate::roles::Roles;
use crate::service::Request;
use crate::site::link::PeerQuestion;

/// The roles that read and write chunks.
const READERS_AND_WRITERS: Roles = Roles::CHUNK.and(Roles::GATEWAY).and(Roles::VOLUME).and(Roles::MOUNT);

impl Request {
    /// Whether a replica serves it on whichever reactor it arrives.
    pub fn is_for_any_reactor(&self) -> bool {
        match self {
            Request::Query(query) => query.is_for_any_replica && query.is_lookup(),
            Request::ReadIndex(_) | Request::FollowerTerm(_) => true,
            _ => false,
        }
    }

    /// Roles of which the caller must hold one.
    pub fn callers(&self) -> Roles {
        match self {
            // Only a metaserver fences and deletes: it alone decides when a right to write moves
            // and when a placement dies.
            Request::Fence(_) | Request::Delete(_) | Request::ListShards(_) | Request::Inventory(_) => Roles::META,
            Request::Append(_) | Request::Read(_) => READERS_AND_WRITERS,
            // A repair seals the shard it has rebuilt.
            Request::Seal(_) => Roles::META.and(Roles::CHUNK),
            Request::Propose(command) => command.body.as_ref().map_or(READERS_AND_WRITERS, |body| body.rule().callers),
            Request::Query(query) => query.ask.as_ref().map_or(READERS_AND_WRITERS, |ask| ask.rule().callers),
            Request::Grant(_) | Request::SealChunk(_) => READERS_AND_WRITERS,
            // Only processes that encrypt and decrypt; a chunkserver has no use for the key.
            Request::VolumeKey(_) => Roles::GATEWAY.and(Roles::VOLUME),
            // `bixi fsck` and `bixi disk add` ask through a gateway.
            Request::CheckDisk(_) | Request::AddDisk(_) => Roles::GATEWAY,
            // Gateways keep their sessions alive with it.
            Request::Heartbeat(_) => READERS_AND_WRITERS.and(Roles::BACKUP),
            Request::LeaseJob(_) | Request::Admit(_) | Request::Echo(_) => Roles::CHUNK,
            Request::Probe(_) => Roles::META,
            Request::Raft(_) | Request::JoinReplica(_) | Request::LogEnd(_) => Roles::META,
            Request::SnapshotPage(_) | Request::ReadIndex(_) | Request::FollowerTerm(_) => Roles::META,
            Request::SnapshotRows(_) => Roles::META.and(Roles::BACKUP),
            Request::BeginBackup(_) | Request::FollowLog(_) => Roles::BACKUP,
            Request::MetaState(_) => Roles::ALL,
            // A member asks for its next certificate the same way.
            Request::JoinNode(_) => Roles::JOIN.and(Roles::META),
            // Between nodes, each of which holds all member roles.
            Request::ExchangeAuthority(_)
            | Request::AddRootKey(_)
            | Request::HasRootKey(_)
            | Request::AddNodeSecret(_) => Roles::META,
            // A gateway forwards `bixi cluster remove`.
            Request::LeaveReplica(_) => Roles::META.and(Roles::GATEWAY),
            Request::ForwardVolume(_) => Roles::GATEWAY,
            Request::ReadCold(_) => Roles::GATEWAY.and(Roles::MOUNT),
            // The certificate only admits the request. The key that has signed it decides what is issued.
            Request::StoppedReplicas(_) => Roles::GATEWAY,
            Request::RenewHost(_) => Roles::VOLUME.and(Roles::MOUNT).and(Roles::BACKUP),
            // The certificate in a pairing token allows only the request to pair.
            Request::Site(request) if matches!(request.question, Some(PeerQuestion::Pair(_))) => Roles::JOIN,
            Request::Site(_) => Roles::SITE,
        }
    }

    /// Roles of which the process asked must hold one.
    pub fn servers(&self) -> Roles {
        match self {
            Request::Append(_)
            | Request::Fence(_)
            | Request::Seal(_)
            | Request::Read(_)
            | Request::Admit(_)
            | Request::Delete(_)
            | Request::ListShards(_)
            | Request::Inventory(_)
            | Request::Echo(_)
            | Request::Probe(_)
            | Request::AddDisk(_) => Roles::CHUNK,
            Request::Propose(_)
            | Request::Query(_)
            | Request::Heartbeat(_)
            | Request::Grant(_)
            | Request::SealChunk(_)
            | Request::LeaseJob(_)
            | Request::CheckDisk(_)
            | Request::VolumeKey(_)
            | Request::Raft(_)
            | Request::MetaState(_)
            | Request::JoinReplica(_)
            | Request::SnapshotPage(_)
            | Request::SnapshotRows(_)
            | Request::BeginBackup(_)
            | Request::FollowLog(_)
            | Request::JoinNode(_)
            | Request::ExchangeAuthority(_)
            | Request::AddRootKey(_)
            | Request::HasRootKey(_)
            | Request::AddNodeSecret(_)
            | Request::LeaveReplica(_)
            | Request::ReadIndex(_)
            | Request::FollowerTerm(_)
            | Request::LogEnd(_) => Roles::META,
            Request::Site(_) => Roles::SITE,
            Request::ForwardVolume(_) | Request::ReadCold(_) | Request::RenewHost(_) | Request::StoppedReplicas(_) => {
                Roles::GATEWAY
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::ids::ClusterId;

    use super::{Request, Roles};
    use crate::chunk::Fence;
    use crate::operations::{Ask, Body, Command};

    #[test]
    fn roles_are_read_from_the_uris_of_the_same_cluster_only() {
        let ours = ClusterId(1);
        let theirs = ClusterId(2);
        for roles in [Roles::META, Roles::CHUNK.and(Roles::GATEWAY), Roles::ALL, Roles::JOIN, Roles::NONE] {
            assert_eq!(Roles::of_uris(ours, &roles.uris(ours)), roles);
            assert_eq!(Roles::of_uris(theirs, &roles.uris(ours)), Roles::NONE);
        }
        let near = ["bixi://0000000000000001/role/meta2".to_owned(), "bixi://0000000000000001/role/META".to_owned()];
        assert_eq!(Roles::of_uris(ours, &near), Roles::NONE);
        assert_eq!(Roles::META.and(Roles::CHUNK).to_string(), "meta+chunk");
        assert_eq!(Roles::NONE.to_string(), "none");
    }

    #[test]
    fn a_chunkserver_is_not_told_the_key_of_a_volume() {
        let ask = Request::VolumeKey(crate::volume::AskVolumeKey::default());
        assert!(!ask.callers().meets(Roles::CHUNK.and(Roles::META).and(Roles::JOIN)));
        assert!(ask.callers().meets(Roles::GATEWAY) && ask.callers().meets(Roles::VOLUME));
    }

    #[test]
    fn a_chunkserver_is_not_told_the_key_of_an_object() {
        let callers = |unwrap_for_origin| {
            Ask::Object(crate::query::AskObject { unwrap_for_origin, ..Default::default() }).rule().callers
        };
        assert!(callers(None).meets(Roles::CHUNK));
        assert_eq!(callers(Some(1)), Roles::GATEWAY);
    }

    #[test]
    fn a_host_of_volumes_reads_no_keys_and_changes_nothing_but_volumes() {
        let all = crate::query::AskAll {};
        let query =
            |ask| Request::Query(Box::new(crate::operations::Query { ask: Some(ask), ..Default::default() })).callers();
        assert!(!query(Ask::AccessKeys(all)).meets(Roles::VOLUME.and(Roles::CHUNK).and(Roles::META)));
        assert!(!query(Ask::Buckets(all)).meets(Roles::VOLUME) && query(Ask::Disks(all)).meets(Roles::VOLUME));
        let propose = |body| Request::Propose(Box::new(Command { body: Some(body), ..Command::default() })).callers();
        assert!(!propose(Body::PutAccessKey(Default::default())).meets(Roles::VOLUME.and(Roles::CHUNK)));
        assert!(!propose(Body::DeleteVolume(Default::default())).meets(Roles::VOLUME));
        assert!(propose(Body::AttachVolume(Default::default())).meets(Roles::VOLUME));
        assert_eq!(propose(Body::LoseDisk(Default::default())), Roles::NONE, "the leader decides that");
    }

    #[test]
    fn only_a_metaserver_fences() {
        let fence = Request::Fence(Fence::default());
        assert!(fence.callers().meets(Roles::META));
        assert!(!fence.callers().meets(Roles::CHUNK.and(Roles::GATEWAY)));
    }
}
