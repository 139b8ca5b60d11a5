//! Where the root keys of a process are kept, and the two checked ways through a service that wraps them.
//!
//! Invariant: nothing that a service returns is believed. A wrapped key is unwrapped and compared before it is stored, and an
//! unwrapped key must have the name that its file gives.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use crypto::envelope::RootKey;
use crypto::hash::{base64_encode, hex_encode};
use crypto::secret::Secret;
use futures_util::future::LocalBoxFuture;
use platform::Platform;
use platform::injected::InjectedBug;
use proto::level;
use proto::protection::KeyHolder;

use super::root_key_file::{StoredKey, WrappedKey};
use crate::NodeError;

/// The most bytes that a service may return.
pub const WRAPPED_LEN_MAX: usize = 32 << 10;

/// An outside service that encrypts and decrypts a few bytes.
pub trait KeyWrapper {
    fn holder(&self) -> KeyHolder;

    /// Its URL or path.
    fn location(&self) -> String;

    /// Ends within seconds. The error names the cause and the next step, and holds no key.
    fn call<'a>(
        &'a self,
        platform: &'a Platform,
        direction: Direction,
        bytes: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Secret<Vec<u8>>, String>>;

    /// The part of a wrapped key that names the version of the service's own key. `None` if the service does not tell.
    fn version<'a>(&self, wrapped: &'a [u8]) -> Option<&'a [u8]>;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Wrap,
    Unwrap,
}

#[derive(Clone, Default)]
pub enum KeySource {
    /// Plain, in the data directories.
    #[default]
    Directories,
    /// `--root-key`. The operator's keys are neither written nor sent to other nodes.
    File(PathBuf),
    /// In the data directories, wrapped by `--key-service` or `--key-command`.
    Wrapper { wrapper: Rc<dyn KeyWrapper>, check_every: Duration },
}

impl KeySource {
    pub fn is_file(&self) -> bool {
        matches!(self, KeySource::File(_))
    }

    pub fn wrapper(&self) -> Option<&dyn KeyWrapper> {
        if let KeySource::Wrapper { wrapper, .. } = self { Some(&**wrapper) } else { None }
    }

    /// Keys stay plain until the feature level shuts out older programs, which could not read them.
    pub fn wraps_at(&self, feature_level: u64) -> bool {
        self.wrapper().is_some() && feature_level >= level::WRAPPED_ROOT_KEYS
    }

    /// The form in which `key` is to be stored. Fails if the service does not wrap it, or does not give it back.
    pub async fn stored_form(
        &self,
        platform: &Platform,
        feature_level: u64,
        key: &RootKey,
        has_lain_plain: bool,
    ) -> Result<StoredKey, NodeError> {
        let Some(wrapper) = self.wrapper().filter(|_| self.wraps_at(feature_level)) else {
            return Ok(StoredKey::plain(key.clone()));
        };
        let failed = |why: &str| NodeError::new(format!("{} does not wrap the root key: {why}", wrapper.location()));
        let text = key.text();
        let answer = wrapper.call(platform, Direction::Wrap, text.expose().as_bytes()).await;
        let answer = answer.map_err(|why| failed(&why))?;
        if answer.expose().is_empty() || answer.expose().len() > WRAPPED_LEN_MAX {
            return Err(failed(&format!("it has returned {} bytes", answer.expose().len())));
        }
        if shows(answer.expose(), text.expose()) {
            return Err(failed("its answer contains the plain key"));
        }
        let wrapped = WrappedKey { name: key.name(), has_lain_plain, bytes: answer.expose().clone() };
        if !platform.injected(InjectedBug::WrappedKeyNotCompared) {
            self.unwrap(platform, &wrapped).await?;
        }
        Ok(StoredKey::Wrapped(wrapped))
    }

    /// Fails if there is no service, if it refuses, or if it returns anything but this key.
    pub async fn unwrap(&self, platform: &Platform, wrapped: &WrappedKey) -> Result<RootKey, NodeError> {
        let name = hex_encode(&wrapped.name);
        let Some(wrapper) = self.wrapper() else {
            return Err(NodeError::conflict(format!(
                "root key {name} is stored wrapped; give the --key-service or --key-command that has wrapped it. If that is lost \
                 for good, put the keys from `bixi kms export-root-key` into the file `root-key`"
            )));
        };
        let failed =
            |why: &str| NodeError::new(format!("{} does not unwrap root key {name}: {why}", wrapper.location()));
        let answer = wrapper.call(platform, Direction::Unwrap, &wrapped.bytes).await.map_err(|why| failed(&why))?;
        let key = RootKey::parse(answer.expose()).map_err(|_| failed("what it has returned is no root key"))?;
        if key.name() != wrapped.name && !platform.injected(InjectedBug::UnwrappedKeyNotNamed) {
            return Err(failed(&format!(
                "it has returned another key, {}, which is not used",
                hex_encode(&key.name())
            )));
        }
        Ok(key)
    }

    /// Whether retiring a version of the service's key would lock both or neither.
    pub(super) fn is_same_version(&self, one: &WrappedKey, other: &WrappedKey) -> bool {
        let versions =
            self.wrapper().and_then(|wrapper| wrapper.version(&one.bytes).zip(wrapper.version(&other.bytes)));
        versions.is_some_and(|(one, other)| one == other)
    }
}

/// Whether the answer of a service holds the key's text as it is or in base64, as that of a script which forgets to encrypt.
fn shows(answer: &[u8], text: &str) -> bool {
    let digits = text.trim_end().as_bytes();
    let in_base64 = Secret::new(base64_encode(&digits[..digits.len() / 3 * 3]));
    let joined = Secret::new(Vec::from_iter(answer.iter().copied().filter(|byte| !byte.is_ascii_whitespace())));
    let holds = |form: &[u8]| joined.expose().windows(form.len()).any(|part| part.eq_ignore_ascii_case(form));
    holds(digits) || holds(in_base64.expose().as_bytes())
}
