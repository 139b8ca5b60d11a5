//! The one table from what went wrong to what S3 says about it: code, status, message.
//!
//! Leaves to others: turning an error into a document (`protocol/reply.rs`). Invariant: nothing here
//! ever says 200, and no text carries a secret.

use std::borrow::Cow;
use std::fmt::Write as _;

use admin_api::error::ApiError;
use client::error::ObjectError;
use client::tenants::tenant::NotAdmitted;
use s3_client::xml::read::Malformed;
use types::names::NameError;

macro_rules! codes {
    ($($name:ident $(as $text:literal)? $status:literal $message:literal;)*) => {
        /// S3's error codes, as far as the gateway uses them.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Code { $($name,)* }

        impl Code {
            pub fn name(self) -> &'static str {
                match self { $(Code::$name => [$($text,)? stringify!($name)][0],)* }
            }
            /// The HTTP status it travels with.
            pub fn status(self) -> u16 {
                match self { $(Code::$name => $status,)* }
            }
            pub fn message(self) -> &'static str {
                match self { $(Code::$name => $message,)* }
            }
        }
    };
}

codes! {
    AccessControlListNotSupported 400 "The bucket does not allow ACLs";
    AccessDenied 403 "Access Denied";
    AccessForbidden 403 "CORSResponse: CORS is not enabled for this bucket.";
    AuthorizationHeaderMalformed 400 "The authorization header that you provided is not valid.";
    AuthorizationQueryParametersError 400 "The authorization query parameters that you provided are not valid.";
    BadDigest 400 "The Content-MD5 or checksum value that you specified did not match what the server received.";
    BadRequest 400 "The request is not valid.";
    BucketAlreadyExists 409 "The requested bucket name is not available. The bucket namespace is shared by all users \
        of the system. Please select a different name and try again.";
    BucketAlreadyOwnedByYou 409 "Your previous request to create the named bucket succeeded and you already own it.";
    BucketNotEmpty 409 "The bucket you tried to delete is not empty";
    EntityTooLarge 400 "Your proposed upload exceeds the maximum allowed size";
    EntityTooSmall 400 "Your proposed upload is smaller than the minimum allowed size";
    ExpiredToken 400 "The provided token has expired.";
    IllegalLocationConstraintException 400 "The specified location constraint is not valid here.";
    IllegalVersioningConfigurationException 400 "The Versioning element must be specified";
    IncompleteBody 400 "You did not provide the number of bytes specified by the Content-Length HTTP header";
    InternalError 500 "We encountered an internal error. Please try again.";
    InvalidAccessKeyId 403 "The AWS Access Key Id you provided does not exist in our records.";
    InvalidArgument 400 "Invalid Argument";
    InvalidBucketAclWithObjectOwnership 400 "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced \
        setting";
    InvalidBucketName 400 "The specified bucket is not valid.";
    KeyConflict 409 "The key cannot be a path in this tree bucket.";
    QuotaExceeded 403 "A quota is used up.";
    InvalidBucketState 409 "The request is not valid with the current state of the bucket.";
    InvalidChunkSizeError 400 "Only the last chunk is allowed to have a size less than 8192 bytes";
    InvalidDigest 400 "The Content-MD5 you specified was invalid.";
    InvalidEncryptionAlgorithmError 400 "The encryption algorithm is not valid. The valid value is AES256.";
    InvalidLocationConstraint 400 "The specified location-constraint is not valid";
    InvalidPart 400 "One or more of the specified parts could not be found.  The part may not have been uploaded, or \
        the specified entity tag may not match the part's entity tag.";
    InvalidPartNumber 416 "The requested partnumber is not satisfiable";
    InvalidObjectState 403 "The operation is not valid for the object's storage class";
    RestoreAlreadyInProgress 409 "Object restore is already in progress";
    InvalidPartOrder 400 "The list of parts was not in ascending order. Parts must be ordered by part number.";
    InvalidPolicyDocument 400 "The content of the form does not meet the conditions specified in the policy document.";
    InvalidWriteOffset 400 "The offset of the append is not the size of the object.";
    TooManyParts 400 "The object has 10000 parts. Copy it onto itself to join them, and then append again.";
    EncryptionTypeMismatch 400 "The object is encrypted in another way than the request asks for.";
    IdempotencyParameterMismatch 400 "This client token was used for a request with other parameters.";
    ConditionalRequestConflict 409 "Another request has changed the object meanwhile; try again.";
    InvalidRedirectLocation 400 "A website redirect begins with /, http:// or https://, and has at most 2048 bytes.";
    InvalidRange 416 "The requested range is not satisfiable";
    InvalidRequest 400 "Invalid Request";
    InvalidRetentionPeriod 400 "The retention period must be a positive number of at most 100 years.";
    InvalidStorageClass 400 "The storage class you specified is not valid";
    InvalidTag 400 "The tag provided was not a valid tag.";
    InvalidTargetBucketForLogging 400 "The target bucket for logging must exist, have the same owner, and let you write.";
    InvalidToken 400 "The provided token is malformed or otherwise invalid.";
    InvalidURI 400 "Couldn't parse the specified URI.";
    KeyTooLongError 400 "Your key is too long";
    KmsDisabled as "KMS.DisabledException" 400 "The KMS key is disabled.";
    KmsNotFound as "KMS.NotFoundException" 400 "The KMS key does not exist.";
    MalformedACLError 400 "The XML you provided was not well-formed or did not validate against our published schema";
    MalformedPOSTRequest 400 "The body of your POST request is not well-formed multipart/form-data.";
    MalformedPolicy 400 "Policies must be valid JSON and the first byte must be '{'";
    MalformedTrailerError 400 "The request contained trailing data that was not well-formed or did not conform to our \
        published schema.";
    MalformedXML 400 "The XML you provided was not well-formed or did not validate against our published schema";
    MaxPostPreDataLengthExceeded 400 "Your POST request fields preceding the upload file were too large.";
    MetadataTooLarge 400 "Your metadata headers exceed the maximum allowed metadata size";
    MethodNotAllowed 405 "The specified method is not allowed against this resource.";
    MissingContentLength 411 "You must provide the Content-Length HTTP header.";
    MissingRequestBodyError 400 "Request Body is empty";
    MissingSecurityHeader 400 "Your request was missing a required header";
    NoSuchBucket 404 "The specified bucket does not exist";
    NoSuchBucketPolicy 404 "The bucket policy does not exist";
    NoSuchCORSConfiguration 404 "The CORS configuration does not exist";
    NoSuchKey 404 "The specified key does not exist.";
    NoSuchLifecycleConfiguration 404 "The lifecycle configuration does not exist";
    NoSuchObjectLockConfiguration 404 "The specified object does not have a ObjectLock configuration";
    NoSuchPublicAccessBlockConfiguration 404 "The public access block configuration was not found";
    NoSuchTagSet 404 "The TagSet does not exist";
    NoSuchUpload 404 "The specified upload does not exist. The upload ID may be invalid, or the upload may have been \
        aborted or completed.";
    NoSuchVersion 404 "The specified version does not exist.";
    NoSuchWebsiteConfiguration 404 "The specified bucket does not have a website configuration";
    NotImplemented 501 "A header or query you provided implies functionality that is not implemented.";
    NotModified 304 "Not Modified";
    ObjectLockConfigurationNotFoundError 404 "Object Lock configuration does not exist for this bucket";
    OperationAborted 409 "A conflicting operation is in progress against this resource. Please try again.";
    OwnershipControlsNotFoundError 404 "The bucket ownership controls were not found";
    PreconditionFailed 412 "At least one of the pre-conditions you specified did not hold";
    ReplicationConfigurationNotFoundError 404 "The replication configuration was not found";
    RequestHeaderSectionTooLarge 400 "Your request header section exceeds the maximum allowed size.";
    RequestTimeTooSkewed 403 "The difference between the request time and the current time is too large.";
    RequestTimeout 400 "Your socket connection to the server was not read from or written to within the timeout \
        period. Idle connections will be closed.";
    ServerSideEncryptionConfigurationNotFoundError 404 "The server side encryption configuration was not found";
    ServiceUnavailable 503 "Service is unable to handle request.";
    SignatureDoesNotMatch 403 "The request signature we calculated does not match the signature you provided. Check \
        your key and signing method.";
    SlowDown 503 "Please reduce your request rate.";
    UnresolvableGrantByEmailAddress 400 "The e-mail address you provided does not match any account on record.";
    UserKeyMustBeSpecified 400 "The key of the object must be specified.";
    XAmzContentSHA256Mismatch 400 "The provided 'x-amz-content-sha256' header does not match what was computed.";
    // The codes from here on belong to IAM and STS.
    ConcurrentModification 409 "The account is being changed by other requests. Please try again.";
    DeleteConflict 409 "The entity is still in use.";
    EntityAlreadyExists 409 "The entity already exists.";
    ExpiredTokenException 400 "The web identity token has expired.";
    IDPCommunicationError 400 "The identity provider could not be reached.";
    InvalidAction 400 "The action is not known.";
    InvalidIdentityToken 400 "The web identity token is not valid.";
    InvalidInput 400 "A parameter has an invalid value.";
    LimitExceeded 409 "The request exceeds a quota of the account.";
    MalformedPolicyDocument 400 "Syntax errors in policy.";
    MalformedQueryString 400 "The parameters cannot be decoded, or there are too many.";
    MissingAuthenticationToken 403 "Request is missing Authentication Token";
    NoSuchEntity 404 "The entity cannot be found.";
    PackedPolicyTooLarge 400 "The session's policies and tags do not fit into a token.";
    ValidationError 400 "The request is too long.";
}

#[derive(Debug)]
pub struct S3Error {
    pub code: Code,
    pub message: Cow<'static, str>,
    /// Elements of the error document beyond the usual ones.
    pub fields: Vec<(&'static str, String)>,
    /// Headers that belong to the response (ETag of a 304, Allow of a 405, Content-Range of a 416).
    pub headers: Vec<(&'static str, String)>,
}

pub type S3Result<T> = Result<T, S3Error>;

impl S3Error {
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> S3Error {
        S3Error { code, message: message.into(), fields: Vec::new(), headers: Vec::new() }
    }

    #[must_use]
    pub fn field(mut self, name: &'static str, value: impl Into<String>) -> S3Error {
        self.fields.push((name, value.into()));
        self
    }

    #[must_use]
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> S3Error {
        self.headers.push((name, value.into()));
        self
    }
}

impl From<S3Error> for ApiError {
    fn from(error: S3Error) -> ApiError {
        ApiError::new(error.code.status(), error.code.name(), error.message)
    }
}

impl From<Malformed> for S3Error {
    fn from(_: Malformed) -> S3Error {
        Code::MalformedXML.into()
    }
}

impl From<Code> for S3Error {
    fn from(code: Code) -> S3Error {
        S3Error::new(code, code.message())
    }
}

pub fn invalid_argument(name: &str, value: &str, message: impl Into<Cow<'static, str>>) -> S3Error {
    S3Error::new(Code::InvalidArgument, message).field("ArgumentName", name).field("ArgumentValue", value)
}

/// The error for a header that requests an unimplemented feature.
pub fn header_not_implemented(name: &str) -> S3Error {
    let text = format!("A header you provided implies functionality that is not implemented: {name}");
    S3Error::new(Code::NotImplemented, text).field("Header", name)
}

/// Maps every error of the object layer.
impl From<ObjectError> for S3Error {
    fn from(error: ObjectError) -> S3Error {
        let simple = |code: Code| S3Error::from(code);
        match error {
            ObjectError::NoSuchBucket => simple(Code::NoSuchBucket),
            ObjectError::BucketAlreadyExists => simple(Code::BucketAlreadyExists),
            ObjectError::BucketAlreadyOwnedByYou => simple(Code::BucketAlreadyOwnedByYou),
            ObjectError::BucketNotEmpty => simple(Code::BucketNotEmpty),
            // The admin API maps trash errors itself. Here it means that the cluster's feature level is too low.
            ObjectError::Trash(why) => S3Error::new(Code::NotImplemented, why),
            ObjectError::NoSuchKey => simple(Code::NoSuchKey),
            ObjectError::NoSuchUpload => simple(Code::NoSuchUpload),
            ObjectError::InvalidPart { number } => simple(Code::InvalidPart).field("PartNumber", number.to_string()),
            ObjectError::InvalidPartOrder => simple(Code::InvalidPartOrder),
            ObjectError::EntityTooSmall { number, size } => simple(Code::EntityTooSmall)
                .field("ProposedSize", size.to_string())
                .field("MinSizeAllowed", (5u64 << 20).to_string())
                .field("PartNumber", number.to_string()),
            ObjectError::PreconditionFailed => simple(Code::PreconditionFailed),
            ObjectError::NotPrimary(why) => S3Error::new(Code::AccessDenied, why),
            ObjectError::Denied => simple(Code::AccessDenied),
            ObjectError::NoSuchAccessKey => simple(Code::InvalidAccessKeyId),
            ObjectError::SlowDown(why) => {
                tracing::debug!(why, "responded with SlowDown");
                simple(Code::SlowDown)
            }
            ObjectError::Unavailable(why) => {
                tracing::warn!(why, "unavailable");
                simple(Code::ServiceUnavailable)
            }
            ObjectError::NoSpace(why) => {
                tracing::error!(why, "no space left");
                S3Error::new(Code::ServiceUnavailable, "No space is left for this write; free some or add disks.")
            }
            ObjectError::Damaged(why) => {
                tracing::error!(why, "data damaged");
                S3Error::new(Code::InternalError, "The stored data is damaged beyond its redundancy.")
            }
            ObjectError::PathConflict(why) => {
                S3Error::new(Code::KeyConflict, format!("The key cannot be a path in this tree bucket: {why}."))
            }
            ObjectError::QuotaExceeded(of) => {
                S3Error::new(Code::QuotaExceeded, format!("The quota of {of} is used up."))
            }
            ObjectError::NoSuchVersion => simple(Code::NoSuchVersion),
            ObjectError::DeleteMarker { version, modified_ms, is_named } => {
                delete_marker(version, modified_ms, is_named)
            }
            ObjectError::Locked => {
                S3Error::new(Code::AccessDenied, "Access Denied because object protected by object lock.")
            }
            ObjectError::BucketState(why) => S3Error::new(Code::InvalidBucketState, why),
            ObjectError::Replaced => simple(Code::OperationAborted),
            ObjectError::Invalid(why) => S3Error::new(Code::InvalidRequest, why),
        }
    }
}

/// The error for reading a delete marker, which hides its key and cannot be read by its version id either.
fn delete_marker(version: String, modified_ms: u64, is_named: bool) -> S3Error {
    let error = if is_named {
        let error = S3Error::from(Code::MethodNotAllowed).field("ResourceType", "DeleteMarker");
        error.header("allow", "DELETE").header("last-modified", s3_client::dates::http_date(modified_ms))
    } else {
        Code::NoSuchKey.into()
    };
    error.header("x-amz-delete-marker", "true").header("x-amz-version-id", version)
}

impl From<NameError> for S3Error {
    fn from(error: NameError) -> S3Error {
        match error {
            NameError::Bucket { name, .. } => S3Error::from(Code::InvalidBucketName).field("BucketName", name),
            NameError::KeyEmpty => Code::UserKeyMustBeSpecified.into(),
            NameError::KeyTooLong { len } => S3Error::from(Code::KeyTooLongError)
                .field("Size", len.to_string())
                .field("MaxSizeAllowed", types::names::KEY_LEN_MAX.to_string()),
        }
    }
}

/// The error for a wrong signature. It includes the expected string to sign, which helps client authors.
pub fn signature_mismatch(access_key: &str, to_sign: String, given: &str, canonical: &[u8]) -> S3Error {
    let spelled = |bytes: &[u8]| {
        let mut text = String::with_capacity(bytes.len() * 3);
        for byte in bytes {
            let _ = write!(text, "{byte:02x} ");
        }
        text.truncate(text.trim_end().len());
        text
    };
    S3Error::from(Code::SignatureDoesNotMatch)
        .field("AWSAccessKeyId", access_key)
        .field("StringToSignBytes", spelled(to_sign.as_bytes()))
        .field("StringToSign", to_sign)
        .field("SignatureProvided", given)
        .field("CanonicalRequest", String::from_utf8_lossy(canonical).into_owned())
        .field("CanonicalRequestBytes", spelled(canonical))
}

impl From<NotAdmitted> for S3Error {
    fn from(refusal: NotAdmitted) -> S3Error {
        match refusal {
            NotAdmitted::Suspended => S3Error::new(Code::AccessDenied, "The account is suspended. Ask the operator."),
            NotAdmitted::TooFast => Code::SlowDown.into(),
            NotAdmitted::Unavailable => ObjectError::Unavailable(refusal.to_string()).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, S3Error};
    use client::error::ObjectError;

    #[test]
    fn overload_is_503_and_conditions_are_412() {
        assert_eq!(S3Error::from(ObjectError::SlowDown(String::new())).code.status(), 503);
        assert_eq!(S3Error::from(ObjectError::PreconditionFailed).code.status(), 412);
        assert_eq!(Code::XAmzContentSHA256Mismatch.name(), "XAmzContentSHA256Mismatch");
    }
}
