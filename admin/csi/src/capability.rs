//! How a workload wants to use a volume.

use super::file_systems::FileSystem;
use crate::protocol::messages::{Empty, VolumeCapability, access_mode};
use crate::protocol::status::{Code, Status};

#[derive(Clone)]
pub struct Usage {
    /// `None` for a raw block device.
    pub mount: Option<Mount>,
    pub is_read_only: bool,
    pub is_for_one_node: bool,
}

#[derive(Clone)]
pub struct Mount {
    /// The requested file system. `None` means the one that is already on the volume, or ext4 for an empty volume.
    pub file_system: Option<FileSystem>,
    pub flags: Vec<String>,
}

impl Usage {
    pub fn of(capability: Option<&VolumeCapability>) -> Result<Usage, Status> {
        let invalid = |why: String| Code::InvalidArgument.because(why);
        let capability = capability.ok_or_else(|| invalid("volume_capability is missing".into()))?;
        let (is_read_only, is_for_one_node) = match capability.access_mode.as_ref().map_or(0, |mode| mode.value) {
            access_mode::SINGLE_NODE_WRITER
            | access_mode::SINGLE_NODE_SINGLE_WRITER
            | access_mode::SINGLE_NODE_MULTI_WRITER => (false, true),
            access_mode::SINGLE_NODE_READER_ONLY => (true, true),
            access_mode::MULTI_NODE_READER_ONLY => (true, false),
            access_mode::MULTI_NODE_SINGLE_WRITER | access_mode::MULTI_NODE_MULTI_WRITER => (false, false),
            other => return Err(invalid(format!("access mode {other} is unknown"))),
        };
        let mount = match (&capability.block, &capability.mount) {
            (Some(_), None) => None,
            (None, Some(mount)) if !mount.volume_mount_group.is_empty() => {
                return Err(invalid("volume_mount_group is not supported; let the orchestrator set the group".into()));
            }
            (None, Some(mount)) => {
                let named = Some(mount.fs_type.as_str()).filter(|name| !name.is_empty());
                let unknown = |name| invalid(format!("the file system {name:.40} is not supported; use ext4 or xfs"));
                let file_system = named.map(|name| FileSystem::named(name).ok_or_else(|| unknown(name))).transpose()?;
                if !is_read_only && !is_for_one_node {
                    let name = file_system.unwrap_or_default().name();
                    return Err(invalid(format!(
                        "{name} cannot be shared with a writer on another node; use a class with type: files, or a raw block volume"
                    )));
                }
                Some(Mount { file_system, flags: mount.mount_flags.clone() })
            }
            _ => return Err(invalid("volume_capability needs either block or mount".into())),
        };
        Ok(Usage { mount, is_read_only, is_for_one_node })
    }

    /// For a shared claim. The type of file system is ignored, since orchestrators fill in a default.
    pub fn of_tree(capability: Option<&VolumeCapability>) -> Result<Usage, Status> {
        let as_device = capability.map(|one| VolumeCapability {
            block: Some(Empty {}),
            mount: None,
            access_mode: one.access_mode.clone(),
        });
        let modes = Usage::of(as_device.as_ref())?;
        let mount = capability.filter(|one| one.block.is_none()).and_then(|one| one.mount.as_ref());
        let mount = mount.ok_or_else(|| {
            Code::InvalidArgument.because("a shared claim is a file system, and cannot be a raw block volume")
        })?;
        Ok(Usage { mount: Some(Mount { file_system: None, flags: mount.mount_flags.clone() }), ..modes })
    }

    /// Validates all capabilities, and returns the smallest volume size that their file systems need.
    pub fn check_all(capabilities: &[VolumeCapability]) -> Result<u64, Status> {
        Usage::of(capabilities.first())?;
        capabilities.iter().try_fold(0, |size: u64, capability| {
            let file_system = Usage::of(Some(capability))?.mount.and_then(|mount| mount.file_system);
            Ok(size.max(file_system.map_or(0, FileSystem::size_min)))
        })
    }
}
