//! Which request belongs to which method, and how gRPC frames a message.
//!
//! ```text
//! is compressed 1 | length 4, big-endian | message
//! ```

use bytes::Bytes;
use prost::Message;

use super::messages as message;
use super::status::{Code, Status};

macro_rules! calls {
    ($($service:ident / $method:ident($request:ident),)*) => {
        #[derive(Clone, Debug)]
        pub enum Call {
            $($method(message::$request),)*
        }

        impl Call {
            pub const PATHS: &[&str] = &[$(concat!("/csi.v1.", stringify!($service), "/", stringify!($method)),)*];

            /// From the path and the body of an HTTP request.
            pub fn decode(path: &str, body: &[u8]) -> Result<Call, Status> {
                match path {
                    $(concat!("/csi.v1.", stringify!($service), "/", stringify!($method)) => unframe(body).map(Call::$method),)*
                    _ => Err(Code::Unimplemented.because(format!("{path:.200} is not served"))),
                }
            }

            pub fn service(&self) -> Service {
                match self {
                    $(Call::$method(_) => Service::$service,)*
                }
            }

            pub fn method(&self) -> &'static str {
                match self {
                    $(Call::$method(_) => stringify!($method),)*
                }
            }
        }
    };
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Service {
    Identity,
    Controller,
    GroupController,
    Node,
}

calls! {
    Identity / GetPluginInfo(Empty),
    Identity / GetPluginCapabilities(Empty),
    Identity / Probe(Empty),
    Controller / ControllerGetCapabilities(Empty),
    Controller / CreateVolume(CreateVolume),
    Controller / DeleteVolume(Id),
    Controller / ControllerPublishVolume(ControllerPublish),
    Controller / ControllerUnpublishVolume(ControllerUnpublish),
    Controller / ValidateVolumeCapabilities(Validate),
    Controller / ControllerExpandVolume(ControllerExpand),
    Controller / CreateSnapshot(CreateSnapshot),
    Controller / DeleteSnapshot(Id),
    Controller / ListVolumes(ListRequest),
    Controller / ListSnapshots(ListRequest),
    Controller / GetCapacity(GetCapacity),
    Controller / ControllerModifyVolume(ModifyVolume),
    GroupController / GroupControllerGetCapabilities(Empty),
    GroupController / CreateVolumeGroupSnapshot(CreateGroupSnapshot),
    GroupController / DeleteVolumeGroupSnapshot(NamedGroupSnapshot),
    GroupController / GetVolumeGroupSnapshot(NamedGroupSnapshot),
    Node / NodeGetCapabilities(Empty),
    Node / NodeGetInfo(Empty),
    Node / NodeStageVolume(NodeStage),
    Node / NodeUnstageVolume(VolumeAtPath),
    Node / NodePublishVolume(NodePublish),
    Node / NodeUnpublishVolume(VolumeAtPath),
    Node / NodeGetVolumeStats(VolumeAtPath),
    Node / NodeExpandVolume(NodeExpand),
}

/// The body of an HTTP response.
pub fn frame(message: impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    [&[0][..], &(encoded.len() as u32).to_be_bytes(), &encoded].concat().into()
}

fn unframe<M: Message + Default>(body: &[u8]) -> Result<M, Status> {
    match body.split_first_chunk::<5>() {
        Some(([0, len @ ..], message)) if u32::from_be_bytes(*len) as usize == message.len() => {
            M::decode(message).map_err(|error| Code::InvalidArgument.because(error.to_string()))
        }
        Some(([1, ..], _)) => Err(Code::Unimplemented.because("compressed requests are not served")),
        _ => Err(Code::InvalidArgument.because("the body is not one message")),
    }
}
