//! The identifiers by which a host knows a subsystem: NQN, NGUID and serial number. Every node computes the same ones.

use crypto::hash::{hex_encode, sha256};
use proto::export::VolumeTarget;
use types::ids::ClusterId;

const NQN_PREFIX: &str = "nqn.2026-12.bixi:";

/// The NQN of the export with this secret name.
pub fn nqn(wire_name: &str) -> String {
    format!("{NQN_PREFIX}{wire_name}")
}

/// The export's secret name in an NQN, if that is one of Bixi's.
pub fn wire_name(nqn: &str) -> Option<&str> {
    nqn.strip_prefix(NQN_PREFIX)
}

/// The namespace's globally unique identifier.
pub fn nguid(cluster: ClusterId, target: VolumeTarget) -> [u8; 16] {
    let hash = sha256(&[cluster.0, target.volume, target.snapshot].map(u64::to_be_bytes).concat());
    std::array::from_fn(|index| hash[index])
}

/// The serial number, of 20 characters.
pub fn serial(cluster: ClusterId, target: VolumeTarget) -> String {
    hex_encode(&nguid(cluster, target)[..10])
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, VolumeTarget, serial};

    /// Hosts refer to a device by its serial number in their `fstab`, so it must stay stable.
    #[test]
    fn a_serial_number_never_changes() {
        assert_eq!(serial(ClusterId(1), VolumeTarget { volume: 2, snapshot: 3 }), "ca73761ddabfffcbe511");
    }
}
