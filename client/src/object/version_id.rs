//! Version ids: a version's number and a check of it, in 32 hex digits.
//!
//! They are opaque, alike on all gateways and need no table. The check makes a mistyped id, or one of another bucket,
//! name no version at all. It is no secret: access never depends on knowing an id. A clone has the ids of its source.

use crypto::hash::sha256;
use proto::version::NULL;

use super::api::BucketInfo;

/// The id of the null version.
pub const NULL_ID: &str = "null";

/// The id of a version.
pub fn format(bucket: &BucketInfo, version: u64) -> String {
    if version == NULL { NULL_ID.to_owned() } else { of_number(bucket, version) }
}

/// The version that an id names; `None` if the bucket never gave it out.
pub fn parse(bucket: &BucketInfo, id: &str) -> Option<u64> {
    if id == NULL_ID {
        return Some(NULL);
    }
    let both = u128::from_str_radix(id, 16).ok()?;
    let number = (both >> 64) as u64 ^ both as u64;
    (number < u64::MAX && of_number(bucket, number) == id).then_some(number)
}

/// Formats a version number as a listing marker. Unlike the id `null`, it still means the same position after the null
/// version was replaced.
pub(super) fn of_number(bucket: &BucketInfo, number: u64) -> String {
    let hash = sha256([bucket.origin.id, bucket.origin.created_ms, number].map(u64::to_be_bytes).as_flattened());
    let check = u64::from_be_bytes(std::array::from_fn(|at| hash[at]));
    format!("{check:016x}{:016x}", check ^ number)
}

#[cfg(test)]
mod tests {
    use proto::rows::BucketOrigin;

    use super::{BucketInfo, format, parse};

    #[test]
    fn an_id_is_stable_and_names_a_version_only_in_its_bucket() {
        let [own, other] =
            [1, 2].map(|id| BucketInfo { origin: BucketOrigin { id, created_ms: 0 }, ..BucketInfo::default() });
        let id = format(&own, 7);
        assert_eq!(id, "30d6bab3496c8f3530d6bab3496c8f32");
        assert_eq!((parse(&own, &id), parse(&other, &id), parse(&own, &id[1..])), (Some(7), None, None));
    }
}
