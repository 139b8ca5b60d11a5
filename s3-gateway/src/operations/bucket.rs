//! Buckets: list, create, head, delete, location.

use client::error::ObjectError;
use client::object::api::BucketInfo;
use policy::acl::{Acl, ObjectOwnership};
use proto::bucket::{SettingEntry, SettingKind};
use proto::lock::DefaultRetention;
use proto::rows::BucketKind;
use s3_client::xml::read::{self, Limits};
use s3_client::xml::write::Writer;
use types::names::BucketName;

use super::settings::{object_lock, ownership, tagging};
use super::{acl, acl_request};
use crate::authorization::controls::NO_OWNERSHIP_CONTROLS;
use crate::authorization::request_authorizer;
use crate::authorization::required::{RequiredPermissions, Right};
use crate::body::receive;
use crate::config::Config;
use crate::errors::{Code, S3Error, S3Result, invalid_argument};
use crate::gateway::Call;
use crate::headers;
use crate::http::reply::Reply;
use crate::operations::list::number_parameter;

/// Bounds of a CreateBucketConfiguration.
const CONFIGURATION: Limits = Limits { bytes: 64 << 10, elements: 512 };
/// Buckets a page may hold.
const PAGE_MAX: usize = 10_000;

/// `GET /`: the caller's buckets; all of them for the root user.
pub async fn list(call: &Call) -> S3Result<Reply> {
    request_authorizer::check_in_account(call, "*").await?;
    let query = &call.target.query;
    let identity = &call.caller.identity;
    let owner = (!identity.is_root).then_some(identity.user.as_str());
    let prefix = query.get("prefix").unwrap_or("");
    let after = query.get("continuation-token").unwrap_or("");
    let max = number_parameter(query, "max-buckets")?.map_or(PAGE_MAX, |max| max.min(PAGE_MAX));
    if query.has("max-buckets") && max == 0 {
        return Err(invalid_argument("max-buckets", "0", "max-buckets must be between 1 and 10000"));
    }
    let mut buckets = call.gateway.objects.list_buckets(owner).await?;
    buckets.retain(|bucket| bucket.name.starts_with(prefix) && bucket.name.as_str() > after);
    if query.get("bucket-region").is_some_and(|region| region != call.gateway.config.region) {
        buckets.clear();
    }
    let truncated = buckets.len() > max;
    buckets.truncate(max);
    let mut document = Writer::with_root("ListAllMyBucketsResult", 256 + buckets.len() * 160);
    document.owner("Owner", &identity.user).open("Buckets");
    for bucket in &buckets {
        document.open("Bucket").text("Name", &bucket.name).time("CreationDate", bucket.created_ms);
        if query.has("max-buckets") || query.has("bucket-region") {
            document.text("BucketRegion", &call.gateway.config.region);
        }
        document.close("Bucket");
    }
    document.close("Buckets");
    if query.has("prefix") {
        document.text("Prefix", prefix);
    }
    if truncated {
        document.optional("ContinuationToken", buckets.last().map(|bucket| bucket.name.as_str()));
    }
    Ok(Reply::xml(document.finish("ListAllMyBucketsResult")))
}

/// `PUT /BUCKET`. Creating one's own bucket again succeeds, as in us-east-1.
pub async fn create(call: &mut Call) -> S3Result<Reply> {
    let name = BucketName::new(call.target.bucket.as_deref().unwrap_or(""))?;
    let payload = call.payload_or_empty()?;
    let document = receive::document(payload, &call.parts.headers, CONFIGURATION.bytes, false).await?;
    let gateway = call.gateway.clone();
    let configured = read_configuration(&document, &gateway.config, call.need_mut());
    request_authorizer::check_in_account(call, name.as_str()).await?;
    let mut settings = [configured?, requested_ownership(call).await?].concat();
    let wants_lock = headers::flag(&call.parts.headers, "x-amz-bucket-object-lock-enabled")?;
    settings.extend(wants_lock.then(|| object_lock::entry(&DefaultRetention::default())));
    // An existing bucket does not get the settings, so claiming success would mislead.
    let may_exist = settings.is_empty();
    settings.extend(default_ownership(call));
    let created = Reply::ok().with("location", &format!("/{name}"));
    match call
        .gateway
        .objects
        .create_configured_bucket(&name, &call.caller.identity.user, BucketKind::Flat, settings)
        .await
    {
        Ok(_) => Ok(created),
        Err(ObjectError::BucketAlreadyOwnedByYou) if may_exist => Ok(created),
        Err(error) => Err(error.into()),
    }
}

/// The settings in a CreateBucketConfiguration. Only this gateway's region is accepted as the location.
fn read_configuration(document: &[u8], config: &Config, need: &mut RequiredPermissions) -> S3Result<Vec<SettingEntry>> {
    let mut settings = Vec::new();
    if document.iter().all(u8::is_ascii_whitespace) {
        return Ok(settings);
    }
    let root = read::parse(document, &CONFIGURATION).map_err(|_| S3Error::from(Code::MalformedXML))?;
    if root.name != "CreateBucketConfiguration" {
        return Err(Code::MalformedXML.into());
    }
    for element in &root.children {
        match element.name.as_str() {
            "LocationConstraint" => {
                let location = element.text.trim();
                need.state("s3:LocationConstraint", location);
                if !location.is_empty() && location != config.region && !config.accept_any_region {
                    return Err(S3Error::from(Code::InvalidLocationConstraint).field("LocationConstraint", location));
                }
            }
            "Tags" if element.children.is_empty() => {}
            "Tags" => {
                need.rights.push(Right::new("s3:TagResource"));
                settings.push(tagging::entry(element)?);
            }
            other => {
                let text = format!("{other} of a CreateBucketConfiguration is not implemented");
                return Err(S3Error::new(Code::NotImplemented, text));
            }
        }
    }
    Ok(settings)
}

/// `HEAD /BUCKET`.
pub async fn head(call: &Call) -> S3Result<Reply> {
    call.fresh_bucket().await?;
    Ok(Reply::ok().with("x-amz-bucket-region", &call.gateway.config.region).with("x-amz-access-point-alias", "false"))
}

/// `DELETE /BUCKET`.
pub async fn delete(call: &Call) -> S3Result<Reply> {
    let _: BucketInfo = call.fresh_bucket().await?;
    call.gateway.objects.delete_bucket(&call.bucket_name()?).await?;
    Ok(Reply::no_content())
}

/// `GET /BUCKET?location`: empty means us-east-1.
pub async fn location(call: &Call) -> S3Result<Reply> {
    call.fresh_bucket().await?;
    let region = call.gateway.config.region.as_str();
    let mut document = Writer::new(256);
    document.open(&format!("LocationConstraint xmlns=\"{}\"", s3_client::xml::write::NAMESPACE));
    if region != "us-east-1" {
        document.raw_text(region);
    }
    Ok(Reply::xml(document.finish("LocationConstraint")))
}

/// The ownership and the ACL that a CreateBucket asks for.
async fn requested_ownership(call: &Call) -> S3Result<Vec<SettingEntry>> {
    let (given, owner) = (&call.parts.headers, &call.caller.identity.user);
    let named = headers::parsed(given, "x-amz-object-ownership", ownership::parse)?;
    let is_enforced = named.unwrap_or(call.gateway.config.object_ownership) == ObjectOwnership::BucketOwnerEnforced;
    let mut settings = Vec::from_iter(named.filter(|_| !is_enforced).map(|named| ownership::entry(named.name())));
    if let Some(acl) = acl_request::from_headers(given, owner, owner)?.filter(|acl| *acl != Acl::private(owner)) {
        if is_enforced {
            return Err(Code::InvalidBucketAclWithObjectOwnership.into());
        }
        acl::check_grantees(call, &acl, owner).await?;
        settings.push(SettingEntry::new(SettingKind::Acl, acl.encode(owner)));
    }
    Ok(settings)
}

/// The gateway's default, for a CreateBucket that names no ownership.
fn default_ownership(call: &Call) -> Option<SettingEntry> {
    match call.gateway.config.object_ownership {
        _ if call.parts.headers.contains_key("x-amz-object-ownership") => None,
        ObjectOwnership::BucketOwnerEnforced => None,
        // The buckets that old clients know had no ownership controls.
        ObjectOwnership::ObjectWriter => Some(ownership::entry(NO_OWNERSHIP_CONTROLS)),
        preferred => Some(ownership::entry(preferred.name())),
    }
}
