//! The kinds of port that the gateway serves.

/// What a listener serves. Requests to other ports than S3's carry it as an extension.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortKind {
    S3,
    Websites,
    WebHdfs,
}
