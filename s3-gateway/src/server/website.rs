//! The port for websites: the host names a bucket, and the path a page of it.
//!
//! Invariant: every page is fetched by an anonymous GetObject without parameters, whatever the request carries. So this port serves
//! nothing that the S3 port would refuse to a stranger, and each bucket's scripts run on an origin of their own.

use std::rc::Rc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, Method, StatusCode};
use proto::bucket::SettingKind;
use proto::rows::BucketKind;
use types::ids::RequestId;
use types::names::BucketName;

use super::progress::Progress;
use crate::access_log::record::AccessRecord;
use crate::accounts::peer::Peer;
use crate::authentication::Authenticated;
use crate::authorization::permissions;
use crate::errors::{Code, S3Error, S3Result};
use crate::gateway::Gateway;
use crate::meter::RequestMeter;
use crate::migration::follow;
use crate::operations::call::Call;
use crate::operations::object::get;
use crate::operations::settings::{cors, website};
use crate::protocol::headers::{self, WEBSITE_REDIRECT};
use crate::protocol::minio::guess_content_type;
use crate::protocol::operation::Operation;
use crate::protocol::reply::{Reply, ReplyBody};
use crate::protocol::target::RequestTarget;
use crate::protocol::website::{Redirect, SiteOrigin, Website, as_written, is_host};

/// The operation that metrics show for this port.
pub(super) const LABEL: &str = "Website";

/// Why an object is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PagePurpose {
    /// The browser has asked for it, so its conditions and range apply.
    Requested,
    ErrorDocument,
    /// Only to learn whether it exists, and whether it redirects.
    Probe,
}

struct Visit<'a> {
    gateway: &'a Rc<Gateway>,
    parts: &'a Parts,
    target: &'a RequestTarget,
    meter: &'a RequestMeter,
    site: &'a Website,
    is_tree: bool,
    origin: SiteOrigin<'a>,
}

pub(super) async fn respond(gateway: &Rc<Gateway>, parts: Parts, progress: &mut Progress) -> S3Result<Reply> {
    progress.name(LABEL, "GetObject");
    let target = RequestTarget::of_website(&parts, &gateway.config.website_domains)?;
    let host = headers::text(&parts.headers, "host")?.filter(|host| is_host(host)).ok_or(Code::BadRequest)?;
    crate::audit::note_target(&progress.audit, &parts, &target);
    progress.record = AccessRecord::begin(&gateway.objects, gateway.platform.clock(), &parts, &target);
    progress.meter.admit(gateway.tenant("")).await?;
    let name = BucketName::new(target.bucket.as_deref().unwrap_or("")).map_err(|_| Code::NoSuchBucket)?;
    let bucket = gateway.objects.bucket(&name).await?;
    let site = website::of(&bucket).ok_or(Code::NoSuchWebsiteConfiguration)?;
    gateway.tenant(&bucket.owner).require_active(gateway.platform.clock()).await?;
    // The operator's default origins are for S3. They would let one website read another.
    let has_cors = bucket.settings.get(SettingKind::Cors).is_some();
    match parts.method {
        Method::GET | Method::HEAD => {}
        Method::OPTIONS if has_cors => return cors::preflight(gateway, &parts, &target).await,
        Method::OPTIONS => return Err(Code::AccessForbidden.into()),
        _ => return Err(S3Error::from(Code::MethodNotAllowed).header("allow", "GET, HEAD, OPTIONS")),
    }
    if has_cors && parts.headers.contains_key(http::header::ORIGIN) {
        progress.cors = cors::response_headers(gateway, &parts, &target).await;
    }
    let origin = SiteOrigin { scheme: if Peer::of(&parts).is_secure { "https" } else { "http" }, host };
    Visit {
        gateway,
        parts: &parts,
        target: &target,
        meter: &progress.meter,
        site,
        is_tree: bucket.kind == BucketKind::Tree,
        origin,
    }
    .page()
    .await
}

/// An error as a page. It repeats nothing of the request, so there is nothing to escape.
pub(super) fn error_page(error: &S3Error, request: RequestId) -> Reply {
    let mut reply = Reply::error(error, "", request, "");
    if matches!(reply.body, ReplyBody::Empty) {
        return reply;
    }
    let status = reply.status;
    let page = format!(
        "<!doctype html>\n<html lang=\"en\"><title>{status}</title>\n<h1>{status}</h1>\n\
         <ul>\n<li>Code: {}</li>\n<li>Message: {}</li>\n<li>RequestId: {request}</li>\n</ul></html>\n",
        error.code.name(),
        error.code.message()
    );
    reply.body = ReplyBody::Whole(Bytes::from(page));
    reply.with("content-type", "text/html; charset=utf-8").with("x-amz-error-code", error.code.name())
}

impl Visit<'_> {
    async fn page(&self) -> S3Result<Reply> {
        let key = self.target.key.as_deref().unwrap_or("");
        if let Some(redirect) = self.site.redirect(self.origin, key, None) {
            return Ok(self.with_query(redirect));
        }
        let is_folder = key.is_empty() || key.ends_with('/');
        let index = &self.site.index_suffix;
        let page_key = if is_folder { format!("{key}{index}") } else { key.to_owned() };
        let error = match self.fetch(&page_key, PagePurpose::Requested).await {
            Ok(page) => return Ok(self.object_redirect(&page).unwrap_or(page)),
            // The browser's conditions and range are about bytes, which a redirect does not have.
            Err(error) if matches!(error.code, Code::NotModified | Code::PreconditionFailed | Code::InvalidRange) => {
                return self.object_redirect(&self.fetch(&page_key, PagePurpose::Probe).await?).ok_or(error);
            }
            Err(error) => error,
        };
        let status = error.code.status();
        // A stranger who may not list the bucket gets 403 for a missing key.
        let may_be_missing = matches!(status, 403 | 404);
        if may_be_missing && !is_folder && self.fetch(&format!("{key}/{index}"), PagePurpose::Probe).await.is_ok() {
            // A path that began with two slashes would name another host.
            let path = format!("/{}/", s3_client::uri::encode_path(key));
            let location = path.strip_prefix("//").map_or_else(|| path.clone(), |rest| format!("/%2F{rest}"));
            return Ok(self.with_query(Redirect { status: StatusCode::FOUND, location }));
        }
        if let Some(redirect) = self.site.redirect(self.origin, key, Some(status)) {
            return Ok(self.with_query(redirect));
        }
        let Some(error_key) = self.site.error_key.as_ref().filter(|_| may_be_missing) else { return Err(error) };
        let Ok(mut page) = self.fetch(error_key, PagePurpose::ErrorDocument).await else { return Err(error) };
        page.status = if status == 404 { StatusCode::NOT_FOUND } else { StatusCode::FORBIDDEN };
        Ok(self.object_redirect(&page).unwrap_or_else(|| page.with("x-amz-error-code", error.code.name())))
    }

    async fn fetch(&self, key: &str, purpose: PagePurpose) -> S3Result<Reply> {
        let mut parts = self.parts.clone();
        let is_dropped = |name: &&HeaderName| match name.as_str() {
            name if name == "range" || name.starts_with("if-") => purpose != PagePurpose::Requested,
            name => name == "authorization" || name.starts_with("x-amz-"),
        };
        for name in self.parts.headers.keys().filter(is_dropped) {
            parts.headers.remove(name);
        }
        if purpose == PagePurpose::Probe {
            parts.method = Method::HEAD;
        }
        let operation = if parts.method == Method::HEAD { Operation::HeadObject } else { Operation::GetObject };
        let mut target = self.target.clone();
        target.key = Some(key.to_owned());
        let need = permissions::on_key(operation, Some(key), None, &parts.headers);
        let mut call = Call::new(self.gateway, parts, target, Authenticated::anonymous(), need);
        call.meter = self.meter.clone();
        let mut page = match Box::pin(follow::prepare(operation, &call)).await? {
            Some(reply) => reply,
            None => Box::pin(get::object(&call)).await?,
        };
        // A mount cannot give a file a content type. In a flat bucket, bytes without one must not become a page.
        if self.is_tree && page.headers.get("content-type").is_some_and(|stored| stored == "binary/octet-stream") {
            page.headers.remove("content-type");
            guess_content_type(&mut page.headers, key);
        }
        Ok(page)
    }

    fn object_redirect(&self, page: &Reply) -> Option<Reply> {
        let location = as_written(&String::from_utf8_lossy(page.headers.get(WEBSITE_REDIRECT)?.as_bytes()));
        Some(self.with_query(Redirect { status: StatusCode::MOVED_PERMANENTLY, location }))
    }

    /// The browser's query goes along, unless the redirect has its own.
    fn with_query(&self, Redirect { status, mut location }: Redirect) -> Reply {
        if let Some(query) = self.parts.uri.query().filter(|query| !query.is_empty() && !location.contains('?')) {
            location.insert_str(location.find('#').unwrap_or(location.len()), &format!("?{}", as_written(query)));
        }
        Reply::empty(status).with("location", &location)
    }
}
