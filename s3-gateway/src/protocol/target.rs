//! Which bucket and key a request means: path style or virtual host. Pure.
//!
//! Invariant: keys are the decoded bytes of the path, nothing more; they are never normalised and
//! never become paths of a file system.

use http::HeaderMap;
use http::request::Parts;
use s3_client::uri::{self, Query};

use crate::errors::{Code, S3Error, S3Result};

#[derive(Clone, Debug, Default)]
pub struct RequestTarget {
    /// None for the service itself.
    pub bucket: Option<String>,
    /// None for the bucket itself.
    pub key: Option<String>,
    pub query: Query,
    /// The host names the bucket, not the path.
    is_in_host: bool,
}

impl RequestTarget {
    /// Reads path, query and host. `domains` are those whose subdomains are buckets.
    pub fn read(parts: &Parts, domains: &[String]) -> S3Result<RequestTarget> {
        let host = host(&parts.headers)?;
        let query = Query::parse(parts.uri.query().unwrap_or("")).ok_or(Code::InvalidURI)?;
        let path = uri::decode_text_path(parts.uri.path()).ok_or(Code::InvalidURI)?;
        let path = path.strip_prefix('/').unwrap_or(&path);
        let in_host = bucket_of_host(&host, domains);
        let is_in_host = in_host.is_some();
        let (bucket, key) = match in_host {
            Some(bucket) => (Some(bucket.to_owned()), path),
            None => match path.split_once('/') {
                Some((bucket, key)) => (Some(bucket.to_owned()), key),
                None => (Some(path.to_owned()), ""),
            },
        };
        if bucket.as_deref() == Some("") && !key.is_empty() {
            return Err(S3Error::new(Code::InvalidURI, "The path must not begin with two slashes."));
        }
        let some = |text: String| (!text.is_empty()).then_some(text);
        Ok(RequestTarget { bucket: bucket.and_then(some), key: some(key.to_owned()), query, is_in_host })
    }

    /// Reads a request for a website. A host below none of the `domains` is itself the bucket's name. The query belongs to the page.
    pub fn of_website(parts: &Parts, domains: &[String]) -> S3Result<RequestTarget> {
        let host = host(&parts.headers)?;
        let host = host.trim_end_matches('.');
        let path = uri::decode_text_path(parts.uri.path()).ok_or(Code::InvalidURI)?;
        Ok(RequestTarget {
            bucket: Some(bucket_of_host(host, domains).unwrap_or(host).to_owned()),
            key: path.strip_prefix('/').filter(|key| !key.is_empty()).map(str::to_owned),
            query: Query::default(),
            is_in_host: true,
        })
    }

    /// The address of an object of this bucket, in the style in which the client asked `host`.
    pub fn address_of(&self, scheme: &str, host: &str, bucket: &str, key: &str) -> String {
        let key = uri::encode_path(key);
        if self.is_in_host { format!("{scheme}://{host}/{key}") } else { format!("{scheme}://{host}/{bucket}/{key}") }
    }

    /// The bucket, if the host names it.
    pub fn bucket_in_host(&self) -> Option<&str> {
        self.bucket.as_deref().filter(|_| self.is_in_host)
    }

    /// `/bucket/key`, for error documents.
    pub fn resource(&self) -> String {
        match (&self.bucket, &self.key) {
            (Some(bucket), Some(key)) => format!("/{bucket}/{key}"),
            (Some(bucket), None) => format!("/{bucket}"),
            _ => "/".to_owned(),
        }
    }
}

/// The host without its port, in lower case. Exactly one `Host` header is needed.
fn host(headers: &HeaderMap) -> S3Result<String> {
    let mut values = headers.get_all(http::header::HOST).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return Err(S3Error::new(Code::BadRequest, "Exactly one Host header is required."));
    };
    let text = value.to_str().map_err(|_| S3Error::new(Code::BadRequest, "The Host header is not a host."))?;
    let name = match text.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => text,
    };
    Ok(name.to_ascii_lowercase())
}

/// The first label of AWS's own host names. It cannot be mistaken for a bucket, because bucket names have at least
/// three characters.
const API: &str = "s3";

/// `bucket` of `bucket.domain`; of several domains the longest counts, as one may be a subdomain of another.
fn bucket_of_host<'a>(host: &'a str, domains: &[String]) -> Option<&'a str> {
    if domains.iter().any(|domain| domain == host) {
        return None;
    }
    let of = |domain: &String| host.strip_suffix(domain.as_str())?.strip_suffix('.');
    domains
        .iter()
        .filter_map(of)
        .min_by_key(|bucket| bucket.len())
        .filter(|bucket| !bucket.is_empty() && *bucket != API)
}

#[cfg(test)]
mod tests {
    use super::RequestTarget;
    use crate::errors::Code;

    fn target(uri: &str, host: &str) -> Result<(Option<String>, Option<String>), Code> {
        let parts = http::Request::builder().uri(uri).header("host", host).body(()).unwrap().into_parts().0;
        let domains = ["s3.example.com", "localhost", "s3.localhost"].map(str::to_owned);
        RequestTarget::read(&parts, &domains).map(|t| (t.bucket, t.key)).map_err(|error| error.code)
    }

    fn pair(bucket: &str, key: &str) -> Result<(Option<String>, Option<String>), Code> {
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok((some(bucket), some(key)))
    }

    #[test]
    fn both_styles_name_buckets() {
        assert_eq!(target("/b/k", "localhost:9000"), pair("b", "k"));
        assert_eq!(target("/k/l", "b.localhost:9000"), pair("b", "k/l"));
        assert_eq!(target("/k", "a.b.S3.Example.com"), pair("a.b", "k"));
        assert_eq!(target("/", "b.localhost"), pair("b", ""));
        assert_eq!(target("/k", "b.s3.localhost"), pair("b", "k"));
        assert_eq!(target("/b/k", "s3.localhost"), pair("b", "k"));
        assert_eq!(target("/b/", "127.0.0.1:9000"), pair("b", ""));
        assert_eq!(target("/", "s3.example.com"), pair("", ""));
        assert_eq!(target("/b/k", "s3.s3.example.com"), pair("b", "k"));
        assert_eq!(target("/b/k", "[::1]:9000"), pair("b", "k"));
    }

    #[test]
    fn an_address_names_the_bucket_once() {
        let address = |uri: &str, host: &str| {
            let parts = http::Request::builder().uri(uri).header("host", host).body(()).unwrap().into_parts().0;
            let target = RequestTarget::read(&parts, &["localhost".to_owned()]).unwrap();
            target.address_of("http", host, "bucket", target.key.as_deref().unwrap())
        };
        assert_eq!(address("/bucket/a%20b/c", "localhost:9000"), "http://localhost:9000/bucket/a%20b/c");
        assert_eq!(address("/a%20b/c", "bucket.localhost:9000"), "http://bucket.localhost:9000/a%20b/c");
    }

    #[test]
    fn keys_are_not_normalised() {
        assert_eq!(target("/b/a%2Fb//../c+d%20", "h"), pair("b", "a/b//../c+d "));
        assert_eq!(target("/b//k", "h"), pair("b", "/k"));
        assert_eq!(target("/b/%00..%5C", "h"), pair("b", "\0..\\"));
        assert_eq!(target("/b/%ff", "h"), Err(Code::InvalidURI));
        assert_eq!(target("/b/%2", "h"), Err(Code::InvalidURI));
    }
}
