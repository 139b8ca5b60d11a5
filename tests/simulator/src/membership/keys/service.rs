//! A key service that fails in every way that one can. It keeps what it has wrapped, so a checker can ask it without failures.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use crypto::envelope::RootKey;
use crypto::secret::Secret;
use futures_util::future::LocalBoxFuture;
use node::directories::key_source::{Direction, KeyWrapper};
use platform::Platform;
use proto::protection::KeyHolder;

pub(super) const ASKED: &str = "key service is asked";
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Condition {
    #[default]
    Working,
    Sealed,
    Hanging,
    /// Every other call fails.
    Flapping,
    /// What it wraps can never be unwrapped.
    Garbling,
    /// It unwraps everything to [`foreign_key`].
    Confused,
}

impl Condition {
    pub const FAULTS: [Condition; 5] =
        [Condition::Sealed, Condition::Hanging, Condition::Flapping, Condition::Garbling, Condition::Confused];
}

pub(super) fn foreign_key() -> RootKey {
    RootKey::draw(|bytes| bytes.fill(0xf0))
}

#[derive(Default)]
pub(super) struct Service {
    pub condition: Cell<Condition>,
    version: Cell<u8>,
    oldest_version: Cell<u8>,
    /// A wrapped key is its version and its index here.
    wrapped: RefCell<Vec<Vec<u8>>>,
}

impl Service {
    pub fn add_version(&self) {
        self.version.update(|version| version + 1);
    }

    pub fn retire_old_versions(&self) {
        self.oldest_version.set(self.version.get());
    }

    /// What it answers when it works.
    pub fn open(&self, wrapped: &[u8]) -> Option<Vec<u8>> {
        let (version, index) = wrapped.split_first()?;
        let plain = self.wrapped.borrow().get(usize::from_le_bytes(index.try_into().ok()?)).cloned();
        plain.filter(|_| *version >= self.oldest_version.get())
    }

    fn wrap(&self, plain: &[u8]) -> Vec<u8> {
        let mut all = self.wrapped.borrow_mut();
        all.push(plain.to_vec());
        [&[self.version.get()][..], &(all.len() - 1).to_le_bytes()].concat()
    }
}

impl KeyWrapper for Service {
    fn holder(&self) -> KeyHolder {
        KeyHolder::Service
    }

    fn location(&self) -> String {
        "the simulated service".to_owned()
    }

    fn call<'a>(
        &'a self,
        platform: &'a Platform,
        direction: Direction,
        bytes: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Secret<Vec<u8>>, String>> {
        Box::pin(async move {
            platform.cover(ASKED);
            let word = platform.random().next_u64();
            platform.clock().sleep(Duration::from_micros(word % 3000)).await;
            let answer = match (self.condition.get(), direction) {
                (Condition::Hanging, _) => {
                    platform.clock().sleep(TIMEOUT).await;
                    None
                }
                (Condition::Sealed, _) => None,
                (Condition::Flapping, _) if word >> 63 == 0 => None,
                (Condition::Garbling, Direction::Wrap) => Some(vec![self.version.get().wrapping_add(1)]),
                (Condition::Confused, Direction::Unwrap) => Some(foreign_key().text().expose().clone().into_bytes()),
                (_, Direction::Wrap) => Some(self.wrap(bytes)),
                (_, Direction::Unwrap) => self.open(bytes),
            };
            answer.map(Secret::new).ok_or_else(|| format!("it refuses, and is {:?}", self.condition.get()))
        })
    }

    fn version<'a>(&self, wrapped: &'a [u8]) -> Option<&'a [u8]> {
        wrapped.get(..1)
    }
}
