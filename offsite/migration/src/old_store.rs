//! What the command itself reads from the old store: its buckets and their settings. The server reads the objects.

use std::cell::Cell;

use bytes::Bytes;
use cli::clients::s3::{S3, S3Response};
use cli::failure::Failure;
use s3_client::client::Call;
use s3_client::retry;
use s3_client::xml::read::Element;

use super::adapt;

/// The pauses before a request is repeated, in milliseconds.
const PAUSES_MS: [u64; 4] = [100, 400, 1500, 4000];

pub struct OldStore {
    pub s3: S3,
    is_minio: Cell<bool>,
    /// Set when a request has used up its retries and none has succeeded since. Further requests then fail at once.
    is_down: Cell<bool>,
    /// Whether the old store has ever answered. Until it has, a refused connection more likely means a wrong address
    /// than a restart.
    has_answered: Cell<bool>,
}

impl OldStore {
    /// `is_minio` if that is known already; otherwise its responses tell.
    pub fn new(s3: S3, is_minio: bool) -> OldStore {
        OldStore { s3, is_minio: Cell::new(is_minio), is_down: Cell::new(false), has_answered: Cell::new(false) }
    }

    pub fn is_minio(&self) -> bool {
        self.is_minio.get()
    }

    pub async fn buckets(&self) -> Result<Vec<String>, Failure> {
        let mut names = Vec::new();
        let mut token = String::new();
        loop {
            let query = [("continuation-token", token.as_str())];
            let page = self.call("GET", "", if token.is_empty() { &[] } else { &query }).await?.document()?;
            // Recognise MinIO by the owner's name too, since a proxy may have replaced the response headers.
            if page.child("Owner").and_then(|owner| owner.child_text("DisplayName")) == Some("minio") {
                self.is_minio.set(true);
            }
            let buckets = page.all("Buckets").flat_map(|list| &list.children);
            names.extend(buckets.filter_map(|bucket| bucket.child_text("Name")).map(String::from));
            match page.child_text("ContinuationToken").filter(|next| !next.is_empty() && *next != token) {
                Some(next) => token = next.to_owned(),
                None => return Ok(names),
            }
        }
    }

    pub async fn policy(&self, bucket: &str) -> Result<Option<Bytes>, Failure> {
        let response = present(self.call("GET", bucket, &[("policy", "")]).await)?;
        Ok(response.map(|response| response.body).filter(|body| !body.trim_ascii_start().starts_with(b"<")))
    }

    /// Any other setting of a bucket, if it has that. RGW answers for one that it lacks with empty values.
    pub async fn setting(&self, bucket: &str, name: &str) -> Result<Option<Element>, Failure> {
        Ok(document(self.call("GET", bucket, &[(name, "")]).await)?.filter(|root| !adapt::says_nothing(root)))
    }

    /// Repeats a request that fails for a transient reason.
    pub async fn call(&self, method: &str, path: &str, query: &[(&str, &str)]) -> Result<S3Response, Failure> {
        let attempt = async || {
            let result = self.s3.call(&Call { method, path, query, headers: &[] }, Bytes::new()).await;
            let is_reached = !result.as_ref().is_err_and(|failure| failure.message.starts_with("cannot connect"));
            self.has_answered.set(self.has_answered.get() || is_reached);
            result
        };
        let is_transient = |failure: &Failure| retry::is_transient(status(failure));
        let may_repeat = |failure: &Failure| is_transient(failure) && self.has_answered.get() && !self.is_down.get();
        let result = retry::repeat(self.s3.platform().clock(), &PAUSES_MS, may_repeat, attempt).await;
        self.is_down.set(result.as_ref().is_err_and(is_transient));
        let response = result.map_err(about_old_store)?;
        let has_own_header = response.headers.keys().any(|name| name.as_str().starts_with("x-minio-"));
        if has_own_header || response.header("server").is_some_and(|name| name.starts_with("MinIO")) {
            self.is_minio.set(true);
        }
        Ok(response)
    }
}

/// The document in the response to a GET of a setting. A store that does not know it may answer with a listing.
pub fn document(answer: Result<S3Response, Failure>) -> Result<Option<Element>, Failure> {
    let root = present(answer)?.map(|response| response.document()).transpose()?;
    Ok(root.filter(|root| !root.children.is_empty() && root.name != "ListBucketResult"))
}

/// The HTTP status of a refusal, which [`Failure::refused`] has put in brackets; none if no response came.
pub fn status(failure: &Failure) -> Option<u16> {
    failure
        .message
        .rsplit(" (")
        .find_map(|rest| rest.split_once(' ').filter(|(code, _)| code.len() == 3)?.0.parse().ok())
}

/// `None` if the bucket has no such setting, or the store does not know it.
fn present(answer: Result<S3Response, Failure>) -> Result<Option<S3Response>, Failure> {
    match answer {
        Err(failure) if matches!(status(&failure), Some(404 | 405 | 501)) => Ok(None),
        Err(failure)
            if ["NotImplemented", "NotSupported", "Unsupported"].iter().any(|code| failure.message.contains(code)) =>
        {
            Ok(None)
        }
        answer => answer.map(|response| Some(response).filter(|response| !response.body.trim_ascii().is_empty())),
    }
}

/// Rewrites a failure so that it refers to the old store. Its usual advice would be about the access key of this
/// cluster.
fn about_old_store(failure: Failure) -> Failure {
    let facts = failure.message.split_once("); ").map_or(failure.message.clone(), |(facts, _)| format!("{facts})"));
    let is_about_key =
        matches!(status(&failure), Some(301 | 401 | 403)) || facts.contains("AuthorizationHeaderMalformed");
    let advice = if is_about_key { "; see --access-key, --secret-key and --region" } else { "" };
    Failure { message: format!("the old store: {facts}{advice}"), ..failure }
}
