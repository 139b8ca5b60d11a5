//! What can be set about the gateway. Plain data; only `src/` reads files, flags and environment.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use crypto::suite::gcm::GcmSuite;
use platform::Platform;
use platform::tls::{ClientTls, ServerTls};
use policy::acl::ObjectOwnership;
use policy::network::Network;
use s3_client::egress::Egress;
use s3_client::proxy::{Proxy, ProxyRule};
use serde::Deserialize;
use telemetry::audit::config::AuditConfig;
use telemetry::trace::span::TraceSink;

use crate::sign_in_config::SignInConfig;

#[derive(Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The region clients must sign for. Default `us-east-1`.
    pub region: String,
    /// Domains under which `BUCKET.DOMAIN` is a bucket (without port). Default: `localhost`, and
    /// path style always works.
    pub domains: Vec<String>,
    /// Domains under which `BUCKET.DOMAIN` is the website of a bucket, on the port for websites. Default: `localhost`, and a
    /// bucket that is named as its host always works.
    pub website_domains: Vec<String>,
    /// The address of a website, with `{bucket}` in place of its name, if their port is open.
    #[serde(skip)]
    pub website_url: Option<String>,
    /// Whose behaviour clients get where AWS and MinIO differ. `minio` also turns on `ignore_acls`, `accept_any_region`
    /// and `assume_role_ignores_arn`, and makes an empty `cors_allow_origins` mean every origin. Default `aws`.
    pub compatibility: Dialect,
    /// Whether presigned links and POST forms may use Signature Version 2. Default true.
    pub signature_v2: bool,
    /// Seconds that temporary credentials last at most, whatever was asked for. Default 604800, a week.
    pub session_max_s: u64,
    /// The longest retention in compliance mode that a tenant may ask for, in days; not even the operator can end one. Default: no limit.
    pub tenant_compliance_max_days: Option<u64>,
    /// The object ownership of a new bucket whose creator names none. Default `BucketOwnerEnforced`: no ACLs.
    pub object_ownership: ObjectOwnership,
    /// Whether ACL headers are accepted without effect where ACLs are disabled. Default false: they are refused.
    pub ignore_acls: bool,
    /// Whether signatures may name any region. Default false.
    pub accept_any_region: bool,
    /// Whether an AssumeRole that names no existing role starts a session of the sender. Default false: it is refused.
    pub assume_role_ignores_arn: bool,
    /// Origins that browsers may call from where a bucket has no CORS rules; each may have one `*`. Default: none.
    pub cors_allow_origins: Vec<String>,
    /// Addresses and CIDR ranges of proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` are believed. Default: none.
    pub trusted_proxies: Vec<Network>,
    /// Host names, addresses and CIDR ranges that outbound requests may reach although they are private or speak plain
    /// HTTP. Default: none.
    pub outbound_allow: Vec<String>,
    /// The HTTP proxy for providers, directories, webhooks, brokers and traces, as `http://HOST:PORT` or
    /// `http://USER:PASSWORD@HOST:PORT`. Default: none.
    pub outbound_proxy: Option<String>,
    /// Domains, addresses and CIDR ranges that are reached without that proxy. Default: none.
    pub outbound_no_proxy: Vec<String>,
    /// Identity providers of accounts that need a token or have their own certificate authority, by any name. Default: none.
    pub issuers: BTreeMap<String, IssuerAccess>,
    /// The URL at which clients reach S3, for shared links and lines to paste. Default: the listener's.
    pub public_url: Option<String>,
    /// The OTLP/HTTP endpoint of a collector for traces. Default: none, nothing is traced.
    pub otlp_endpoint: Option<String>,
    /// Of the requests without `traceparent`, one in this many is traced. Default 1.
    pub trace_one_in: NonZeroU64,
    /// Takes the spans of traced requests.
    #[serde(skip)]
    pub traces: Option<TraceSink>,
    /// The certificate authorities that outbound requests trust.
    #[serde(skip)]
    pub outbound_tls: Option<ClientTls>,
    /// The cipher of newly encrypted objects. Default `aes-256-gcm`.
    pub cipher: Cipher,
    /// Refuse SSE-C without TLS to this gateway or to a trusted proxy. Default false, since TLS often ends at a proxy.
    pub sse_c_needs_tls: bool,
    /// Create a KMS key when a write names one that does not exist. Default false: the write is refused.
    pub create_kms_keys: bool,
    /// Connections held at once; beyond it the one idle longest is closed. Default 4096.
    pub connections_max: usize,
    /// Seconds a client may take for a request's head. Default 20.
    pub header_timeout_s: u64,
    /// Seconds a connection may be idle between requests. Default 120.
    pub idle_timeout_s: u64,
    /// Seconds for which a request body may stall. A client that reads nothing of a response for this long may also be
    /// evicted for another. Default 30.
    pub body_timeout_s: u64,
    /// Bytes that bodies in flight, in both directions, may hold; beyond it requests get 503 SlowDown. Default: a
    /// quarter of the memory that the process may use, at most 2 GiB, plus 1/32 of the memory beyond 32 GiB.
    pub memory_budget_bytes: Option<u64>,
    /// Requests that took longer than this many milliseconds are logged. Default 1000.
    pub slow_request_ms: u64,
    /// Where event notifications can go, by name. Default: nowhere.
    pub notify: BTreeMap<String, NotifyTarget>,
    /// Seconds for which lines of access logs are gathered into one object. Default 10.
    pub access_log_period_s: u64,
    /// The audit log and the administrator roles, from the section `[audit]`.
    #[serde(skip)]
    pub audit: AuditConfig,
    /// The section `[sign_in]`.
    #[serde(skip)]
    pub sign_in: SignInConfig,
    /// Certificate and key; plain HTTP without.
    #[serde(skip)]
    pub tls: Option<ServerTls>,
}

/// The ciphers of objects, by their names in the configuration.
#[derive(Clone, Copy, Deserialize)]
pub enum Cipher {
    #[serde(rename = "aes-256-gcm")]
    Aes256Gcm,
    #[serde(rename = "sm4-gcm")]
    Sm4Gcm,
}

impl From<Cipher> for GcmSuite {
    fn from(cipher: Cipher) -> GcmSuite {
        match cipher {
            Cipher::Aes256Gcm => GcmSuite::Aes256,
            Cipher::Sm4Gcm => GcmSuite::Sm4,
        }
    }
}

/// A webhook, a broker or a file that receives events.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NotifyTarget {
    /// The URL to which each event is posted.
    pub webhook: Option<String>,
    /// The URL of a NATS, AMQP or Kafka broker to which each event is published.
    pub broker: Option<String>,
    /// The user at the broker.
    pub user: Option<String>,
    /// That user's password.
    pub password: Option<String>,
    /// The bearer token that the webhook expects, or the token of NATS.
    pub token: Option<String>,
    /// The certificate authorities of the webhook or broker, in PEM. Default: those of this machine.
    pub ca_file: Option<PathBuf>,
    /// The file to which each event is appended as a line.
    pub file: Option<PathBuf>,
    /// Whose messages the receiver expects. Default: as `compatibility` in `[s3]`.
    pub format: Option<Dialect>,
}

/// How the keys of one OpenID Connect provider are fetched.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IssuerAccess {
    /// The provider's URL, exactly as its tokens name it. It needs no entry in `outbound_allow`. Default: required.
    pub url: String,
    /// A file with the bearer token that the provider demands. It is read for each request. Default: none.
    pub token_file: Option<PathBuf>,
    /// The provider's certificate authorities, in PEM. Default: those of this machine.
    pub ca_file: Option<PathBuf>,
    /// What `ca_file` holds.
    #[serde(skip)]
    pub tls: Option<ClientTls>,
}

/// The dialects of S3 and of its events, by their names in the configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
    #[default]
    Aws,
    Minio,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            region: "us-east-1".to_owned(),
            domains: vec!["localhost".to_owned()],
            website_domains: vec!["localhost".to_owned()],
            website_url: None,
            compatibility: Dialect::Aws,
            signature_v2: true,
            session_max_s: 604_800,
            tenant_compliance_max_days: None,
            object_ownership: ObjectOwnership::default(),
            ignore_acls: false,
            accept_any_region: false,
            assume_role_ignores_arn: false,
            cors_allow_origins: Vec::new(),
            trusted_proxies: Vec::new(),
            outbound_allow: Vec::new(),
            outbound_proxy: None,
            outbound_no_proxy: Vec::new(),
            issuers: BTreeMap::new(),
            public_url: None,
            otlp_endpoint: None,
            trace_one_in: NonZeroU64::MIN,
            traces: None,
            outbound_tls: None,
            cipher: Cipher::Aes256Gcm,
            sse_c_needs_tls: false,
            create_kms_keys: false,
            connections_max: 4096,
            header_timeout_s: 20,
            idle_timeout_s: 120,
            body_timeout_s: 30,
            memory_budget_bytes: None,
            slow_request_ms: 1_000,
            notify: BTreeMap::new(),
            access_log_period_s: 10,
            audit: AuditConfig::default(),
            sign_in: SignInConfig::default(),
            tls: None,
        }
    }
}

impl Config {
    /// The client for URLs that users choose.
    pub fn egress(&self, platform: &Platform) -> Egress {
        self.egress_trusting(platform, None)
    }

    /// The same with other certificate authorities than those of this machine.
    pub fn egress_trusting(&self, platform: &Platform, tls: Option<ClientTls>) -> Egress {
        let tls = tls.or_else(|| self.outbound_tls.clone());
        Egress::new(platform, self.outbound_allow.clone(), tls).with_proxy(self.proxy_rule())
    }

    /// The client for servers that the operator has named. Without `tls` it trusts the authorities of this machine.
    pub fn operator_egress(&self, platform: &Platform, tls: Option<ClientTls>) -> Egress {
        Egress::of_operator(platform, tls.or_else(|| self.outbound_tls.clone())).with_proxy(self.proxy_rule())
    }

    /// The client for the providers through which people sign in.
    pub fn sign_in_egress(&self, platform: &Platform) -> Egress {
        self.operator_egress(platform, self.sign_in.tls.clone())
    }

    pub fn proxy_rule(&self) -> Option<ProxyRule> {
        let proxy = Proxy::parse(self.outbound_proxy.as_deref()?)?;
        Some(ProxyRule { proxy, exempt: self.outbound_no_proxy.clone() })
    }

    /// Turns on the single settings that `compatibility` includes.
    pub fn apply_compatibility(&mut self) {
        if !self.is_like_minio() {
            return;
        }
        self.ignore_acls = true;
        self.accept_any_region = true;
        self.assume_role_ignores_arn = true;
        if self.cors_allow_origins.is_empty() {
            self.cors_allow_origins.push("*".to_owned());
        }
    }

    pub fn is_like_minio(&self) -> bool {
        self.compatibility == Dialect::Minio
    }

    /// The dialect of the messages that a notification target gets.
    pub fn notify_format(&self, target: &str) -> Dialect {
        self.notify.get(target).and_then(|target| target.format).unwrap_or(self.compatibility)
    }

    /// Writes domains as hosts are compared: in lower case, without a port and without the dot that ends a full name.
    pub fn normalise_domains(&mut self) {
        for domain in self.domains.iter_mut().chain(&mut self.website_domains) {
            let name = domain.trim().trim_start_matches("*.").trim_matches('.').to_ascii_lowercase();
            let bare = name.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
            *domain = bare.map_or(name.as_str(), |(host, _)| host).trim_end_matches('.').to_owned();
        }
        self.domains.retain(|domain| !domain.is_empty());
    }

    pub fn header_timeout(&self) -> Duration {
        Duration::from_secs(self.header_timeout_s)
    }

    pub fn idle_timeout(&self) -> Duration {
        Duration::from_secs(self.idle_timeout_s)
    }

    pub fn body_timeout(&self) -> Duration {
        Duration::from_secs(self.body_timeout_s)
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

    #[test]
    fn domains_are_normalised() {
        let domains = ["S3.Example.com", "store.lan:9000", "a.b.", ".c", "*.d", "", "s3.local.:9000"];
        let mut config = Config { domains: domains.map(str::to_owned).to_vec(), ..Config::default() };
        config.normalise_domains();
        assert_eq!(config.domains, ["s3.example.com", "store.lan", "a.b", "c", "d", "s3.local"]);
    }

    #[test]
    fn unknown_keys_are_refused() {
        assert!(serde_json::from_str::<Config>("{\"region\":\"eu\"}").is_ok_and(|config| config.region == "eu"));
        assert!(serde_json::from_str::<Config>("{\"regoin\":\"eu\"}").is_err());
    }
}
