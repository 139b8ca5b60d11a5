//! Maps each action that Bixi authorizes to the action that MinIO checks for the same request.

use policy::pattern::Pattern;

use super::terms::Callers;

/// The actions on a bucket that have the same name in both stores.
const OF_BUCKET: &str = "CreateBucket DeleteBucket DeleteBucketPolicy GetBucketCORS GetBucketLocation \
    GetBucketNotification GetBucketObjectLockConfiguration GetBucketPolicy GetBucketPolicyStatus GetBucketTagging \
    GetBucketVersioning GetEncryptionConfiguration GetLifecycleConfiguration GetReplicationConfiguration \
    ListAllMyBuckets ListBucket ListBucketMultipartUploads PutBucketCORS PutBucketNotification \
    PutBucketObjectLockConfiguration PutBucketPolicy PutBucketTagging PutBucketVersioning PutEncryptionConfiguration \
    PutLifecycleConfiguration PutReplicationConfiguration";

/// The actions on an object that have the same name in both stores.
const OF_OBJECT: &str = "AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectTagging GetObject \
    GetObjectLegalHold GetObjectRetention GetObjectTagging ListMultipartUploadParts PutObject RestoreObject";

/// MinIO checks these actions only for a stored object. In the headers of an upload they need no more than the right to
/// upload.
const FREE_IN_UPLOADS: [&str; 2] = ["PutObjectLegalHold", "PutObjectTagging"];

/// Bixi's actions, their scope, and the action that MinIO asks about instead.
const REPLACED: [(&str, Scope, &str); 9] = [
    ("GetObjectVersion", Scope::Object, "GetObject"),
    ("GetObjectVersionTagging", Scope::Object, "GetObjectTagging"),
    ("PutObjectVersionTagging", Scope::Object, "PutObjectTagging"),
    ("DeleteObjectVersionTagging", Scope::Object, "DeleteObjectTagging"),
    ("GetObjectAcl GetObjectVersionAcl", Scope::ObjectsOfBucket, "GetBucketPolicy"),
    ("PutObjectAcl PutObjectVersionAcl", Scope::ObjectsOfBucket, "PutBucketPolicy"),
    (
        "GetAccelerateConfiguration GetBucketAcl GetBucketLogging GetBucketRequestPayment GetBucketWebsite",
        Scope::Bucket,
        "GetBucketPolicy",
    ),
    ("PutBucketAcl", Scope::Bucket, "PutBucketPolicy"),
    ("TagResource", Scope::Bucket, "PutBucketTagging"),
];

/// Actions that MinIO does not have, each with the MinIO action that gives as much power. A wildcard allows them only
/// if it also allows that action. Otherwise `s3:*` would open a way around a Deny of that action.
const UNKNOWN_TO_MINIO: [(&str, Scope, &str); 3] = [
    ("GetBucketOwnershipControls GetBucketPublicAccessBlock", Scope::Bucket, "GetBucketPolicy"),
    (
        "DeleteBucketWebsite PutAccelerateConfiguration PutBucketLogging PutBucketOwnershipControls \
         PutBucketPublicAccessBlock PutBucketRequestPayment PutBucketWebsite",
        Scope::Bucket,
        "PutBucketPolicy",
    ),
    ("UpdateObjectEncryption", Scope::Object, "PutObject"),
];

/// Actions of S3 calls that Bixi lacks, or judges by another action.
const ONLY_IN_MINIO: &str = "ForceDeleteBucket HeadBucket ListenBucketNotification ListenNotification PutObjectFanOut \
    GetObjectVersionForReplication ReplicateDelete ReplicateObject ReplicateTags ResetBucketReplicationState";

/// What MinIO matches against a statement's resources.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Bucket,
    Object,
    /// MinIO matches the bucket, whereas Bixi checks an object in that bucket.
    ObjectsOfBucket,
}

/// The requests in which an action is meant.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Always,
    /// The upload of an object, with tags or a lock in its headers.
    Upload,
    /// A call on an object that is stored already.
    AfterUpload,
}

/// One of Bixi's actions that a statement speaks about.
pub struct Meant {
    /// Without `s3:`.
    pub name: &'static str,
    pub scope: Scope,
    pub occasion: Occasion,
}

pub struct Actions<'a> {
    pub named: Vec<&'a str>,
    pub excepted: Vec<&'a str>,
}

impl Actions<'_> {
    /// Whether it is about all of S3.
    pub fn is_everything(&self) -> bool {
        self.excepted.is_empty() && self.named.iter().any(|name| ["*", "s3:*"].contains(name))
    }

    /// What an Allow of these actions grants here.
    pub fn allowed(&self, callers: Callers) -> Vec<Meant> {
        let mut meant = self.whatever_the_effect();
        for (names, scope, _) in UNKNOWN_TO_MINIO.iter().filter(|(_, _, power)| self.cover(power)) {
            meant.extend(always(names, *scope).filter(|action| self.cover(action.name)));
        }
        for name in FREE_IN_UPLOADS.into_iter().filter(|name| self.cover(name) || self.cover("PutObject")) {
            meant.push(of_object(name, if self.cover(name) { Occasion::Always } else { Occasion::Upload }));
        }
        // MinIO's PutObjectRetention call refuses every anonymous caller.
        if self.cover("PutObjectRetention") {
            let occasion = if callers == Callers::Anonymous { Occasion::Upload } else { Occasion::Always };
            meant.push(of_object("PutObjectRetention", occasion));
        }
        meant
    }

    /// What a Deny of these actions takes away here.
    pub fn denied(&self, callers: Callers) -> Vec<Meant> {
        let mut meant = self.whatever_the_effect();
        for (names, scope, power) in UNKNOWN_TO_MINIO {
            meant.extend(always(names, scope).filter(|action| self.cover(power) || self.cover(action.name)));
        }
        let own_names = "GetObjectAcl GetObjectVersionAcl PutObjectAcl PutObjectVersionAcl PutObjectRetention";
        meant.extend(always(own_names, Scope::Object).filter(|action| self.cover(action.name)));
        for name in FREE_IN_UPLOADS.into_iter().filter(|name| self.cover(name)) {
            meant.push(of_object(name, if self.cover("PutObject") { Occasion::Always } else { Occasion::AfterUpload }));
        }
        // MinIO heeds this action only in a Deny, and only for signed requests.
        if callers == Callers::Signed && self.cover("DeleteObjectVersion") {
            meant.push(of_object("DeleteObjectVersion", Occasion::Always));
        }
        meant
    }

    /// The named actions that give no right here.
    pub fn without_counterpart(&self) -> Vec<&str> {
        let is_lost = |name: &&str| match name.strip_prefix("s3:") {
            Some(name) => ONLY_IN_MINIO.split(' ').any(|only| only == name),
            None => *name != "*",
        };
        let everything_else = (self.named.is_empty() || self.named.contains(&"*")).then_some("admin:*");
        self.named.iter().copied().filter(is_lost).chain(everything_else).collect()
    }

    /// Whether these actions match `s3:{name}` under MinIO's rules.
    pub fn cover(&self, name: &str) -> bool {
        let action = format!("s3:{name}");
        let matches = |pattern: &&str| {
            Pattern::wildcards(pattern).matches_name(&action)
                || (*pattern, name) == ("s3:GetObjectVersion", "GetObject")
        };
        (self.named.is_empty() || self.named.iter().any(matches)) && !self.excepted.iter().any(matches)
    }

    fn whatever_the_effect(&self) -> Vec<Meant> {
        let alike = always(OF_BUCKET, Scope::Bucket).chain(always(OF_OBJECT, Scope::Object));
        let mut meant: Vec<Meant> = alike.filter(|action| self.cover(action.name)).collect();
        for (names, scope, _) in REPLACED.iter().filter(|(_, _, asked)| self.cover(asked)) {
            meant.extend(always(names, *scope));
        }
        if self.cover("DeleteObject") {
            meant.push(of_object("DeleteObjectVersion", Occasion::Always));
        }
        // MinIO lists versions if either action is allowed. A Deny of either is translated to a Deny of the listing,
        // because one statement cannot tell whether the other action is allowed.
        if self.cover("ListBucket") || self.cover("ListBucketVersions") {
            meant.extend(always("ListBucketVersions", Scope::Bucket));
        }
        meant
    }
}

fn always(names: &'static str, scope: Scope) -> impl Iterator<Item = Meant> {
    names.split(' ').map(move |name| Meant { name, scope, occasion: Occasion::Always })
}

fn of_object(name: &'static str, occasion: Occasion) -> Meant {
    Meant { name, scope: Scope::Object, occasion }
}
