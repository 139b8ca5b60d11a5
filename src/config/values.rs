//! Judges settings beyond their types: finds what a server could not start with, or would not heed. Pure.

use std::ops::RangeInclusive;

use brokers::settings::BrokerSettings;
use cli::input::addresses::{host_and_port, is_authority, is_host, is_host_name};
use node::gateways::event_sink::login_of;
use policy::network::Network;
use s3_client::egress::Url;
use s3_client::proxy::Proxy;
use s3_gateway::config::{Config, NotifyTarget};
use s3_gateway::event_targets::check_name;
use telemetry::trace::export::traces_url;
use types::names::BucketName;
use types::redundancy::Redundancy;

use super::keys::Severity::{self, Fatal, FatalIfUsed, Warning};
use super::keys::{Fault, FileConfig, ServerSection};

/// 0 does not turn a timeout off, and the upper bound is over a century.
const TIMEOUT_S: RangeInclusive<u64> = 1..=u32::MAX as u64;
/// Less is a figure in the wrong unit.
const MEMORY_BUDGET_MIN_BYTES: u64 = 64 << 10;
/// With less, not even the smallest object can be written.
const MEMORY_BUDGET_USABLE_BYTES: u64 = 4 << 10;

/// All that is wrong with the values of a file.
pub fn faults(config: &FileConfig) -> Vec<Fault> {
    let mut faults = of_server(&config.server);
    faults.extend(of_s3(&config.s3));
    if config.audit.roles.as_ref().is_some_and(|roles| roles.of("").is_some()) {
        faults.push(Fault::new(&["audit", "roles"], "an access key is empty"));
    }
    if let Err(text) = config.audit.check() {
        let (key, why) = text.split_once(": ").unwrap_or(("", &text));
        faults.push(Fault::new(&["audit", key], why));
    }
    faults
}

fn of_s3(s3: &Config) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut check = |key, severity, verdict: Result<(), String>| {
        faults.extend(verdict.err().map(|why| Fault::new(&["s3", key], why).with(severity)));
    };
    let fatal_if = |serves_nothing| if serves_nothing { Fatal } else { Warning };
    check("region", FatalIfUsed, region(&s3.region));
    check("public_url", FatalIfUsed, given(&s3.public_url).map_or(Ok(()), public_url));
    check("otlp_endpoint", FatalIfUsed, given(&s3.otlp_endpoint).map_or(Ok(()), otlp_endpoint));
    let is_proxy = given(&s3.outbound_proxy).is_none_or(|url| Proxy::parse(url).is_some());
    let no_proxy = "give http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT";
    check("outbound_proxy", Fatal, if is_proxy { Ok(()) } else { Err(no_proxy.into()) });
    check("header_timeout_s", fatal_if(s3.header_timeout_s == 0), within(s3.header_timeout_s, TIMEOUT_S));
    check("idle_timeout_s", Warning, within(s3.idle_timeout_s, TIMEOUT_S));
    check("body_timeout_s", fatal_if(s3.body_timeout_s == 0), within(s3.body_timeout_s, TIMEOUT_S));
    check("session_max_s", Fatal, at_least(s3.session_max_s, 1));
    check("connections_max", Fatal, at_least(s3.connections_max as u64, 1));
    if let Some(bytes) = s3.memory_budget_bytes {
        let severity = fatal_if(bytes < MEMORY_BUDGET_USABLE_BYTES);
        check("memory_budget_bytes", severity, at_least(bytes, MEMORY_BUDGET_MIN_BYTES));
    }
    faults.extend(of_list(["s3", "domains"], Fatal, &s3.domains, domain));
    faults.extend(of_list(["s3", "website_domains"], Fatal, &s3.website_domains, domain));
    faults.extend(of_list(["s3", "outbound_allow"], Fatal, &s3.outbound_allow, outbound_host));
    let exempt_host = |text: &str| outbound_host(text.strip_prefix('.').unwrap_or(text));
    faults.extend(of_list(["s3", "outbound_no_proxy"], Fatal, &s3.outbound_no_proxy, exempt_host));
    for (name, issuer) in &s3.issuers {
        if !Url::parse(&issuer.url).is_ok_and(|url| url.is_confidential()) {
            let why = "give the provider's URL, with https unless it is on this machine";
            faults.push(Fault::new(&["s3", "issuers", name, "url"], why));
        }
    }
    faults.extend(of_list(["s3", "cors_allow_origins"], Fatal, &s3.cors_allow_origins, cors_origin));
    faults.extend(s3.notify.iter().flat_map(|(name, target)| of_target(name, target)));
    faults
}

/// Clients write a region into host names and signatures.
pub fn region(text: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    require((1..=63).contains(&text.len()) && text.bytes().all(is_allowed), text, "1 to 63 of a-z, 0-9 and '-'")
}

/// Signatures cover the path, so a proxy cannot serve S3 below a prefix.
pub fn public_url(url: &str) -> Result<(), String> {
    let has_only_host = url.trim_end_matches('/').split_once("://").is_some_and(|(_, rest)| is_authority(rest));
    require(Url::parse(url).is_ok() && has_only_host, url, "http://HOST[:PORT] or https://HOST[:PORT], without a path")
}

pub fn otlp_endpoint(url: &str) -> Result<(), String> {
    if url.contains(['?', '#']) {
        return Err("the URL has a query or a fragment; give only its host and path".into());
    }
    traces_url(url).map(drop).map_err(|error| error.to_string())
}

/// A name under which buckets are hosts. The gateway drops a port, dots at the ends and a leading `*.`.
pub fn domain(text: &str) -> Result<(), String> {
    let bare = text.trim().trim_start_matches("*.").trim_start_matches('.');
    let name = host_and_port(bare).map_or(bare, |(host, _)| host);
    require(is_host_name(name), text, "a domain name, such as s3.example.com")
}

/// An entry that is neither a range nor a bare host would never match.
pub fn outbound_host(text: &str) -> Result<(), String> {
    let is_bare = is_host(text) && Url::parse(&format!("http://{text}")).is_ok_and(|url| url.host() == text);
    let is_valid = text.is_empty() || is_bare || Network::parse(text).is_some();
    require(is_valid, text, "a host name, an address or a CIDR range, without scheme, port or wildcard")
}

fn of_server(server: &ServerSection) -> Vec<Fault> {
    let mut faults = of_list(["server", "buckets"], FatalIfUsed, &server.buckets, bucket);
    for (key, text) in [("s3_addr", &server.s3_addr), ("admin_addr", &server.admin_addr)] {
        faults.extend(text.as_deref().and_then(|text| of_address(key, text)));
    }
    let mut check =
        |key, verdict: Result<(), String>| faults.extend(verdict.err().map(|why| Fault::new(&["server", key], why)));
    let redundancy = server.redundancy.as_deref().map(str::parse::<Redundancy>).transpose();
    check("redundancy", redundancy.map(drop).map_err(|error| error.to_string()));
    match (&server.tls_cert, &server.tls_key) {
        (Some(_), None) => check("tls_cert", Err("tls_cert and tls_key belong together".into())),
        (None, Some(_)) => check("tls_key", Err("tls_cert and tls_key belong together".into())),
        _ => {}
    }
    faults
}

/// A target with neither webhook nor file may still get one from `--notify`. No message quotes a URL or a token.
fn of_target(name: &str, target: &NotifyTarget) -> Vec<Fault> {
    let fault = |key, severity, why: &str| Some(Fault::new(&["s3", "notify", name, key], why).with(severity));
    if let Err(why) = check_name(name) {
        return vec![Fault::new(&["s3", "notify", name], why)];
    }
    let has_other_place = target.webhook.is_some() || target.file.is_some();
    let of_broker = match &target.broker {
        Some(_) if has_other_place => fault("broker", FatalIfUsed, "a target has only one of webhook, broker and file"),
        Some(url) => {
            BrokerSettings::new(url, login_of(target)).err().and_then(|why| fault("broker", FatalIfUsed, &why))
        }
        None if has_other_place && target.user.is_some() => fault("user", Fatal, "only a broker takes a user"),
        None if has_other_place && target.password.is_some() => {
            fault("password", Fatal, "only a broker takes a password")
        }
        None => None,
    };
    let of_place = match (&target.webhook, &target.file) {
        (Some(_), Some(_)) => fault("file", FatalIfUsed, "a target has either a webhook or a file"),
        (Some(url), None) => Url::parse(url).err().and_then(|error| fault("webhook", FatalIfUsed, &error.to_string())),
        (None, _) => None,
    };
    let of_token = match (&target.webhook, &target.file, &target.token) {
        (None, Some(_), Some(token)) => {
            fault("token", if token.is_empty() { Warning } else { FatalIfUsed }, "only a webhook takes a token")
        }
        (_, _, Some(token)) if token.trim().contains(char::is_control) => fault("token", Fatal, "it must be one line"),
        _ => None,
    };
    of_place.into_iter().chain(of_token).chain(of_broker).collect()
}

fn of_list(
    [section, key]: [&str; 2],
    severity: Severity,
    list: &[String],
    check: fn(&str) -> Result<(), String>,
) -> Vec<Fault> {
    let fault = |(index, member): (usize, &String)| {
        Some(Fault::new(&[section, key, &index.to_string()], check(member).err()?).with(severity))
    };
    list.iter().enumerate().filter_map(fault).collect()
}

/// Browsers send an origin without a path, not even a slash.
fn cors_origin(text: &str) -> Result<(), String> {
    let has_only_host = text.split_once("://").is_some_and(|(scheme, rest)| {
        let fits = |filling| is_authority(&rest.replace('*', filling));
        !scheme.is_empty() && !scheme.contains(char::is_whitespace) && (fits("a") || fits("1") || fits(""))
    });
    require(
        text == "*" || has_only_host && text.matches('*').count() <= 1,
        text,
        "* or SCHEME://HOST[:PORT] with one * at most",
    )
}

fn bucket(name: &str) -> Result<(), String> {
    match name.trim() {
        "" => Ok(()),
        name => BucketName::new(name).map(drop).map_err(|error| error.to_string()),
    }
}

fn of_address(key: &str, text: &str) -> Option<Fault> {
    let parts = text.rsplit_once(':').filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    let why = require(parts.is_some_and(|(host, _)| is_host(host)), text, "HOST:PORT").err()?;
    Some(Fault::new(&["server", key], why).with(if parts.is_some() { FatalIfUsed } else { Fatal }))
}

/// An empty URL turns its setting off.
fn given(url: &Option<String>) -> Option<&str> {
    url.as_deref().filter(|url| !url.is_empty())
}

fn within(number: u64, range: RangeInclusive<u64>) -> Result<(), String> {
    if range.contains(&number) {
        Ok(())
    } else {
        Err(format!("{number} is not between {} and {}", range.start(), range.end()))
    }
}

fn at_least(number: u64, min: u64) -> Result<(), String> {
    if number >= min { Ok(()) } else { Err(format!("{number} is less than {min}")) }
}

fn require(is_valid: bool, text: &str, expected: &str) -> Result<(), String> {
    if is_valid { Ok(()) } else { Err(format!("{text:?} is not {expected}")) }
}
