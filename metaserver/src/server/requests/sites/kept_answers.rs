//! Answers that read the rows of many datasets. Each is given again for a while: the longer it took, the longer.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use platform::clock::Instant;

use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::store::FrozenState;

/// An answer is kept for this many times as long as it took to read.
const KEPT_PER_READ: u32 = 100;
const KEPT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct KeptAnswers<K, A>(RefCell<BTreeMap<K, KeptAnswer<A>>>);

struct KeptAnswer<A> {
    until: Instant,
    answer: A,
}

impl<K: Ord, A: Clone + Send + 'static> KeptAnswers<K, A> {
    /// Returns the kept answer for the key, or else reads it off the reactor.
    pub(super) async fn get(
        &self,
        context: &Context,
        key: K,
        read: impl FnOnce(&dyn FrozenState) -> tree::rows::Result<A> + Send + 'static,
    ) -> Result<A, MetaServerError> {
        let Context { platform, replica, .. } = context;
        let began = platform.clock().now();
        if let Some(kept) = self.0.borrow().get(&key).filter(|kept| began < kept.until) {
            return Ok(kept.answer.clone());
        }
        let answer = replica.store().read_page(platform, |state| Ok(read(state))).await??;
        let until = began + (platform.clock().now().saturating_since(began) * KEPT_PER_READ).min(KEPT_MAX);
        let mut all = self.0.borrow_mut();
        all.retain(|_, kept| began < kept.until);
        all.insert(key, KeptAnswer { until, answer: answer.clone() });
        Ok(answer)
    }
}
