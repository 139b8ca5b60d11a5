//! One request as its handler sees it, and the rights that handlers share.
//!
//! Which rights a request needs depends on whether its path is a file or a directory. So a handler looks first and authorizes
//! afterwards, and its command names the inode that it has seen.

use std::rc::Rc;

use client::object::Objects;
use client::object::api::{BucketInfo, ObjectInfo};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use proto::level;
use proto::rows::BucketKind;
use proto::tree::paths::{PathEntry, PathView};
use serde_json::json;

use super::errors::{Exception, HdfsError, HdfsResult};
use super::json;
use super::request::{HdfsPath, HdfsRequest};
use crate::authentication::Authenticated;
use crate::authorization::required::RequiredPermissions;
use crate::authorization::{permissions, snapshot_path};
use crate::errors::Code;
use crate::gateway::Gateway;
use crate::operations::bucket::callers_buckets;
use crate::operations::call::Call;
use crate::operations::object::resulting::{self, ResultingObject, WriteKind};
use crate::operations::object::write;
use crate::protocol::operation::Operation;
use crate::protocol::reply::Reply;
use crate::protocol::website::is_host;

/// The parameter that marks the second step of a transfer. Clients of Hadoop's HttpFS set it themselves, and save the first.
pub(super) const SECOND_STEP: &str = "data";

pub struct HdfsCall {
    pub s3: Call,
    pub request: HdfsRequest,
}

/// What a path leads to. Nothing of it may reach the client before [`HdfsCall::authorize`] has succeeded.
pub(super) struct Looked {
    pub tree: BucketInfo,
    pub view: PathView,
}

pub(super) struct EditableFile {
    pub tree: BucketInfo,
    pub file: ObjectInfo,
}

impl HdfsCall {
    pub fn new(gateway: &Rc<Gateway>, parts: Parts, request: HdfsRequest, caller: Authenticated) -> HdfsCall {
        let s3 = Call::new(gateway, parts, request.path.target(), caller, RequiredPermissions::default());
        HdfsCall { s3, request }
    }

    pub(super) fn objects(&self) -> &Objects {
        &self.s3.gateway.objects
    }

    pub(super) fn path(&self) -> &HdfsPath {
        &self.request.path
    }

    /// The request's tree, not yet authorized.
    pub(super) async fn tree(&self) -> HdfsResult<BucketInfo> {
        self.objects().needs_level(level::TREE_PATHS, "requests by WebHDFS").await?;
        let bucket = self.objects().bucket(&self.s3.bucket_name()?).await?;
        if bucket.owner == self.s3.caller.identity.user {
            self.s3.meter.name_bucket(&bucket.name);
        }
        let refusal = match bucket.kind {
            BucketKind::Flat => "WebHDFS serves only trees, and this is a flat bucket. Use s3a:// for it.",
            BucketKind::Tree if write::refuse_while_following(&bucket).is_err() => {
                "WebHDFS serves a tree only after its migration has ended."
            }
            BucketKind::Tree => return Ok(bucket),
        };
        self.authorize(&bucket, to_list_names(&self.path().prefix())).await?;
        Err(Exception::Io.because(refusal))
    }

    /// The trees that ListBuckets would show to the sender.
    pub(super) async fn own_trees(&mut self) -> HdfsResult<Vec<BucketInfo>> {
        self.s3.need = permissions::on_key(Operation::ListBuckets, None, None, &self.s3.parts.headers).into();
        Ok(callers_buckets(&self.s3).await?.into_iter().filter(|bucket| bucket.kind == BucketKind::Tree).collect())
    }

    pub(super) async fn look(&self) -> HdfsResult<Looked> {
        let tree = self.tree().await?;
        Ok(Looked { view: self.objects().stat_path(&tree, &self.path().key).await?, tree })
    }

    /// The tree, if the sender has these rights there now.
    pub(super) async fn authorize(&self, tree: &BucketInfo, need: RequiredPermissions) -> HdfsResult<BucketInfo> {
        let need = Rc::new(need);
        match self.s3.authorize_current(tree.clone(), Rc::clone(&need)).await {
            Err(error) if error.code == Code::AccessDenied => Err(self.denial(tree, &need).await),
            authorized => Ok(authorized?),
        }
    }

    /// The file at the request's path and its tree, if the sender may change its bytes. `None` if there is no file.
    pub(super) async fn editable_file(&self, tree: &BucketInfo) -> HdfsResult<Option<EditableFile>> {
        let tree = self.authorize(tree, to_edit(&self.path().key)).await?;
        let file = match self.s3.key() {
            Ok(key) => self.objects().head_to_edit(&tree, &key).await?,
            Err(_) => None,
        };
        let Some(file) = file else {
            return self.authorize(&tree, self.on_key(Operation::PutObject)).await.map(|_| None);
        };
        let result = ResultingObject { key: &file.key, meta: &file.meta, made_by: WriteKind::Edit };
        let tree = resulting::authorize(&self.s3, &tree, result).await?;
        Ok(Some(EditableFile { tree, file }))
    }

    /// What the path leads to, for a sender who could learn that from a listing or from HeadObject.
    pub(super) async fn visible(&self, Looked { tree, view }: &Looked) -> HdfsResult<PathEntry> {
        let is_file = view.found.as_ref().is_some_and(|entry| entry.directory.is_none());
        let other = if is_file { self.on_key(Operation::HeadObject) } else { to_list_names(&self.path().prefix()) };
        match self.authorize(tree, to_list_names(&self.path().key)).await {
            Err(error) if error.is_denial() => self.authorize(tree, other).await?,
            authorized => authorized?,
        };
        Ok(view.found.clone().ok_or(Code::NoSuchKey)?)
    }

    /// What an S3 operation needs on the request's path as a key.
    pub(super) fn on_key(&self, operation: Operation) -> RequiredPermissions {
        on_key(operation, &self.path().key)
    }

    /// Lets policies see that the request replaces nothing, as `If-None-Match` does for S3.
    pub(super) fn state_exclusive(&mut self) {
        Rc::make_mut(&mut self.s3.parts).headers.insert("if-none-match", HeaderValue::from_static("*"));
    }

    /// Ends the first step of a transfer, in which a NameNode would name a DataNode. This node is both.
    pub(super) fn redirect(&self) -> HdfsResult<Reply> {
        let host = self.s3.header("host")?.filter(|host| is_host(host));
        let host = host.ok_or_else(|| Exception::IllegalArgument.because("The header Host must name a host."))?;
        let uri = &self.s3.parts.uri;
        let is_kept = |pair: &&str| !pair.split('=').next().is_some_and(|name| name.eq_ignore_ascii_case(SECOND_STEP));
        let query = Vec::from_iter(uri.query().unwrap_or("").split('&').filter(is_kept)).join("&");
        let path = uri.path();
        let location = format!("{}://{host}{path}?{query}&{SECOND_STEP}=true", self.s3.peer().scheme());
        // Hadoop sends the letters of other scripts unescaped in UTF-8, but reads a header as Latin-1.
        let escape = |byte: u8| if byte.is_ascii() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
        let location = String::from_iter(location.bytes().map(escape));
        if self.request.flag("noredirect")? {
            return Ok(json::reply(&json!({"Location": location})));
        }
        Ok(Reply::empty(StatusCode::TEMPORARY_REDIRECT).with("location", &location))
    }

    async fn denial(&self, tree: &BucketInfo, need: &RequiredPermissions) -> HdfsError {
        if self.s3.caller.mechanism.is_none() {
            return Exception::Security
                .because("Sign in with an access key and its secret, by OAuth2 or as a password.");
        }
        let resource = format!("/{}/{}", tree.name, need.key.as_deref().unwrap_or(&self.path().key));
        let of_directory_alone = RequiredPermissions { is_for_subtree: false, ..need.clone() };
        if need.is_for_subtree && self.s3.authorize_current(tree.clone(), of_directory_alone.into()).await.is_ok() {
            return Exception::AccessControl.because(format!(
                "A policy treats some of what lies below {resource} differently from the rest. Move or delete its parts one by one."
            ));
        }
        let is_old = snapshot_path::live_path(&format!("{resource}/")).is_some();
        let needed = |action| if is_old { snapshot_path::of_old_version(action) } else { action };
        let actions = Vec::from_iter(need.rights.iter().map(|right| needed(right.action))).join(" and ");
        Exception::AccessControl.because(format!("This needs {actions} for {resource}."))
    }
}

impl Looked {
    pub fn is_directory(&self) -> bool {
        self.view.found.as_ref().is_some_and(|entry| entry.directory.is_some())
    }

    /// Whether it is a directory that stays when an S3 client deletes its last file.
    pub fn is_explicit_directory(&self) -> bool {
        self.view.found.as_ref().and_then(|entry| entry.directory).is_some_and(|own| !own.is_implicit)
    }

    /// Refuses a path at which nothing can be made.
    pub fn require_directories_above(&self) -> HdfsResult<()> {
        match self.view.is_below_file {
            true => Err(Exception::ParentNotDirectory.because("A part of the path is a file.")),
            false => Ok(()),
        }
    }
}

pub(super) fn on_key(operation: Operation, key: &str) -> RequiredPermissions {
    let need = permissions::on_key(operation, Some(key), None, &http::HeaderMap::new());
    RequiredPermissions { creates_object: (operation == Operation::PutObject).then_some(true), ..need }
}

/// What a write needs before the file that results is known.
pub(super) fn to_edit(key: &str) -> RequiredPermissions {
    let mut need = on_key(Operation::PutObject, key);
    need.defer_description();
    need
}

/// What a listing of one directory needs.
pub(super) fn to_list_names(prefix: &str) -> RequiredPermissions {
    let mut need = permissions::to_list(prefix);
    need.state("s3:delimiter", "/");
    need
}
