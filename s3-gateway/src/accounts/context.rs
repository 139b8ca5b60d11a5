//! The condition keys that requests to every service have.

use std::borrow::Cow;

use http::HeaderMap;
use http::request::Parts;
use policy::context::{ConditionKey, Context, Values};
use policy::principal::Caller;
use s3_client::dates;

use super::peer::Peer;
use super::sender::Identity;

#[derive(Clone, Copy)]
pub struct GlobalContext<'a> {
    pub identity: &'a Identity,
    pub peer: Peer,
    pub headers: &'a HeaderMap,
    pub region: &'a str,
    pub now_ms: u64,
}

impl Context for GlobalContext<'_> {
    fn values(&self, key: &ConditionKey) -> Values<'_> {
        self.of_session(key).or_else(|| self.of_request(key)).or_else(|| self.of_sender(key)).into_iter().collect()
    }
}

impl<'a> GlobalContext<'a> {
    pub fn new(identity: &'a Identity, parts: &'a Parts, region: &'a str, now_ms: u64) -> GlobalContext<'a> {
        GlobalContext { identity, peer: Peer::of(parts), headers: &parts.headers, region, now_ms }
    }

    pub fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()))
    }

    fn of_session(&self, key: &ConditionKey) -> Option<Cow<'_, str>> {
        let is_key =
            |(name, tag): (&str, &str)| name.eq_ignore_ascii_case(&key.name) && tag.eq_ignore_ascii_case(&key.tag);
        let mut pairs = self.identity.token.as_ref()?.context.iter();
        pairs.find(|(own, _)| own.split_at_checked(key.name.len()).is_some_and(is_key)).map(|(_, value)| value.into())
    }

    fn of_request(&self, key: &ConditionKey) -> Option<Cow<'_, str>> {
        Some(match key.name.as_str() {
            "aws:currenttime" => dates::iso8601(self.now_ms).into(),
            "aws:epochtime" => (self.now_ms / 1_000).to_string().into(),
            "aws:referer" => self.header("referer")?,
            "aws:requestedregion" => self.region.into(),
            "aws:securetransport" => self.peer.is_secure.to_string().into(),
            "aws:sourceip" => self.peer.address?.to_string().into(),
            "aws:useragent" => self.header("user-agent")?,
            _ => return None,
        })
    }

    fn of_sender(&self, key: &ConditionKey) -> Option<Cow<'_, str>> {
        let Identity { caller, entity, token, .. } = self.identity;
        Some(match (key.name.as_str(), caller) {
            ("aws:userid", _) => self.identity.unique_id().into(),
            ("aws:principalaccount", Caller::Anonymous) => "anonymous".into(),
            ("aws:principaltype", Caller::Anonymous) => "Anonymous".into(),
            (_, Caller::Anonymous) => return None,
            ("aws:principaltype", Caller::Root(_)) => "Account".into(),
            ("aws:principaltype", Caller::User { .. }) => "User".into(),
            ("aws:principaltype", Caller::Session { .. }) => "AssumedRole".into(),
            ("aws:principalaccount", _) => caller.account()?.to_string().into(),
            ("aws:principalarn", Caller::Session { role_arn, .. }) => role_arn.into(),
            ("aws:principalarn", _) => caller.arn().into(),
            ("aws:principaltag/", _) => entity.as_ref()?.tag(&key.tag)?.into(),
            ("aws:principalisawsservice" | "aws:viaawsservice", _) => "false".into(),
            ("aws:username", Caller::User { .. }) => entity.as_ref()?.name.as_str().into(),
            ("aws:multifactorauthpresent", _) => token.as_ref().map(|_| "false")?.into(),
            ("aws:tokenissuetime", _) => dates::iso8601(token.as_ref()?.issued_ms).into(),
            _ => return None,
        })
    }
}
