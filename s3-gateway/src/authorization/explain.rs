//! Answers "may this key do that, and why" without a request. Conditions see no client address and no headers.

use std::sync::LazyLock;

use client::object::api::BucketInfo;
use client::object::metadata::ObjectMeta;
use client::object::settings::BucketSettings;
use policy::decision::{CallerPolicies, Decision};
use policy::principal::{AccountId, Caller};
use proto::bucket_copy::CopiedFrom;

use super::permissions;
use super::policy_context::PolicyContext;
use super::required::RequiredPermissions;
use crate::accounts::context::GlobalContext;
use crate::accounts::peer::Peer;
use crate::accounts::sender::Identity;
use crate::config::Config;
use crate::gateway::Gateway;

/// A hypothetical request, whose authorization is evaluated without executing it.
#[derive(Clone, Copy)]
pub struct Question<'a> {
    pub identity: &'a Identity,
    pub bucket: &'a BucketInfo,
    /// From [`action_named`].
    pub action: &'static str,
    /// The object's key. Without one, an action on objects is asked for the whole bucket.
    pub key: Option<&'a str>,
    /// The object that is stored under the key.
    pub object: Option<&'a ObjectMeta>,
}

/// The S3 action of this name, in any case, with or without `s3:`.
pub fn action_named(name: &str) -> Option<&'static str> {
    static ALL: LazyLock<Vec<String>> = LazyLock::new(policy::actions::all);
    let is_named =
        |action: &&str| [action, action.trim_start_matches("s3:")].iter().any(|one| one.eq_ignore_ascii_case(name));
    ALL.iter().map(String::as_str).find(is_named)
}

impl Question<'_> {
    pub fn is_allowed(&self, gateway: &Gateway) -> bool {
        self.decide(gateway) == Decision::Allowed
    }

    /// The decision and the code of the sentence that explains it. The deciding policy is found by leaving others out.
    pub fn explain(&self, gateway: &Gateway) -> (bool, &'static str) {
        let copied_from = self.bucket.copied_from().map(CopiedFrom::to_setting);
        let bucket = &BucketInfo { settings: BucketSettings::new(Vec::from_iter(copied_from)), ..self.bucket.clone() };
        let policies =
            CallerPolicies { identity: self.identity.policies.identity.clone(), ..CallerPolicies::default() };
        let unlimited = Question { identity: &Identity { policies, ..self.identity.clone() }, ..*self };
        let decision = self.decide(gateway);
        let without_bucket = Question { bucket, ..*self }.decide(gateway);
        let why = match (decision, decision == without_bucket) {
            (Decision::Allowed, _) if self.identity.is_root => "why.root",
            (Decision::Allowed, true) if matches!(self.identity.caller, Caller::Root(_)) => "why.owner",
            (Decision::Allowed, true) => "why.user_policy",
            (Decision::Allowed, false) => "why.bucket_allows",
            (Decision::ExplicitDeny, true) => "why.user_denies",
            (Decision::ExplicitDeny, false) => "why.bucket_denies",
            (Decision::ImplicitDeny, _) if unlimited.is_allowed(gateway) => "why.limited",
            (Decision::ImplicitDeny, _) => "why.nothing_allows",
        };
        (decision == Decision::Allowed, why)
    }

    fn decide(&self, gateway: &Gateway) -> Decision {
        let Question { identity, bucket, action, key, object } = *self;
        let owner = AccountId::of(&bucket.owner);
        let as_owner = identity.is_root.then(|| Identity { caller: Caller::Root(owner), ..identity.clone() });
        let global = GlobalContext {
            identity: as_owner.as_ref().unwrap_or(identity),
            peer: usual_peer(&gateway.config),
            headers: &http::HeaderMap::new(),
            region: &gateway.config.region,
            now_ms: gateway.platform.clock().unix_ms(),
        };
        let mut need = RequiredPermissions::default();
        if action.contains("Bucket") || action.ends_with("Configuration") {
            key.inspect(|prefix| need.state("s3:prefix", *prefix));
        } else {
            need.key = Some(key.unwrap_or("*").to_owned());
        }
        PolicyContext { global, mechanism: None, bucket, need: &need, object }
            .decide(&permissions::of_action(action), owner)
    }
}

/// A client at an unknown address that uses the gateway's own or public URL.
fn usual_peer(config: &Config) -> Peer {
    let is_public_secure = config.public_url.as_ref().is_some_and(|url| url.starts_with("https:"));
    Peer {
        address: None,
        is_secure: config.tls.is_some() || is_public_secure && !config.trusted_proxies.is_empty(),
        tls_version: config.tls.as_ref().map(|_| "1.3"),
    }
}
