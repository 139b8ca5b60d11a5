//! A bucket's default encryption, and whether it blocks SSE-C.

use client::object::api::BucketInfo;
use proto::bucket::{SettingEntry, SettingKind};
use proto::encryption::{BucketEncryption, SseKind, SseMethod};
use s3_client::xml::read::{Element, Limits};
use s3_client::xml::write::Writer;

use crate::errors::{Code, S3Result, invalid_argument};
use crate::operations::call::Call;
use crate::operations::encryption::{self, key_id, request};
use crate::protocol::reply::Reply;

pub const ELEMENTS: &[(&str, &str)] = &[
    ("ServerSideEncryptionConfiguration", "Rule"),
    ("Rule", "ApplyServerSideEncryptionByDefault BucketKeyEnabled BlockedEncryptionTypes"),
    ("ApplyServerSideEncryptionByDefault", "SSEAlgorithm"),
    ("BlockedEncryptionTypes", "EncryptionType"),
];
const DOCUMENT: Limits = Limits { bytes: 16 << 10, elements: 32 };
const CONFIGURATION: &str = "ServerSideEncryptionConfiguration";
const BY_DEFAULT: &str = "ApplyServerSideEncryptionByDefault";
const BLOCKED: &str = "BlockedEncryptionTypes";
const BUCKET_KEY: &str = "BucketKeyEnabled";
const KEY_ID: &str = "KMSMasterKeyID";

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let setting = encryption::bucket_setting(bucket)?;
    let setting = setting.ok_or(Code::ServerSideEncryptionConfigurationNotFoundError)?;
    let mut document = Writer::with_root(CONFIGURATION, 512);
    document.open("Rule");
    if let Some(method) = &setting.default {
        let algorithm = if method.kind() == SseKind::Kms { request::AWS_KMS } else { request::AES256 };
        document.open(BY_DEFAULT).text("SSEAlgorithm", algorithm);
        document.optional(KEY_ID, Some(method.key_id.as_str()).filter(|id| !id.is_empty())).close(BY_DEFAULT);
    }
    document.boolean(BUCKET_KEY, setting.bucket_key);
    if let Some(blocks) = setting.blocks_customer_keys {
        document.open(BLOCKED).text("EncryptionType", if blocks { "SSE-C" } else { "NONE" }).close(BLOCKED);
    }
    document.close("Rule");
    Ok(Reply::xml(document.finish(CONFIGURATION)))
}

/// `PUT /BUCKET?encryption`. As in S3, the key need not exist yet.
pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let setting = read_setting(&call.document(CONFIGURATION, &DOCUMENT).await?)?;
    encryption::check_bucket_kind(bucket)?;
    let entry = SettingEntry::new(SettingKind::Encryption, proto::encode(&setting));
    call.gateway.objects.configure(bucket, vec![entry]).await?;
    Ok(Reply::ok())
}

fn read_setting(root: &Element) -> S3Result<BucketEncryption> {
    let rule = root.allow(&["Rule"], &[])?.required("Rule")?.allow(&[BY_DEFAULT, BUCKET_KEY, BLOCKED], &[])?;
    Ok(BucketEncryption {
        default: rule.child(BY_DEFAULT).map(read_default).transpose()?,
        bucket_key: rule.value(BUCKET_KEY)?.unwrap_or(false),
        blocks_customer_keys: rule.child(BLOCKED).map(read_blocked).transpose()?,
    })
}

fn read_default(default: &Element) -> S3Result<SseMethod> {
    default.allow(&["SSEAlgorithm", KEY_ID], &[])?;
    let text = |name| default.child_text(name).unwrap_or("").trim();
    let kind = request::kind_named(text("SSEAlgorithm"))?.ok_or(Code::MalformedXML)?;
    let key_id = key_id::checked(KEY_ID, text(KEY_ID))?;
    if kind != SseKind::Kms && !key_id.is_empty() {
        return Err(invalid_argument(BY_DEFAULT, &key_id, "A KMSMasterKeyID needs the algorithm aws:kms."));
    }
    Ok(SseMethod { kind: kind.into(), key_id, ..SseMethod::default() })
}

fn read_blocked(types: &Element) -> S3Result<bool> {
    types.children.iter().try_fold(false, |blocks, child| match (child.name.as_str(), child.text.trim()) {
        ("EncryptionType", "SSE-C") => Ok(true),
        ("EncryptionType", "NONE") => Ok(blocks),
        _ => Err(Code::MalformedXML.into()),
    })
}
