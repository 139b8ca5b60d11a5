//! Takes each call to its function, one at a time for each volume.

use std::rc::Rc;

use bytes::Bytes;
use types::network::Network;

use super::cluster::Cluster;
use super::ids::{NodeId, VolumeId, group_snapshot};
use super::metrics::Metrics;
use super::tree_id::TreeId;
use super::under_way::UnderWay;
use super::{group_snapshots, listing, node, publishing, snapshots, staging, trees, volumes};
use crate::protocol::calls::{Call, Service, frame};
use crate::protocol::messages::{
    Capabilities, Capability, Empty, Id, Number, PluginInfo, ProbeResponse, controller_capability, group_capability,
    node_capability, plugin_capability,
};
use crate::protocol::status::{Code, Status};

const CONTROLLER: &[i32] = &[
    controller_capability::CREATE_DELETE_VOLUME,
    controller_capability::PUBLISH_UNPUBLISH_VOLUME,
    controller_capability::CREATE_DELETE_SNAPSHOT,
    controller_capability::CLONE_VOLUME,
    controller_capability::PUBLISH_READONLY,
    controller_capability::EXPAND_VOLUME,
    controller_capability::LIST_VOLUMES,
    controller_capability::LIST_VOLUMES_PUBLISHED_NODES,
    controller_capability::LIST_SNAPSHOTS,
    controller_capability::GET_CAPACITY,
    controller_capability::MODIFY_VOLUME,
];
const NODE: &[i32] = &[
    node_capability::STAGE_UNSTAGE_VOLUME,
    node_capability::GET_VOLUME_STATS,
    node_capability::EXPAND_VOLUME,
    node_capability::VOLUME_CONDITION,
];

pub enum Role {
    Controller { allow: Vec<Network> },
    Node(NodeId),
}

pub struct Driver {
    name: String,
    pub role: Role,
    pub cluster: Cluster,
    pub under_way: UnderWay,
    pub metrics: Metrics,
}

impl Driver {
    pub fn new(name: String, role: Role, cluster: Cluster) -> Driver {
        Driver { name, role, cluster, under_way: UnderWay::default(), metrics: Metrics::default() }
    }

    pub async fn handle(self: Rc<Driver>, call: Call) -> Result<Bytes, Status> {
        let method = call.method();
        let is_change = !matches!(call, Call::NodeGetVolumeStats(_));
        let subject = subject_of(&call);
        let clock = self.cluster.platform.clock();
        let began = clock.now();
        let work = match &subject {
            Some(subject) => Some(self.under_way.begin_call(clock, subject).await),
            None => None,
        };
        let outcome = match work {
            Some(None) => Err(Code::Aborted.because("another call for it is under way")),
            _only_call => self.dispatch(call).await,
        };
        let code = outcome.as_ref().map_or_else(|status| status.code, |_| Code::Ok);
        self.metrics.count(method, code, clock.now().saturating_since(began));
        match (&outcome, subject) {
            (Err(status), subject) => {
                tracing::warn!(method, ?subject, ?code, why = ?status.message, "a call has failed")
            }
            (Ok(_), Some(subject)) if is_change => tracing::info!(method, ?subject, "a call is done"),
            (Ok(_), _) => {}
        }
        outcome
    }

    async fn dispatch(&self, call: Call) -> Result<Bytes, Status> {
        let cluster = &self.cluster;
        let done = |()| frame(Empty {});
        let (allow, node_id) = match (&self.role, call.service()) {
            (Role::Controller { allow }, Service::Controller | Service::GroupController | Service::Identity) => {
                (&allow[..], String::new())
            }
            (Role::Node(id), Service::Node | Service::Identity) => (&[][..], id.to_string()),
            (_, service) => return Err(Code::Unimplemented.because(format!("this process has no {service:?} service"))),
        };
        if let Some(answer) = trees::answer(cluster, &call).await {
            return answer;
        }
        match call {
            Call::GetPluginInfo(_) => {
                Ok(frame(PluginInfo { name: self.name.clone(), vendor_version: env!("CARGO_PKG_VERSION").into() }))
            }
            Call::GetPluginCapabilities(_) => {
                let mut all =
                    capabilities(&[plugin_capability::CONTROLLER_SERVICE, plugin_capability::GROUP_CONTROLLER_SERVICE]);
                let volume_expansion = Some(Number { value: plugin_capability::ONLINE_EXPANSION });
                all.capabilities.push(Capability { service: None, volume_expansion });
                Ok(frame(all))
            }
            // The probe always reports ready, because restarting the driver would not help while the cluster is
            // unreachable.
            Call::Probe(_) => Ok(frame(ProbeResponse { ready: Some(Number { value: true.into() }) })),
            Call::ControllerGetCapabilities(_) => Ok(frame(capabilities(CONTROLLER))),
            Call::CreateVolume(request) => volumes::create(cluster, request).await.map(frame),
            Call::DeleteVolume(request) => volumes::delete(cluster, &request.id).await.map(done),
            Call::ValidateVolumeCapabilities(request) => volumes::validate(cluster, request).await.map(frame),
            Call::ControllerExpandVolume(request) => volumes::expand(cluster, request).await.map(frame),
            Call::ControllerPublishVolume(request) => publishing::publish(cluster, request, allow).await.map(frame),
            Call::ControllerUnpublishVolume(request) => publishing::unpublish(cluster, request).await.map(done),
            Call::CreateSnapshot(request) => snapshots::create(cluster, request).await.map(frame),
            Call::DeleteSnapshot(request) => snapshots::delete(cluster, &request.id).await.map(done),
            Call::ListVolumes(request) => listing::volumes(cluster, request).await.map(frame),
            Call::ListSnapshots(request) => listing::snapshots(cluster, request).await.map(frame),
            Call::GetCapacity(request) => volumes::capacity(cluster, request).await.map(frame),
            Call::ControllerModifyVolume(request) => volumes::modify(cluster, request).await.map(done),
            Call::GroupControllerGetCapabilities(_) => Ok(frame(capabilities(&[group_capability::GROUP_SNAPSHOTS]))),
            Call::CreateVolumeGroupSnapshot(request) => group_snapshots::create(cluster, request).await.map(frame),
            Call::DeleteVolumeGroupSnapshot(request) => group_snapshots::delete(cluster, request).await.map(done),
            Call::GetVolumeGroupSnapshot(request) => group_snapshots::get(cluster, request).await.map(frame),
            Call::NodeGetCapabilities(_) => Ok(frame(capabilities(NODE))),
            Call::NodeGetInfo(_) => Ok(frame(Id { id: node_id })),
            Call::NodeStageVolume(request) => staging::stage(cluster, request).await.map(done),
            Call::NodeUnstageVolume(request) => staging::unstage(cluster, request).await.map(done),
            Call::NodePublishVolume(request) => cluster.on_own_thread(|| node::publish(request)).await.map(done),
            Call::NodeUnpublishVolume(request) => cluster.on_own_thread(|| node::unpublish(request)).await.map(done),
            Call::NodeGetVolumeStats(request) => cluster.on_own_thread(|| node::statistics(request)).await.map(frame),
            Call::NodeExpandVolume(request) => node::expand(cluster, request).await.map(frame),
        }
    }
}

fn capabilities(values: &[i32]) -> Capabilities {
    let capability = |value: &i32| Capability { service: Some(Number { value: *value }), volume_expansion: None };
    Capabilities { capabilities: values.iter().map(capability).collect() }
}

/// Returns the volume or snapshot that a call works on, which no other call may work on at the same time. Calls to a
/// node identify a volume by its serial number.
fn subject_of(call: &Call) -> Option<String> {
    let on_node = |id: &str| VolumeId::parse(id).map(|id| id.serial()).or(TreeId::parse(id).map(|id| id.bucket));
    match call {
        Call::CreateVolume(request) => Some(format!("volume {}", request.name)),
        Call::CreateSnapshot(request) if TreeId::parse(&request.source_volume_id).is_some() => {
            Some(request.source_volume_id.clone())
        }
        Call::CreateSnapshot(request) => Some(format!("snapshot {}", request.name)),
        // The last of a tree's deletions moves it to the trash, so they must not overlap.
        Call::DeleteVolume(request) | Call::DeleteSnapshot(request) => {
            Some(TreeId::of_snapshot(&request.id).map_or(request.id.clone(), |(tree, _)| tree.to_string()))
        }
        Call::ControllerPublishVolume(request) => Some(request.volume_id.clone()),
        Call::ControllerUnpublishVolume(request) => Some(request.volume_id.clone()),
        Call::ControllerExpandVolume(request) => Some(request.volume_id.clone()),
        Call::ControllerModifyVolume(request) => Some(request.volume_id.clone()),
        Call::CreateVolumeGroupSnapshot(request) => Some(group_snapshot(&request.name)),
        Call::DeleteVolumeGroupSnapshot(request) => Some(request.group_snapshot_id.clone()),
        Call::NodeStageVolume(request) => on_node(&request.volume_id),
        Call::NodePublishVolume(request) => on_node(&request.volume_id),
        Call::NodeUnstageVolume(request) | Call::NodeUnpublishVolume(request) => on_node(&request.volume_id),
        Call::NodeExpandVolume(request) => on_node(&request.volume_id),
        // Each of these takes a thread for as long as the NFS server is away.
        Call::NodeGetVolumeStats(request) => TreeId::parse(&request.volume_id).map(|_| request.path.clone()),
        _ => None,
    }
}
