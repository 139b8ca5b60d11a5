//! The four switches that keep ACLs and policies from making a bucket public.

use client::object::api::BucketInfo;
use policy::decision::PublicAccessBlock;
use proto::bucket::{SettingEntry, SettingKind};
use s3_client::xml::read::Limits;
use s3_client::xml::write::Writer;

use crate::authorization::controls;
use crate::errors::{Code, S3Result};
use crate::operations::call::Call;
use crate::protocol::reply::Reply;

pub const ELEMENTS: &[(&str, &str)] =
    &[("PublicAccessBlockConfiguration", "BlockPublicAcls IgnorePublicAcls BlockPublicPolicy RestrictPublicBuckets")];
const ROOT: &str = "PublicAccessBlockConfiguration";
const SWITCHES: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let mut block = controls::public_block(bucket).ok_or(Code::NoSuchPublicAccessBlockConfiguration)?;
    let mut document = Writer::with_root(ROOT, 256);
    for (name, is_on) in switches(&mut block) {
        document.boolean(name, *is_on);
    }
    Ok(Reply::xml(document.finish(ROOT)))
}

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let root = call.document(ROOT, &Limits { bytes: 16 << 10, elements: 16 }).await?;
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
