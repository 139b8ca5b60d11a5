//! An ACL in S3's three spellings: a canned name, grant headers, and a document. Pure.

use http::{HeaderMap, HeaderValue};
use policy::acl::{Acl, GRANTS_MAX, Grantee, Permission};
use s3_client::xml::read::{self, Element, Limits};
use s3_client::xml::write::Writer;

use super::headers;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};

pub const DOCUMENT: Limits = Limits { bytes: 64 << 10, elements: 1_024 };
const ROOT: &str = "AccessControlPolicy";

const PERMISSIONS: [(Permission, &str, &str); 5] = [
    (Permission::Read, "READ", "x-amz-grant-read"),
    (Permission::Write, "WRITE", "x-amz-grant-write"),
    (Permission::ReadAcp, "READ_ACP", "x-amz-grant-read-acp"),
    (Permission::WriteAcp, "WRITE_ACP", "x-amz-grant-write-acp"),
    (Permission::FullControl, "FULL_CONTROL", "x-amz-grant-full-control"),
];

const GROUPS: [(Grantee, &str); 3] = [
    (Grantee::AllUsers, "http://acs.amazonaws.com/groups/global/AllUsers"),
    (Grantee::AuthenticatedUsers, "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"),
    (Grantee::LogDelivery, "http://acs.amazonaws.com/groups/s3/LogDelivery"),
];

/// The canned ACLs that grant something to others than the owner.
const CANNED: [&str; 6] = [
    "public-read",
    "public-read-write",
    "authenticated-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
    "log-delivery-write",
];

/// The headers with which a PUT asks for an ACL.
#[derive(Default)]
pub struct AclSpelling {
    pub headers: HeaderMap,
    /// Other values of the same headers that mean the same. A policy may name any of them.
    pub other_values: Vec<(&'static str, String)>,
}

/// How a stored ACL is asked for. One that has the grants of a canned ACL in another order has both spellings.
pub fn spellings(acl: &Acl, owner: &str, bucket_owner: &str) -> Vec<AclSpelling> {
    if *acl == Acl::private(owner) {
        return vec![AclSpelling::default()];
    }
    let has_same_grants = |other: &Acl| {
        other.0.iter().all(|grant| acl.0.contains(grant)) && acl.0.iter().all(|grant| other.0.contains(grant))
    };
    let mut all = CANNED.into_iter().filter_map(|name| Some((name, Acl::canned(name, owner, bucket_owner)?)));
    let Some((name, canned)) = all.find(|(_, canned)| has_same_grants(canned)) else { return vec![as_grants(acl)] };
    let mut by_name = AclSpelling::default();
    headers::set(&mut by_name.headers, "x-amz-acl", name);
    if canned == *acl { vec![by_name] } else { vec![as_grants(acl), by_name] }
}

fn as_grants(acl: &Acl) -> AclSpelling {
    let mut spelling = AclSpelling::default();
    for (permission, _, header) in PERMISSIONS {
        let list = |quote: &str, separator: &str| {
            let item = |(grantee, _): &(Grantee, Permission)| match grantee {
                Grantee::Account(name) => format!("id={quote}{name}{quote}"),
                group => format!("uri={quote}{}{quote}", group_uri(group).unwrap_or("")),
            };
            Vec::from_iter(acl.0.iter().filter(|(_, given)| *given == permission).map(item)).join(separator)
        };
        let plain = list("", ",");
        if !plain.is_empty() {
            let value = HeaderValue::from_bytes(plain.as_bytes());
            spelling.headers.insert(header, value.unwrap_or(HeaderValue::from_static("")));
            spelling
                .other_values
                .extend([list("", ", "), list("\"", ","), list("\"", ", ")].map(|value| (header, value)));
        }
    }
    spelling
}

fn group_uri(group: &Grantee) -> Option<&'static str> {
    GROUPS.iter().find(|(known, _)| known == group).map(|(_, uri)| *uri)
}

/// Whether the headers may grant something to anybody but the owners. Many clients send `private` with every write.
pub fn grants_to_others(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, value)| match name.as_str() {
        "x-amz-acl" => !matches!(value.as_bytes(), b"" | b"private" | b"bucket-owner-full-control"),
        name => name.starts_with("x-amz-grant-"),
    })
}

/// The account that gets full control, if the headers grant that and nothing else.
pub fn sole_grantee(headers: &HeaderMap) -> Option<String> {
    let grants = from_headers(headers, "", "").ok().flatten().filter(|_| !headers.contains_key("x-amz-acl"))?.0;
    match <[_; 1]>::try_from(grants) {
        Ok([(Grantee::Account(name), Permission::FullControl)]) => Some(name),
        _ => None,
    }
}

pub fn is_acl_header(name: &str) -> bool {
    name == "x-amz-acl" || name.starts_with("x-amz-grant-")
}

pub fn remove_headers(headers: &mut HeaderMap) {
    for name in Vec::from_iter(headers.keys().filter(|name| is_acl_header(name.as_str())).cloned()) {
        headers.remove(name);
    }
}

/// The ACL that the headers ask for, if any.
pub fn from_headers(given: &HeaderMap, owner: &str, bucket_owner: &str) -> S3Result<Option<Acl>> {
    let mut grants = Vec::new();
    for (permission, _, name) in PERMISSIONS {
        // A repeated header is refused, because policy conditions see only its first line.
        if given.get_all(name).iter().nth(1).is_some() {
            return Err(invalid_argument(name, "", "This header must not be repeated"));
        }
        for item in headers::text(given, name)?.into_iter().flat_map(|list| list.split(',')) {
            let (kind, value) = item.split_once('=').unwrap_or((item, ""));
            grants.push((grantee(kind.trim(), value.trim().trim_matches('"'))?, permission));
        }
    }
    match (headers::text(given, "x-amz-acl")?.filter(|name| !name.is_empty()), grants.is_empty()) {
        (None, true) => Ok(None),
        (None, false) => bounded(grants).map(Some),
        (Some(name), true) => Ok(Some(Acl::canned(name, owner, bucket_owner).ok_or(Code::InvalidArgument)?)),
        (Some(_), false) => {
            Err(S3Error::new(Code::InvalidRequest, "Specifying both Canned ACLs and Header Grants is not allowed"))
        }
    }
}

/// The ACL in a document, which cannot change the owner.
pub fn from_document(document: &[u8], owner: &str) -> S3Result<Acl> {
    let root = read::parse(document, &DOCUMENT).ok().filter(|root| root.name == ROOT).ok_or(Code::MalformedACLError)?;
    let grants = root.child("AccessControlList").ok_or(Code::MalformedACLError)?;
    let acl = bounded(grants.children.iter().map(grant).collect::<S3Result<_>>()?)?;
    match root.child("Owner").and_then(|named| named.child_text("ID")) {
        Some(id) if id != owner => Err(invalid_argument("CanonicalUser/ID", id, "Invalid id")),
        _ => Ok(acl),
    }
}

pub fn document(acl: &Acl, owner: &str) -> String {
    let opening = |kind| format!("Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"{kind}\"");
    let mut out = Writer::with_root(ROOT, 512);
    out.owner("Owner", owner).open("AccessControlList");
    for (grantee, permission) in &acl.0 {
        out.open("Grant");
        match grantee {
            Grantee::Account(name) => out.open(&opening("CanonicalUser")).text("ID", name).text("DisplayName", name),
            group => out.open(&opening("Group")).optional("URI", group_uri(group)),
        };
        let name = PERMISSIONS.iter().find(|(known, ..)| known == permission).map(|(_, name, _)| *name);
        out.close("Grantee").optional("Permission", name).close("Grant");
    }
    out.close("AccessControlList");
    out.finish(ROOT)
}

fn grant(element: &Element) -> S3Result<(Grantee, Permission)> {
    let permission = PERMISSIONS.iter().find(|(_, name, _)| element.child_text("Permission") == Some(*name));
    let field = |name| element.child("Grantee")?.child(name).filter(|field| !field.text.is_empty());
    let named = ["ID", "URI", "EmailAddress"].into_iter().find_map(field);
    let (named, (permission, ..)) = named.zip(permission).ok_or(Code::MalformedACLError)?;
    Ok((grantee(&named.name, named.text.trim())?, *permission))
}

/// An account has an e-mail address only if that is its name.
fn grantee(kind: &str, value: &str) -> S3Result<Grantee> {
    match kind.to_ascii_lowercase().as_str() {
        "emailaddress" if !value.contains('@') => Err(Code::UnresolvableGrantByEmailAddress.into()),
        "id" | "emailaddress" => Ok(Grantee::Account(value.to_owned())),
        "uri" => {
            let group = GROUPS.into_iter().find(|(_, uri)| *uri == value);
            group.map(|(group, _)| group).ok_or_else(|| invalid_argument("uri", value, "Invalid group uri"))
        }
        _ => Err(invalid_argument(kind, value, "Argument format not recognized")),
    }
}

fn bounded(grants: Vec<(Grantee, Permission)>) -> S3Result<Acl> {
    if grants.len() <= GRANTS_MAX { Ok(Acl(grants)) } else { Err(Code::MalformedACLError.into()) }
}
