//! Reads the operation, the path and the parameters of a request. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use http::Method;
use http::request::Parts;
use s3_client::uri::{self, Query};
use telemetry::audit::note::AuditNote;
use types::names::KEY_LEN_MAX;

use super::errors::{Exception, HdfsError, HdfsResult};
use crate::protocol::target::RequestTarget;

const ROOT: &str = "/webhdfs/v1";
const NAME_LEN_MAX: usize = 255;
/// The parameters that the audit log records.
const AUDITED: [&str; 7] =
    ["destination", "recursive", "overwrite", "renameoptions", "permission", "newlength", "offset"];

macro_rules! operations {
    ($($variant:ident = $method:ident $name:literal,)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum HdfsOperation {
            $($variant,)*
        }

        impl HdfsOperation {
            const ALL: &[HdfsOperation] = &[$(HdfsOperation::$variant,)*];

            /// The value of the parameter `op`.
            pub fn name(self) -> &'static str {
                match self { $(HdfsOperation::$variant => $name,)* }
            }

            /// Its label in metrics.
            pub fn label(self) -> &'static str {
                match self { $(HdfsOperation::$variant => concat!("WebHdfs", stringify!($variant)),)* }
            }

            fn method(self) -> Method {
                match self { $(HdfsOperation::$variant => Method::$method,)* }
            }
        }
    };
}

operations! {
    Open = GET "OPEN",
    GetFileStatus = GET "GETFILESTATUS",
    GetFileLinkStatus = GET "GETFILELINKSTATUS",
    ListStatus = GET "LISTSTATUS",
    ListStatusBatch = GET "LISTSTATUS_BATCH",
    GetContentSummary = GET "GETCONTENTSUMMARY",
    GetQuotaUsage = GET "GETQUOTAUSAGE",
    GetFileBlockLocations = GET "GETFILEBLOCKLOCATIONS",
    GetBlockLocations = GET "GET_BLOCK_LOCATIONS",
    GetHomeDirectory = GET "GETHOMEDIRECTORY",
    GetTrashRoot = GET "GETTRASHROOT",
    GetTrashRoots = GET "GETTRASHROOTS",
    CheckAccess = GET "CHECKACCESS",
    GetServerDefaults = GET "GETSERVERDEFAULTS",
    GetDelegationToken = GET "GETDELEGATIONTOKEN",
    Create = PUT "CREATE",
    Mkdirs = PUT "MKDIRS",
    Rename = PUT "RENAME",
    SetPermission = PUT "SETPERMISSION",
    SetOwner = PUT "SETOWNER",
    SetTimes = PUT "SETTIMES",
    SetReplication = PUT "SETREPLICATION",
    Append = POST "APPEND",
    Truncate = POST "TRUNCATE",
    Delete = DELETE "DELETE",
}

pub struct HdfsRequest {
    pub operation: HdfsOperation,
    pub path: HdfsPath,
    /// By their names in lower case. Clients send many that mean nothing here, so unknown ones are ignored.
    parameters: BTreeMap<String, String>,
}

/// Both parts are empty for `/`, which lists the trees.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HdfsPath {
    pub tree: String,
    /// Without a slash at either end.
    pub key: String,
}

impl HdfsRequest {
    pub fn read(parts: &Parts) -> HdfsResult<HdfsRequest> {
        let path = parts.uri.path().strip_prefix(ROOT).filter(|path| path.is_empty() || path.starts_with('/'));
        let path =
            path.ok_or_else(|| Exception::NotFound.because(format!("This port serves WebHDFS below {ROOT}/.")))?;
        let decoded = uri::decode_text_path(path).zip(Query::parse(parts.uri.query().unwrap_or("")));
        let (path, query) = decoded.ok_or_else(|| illegal("The URL must be percent-encoded UTF-8."))?;
        let mut parameters = BTreeMap::new();
        for (name, value) in query.pairs() {
            if parameters.insert(name.to_ascii_lowercase(), value.clone()).is_some_and(|other| other != *value) {
                return Err(illegal(format!("The parameter {name:.40} has two values.")));
            }
        }
        let name = parameters.get("op").ok_or_else(|| illegal("The parameter op is missing."))?;
        let Some(&operation) = HdfsOperation::ALL.iter().find(|known| known.name().eq_ignore_ascii_case(name)) else {
            return Err(Exception::Unsupported.because(format!("Bixi does not have the operation {name:.40}.")));
        };
        if parts.method != operation.method() {
            return Err(illegal(format!("{} needs the method {}.", operation.name(), operation.method())));
        }
        Ok(HdfsRequest { operation, path: HdfsPath::parse(&format!("/{path}"))?, parameters })
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// The name of Hadoop's user. It proves nothing.
    pub fn user(&self) -> Option<&str> {
        self.text("user.name").filter(|name| (1..=NAME_LEN_MAX).contains(&name.len()))
    }

    /// A number or a boolean. As in Hadoop, an empty value and `null` count as none.
    pub fn value<T: FromStr>(&self, name: &str) -> HdfsResult<Option<T>> {
        let text = self.text(name).filter(|text| !["", "null"].contains(text));
        text.map(|text| text.to_ascii_lowercase().parse().map_err(|_| self.invalid(name))).transpose()
    }

    pub fn flag(&self, name: &str) -> HdfsResult<bool> {
        Ok(self.value(name)?.unwrap_or(false))
    }

    /// The parameter `permission`, which is octal.
    pub fn permissions(&self) -> HdfsResult<Option<u32>> {
        let parse = |text: String| u32::from_str_radix(&text, 8).ok().filter(|bits| *bits <= 0o1777);
        self.value("permission")?.map(|text| parse(text).ok_or_else(|| self.invalid("permission"))).transpose()
    }

    pub fn invalid(&self, name: &str) -> HdfsError {
        illegal(match self.text(name) {
            Some(value) => format!("Invalid value for webhdfs parameter \"{name}\": {value:.80}"),
            None => format!("The parameter {name} is missing."),
        })
    }

    pub fn note_in(&self, audit: &AuditNote) {
        audit.resource(&self.path.to_string()[1..]);
        for (name, value) in self.parameters.iter().filter(|(name, _)| AUDITED.contains(&name.as_str())) {
            audit.detail(name, value);
        }
    }
}

impl HdfsPath {
    /// Repeated slashes count as one. Policies see only the result, so a path has one spelling for them.
    pub fn parse(text: &str) -> HdfsResult<HdfsPath> {
        let names = Vec::from_iter(text.split('/').filter(|name| !name.is_empty()));
        if !text.starts_with('/') || text.contains('\0') || names.iter().any(|name| [".", ".."].contains(name)) {
            return Err(illegal("A path must begin with a slash, and must not contain NUL or the names . and .."));
        }
        let (tree, below) = names.split_first().unwrap_or((&"", &[]));
        let key = below.join("/");
        if key.len() > KEY_LEN_MAX || names.iter().any(|name| name.len() > NAME_LEN_MAX) {
            return Err(illegal(format!(
                "A name has at most {NAME_LEN_MAX} bytes, and a path in a tree {KEY_LEN_MAX}."
            )));
        }
        Ok(HdfsPath { tree: (*tree).to_owned(), key })
    }

    /// The beginning of the keys below it, if it is a directory.
    pub fn prefix(&self) -> String {
        if self.key.is_empty() { String::new() } else { format!("{}/", self.key) }
    }

    pub fn target(&self) -> RequestTarget {
        let mut target = RequestTarget::default();
        target.bucket = Some(self.tree.clone()).filter(|tree| !tree.is_empty());
        target.key = Some(self.key.clone()).filter(|key| !key.is_empty());
        target
    }
}

impl fmt::Display for HdfsPath {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.target().resource())
    }
}

fn illegal(message: impl Into<String>) -> HdfsError {
    Exception::IllegalArgument.because(message)
}
