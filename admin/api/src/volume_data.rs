//! The contents of volumes, for import and export. Offsets and lengths are bytes.

use bytes::Bytes;
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use crate::body::{Content, RequestBody};
use crate::error::{ApiError, ApiResult};

/// The longest read or write.
pub const DATA_MAX: u64 = 8 << 20;

/// Requests one page of the allocated or changed ranges.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MapVolume {
    /// A volume, or `VOLUME@SNAPSHOT`.
    pub name: String,
    /// The first byte.
    pub start: u64,
    /// An earlier snapshot of the same volume: map the changes since then.
    #[serde(default)]
    pub since: String,
}

/// One page of consecutive ranges.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeMap {
    /// The volume's size in bytes.
    pub size: u64,
    /// Pairs of length and state. State 1 means allocated, or with `since` changed.
    pub pieces: Vec<(u64, u8)>,
    /// `start` of the next page.
    pub next: u64,
}

/// Reads a range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadVolume {
    /// A volume, or `VOLUME@SNAPSHOT`.
    pub name: String,
    /// The first byte.
    pub start: u64,
    /// The length in bytes, at most 8 MiB.
    pub len: u64,
}

/// Makes a range read as zeroes.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ZeroVolume {
    /// The volume.
    pub name: String,
    /// The first byte.
    pub start: u64,
    /// The length in bytes.
    pub len: u64,
}

/// Writes a range.
pub struct WriteVolume {
    /// The volume.
    pub name: String,
    /// The first byte.
    pub start: u64,
    /// The request's body.
    pub data: Bytes,
}

impl RequestBody for WriteVolume {
    const LEN_MAX: usize = DATA_MAX as usize;

    fn encode(&self) -> (String, Bytes) {
        (format!("{}/{}", self.name, self.start), self.data.clone())
    }

    fn decode(parameters: &str, data: Bytes) -> ApiResult<WriteVolume> {
        let parsed = parameters.rsplit_once('/').and_then(|(name, start)| Some((name, start.parse().ok()?)));
        let (name, start) = parsed.ok_or_else(|| ApiError::invalid("not /v1/volumes/data/NAME/START"))?;
        // These are the only characters of `ACCOUNT/NAME` that a client may have encoded.
        let name = name.replace("%2F", "/").replace("%2f", "/").replace("%40", "@");
        Ok(WriteVolume { name, start, data })
    }

    fn content(_: &mut SchemaGenerator) -> Content {
        Content::Binary
    }
}
