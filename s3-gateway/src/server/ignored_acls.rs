//! The setting `ignore_acls`: where ACLs are disabled, the ACL headers of a write are dropped, as MinIO does.

use http::HeaderMap;
use policy::acl::ObjectOwnership;
use types::names::BucketName;

use crate::authorization::controls;
use crate::gateway::Gateway;
use crate::protocol::acl_request;
use crate::protocol::operation::Operation;
use crate::protocol::target::RequestTarget;

/// Removes the headers for which the write would be refused. It then needs no right to set an ACL either.
pub(super) async fn drop_headers(
    gateway: &Gateway,
    operation: Operation,
    target: &RequestTarget,
    headers: &mut HeaderMap,
) {
    if !gateway.config.ignore_acls || !acl_request::grants_to_others(headers) {
        return;
    }
    let is_ignored = match operation {
        Operation::CreateBucket => {
            let named = headers.get("x-amz-object-ownership").and_then(|name| ObjectOwnership::parse(name.as_bytes()));
            named.unwrap_or(gateway.config.object_ownership) == ObjectOwnership::BucketOwnerEnforced
        }
        Operation::PutObject | Operation::CopyObject | Operation::CreateMultipartUpload => {
            let Ok(name) = BucketName::new(target.bucket.as_deref().unwrap_or("")) else { return };
            Box::pin(gateway.objects.bucket(&name)).await.is_ok_and(|bucket| !controls::has_acls(&bucket))
        }
        _ => false,
    };
    if is_ignored {
        acl_request::remove_headers(headers);
    }
}
