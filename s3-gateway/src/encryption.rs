//! The headers for server-side encryption. It is not implemented, so every request with one is refused. Contradictory
//! headers get the specific error that S3 returns (its developer guide, "server-side encryption with customer-provided
//! keys"), because no server would accept them.

use crypto::hash::{base64_decode, constant_time_eq, md5};
use http::HeaderMap;

use crate::errors::{S3Result, header_not_implemented, invalid_argument};

/// The method: `AES256`, or a key service's.
const METHOD: &str = "x-amz-server-side-encryption";
const METHODS: [&str; 3] = ["AES256", "aws:kms", "aws:kms:dsse"];
const SERVICE_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";
const KEY: &str = "x-amz-server-side-encryption-customer-key";
const KEY_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";
const KEY_BYTES: usize = 32;

/// Refuses every header whose name begins like [`METHOD`]: with `InvalidArgument` if no server could do what is asked
/// for, otherwise with `NotImplemented`.
pub fn refuse(headers: &HeaderMap) -> S3Result<()> {
    let Some(first) = headers.keys().find(|name| name.as_str().starts_with(METHOD)) else { return Ok(()) };
    let value = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or(""));
    if let Some(method) = value(METHOD) {
        if !METHODS.contains(&method) {
            return Err(invalid_argument(METHOD, method, "The encryption method specified is not supported"));
        }
        if [ALGORITHM, KEY, KEY_MD5].iter().any(|name| headers.contains_key(*name)) {
            let why = "Server Side Encryption with Customer provided key is incompatible with the encryption method \
                       specified";
            return Err(invalid_argument(METHOD, method, why));
        }
    }
    if let Some(key) = value(SERVICE_KEY)
        && !value(METHOD).is_some_and(|method| method.starts_with("aws:kms"))
    {
        let why = "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : \
                   aws:kms";
        return Err(invalid_argument(SERVICE_KEY, key, why));
    }
    if [ALGORITHM, KEY, KEY_MD5].iter().any(|name| headers.contains_key(*name)) {
        customer_key(value(ALGORITHM), value(KEY), value(KEY_MD5))?;
    }
    Err(header_not_implemented(first.as_str()))
}

/// Checks that the three headers of a customer key agree. Errors never contain the key.
fn customer_key(algorithm: Option<&str>, key: Option<&str>, key_md5: Option<&str>) -> S3Result<()> {
    let (name, why) = match (algorithm, key.map(base64_decode), key_md5) {
        (Some("AES256"), Some(Some(key)), Some(sum)) if key.len() == KEY_BYTES => {
            if base64_decode(sum).is_some_and(|sum| constant_time_eq(&sum, &md5(&key))) {
                return Ok(());
            }
            (KEY_MD5, "The calculated MD5 hash of the key did not match the hash that was provided.")
        }
        (Some("AES256"), None, _) => (KEY, "The request must provide an appropriate secret key."),
        (Some("AES256"), Some(_), None) => (KEY_MD5, "The request must provide the MD5 hash of the secret key."),
        (Some("AES256"), Some(_), Some(_)) => (KEY, "The secret key was invalid for the specified algorithm."),
        _ => (ALGORITHM, "The request must provide a valid encryption algorithm."),
    };
    Err(invalid_argument(name, "", why))
}

#[cfg(test)]
mod tests {
    use super::{ALGORITHM, KEY, KEY_MD5, METHOD, SERVICE_KEY, refuse};
    use crate::errors::Code;
    use http::{HeaderMap, HeaderName, HeaderValue};

    type Pairs<'a> = &'a [(&'static str, &'a str)];

    #[test]
    fn contradictory_headers_are_invalid_and_the_rest_is_not_implemented() {
        let (key, sum) = ("pO3upElrwuEXSoFwCfnZPdSsmt/xWeFa0N9KgDijwVs=", "DWygnHRtgiJ77HCm+1rvHw==");
        let customer = [(ALGORITHM, "AES256"), (KEY, key), (KEY_MD5, sum)];
        let cases: [(Pairs<'_>, Option<Code>); 13] = [
            (&[], None),
            (&customer, Some(Code::NotImplemented)),
            (&[(METHOD, "AES256")], Some(Code::NotImplemented)),
            (&[(METHOD, "aws:kms"), (SERVICE_KEY, "k")], Some(Code::NotImplemented)),
            (&[(METHOD, "aes:kms")], Some(Code::InvalidArgument)),
            (&[(METHOD, "AES256"), (SERVICE_KEY, "k")], Some(Code::InvalidArgument)),
            (&[(SERVICE_KEY, "k")], Some(Code::InvalidArgument)),
            (&[(METHOD, "AES256"), customer[0], customer[1], customer[2]], Some(Code::InvalidArgument)),
            (&[customer[0]], Some(Code::InvalidArgument)),
            (&[customer[0], customer[1]], Some(Code::InvalidArgument)),
            (&[customer[1], customer[2]], Some(Code::InvalidArgument)),
            (&[customer[0], customer[1], (KEY_MD5, "AAAAAAAAAAAAAAAAAAAAAA==")], Some(Code::InvalidArgument)),
            (&[customer[0], (KEY, "c2hvcnQ="), customer[2]], Some(Code::InvalidArgument)),
        ];
        for (pairs, code) in cases {
            let headers: HeaderMap = pairs
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()))
                .collect();
            assert_eq!(refuse(&headers).err().map(|error| error.code), code, "{pairs:?}");
        }
    }
}
