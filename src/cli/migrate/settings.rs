//! Copies a bucket's settings through S3.

use bytes::Bytes;
use s3_gateway::xml::read::Element;

use crate::cli::failure::Failure;
use crate::cli::session::{Call, S3};

/// The settings that clients need from the start, in the order in which they depend on each other.
pub const BEFORE_OBJECTS: [&str; 8] =
    ["versioning", "object-lock", "encryption", "policy", "publicAccessBlock", "tagging", "cors", "notification"];
/// Rules must not act on half of a key's versions, and logs need their target bucket.
pub const AFTER_OBJECTS: [&str; 2] = ["lifecycle", "logging"];
/// Elements that mean something only in the old store.
const LEFT_OUT: [&str; 2] = ["ExpiryUpdatedAt", "KMSMasterKeyID"];

/// Copies one setting, unless the new bucket has it already. `exported` stands in for the old store's answer.
pub async fn copy(old: &S3, new: &S3, bucket: &str, name: &str, exported: Option<Bytes>) -> Result<(), Failure> {
    let document = if exported.is_some() { exported } else { read(old, bucket, name).await? };
    if let Some(document) = document
        && read(new, bucket, name).await?.is_none()
    {
        new.call(&Call { method: "PUT", path: bucket, query: &[(name, "")], headers: &[] }, document).await?;
    }
    Ok(())
}

/// `None` if the bucket has no such setting, or the store does not know it.
async fn read(store: &S3, bucket: &str, name: &str) -> Result<Option<Bytes>, Failure> {
    let response =
        match store.call(&Call { method: "GET", path: bucket, query: &[(name, "")], headers: &[] }, Bytes::new()).await
        {
            Err(failure) if failure.is_not_found() || failure.message.contains("NotImplemented") => return Ok(None),
            response => response?,
        };
    if name == "policy" {
        return Ok(Some(response.body));
    }
    let mut root = response.document()?;
    leave_out(&mut root);
    // A store that does not know a subresource may answer with a listing.
    Ok((!root.children.is_empty() && root.name != "ListBucketResult").then(|| root.to_document().into()))
}

fn leave_out(element: &mut Element) {
    element.children.retain(|child| !LEFT_OUT.contains(&child.name.as_str()));
    element.children.iter_mut().for_each(leave_out);
}
