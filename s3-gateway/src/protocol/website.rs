//! A bucket's website configuration, and where its rules send a browser. Pure.

use http::StatusCode;
use http::uri::Authority;
use s3_client::uri;
use s3_client::xml::read::Element;
use s3_client::xml::schema::require;
use types::names::KEY_LEN_MAX;

use crate::errors::{Code, S3Error, S3Result, invalid_argument};

const RULES_MAX: usize = 50;

#[derive(Default)]
pub struct Website {
    /// What is appended to the key of a folder. It is empty if a rule redirects all requests.
    pub index_suffix: String,
    pub error_key: Option<String>,
    rules: Vec<RoutingRule>,
}

struct RoutingRule {
    key_prefix: String,
    /// The rule applies only after the lookup has failed with this status.
    error_status: Option<u16>,
    protocol: Option<String>,
    /// A host, and perhaps a path below it.
    host: Option<String>,
    new_prefix: Option<String>,
    new_key: Option<String>,
    status: StatusCode,
}

/// How the browser has reached the website.
#[derive(Clone, Copy)]
pub struct SiteOrigin<'a> {
    pub scheme: &'a str,
    pub host: &'a str,
}

pub struct Redirect {
    pub status: StatusCode,
    pub location: String,
}

impl Website {
    pub fn read(root: &Element) -> S3Result<Website> {
        root.allow(&["IndexDocument", "ErrorDocument", "RedirectAllRequestsTo", "RoutingRules"], &[])?;
        if let Some(all) = root.child("RedirectAllRequestsTo") {
            if root.children.len() > 1 {
                return Err(invalid_argument(
                    &all.name,
                    "",
                    "A redirect of all requests excludes documents and rules.",
                ));
            }
            all.allow(&["HostName", "Protocol"], &[])?.required("HostName")?;
            return Ok(Website { rules: vec![RoutingRule::to(all)?], ..Website::default() });
        }
        let no_index =
            || invalid_argument("IndexDocument", "", "A website needs an index document, or redirects all requests.");
        let index_suffix = document_key(root.child("IndexDocument").ok_or_else(no_index)?, "Suffix")?;
        if index_suffix.contains('/') {
            return Err(invalid_argument("IndexDocument", &index_suffix, "The suffix must not contain a slash."));
        }
        let list = root.child("RoutingRules").map(|list| list.allow(&[], &["RoutingRule"])).transpose()?;
        let rules: Vec<_> =
            list.iter().flat_map(|list| &list.children).map(RoutingRule::read).collect::<S3Result<_>>()?;
        if rules.len() > RULES_MAX {
            return Err(S3Error::new(
                Code::InvalidRequest,
                format!("A website has at most {RULES_MAX} routing rules."),
            ));
        }
        let error_key = root.child("ErrorDocument").map(|document| document_key(document, "Key")).transpose()?;
        Ok(Website { index_suffix, error_key, rules })
    }

    /// The redirect of the first rule that matches: before the lookup, or after it has failed with `error_status`.
    pub fn redirect(&self, origin: SiteOrigin<'_>, key: &str, error_status: Option<u16>) -> Option<Redirect> {
        let rule =
            self.rules.iter().find(|rule| rule.error_status == error_status && key.starts_with(&rule.key_prefix))?;
        let path = match (&rule.new_key, &rule.new_prefix) {
            (Some(new_key), _) => as_written(new_key),
            (_, Some(new_prefix)) => as_written(new_prefix) + &uri::encode_path(&key[rule.key_prefix.len()..]),
            _ => uri::encode_path(key),
        };
        let scheme = rule.protocol.as_deref().unwrap_or(origin.scheme);
        let host = as_written(rule.host.as_deref().unwrap_or(origin.host));
        Some(Redirect { status: rule.status, location: format!("{scheme}://{host}/{path}") })
    }
}

impl RoutingRule {
    fn read(element: &Element) -> S3Result<RoutingRule> {
        let fields = ["HostName", "Protocol", "ReplaceKeyPrefixWith", "ReplaceKeyWith", "HttpRedirectCode"];
        let mut rule = RoutingRule::to(
            element.allow(&["Condition", "Redirect"], &[])?.required("Redirect")?.allow(&fields, &[])?,
        )?;
        let Some(condition) = element.child("Condition") else { return Ok(rule) };
        require(!condition.allow(&["KeyPrefixEquals", "HttpErrorCodeReturnedEquals"], &[])?.children.is_empty())?;
        rule.key_prefix = text(condition, "KeyPrefixEquals").unwrap_or_default();
        rule.error_status = condition.value("HttpErrorCodeReturnedEquals")?;
        ensure(
            rule.error_status.is_none_or(|status| (400..600).contains(&status)),
            "An error code lies between 400 and 599.",
        )?;
        Ok(rule)
    }

    /// A rule without conditions.
    fn to(redirect: &Element) -> S3Result<RoutingRule> {
        require(!redirect.children.is_empty())?;
        let status = redirect.value("HttpRedirectCode")?.unwrap_or(301);
        ensure(matches!(status, 301..=305 | 307 | 308), "The code of a redirect is 301 to 305, 307 or 308.")?;
        let rule = RoutingRule {
            key_prefix: String::new(),
            error_status: None,
            protocol: redirect.value("Protocol")?,
            host: redirect.value("HostName")?,
            new_prefix: text(redirect, "ReplaceKeyPrefixWith"),
            new_key: text(redirect, "ReplaceKeyWith"),
            status: StatusCode::from_u16(status).map_err(|_| Code::InvalidRequest)?,
        };
        ensure(matches!(rule.protocol.as_deref(), None | Some("http" | "https")), "The protocol is http or https.")?;
        ensure(rule.host.as_deref().is_none_or(is_host_with_path), "HostName begins with a host, without a scheme.")?;
        ensure(
            rule.new_key.is_none() || rule.new_prefix.is_none(),
            "A rule replaces the key or its prefix, not both.",
        )?;
        Ok(rule)
    }
}

/// Whether the text is a host, with or without a port.
pub fn is_host(text: &str) -> bool {
    !text.contains('@') && text.parse::<Authority>().is_ok_and(|authority| !authority.host().is_empty())
}

/// AWS puts a slash and the key behind whatever a `HostName` says, and people use that to redirect into a folder.
fn is_host_with_path(text: &str) -> bool {
    let (host, path) = text.split_once('/').unwrap_or((text, ""));
    is_host(host) && !host.ends_with(':') && !path.contains(char::is_control) || is_host(text)
}

/// Whether the text may be an object's `x-amz-website-redirect-location`.
pub fn is_redirect_location(text: &str) -> bool {
    text.len() <= 2048 && ["/", "http://", "https://"].iter().any(|beginning| text.starts_with(beginning))
}

/// Encodes only what no URL can hold. Single-page applications write `#!/` or a query into their rules.
pub fn as_written(text: &str) -> String {
    let spelt = |byte: u8| if byte.is_ascii_graphic() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(spelt).collect()
}

fn document_key(document: &Element, field: &str) -> S3Result<String> {
    let key = &document.allow(&[field], &[])?.required(field)?.text;
    if !(1..=KEY_LEN_MAX).contains(&key.len()) {
        return Err(invalid_argument(&document.name, key, format!("{field} has 1 to {KEY_LEN_MAX} bytes.")));
    }
    Ok(key.clone())
}

fn text(element: &Element, name: &str) -> Option<String> {
    element.child(name).map(|child| child.text.clone())
}

fn ensure(is_valid: bool, why: &'static str) -> S3Result<()> {
    if is_valid { Ok(()) } else { Err(S3Error::new(Code::InvalidRequest, why)) }
}
