//! A bucket's policy, and its public access block.

use access::decision::PublicAccessBlock;
use access::policy::Policy;
use access::principal::AccountId;
use client::object::api::BucketInfo;
use http::StatusCode;
use proto::bucket::{SettingEntry, SettingKind};

use crate::body::receive;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Call;
use crate::http::reply::Reply;
use crate::identity::entity::Kind;
use crate::rights::controls;
use crate::xml::read::Limits;
use crate::xml::write::Writer;

const LEN_MAX: usize = 20 << 10;
const BLOCK: &str = "PublicAccessBlockConfiguration";
const SWITCHES: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

/// `GET /BUCKET?policy`: the text as it was stored.
pub fn get(bucket: &BucketInfo) -> S3Result<Reply> {
    let text = bucket.settings.get(SettingKind::Policy).ok_or(Code::NoSuchBucketPolicy)?;
    Ok(Reply::xml(String::from_utf8_lossy(text).into_owned()).with("content-type", "application/json"))
}

/// `GET /BUCKET?policyStatus`.
pub fn status(bucket: &BucketInfo) -> S3Result<Reply> {
    let mut document = Writer::with_root("PolicyStatus", 0);
    document.boolean("IsPublic", controls::policy(bucket).ok_or(Code::NoSuchBucketPolicy)?.is_public());
    Ok(Reply::xml(document.finish("PolicyStatus")))
}

/// `PUT /BUCKET?policy`.
pub async fn put(call: &mut Call) -> S3Result<Reply> {
    let text = read_text(call).await?;
    let bucket = call.fresh_bucket().await?;
    let policy =
        Policy::parse_for_bucket(&text, &bucket.name).map_err(|why| S3Error::new(Code::MalformedPolicy, why.0))?;
    if policy.is_public() && controls::public_block(&bucket).is_some_and(|block| block.block_public_policy) {
        return Err(S3Error::new(Code::AccessDenied, "Public policies are blocked by the BlockPublicPolicy setting."));
    }
    check_principals(call, &policy, AccountId::of(&bucket.owner)).await?;
    call.gateway.objects.configure(&bucket, vec![SettingEntry::new(SettingKind::Policy, text)]).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /BUCKET?publicAccessBlock`.
pub fn get_block(bucket: &BucketInfo) -> S3Result<Reply> {
    let mut block = controls::public_block(bucket).ok_or(Code::NoSuchPublicAccessBlockConfiguration)?;
    let mut document = Writer::with_root(BLOCK, 256);
    for (name, is_on) in switches(&mut block) {
        document.boolean(name, *is_on);
    }
    Ok(Reply::xml(document.finish(BLOCK)))
}

/// `PUT /BUCKET?publicAccessBlock`.
pub async fn put_block(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let root = call.document(BLOCK, &Limits { bytes: 16 << 10, elements: 16 }).await?;
    root.allow(&SWITCHES, &[])?;
    let mut block = PublicAccessBlock::default();
    for (name, is_on) in switches(&mut block) {
        *is_on = root.value(name)?.unwrap_or(false);
    }
    let stored = serde_json::to_vec(&block).expect("switches are JSON");
    call.gateway.objects.configure(bucket, vec![SettingEntry::new(SettingKind::PublicAccessBlock, stored)]).await?;
    Ok(Reply::ok())
}

fn switches(block: &mut PublicAccessBlock) -> impl Iterator<Item = (&'static str, &mut bool)> {
    let PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets } =
        block;
    SWITCHES.into_iter().zip([block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets])
}

async fn read_text(call: &mut Call) -> S3Result<String> {
    let payload = call.payload_or_empty()?;
    match receive::document(payload, &call.parts.headers, LEN_MAX, false).await {
        Err(error) if error.code == Code::MalformedXML => Err(S3Error::new(
            Code::MalformedPolicy,
            format!("The policy exceeds the maximum allowed size of {LEN_MAX} bytes"),
        )),
        bytes => String::from_utf8(bytes?).map_err(|_| Code::MalformedPolicy.into()),
    }
}

/// Users and roles of the bucket's own account must exist. Checking other accounts would reveal their names.
async fn check_principals(call: &Call, policy: &Policy, owner: AccountId) -> S3Result<()> {
    let account = call.gateway.directory.current_account(owner).await?;
    let mut own = policy.identities().filter(|arn| AccountId::split_arn(arn).is_some_and(|(id, _)| id == owner));
    match own.find(|arn| [Kind::User, Kind::Role].iter().all(|kind| account.with_arn(*kind, arn).is_none())) {
        Some(arn) => Err(S3Error::new(Code::MalformedPolicy, "Invalid principal in policy").field("Detail", arn)),
        None => Ok(()),
    }
}
