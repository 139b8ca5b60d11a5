//! Keeps the result of a walk fresh for callers that cannot wait for a long one.
//!
//! The caller waits for the first page. If that was the only one, it has an exact result; otherwise the walk goes on in a task of
//! its own, and the caller makes do with the result before.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;

use tokio::sync::Mutex;

use super::walk::{Priority, Visitor, Walk, Walked};
use crate::server::context::Context;
use crate::server::error::MetaServerError;

/// The owner of a result.
pub(crate) trait Refreshed: 'static {
    type Visitor: Visitor;

    /// Its callers cannot make do with an earlier result, so the other walks of this kind slow down while it runs.
    const GOES_FIRST: bool = false;

    fn priority(&self) -> Priority {
        Priority::Urgent
    }

    /// Called before each further page. A walk whose result would be of no use is broken off.
    fn between_pages(&self, _visitor: &mut Self::Visitor) -> Result<ControlFlow<()>, MetaServerError> {
        Ok(ControlFlow::Continue(()))
    }

    fn end(&self, visitor: Self::Visitor, walked: Walked);
}

/// Runs one walk at a time.
#[derive(Default)]
pub(crate) struct Refresher {
    first_page: Mutex<()>,
    is_walking: Rc<Cell<bool>>,
}

impl Refresher {
    /// Whether a long walk is under way.
    pub(crate) fn is_walking(&self) -> bool {
        self.is_walking.get()
    }

    /// Starts the walk that `begin` returns, if any. `begin` is not called while one is under way.
    pub(crate) async fn refresh<R: Refreshed>(
        &self,
        context: &Rc<Context>,
        owner: &Rc<R>,
        begin: impl FnOnce() -> Result<Option<Walk<R::Visitor>>, MetaServerError>,
    ) -> Result<(), MetaServerError> {
        let _turn = self.first_page.lock().await;
        if self.is_walking() {
            return Ok(());
        }
        let Some(walk) = begin()? else { return Ok(()) };
        let walk = walk.page(context, owner.priority()).await?;
        if walk.is_done() {
            return finish(context, &**owner, walk).await;
        }
        self.is_walking.set(true);
        let own_context = Rc::clone(context);
        let owner = Rc::clone(owner);
        let is_walking = Rc::clone(&self.is_walking);
        context.platform.tasks().spawn(async move {
            if let Err(error) = finish(&own_context, &*owner, walk).await {
                tracing::debug!(text = %error.failure().text, "a walk over chunks stopped early");
            }
            is_walking.set(false);
        });
        Ok(())
    }
}

async fn finish<R: Refreshed>(context: &Context, owner: &R, mut walk: Walk<R::Visitor>) -> Result<(), MetaServerError> {
    let _first = R::GOES_FIRST.then(|| Rc::clone(&context.first_walks));
    while !walk.is_done() {
        if owner.between_pages(&mut walk.visitor)?.is_break() {
            return Ok(());
        }
        let gives_way = !R::GOES_FIRST && Rc::strong_count(&context.first_walks) > 1;
        walk = walk.page(context, if gives_way { Priority::Background } else { owner.priority() }).await?;
    }
    let walked = walk.walked(context.platform.clock().now());
    owner.end(walk.visitor, walked);
    Ok(())
}
