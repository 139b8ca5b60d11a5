//! Whether a bucket keeps versions.

use client::object::api::BucketInfo;
use proto::rows::Versioning;
use s3_client::xml::read::Limits;
use s3_client::xml::write::Writer;

use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::protocol::reply::Reply;

pub const ELEMENTS: &[(&str, &str)] = &[("VersioningConfiguration", "Status")];
const ROOT: &str = "VersioningConfiguration";
const DOCUMENT: Limits = Limits { bytes: 16 << 10, elements: 16 };
const STATES: [(&str, Versioning); 2] = [("Enabled", Versioning::Enabled), ("Suspended", Versioning::Suspended)];

pub async fn get(_: &Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let mut document = Writer::with_root(ROOT, 64);
    document.optional("Status", STATES.iter().find(|(_, state)| *state == bucket.versioning).map(|(name, _)| *name));
    Ok(Reply::xml(document.finish(ROOT)))
}

pub async fn put(call: &mut Call, bucket: &BucketInfo) -> S3Result<Reply> {
    let root = call.document(ROOT, &DOCUMENT).await?;
    root.allow(&["Status", "MfaDelete", "MFADelete"], &[])?;
    for mfa in root.children.iter().filter(|child| child.name != "Status") {
        match mfa.text.trim() {
            "Disabled" | "" => {}
            "Enabled" => {
                return Err(S3Error::new(Code::NotImplemented, "MFA delete is not implemented; use object lock."));
            }
            _ => return Err(Code::MalformedXML.into()),
        }
    }
    let state = root.read("Status", |text| STATES.into_iter().find(|(name, _)| *name == text))?;
    let (_, versioning) = state.ok_or(Code::IllegalVersioningConfigurationException)?;
    // The metaserver refuses this too. But Terraform's provider recognises the case only by AWS's wording, and needs
    // that to go on destroying the bucket.
    if versioning != Versioning::Enabled && call.fresh_bucket().await?.has_lock {
        let why = "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.";
        return Err(S3Error::new(Code::InvalidBucketState, why));
    }
    call.gateway.objects.set_versioning(bucket, versioning).await?;
    Ok(Reply::ok())
}
