//! The forms in which clients name a KMS key: `NAME`, `alias/NAME`, and ARNs of both. Pure.

use crate::errors::{S3Result, invalid_argument};

/// The longest key id, as in AWS KMS.
const LEN_MAX: usize = 2048;

/// The ARN of a key. Keys belong to the cluster, so it names no real account.
pub fn arn(region: &str, name: &str) -> String {
    format!("arn:aws:kms:{region}:000000000000:key/{name}")
}

/// The key id of `parameter`, if it can be stored and sent back in a header.
pub fn checked(parameter: &str, id: &str) -> S3Result<String> {
    if id.len() > LEN_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid_argument(parameter, "", "The KMS key id is not valid."));
    }
    Ok(id.to_owned())
}
