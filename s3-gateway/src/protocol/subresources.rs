//! The query parameters that choose an operation, as opposed to those that are an operation's arguments.

/// The subresources that this gateway serves, for some method on a bucket or an object.
const SERVED: &str = "accelerate acl attributes cors delete encryption legal-hold lifecycle location logging \
    notification object-lock ownershipControls policy policyStatus publicAccessBlock replication requestPayment \
    renameObject restore retention tagging uploadId uploads versioning versions website";

pub fn chooses_operation(name: &str) -> bool {
    SERVED.split(' ').any(|known| known == name)
}
