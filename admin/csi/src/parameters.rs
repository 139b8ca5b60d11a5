//! The parameters of a StorageClass, and the size of a claim.

use std::collections::BTreeMap;

use admin_api::volumes::TrashTerms;
use crypto::suite::Suite;
use types::period::parse_period;
use types::redundancy::Redundancy;
use types::size::parse_size;
use types::volume::SIZE_MAX;

use crate::protocol::messages::{CapacityRange, CreateVolume};
use crate::protocol::status::{Code, Status};

/// The name of the `chap` parameter. It is also a key in the volume's context, which is all that ControllerPublish
/// learns about the StorageClass.
pub const CHAP: &str = "chap";
/// Likewise, for a shared claim.
pub const ANY_PORT: &str = "anyPort";
/// Likewise, for a shared claim.
pub const TLS: &str = "tls";
const TYPE: &str = "type";
const FILES: &str = "files";
/// Kubernetes adds such parameters by itself.
const RESERVED_PREFIX: &str = "csi.storage.k8s.io/";
const KNOWN: &str = "type, redundancy, encryption, iops, bandwidth, chap, trash and purgeForQuota";
const SIZE_DEFAULT: u64 = 1 << 30;
const SIZE_STEP: u64 = 4096;

#[derive(Default)]
pub struct Parameters {
    /// `redundancy` and `cipher` are empty if the default applies.
    pub redundancy: String,
    pub cipher: String,
    /// `iops` and `bytes_per_second` are 0 if there is no limit.
    pub iops: u64,
    pub bytes_per_second: u64,
    pub requires_chap: bool,
    pub trash: Option<TrashTerms>,
}

impl Parameters {
    pub fn parse(given: &BTreeMap<String, String>) -> Result<Parameters, Status> {
        let mut all = Parameters::default();
        for (name, value) in own(given) {
            let invalid =
                |why: &dyn std::fmt::Display| Code::InvalidArgument.because(format!("parameter {name:.100}: {why}"));
            match name.as_str() {
                TYPE if value == "block" => {}
                TYPE => return Err(invalid(&"expected block or files")),
                "redundancy" => all.redundancy = value.parse::<Redundancy>().map_err(|why| invalid(&why))?.to_string(),
                "encryption" => all.cipher = value.parse::<Suite>().map_err(|why| invalid(&why))?.name().to_owned(),
                "iops" => all.iops = value.parse().map_err(|why| invalid(&why))?,
                "bandwidth" => all.bytes_per_second = parse_size(value).map_err(|why| invalid(&why))?,
                CHAP => all.requires_chap = value.parse().map_err(|why| invalid(&why))?,
                TLS => return Err(invalid(&"NVMe/TCP has no TLS, so only a class with type: files has it")),
                "trash" => {
                    all.trash.get_or_insert_default().keep_seconds =
                        Some(trash_seconds(value).map_err(|why| invalid(&why))?);
                }
                "purgeForQuota" => {
                    all.trash.get_or_insert_default().purge_for_quota = value.parse().map_err(|why| invalid(&why))?
                }
                _ => return Err(invalid(&format!("it is unknown; there are {KNOWN}"))),
            }
        }
        Ok(all)
    }

    /// Applies the parameters of a VolumeAttributesClass.
    pub fn changed_by(mut self, given: &BTreeMap<String, String>) -> Result<Parameters, Status> {
        for (name, _) in own(given) {
            match name.as_str() {
                "iops" => self.iops = Parameters::parse(given)?.iops,
                "bandwidth" => self.bytes_per_second = Parameters::parse(given)?.bytes_per_second,
                _ => {
                    return Err(Code::InvalidArgument
                        .because(format!("parameter {name:.100}: only iops and bandwidth are mutable")));
                }
            }
        }
        Ok(self)
    }

    /// Returns a summary that is identical for equivalent requests. It is stored with the volume, so its format must
    /// never change.
    pub fn summary(&self, source: &str) -> String {
        let Parameters { redundancy, cipher, iops, bytes_per_second, requires_chap, trash } = self;
        let trash = trash.map_or_else(String::new, |TrashTerms { keep_seconds, purge_for_quota }| {
            format!(
                " trash={} purge={purge_for_quota}",
                keep_seconds.map(|seconds| seconds.to_string()).unwrap_or_default()
            )
        });
        format!(
            "redundancy={redundancy} encryption={cipher} iops={iops} bandwidth={bytes_per_second} chap={requires_chap} source={source}{trash}"
        )
    }
}

/// The parameters of a class with `type: files`.
#[derive(Default)]
pub struct TreeParameters {
    pub takes_any_port: bool,
    pub requires_tls: bool,
    pub keep_seconds: Option<u64>,
}

impl TreeParameters {
    pub fn parse(given: &BTreeMap<String, String>) -> Result<TreeParameters, Status> {
        let mut all = TreeParameters::default();
        for (name, value) in own(given) {
            let invalid =
                |why: &dyn std::fmt::Display| Code::InvalidArgument.because(format!("parameter {name:.100}: {why}"));
            match name.as_str() {
                TYPE if value == FILES => {}
                ANY_PORT => all.takes_any_port = value.parse().map_err(|why| invalid(&why))?,
                TLS => all.requires_tls = value.parse().map_err(|why| invalid(&why))?,
                "trash" => all.keep_seconds = Some(trash_seconds(value).map_err(|why| invalid(&why))?),
                _ => return Err(invalid(&"a class with type: files has only anyPort, tls and trash")),
            }
        }
        Ok(all)
    }

    /// See [`Parameters::summary`].
    pub fn summary(&self, source: &str) -> String {
        let tls = if self.requires_tls { " tls=true" } else { "" };
        format!(
            "anyPort={} trash={} source={source}{tls}",
            self.takes_any_port,
            self.keep_seconds.map(|seconds| seconds.to_string()).unwrap_or_default()
        )
    }
}

pub fn is_for_files(given: &BTreeMap<String, String>) -> bool {
    given.get(TYPE).is_some_and(|value| value == FILES)
}

pub fn require_no_topology(request: &CreateVolume) -> Result<(), Status> {
    if request.accessibility_requirements.as_ref().is_some_and(|topology| !topology.requisite.is_empty()) {
        return Err(Code::InvalidArgument.because("volumes have no topology; leave accessibility_requirements out"));
    }
    Ok(())
}

fn trash_seconds(text: &str) -> Result<u64, impl std::fmt::Display> {
    if text.trim_end_matches(['s', 'm', 'h', 'd']) == "0" { Ok(0) } else { parse_period(text) }
}

/// Returns the parameters that are meant for the driver, without those that Kubernetes adds.
pub fn own(given: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    given.iter().filter(|(name, _)| !name.starts_with(RESERVED_PREFIX))
}

/// `NAMESPACE/NAME`, which Kubernetes adds if its provisioner has `--extra-create-metadata`.
pub fn claim_of(given: &BTreeMap<String, String>) -> Option<String> {
    let [namespace, name] = ["pvc/namespace", "pvc/name"].map(|key| given.get(&format!("{RESERVED_PREFIX}{key}")));
    Some(format!("{}/{}", namespace?, name?))
}

/// The sizes that a request accepts, in bytes.
#[derive(Clone, Copy)]
pub struct Capacity {
    pub required: u64,
    limit: u64,
}

impl Capacity {
    pub fn of(range: Option<&CapacityRange>) -> Result<Capacity, Status> {
        let bound =
            |value: i64| u64::try_from(value).map_err(|_| Code::InvalidArgument.because("a capacity is negative"));
        let CapacityRange { required_bytes, limit_bytes } = range.cloned().unwrap_or_default();
        Ok(Capacity {
            required: bound(required_bytes)?,
            limit: if limit_bytes == 0 { u64::MAX } else { bound(limit_bytes)? },
        })
    }

    pub fn contains(self, size: u64) -> bool {
        (self.required..=self.limit).contains(&size)
    }

    /// The size of an empty volume that needs `size_min` bytes.
    pub fn size_of_new(self, size_min: u64) -> Result<u64, Status> {
        self.size(size_min).and_then(|least| Ok(least.max(self.size(0)?)))
    }

    /// The size to make: the smallest of whole blocks that holds `content` bytes too.
    pub fn size(self, content: u64) -> Result<u64, Status> {
        let size = match self.required.max(content) {
            0 => SIZE_DEFAULT.min(self.limit / SIZE_STEP * SIZE_STEP).max(SIZE_STEP),
            least => least.next_multiple_of(if least == content { 1 } else { SIZE_STEP }),
        };
        if size > self.limit.min(SIZE_MAX) {
            return Err(Code::OutOfRange
                .because(format!("it needs {size} bytes, and the limit is {}", self.limit.min(SIZE_MAX))));
        }
        Ok(size)
    }
}
