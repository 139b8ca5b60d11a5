//! The one table of what an application notices when it moves from MinIO.
//!
//! `tests/e2e/test_minio_differences.py` sends generated requests to both stores. It fails if they differ in a way that
//! has no row here, or if the manual's list is not this one.

pub struct KnownDifference {
    /// Its name in the JSON report and in the manual.
    pub id: &'static str,
    pub remedy: Remedy,
    /// What Bixi does.
    pub what: &'static str,
}

/// What removes a difference. `Compatibility` includes the four settings before it.
#[derive(Clone, Copy)]
pub enum Remedy {
    AllowOrigins,
    IgnoreAcls,
    AcceptAnyRegion,
    IgnoreRoleArn,
    Compatibility,
    /// MinIO's behaviour is unsafe or not implemented.
    ChangeApplication,
}

impl Remedy {
    /// The line in the section `[s3]` of the server's configuration.
    pub fn setting(self) -> Option<&'static str> {
        match self {
            Remedy::AllowOrigins => Some("cors_allow_origins = [\"*\"]"),
            Remedy::IgnoreAcls => Some("ignore_acls = true"),
            Remedy::AcceptAnyRegion => Some("accept_any_region = true"),
            Remedy::IgnoreRoleArn => Some("assume_role_ignores_arn = true"),
            Remedy::Compatibility => Some("compatibility = \"minio\""),
            Remedy::ChangeApplication => None,
        }
    }
}

pub const KNOWN_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        id: "cors",
        remedy: Remedy::AllowOrigins,
        what: "browsers can no longer use buckets without a CORS configuration",
    },
    KnownDifference {
        id: "acls",
        remedy: Remedy::IgnoreAcls,
        what: "writes with an ACL, such as `x-amz-acl: public-read`, are refused",
    },
    KnownDifference {
        id: "region",
        remedy: Remedy::AcceptAnyRegion,
        what: "signatures, links and new buckets are refused for any region but the server's",
    },
    KnownDifference {
        id: "assume-role",
        remedy: Remedy::IgnoreRoleArn,
        what: "AssumeRole with a placeholder for the role's ARN is refused",
    },
    KnownDifference {
        id: "slashes",
        remedy: Remedy::Compatibility,
        what: "a key's leading slash is not dropped, so `/a` does not find the object `a`",
    },
    KnownDifference {
        id: "signature-2",
        remedy: Remedy::Compatibility,
        what: "Signature Version 2 is refused in the `Authorization` header, and in links with unknown parameters",
    },
    KnownDifference {
        id: "loose-signatures",
        remedy: Remedy::Compatibility,
        what: "a request is refused if it lacks `x-amz-content-sha256` or a signed `Expect`, has an unsigned date, \
               ACL, checksum or `x-amz-user-agent`, or has a web page's own `Authorization` header",
    },
    KnownDifference {
        id: "metadata",
        remedy: Remedy::Compatibility,
        what: "metadata that is not ASCII comes back encoded as in RFC 2047, and encoded values are decoded",
    },
    KnownDifference {
        id: "public-overrides",
        remedy: Remedy::Compatibility,
        what: "`response-content-disposition` and the other `response-*` parameters are refused on public links, \
               and with a line break",
    },
    KnownDifference {
        id: "snowball",
        remedy: Remedy::Compatibility,
        what: "a snowball archive (`x-amz-meta-snowball-auto-extract`) is refused, not unpacked",
    },
    KnownDifference {
        id: "implied-rights",
        remedy: Remedy::Compatibility,
        what: "a user of some buckets cannot list buckets without `s3:ListAllMyBuckets`, and without \
               `s3:ListBucket` a missing key answers 403",
    },
    KnownDifference {
        id: "copy-source",
        remedy: Remedy::Compatibility,
        what: "the source of a copy must be a percent-encoded path, in which a plus is a space",
    },
    KnownDifference {
        id: "idle-input",
        remedy: Remedy::Compatibility,
        what: "empty headers, parameters and XML elements are refused, and so are counts out of range, lock modes \
               in lower case, `x-amz-sdk-checksum-algorithm` without its \
               checksum, and other headers without effect",
    },
    KnownDifference {
        id: "content-type",
        remedy: Remedy::Compatibility,
        what: "`Content-Type` in a query is ignored, and the file of a POST form does not get the type of its \
               extension",
    },
    KnownDifference {
        id: "listed-metadata",
        remedy: Remedy::Compatibility,
        what: "listings with `metadata=true` lack metadata and tags, and those without a delimiter lack \
               `NextMarker`",
    },
    KnownDifference {
        id: "reserved-tags",
        remedy: Remedy::Compatibility,
        what: "tags whose key begins with `aws:` are refused",
    },
    KnownDifference {
        id: "answers",
        remedy: Remedy::Compatibility,
        what: "aborting a finished upload and GetBucketPolicyStatus without a policy answer 404, and a range that \
               ends before it begins gets the whole object",
    },
    KnownDifference {
        id: "unsigned-input",
        remedy: Remedy::ChangeApplication,
        what: "metadata, tags, encryption and other `x-amz-*` headers that the signature leaves out are refused, \
               and so are a body without `x-amz-content-sha256`, `?attributes` outside a signature of Version 2, \
               and form fields that the form's policy leaves out",
    },
    KnownDifference {
        id: "conditions",
        remedy: Remedy::ChangeApplication,
        what: "conditions that MinIO ignores are enforced or refused: `If-Match` and its kin on deletes, copies, \
               tags and missing keys, dates on writes, `If-Range`, weak ETags and lists of ETags",
    },
    KnownDifference {
        id: "guarantees",
        remedy: Remedy::ChangeApplication,
        what: "other demands that MinIO ignores are enforced or refused: the expected bucket owner, checksums and \
               sizes, object ownership, MFA delete, a write offset, a range on a write or copy, a copy's body, and \
               unknown encryption headers",
    },
    KnownDifference {
        id: "subresources",
        remedy: Remedy::ChangeApplication,
        what: "a parameter of another operation or an unknown one without a value, as in `DELETE /BUCKET?uploads` \
               or `PUT /BUCKET/KEY?versionId=ID`, is refused where MinIO ignores it",
    },
    KnownDifference {
        id: "documents",
        remedy: Remedy::ChangeApplication,
        what: "an XML document is refused if it has a wrong root, an unknown, repeated or invalid element, or no \
               `Content-Length`",
    },
    KnownDifference {
        id: "bucket-rules",
        remedy: Remedy::ChangeApplication,
        what: "MinIO's own bucket rules are refused: prefixes and folders without versioning, \
               `ExpiredObjectAllVersions`, `DelMarkerExpiration`, keeping over 100 versions, and events for reads",
    },
    KnownDifference {
        id: "policies",
        remedy: Remedy::ChangeApplication,
        what: "new bucket policies are read as AWS reads them: they bind users too, and MinIO's own actions, \
               principals that are no ARN and unknown fields are refused",
    },
    KnownDifference {
        id: "version-ids",
        remedy: Remedy::ChangeApplication,
        what: "the old store's version ids, upload ids and continuation tokens are not valid, single-part objects \
               of `minio --no-compat` get their MD5 as ETag, and deleting a missing key in a bucket with versions \
               leaves a delete marker",
    },
    KnownDifference {
        id: "archives",
        remedy: Remedy::ChangeApplication,
        what: "a snowball archive is refused if it is compressed with S2, Zstandard, LZ4 or bzip2, holds over 256 \
               MiB or 100,000 files, or comes by a presigned link",
    },
    KnownDifference {
        id: "extensions",
        remedy: Remedy::ChangeApplication,
        what: "S3 Select, listening for events (`mc watch`), reading inside ZIP files (`x-minio-extract`), \
               `x-minio-force-delete`, `x-minio-source-mtime`, `x-minio-meta-*` and object lambdas are refused",
    },
    KnownDifference {
        id: "other-apis",
        remedy: Remedy::ChangeApplication,
        what: "MinIO's admin API (`mc admin`), its metrics, FTP, SFTP, and STS with certificates are \
               missing",
    },
    KnownDifference {
        id: "server-setup",
        remedy: Remedy::ChangeApplication,
        what: "what MinIO's own configuration gave must be set up again: KMS keys that writes name, the domain of \
               virtual-host addresses (`--s3-domain`), and sessions of over a week (`session_max_s`)",
    },
    KnownDifference {
        id: "limits",
        remedy: Remedy::ChangeApplication,
        what: "one PUT, part or copy may have 5 GiB, and bucket names that AWS reserves, such as those that end \
               with `-s3alias`, are refused",
    },
    KnownDifference {
        id: "responses",
        remedy: Remedy::ChangeApplication,
        what: "details of responses are AWS's: header names are in lower case, metadata in Latin-1 comes back in \
               UTF-8, error codes and some statuses differ, an invalid `Expires` is kept, an empty object has no \
               range, a form redirects only to a full URL, and creating one's own bucket again succeeds",
    },
    KnownDifference {
        id: "accepted",
        remedy: Remedy::ChangeApplication,
        what: "some requests that MinIO refuses or hides are carried out, such as keys with `//` or `..`, a key \
               below another object, and AWS's other storage classes and bucket settings",
    },
];
