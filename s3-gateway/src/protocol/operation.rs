//! S3's operations, and their names in the audit log and in metrics.

use std::borrow::Cow;

use super::target::RequestTarget;

/// Everything the gateway can do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    ListBuckets,
    CreateBucket,
    HeadBucket,
    DeleteBucket,
    GetBucketLocation,
    ReadSetting(SettingOperation),
    PutSetting(SettingOperation),
    RemoveSetting(SettingOperation),
    GetObjectTagging,
    PutObjectTagging,
    DeleteObjectTagging,
    GetObjectRetention,
    PutObjectRetention,
    GetObjectLegalHold,
    PutObjectLegalHold,
    UpdateObjectEncryption,
    GetAcl,
    PutAcl,
    ListObjects,
    ListObjectsV2,
    ListObjectVersions,
    ListMultipartUploads,
    DeleteObjects,
    GetObject,
    HeadObject,
    PutObject,
    CopyObject,
    DeleteObject,
    GetObjectAttributes,
    CreateMultipartUpload,
    UploadPart,
    UploadPartCopy,
    ListParts,
    CompleteMultipartUpload,
    AbortMultipartUpload,
}

/// Reading, storing or removing a bucket setting, as its row in the table of settings describes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SettingOperation {
    /// `PutBucketCors`.
    pub api_name: &'static str,
    /// The action that a policy must allow.
    pub action: &'static str,
}

impl Operation {
    /// Its name in S3's API, for the audit log.
    pub fn api_name(self, target: &RequestTarget) -> Cow<'static, str> {
        let level = if target.key.is_some() { "Object" } else { "Bucket" };
        match self {
            Operation::ReadSetting(setting) | Operation::PutSetting(setting) | Operation::RemoveSetting(setting) => {
                setting.api_name.into()
            }
            Operation::GetAcl => format!("Get{level}Acl").into(),
            Operation::PutAcl => format!("Put{level}Acl").into(),
            Operation::GetObjectTagging => "GetObjectTagging".into(),
            Operation::DeleteObjectTagging => "DeleteObjectTagging".into(),
            Operation::GetObjectRetention => "GetObjectRetention".into(),
            Operation::GetObjectLegalHold => "GetObjectLegalHold".into(),
            _ => self.name().into(),
        }
    }

    /// Its label in metrics, which several operations may share.
    pub fn name(self) -> &'static str {
        match self {
            Operation::ListBuckets => "ListBuckets",
            Operation::CreateBucket => "CreateBucket",
            Operation::HeadBucket => "HeadBucket",
            Operation::DeleteBucket => "DeleteBucket",
            Operation::GetBucketLocation => "GetBucketLocation",
            Operation::ReadSetting(_)
            | Operation::GetObjectTagging
            | Operation::GetObjectRetention
            | Operation::GetObjectLegalHold => "ReadSetting",
            Operation::RemoveSetting(_) | Operation::DeleteObjectTagging => "RemoveSetting",
            Operation::PutSetting(setting) => match setting.api_name {
                "PutObjectLockConfiguration" => "PutObjectLock",
                "PutBucketOwnershipControls" => setting.api_name,
                _ => "PutSetting",
            },
            Operation::PutObjectTagging => "PutObjectTagging",
            Operation::PutObjectRetention => "PutObjectRetention",
            Operation::PutObjectLegalHold => "PutObjectLegalHold",
            Operation::UpdateObjectEncryption => "UpdateObjectEncryption",
            Operation::GetAcl => "GetAcl",
            Operation::PutAcl => "PutAcl",
            Operation::ListObjects => "ListObjects",
            Operation::ListObjectsV2 => "ListObjectsV2",
            Operation::ListObjectVersions => "ListObjectVersions",
            Operation::ListMultipartUploads => "ListMultipartUploads",
            Operation::DeleteObjects => "DeleteObjects",
            Operation::GetObject => "GetObject",
            Operation::HeadObject => "HeadObject",
            Operation::PutObject => "PutObject",
            Operation::CopyObject => "CopyObject",
            Operation::DeleteObject => "DeleteObject",
            Operation::GetObjectAttributes => "GetObjectAttributes",
            Operation::CreateMultipartUpload => "CreateMultipartUpload",
            Operation::UploadPart => "UploadPart",
            Operation::UploadPartCopy => "UploadPartCopy",
            Operation::ListParts => "ListParts",
            Operation::CompleteMultipartUpload => "CompleteMultipartUpload",
            Operation::AbortMultipartUpload => "AbortMultipartUpload",
        }
    }
}
