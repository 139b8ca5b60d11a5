//! Where a remote lies: its URL taken apart.

use crate::error::{RemoteError, Result};

const URL_LEN_MAX: usize = 700;
/// Alibaba's OSS refuses path style.
const ALWAYS_VIRTUAL_HOSTED: &str = ".aliyuncs.com";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    pub is_https: bool,
    /// An IPv6 address keeps its brackets.
    host: String,
    port: u16,
    pub(super) bucket: String,
    /// The key prefix. It is empty, or ends with a slash.
    pub(super) prefix: String,
    pub is_virtual_hosted: bool,
}

impl Location {
    /// Reads `https://HOST/BUCKET/PREFIX`. The prefix is taken as it is, without decoding.
    pub fn parse(url: &str, is_virtual_hosted: bool) -> Result<Location> {
        let invalid = |why: &str| {
            RemoteError::Invalid(format!(
                "the URL {why}; it has the form https://HOST/BUCKET or https://HOST/BUCKET/PREFIX"
            ))
        };
        let url = url.trim();
        let (is_https, rest) = match url.strip_prefix("s3:").unwrap_or(url).split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            _ => return Err(invalid("does not begin with https:// or http://")),
        };
        if url.len() > URL_LEN_MAX
            || rest.contains(|character: char| character.is_control() || "?#".contains(character))
        {
            return Err(invalid("is too long, or has a query or a control character"));
        }
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
            None => (authority, Some(if is_https { 443 } else { 80 })),
        };
        let is_made_of = |text: &str, others: &str| {
            !text.is_empty() && text.chars().all(|one| one.is_ascii_alphanumeric() || others.contains(one))
        };
        let is_host =
            is_made_of(host, ".-_") || host.starts_with('[') && host.ends_with(']') && is_made_of(host, "[]:.");
        let Some(port) = port.filter(|_| is_host) else { return Err(invalid("has a user name, or no host and port")) };
        let mut names = path.trim_end_matches('/').split('/');
        let bucket =
            names.next().filter(|bucket| is_made_of(bucket, ".-_")).ok_or_else(|| invalid("names no bucket"))?;
        if names.clone().chain([bucket]).any(|name| ["", ".", ".."].contains(&name)) {
            return Err(invalid("has an empty name, `.` or `..` in its path"));
        }
        let host = host.to_ascii_lowercase();
        let is_virtual_hosted = is_virtual_hosted || host.ends_with(ALWAYS_VIRTUAL_HOSTED);
        if is_virtual_hosted && host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok() {
            return Err(RemoteError::Invalid("virtual-hosted style needs a host name, not an address".into()));
        }
        let prefix = names.map(|name| format!("{name}/")).collect();
        Ok(Location { is_https, host, port, bucket: bucket.to_owned(), prefix, is_virtual_hosted })
    }

    /// The canonical URL, which is the same for all spellings of this location.
    pub fn url(&self) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        format!("{scheme}://{}{}/{}/{}", self.host, self.port_suffix(), self.bucket, self.prefix)
            .trim_end_matches('/')
            .to_owned()
    }

    /// The HOST:PORT to connect to. Subdomains of `localhost` are mapped to `localhost` itself (RFC 6761), which not
    /// every resolver does.
    pub(super) fn address(&self) -> String {
        let host = if self.host == "localhost" { self.host.clone() } else { self.host_name() };
        format!("{host}:{}", self.port)
    }

    pub(super) fn host_header(&self) -> String {
        self.host_name() + &self.port_suffix()
    }

    /// The path of the request for a key; for the bucket if that is empty.
    pub(super) fn path(&self, key: &str) -> String {
        match (self.is_virtual_hosted, key) {
            (true, _) => key.to_owned(),
            (false, "") => self.bucket.clone(),
            (false, _) => format!("{}/{key}", self.bucket),
        }
    }

    fn host_name(&self) -> String {
        if self.is_virtual_hosted { format!("{}.{}", self.bucket, self.host) } else { self.host.clone() }
    }

    fn port_suffix(&self) -> String {
        if self.port == if self.is_https { 443 } else { 80 } { String::new() } else { format!(":{}", self.port) }
    }
}

/// Refuses new certificates to trust for a URL without TLS, where they would protect nothing.
pub fn check_authorities(url: &str, ca_pem: Option<&str>) -> Result<()> {
    if ca_pem.is_some_and(|pem| !pem.is_empty()) && !Location::parse(url, false)?.is_https {
        let text = "certificates are not checked for an http:// URL; write https://, or leave --remote-ca-file out";
        return Err(RemoteError::Invalid(text.into()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Location;

    #[test]
    fn the_bucket_is_in_the_path_or_in_the_host() {
        let request = |url: &str, is_virtual_hosted: bool| {
            let location = Location::parse(url, is_virtual_hosted).expect(url);
            [location.address(), location.host_header(), location.path(&format!("{}config", location.prefix))].join(" ")
        };
        assert_eq!(request("http://[::1]:9000/b", false), "[::1]:9000 [::1]:9000 b/config");
        assert_eq!(request("https://s3.example.com/b/x/y/", false), "s3.example.com:443 s3.example.com b/x/y/config");
        assert_eq!(request("https://s3.example.com/b/x", true), "b.s3.example.com:443 b.s3.example.com x/config");
        assert_eq!(request("https://oss.aliyuncs.com/b", false), "b.oss.aliyuncs.com:443 b.oss.aliyuncs.com config");
    }

    #[test]
    fn spellings_of_one_place_give_one_url() {
        for url in [" s3:HTTPS://S3.example.com:443/b/x/ ", "https://s3.example.com/b/x"] {
            assert_eq!(Location::parse(url, false).expect(url).url(), "https://s3.example.com/b/x");
        }
    }

    #[test]
    fn odd_urls_are_refused() {
        let urls = "s3://b ftp://h/b https://h https://h/ https:///b https://u:p@h/b https://h:0/b https://h:x/b https://h/b?x \
            https://h/b//x https://h/b/../x https://h/.. https://[::1/b";
        urls.split(' ').for_each(|url| assert!(Location::parse(url, false).is_err(), "{url}"));
        assert!(Location::parse("http://10.0.0.1/b", true).is_err());
    }
}
