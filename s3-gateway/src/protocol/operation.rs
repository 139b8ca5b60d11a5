//! S3's operations, and their names in the audit log and in metrics.

use super::target::RequestTarget;

/// Declares the operations that have a name of their own, as opposed to the operations on bucket settings.
macro_rules! operations {
    ($($name:ident,)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Operation {
            $($name,)*
            ReadSetting(SettingOperation),
            PutSetting(SettingOperation),
            RemoveSetting(SettingOperation),
        }

        impl Operation {
            fn own_name(self) -> &'static str {
                match self {
                    $(Operation::$name => stringify!($name),)*
                    Operation::ReadSetting(row) | Operation::PutSetting(row) | Operation::RemoveSetting(row) => {
                        row.api_name
                    }
                }
            }
        }
    };
}

operations! {
    ListBuckets,
    CreateBucket,
    HeadBucket,
    DeleteBucket,
    GetBucketLocation,
    GetObjectTagging,
    PutObjectTagging,
    DeleteObjectTagging,
    GetObjectRetention,
    PutObjectRetention,
    GetObjectLegalHold,
    PutObjectLegalHold,
    UpdateObjectEncryption,
    RestoreObject,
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
    RenameObject,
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
    pub action: &'static str,
}

impl Operation {
    /// Its name in S3's API, for the audit log.
    pub fn api_name(self, target: &RequestTarget) -> &'static str {
        match self {
            Operation::GetAcl if target.key.is_some() => "GetObjectAcl",
            Operation::PutAcl if target.key.is_some() => "PutObjectAcl",
            Operation::GetAcl => "GetBucketAcl",
            Operation::PutAcl => "PutBucketAcl",
            _ => self.own_name(),
        }
    }

    /// Its label in metrics, which several operations may share.
    pub fn name(self) -> &'static str {
        match self {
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
            _ => self.own_name(),
        }
    }
}
