//! Hadoop's client turns an error's class name back into a Java exception, by which programs decide what to do.

use client::error::ObjectError;
use http::StatusCode;
use serde_json::json;

use super::json;
use crate::errors::{Code, S3Error};
use crate::protocol::reply::Reply;

pub type HdfsResult<T> = Result<T, HdfsError>;

#[derive(Debug)]
pub struct HdfsError {
    pub exception: Exception,
    /// What it adds to the words of [`HdfsError::about`], if anything.
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exception {
    IllegalArgument,
    Unsupported,
    Security,
    AccessControl,
    NotFound,
    NotAFile,
    Exists,
    ParentNotDirectory,
    NotEmpty,
    Quota,
    EndOfFile,
    Io,
    /// The path has come to lead to another file while the request was decided.
    Changed,
    Retriable,
}

impl Exception {
    pub fn because(self, message: impl Into<String>) -> HdfsError {
        HdfsError { exception: self, message: message.into() }
    }

    pub fn name(self) -> &'static str {
        self.row().1.rsplit('.').next().unwrap_or_default()
    }

    pub fn status(self) -> StatusCode {
        self.row().0
    }

    fn row(self) -> (StatusCode, &'static str) {
        const FORBIDDEN: StatusCode = StatusCode::FORBIDDEN;
        match self {
            Exception::IllegalArgument => (StatusCode::BAD_REQUEST, "java.lang.IllegalArgumentException"),
            Exception::Unsupported => (StatusCode::BAD_REQUEST, "java.lang.UnsupportedOperationException"),
            Exception::Security => (StatusCode::UNAUTHORIZED, "java.lang.SecurityException"),
            Exception::AccessControl => (FORBIDDEN, "org.apache.hadoop.security.AccessControlException"),
            Exception::NotFound | Exception::NotAFile => (StatusCode::NOT_FOUND, "java.io.FileNotFoundException"),
            Exception::Exists => (FORBIDDEN, "org.apache.hadoop.fs.FileAlreadyExistsException"),
            Exception::ParentNotDirectory => (FORBIDDEN, "org.apache.hadoop.fs.ParentNotDirectoryException"),
            Exception::NotEmpty => (FORBIDDEN, "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException"),
            Exception::Quota => (FORBIDDEN, "org.apache.hadoop.hdfs.protocol.DSQuotaExceededException"),
            Exception::EndOfFile => (FORBIDDEN, "java.io.EOFException"),
            Exception::Io | Exception::Changed => (FORBIDDEN, "java.io.IOException"),
            Exception::Retriable => (StatusCode::SERVICE_UNAVAILABLE, "org.apache.hadoop.ipc.RetriableException"),
        }
    }
}

impl HdfsError {
    pub fn is_denial(&self) -> bool {
        matches!(self.exception, Exception::Security | Exception::AccessControl)
    }

    /// Begins the message with a NameNode's words for this error at `path`. Some clients look for them.
    pub fn about(self, path: &str) -> HdfsError {
        let words = match self.exception {
            Exception::NotFound => format!("File does not exist: {path}"),
            Exception::NotAFile => format!("Path is not a file: {path}"),
            Exception::Exists => format!("{path} already exists"),
            Exception::ParentNotDirectory => format!("Parent path is not a directory: {path}"),
            Exception::NotEmpty => format!("`{path} is non empty': Directory is not empty"),
            Exception::AccessControl => format!("Permission denied: {path}"),
            Exception::Quota => format!("The DiskSpace quota of {path} is exceeded"),
            _ => return self.exception.because(format!("{path}: {}", self.message)),
        };
        self.exception.because(if self.message.is_empty() { words } else { format!("{words}. {}", self.message) })
    }

    pub fn reply(&self) -> Reply {
        let (status, class) = self.exception.row();
        let exception = json!({"exception": self.exception.name(), "javaClassName": class, "message": self.message});
        let reply = Reply { status, ..json::reply(&json!({"RemoteException": exception})) };
        // A challenge for `Basic` would make a browser remember the key, and send it with the requests of other sites.
        if self.exception == Exception::Security { reply.with("www-authenticate", "Bearer") } else { reply }
    }
}

pub fn not_a_file() -> HdfsError {
    Exception::NotAFile.because("")
}

impl From<S3Error> for HdfsError {
    fn from(error: S3Error) -> HdfsError {
        let exception = match error.code {
            Code::NoSuchKey => return Exception::NotFound.because(""),
            Code::NoSuchBucket => {
                return Exception::NotFound.because("The path must begin with the name of a tree that exists.");
            }
            Code::PreconditionFailed => return Exception::Exists.because(""),
            Code::BucketNotEmpty => return Exception::NotEmpty.because(""),
            Code::OperationAborted => return Exception::Changed.because("Another client has changed it meanwhile."),
            Code::InvalidAccessKeyId | Code::ExpiredToken => Exception::Security,
            Code::AccessDenied => Exception::AccessControl,
            Code::QuotaExceeded => Exception::Quota,
            Code::KeyTooLongError => Exception::IllegalArgument,
            Code::SlowDown | Code::ServiceUnavailable => Exception::Retriable,
            _ => Exception::Io,
        };
        exception.because(error.message)
    }
}

impl From<ObjectError> for HdfsError {
    fn from(error: ObjectError) -> HdfsError {
        match error {
            ObjectError::PathConflict(why) => Exception::Io.because(format!("The tree refuses this: {why}.")),
            error => S3Error::from(error).into(),
        }
    }
}

impl From<Code> for HdfsError {
    fn from(code: Code) -> HdfsError {
        S3Error::from(code).into()
    }
}
