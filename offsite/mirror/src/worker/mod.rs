//! The background work of a site. Every server runs two workers: [`coordinator`] does what needs no peer, and [`puller`] the rest.
//! The datasets are divided among the servers that have reported to the leader.

mod coordinator;
mod history;
mod periods;
mod puller;
mod shared;
mod tracker;

use std::rc::Rc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use platform::clock::Instant;
use proto::site::query::{AskReports, DatasetView};
use proto::site::questions;
use proto::site::rows::Role;

use self::coordinator::Coordinator;
use self::puller::Puller;
use self::shared::Shared;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::link::Survey;
use crate::receiving::role_changes;

/// How long a site that starts cold asks its peer.
const COLD_START: Duration = Duration::from_secs(30);
const COLD_START_PAUSE: Duration = Duration::from_millis(500);

/// Starts the workers, for as long as the process lives.
pub fn start(context: &Rc<SiteContext>) {
    let shared = Rc::new(Shared::new(context));
    context.platform().spawn_worker(Coordinator::new(&shared)).detach();
    context.platform().spawn_worker(Puller::new(&shared)).detach();
}

/// Before a server takes writes: unless another server of its site runs, it learns whether the peer has become primary meanwhile.
#[boxed(?Send)]
pub async fn ask_peer_first(context: &SiteContext) {
    let deadline = context.clock().now() + COLD_START;
    while let Err(error) = hear_peer(context, deadline).await {
        if context.clock().now() >= deadline {
            return tracing::warn!(%error, "the other site has not answered; this one serves as the primary of what it was the primary of");
        }
        tracing::debug!(%error, "the other site is asked again");
        context.clock().sleep(COLD_START_PAUSE).await;
    }
}

/// Asks the other site for its epochs. Whatever it has answered by the deadline is applied completely, however long
/// that takes.
async fn hear_peer(context: &SiteContext, deadline: Instant) -> Result<()> {
    let patience = deadline.saturating_since(context.clock().now());
    let asked = context.clock().timeout(patience, survey_if_cold(context)).await;
    match asked.map_err(|_| SiteError::Unreachable("the time is up".into()))?? {
        Some((datasets, survey)) => role_changes::hear(context, &datasets, &survey).await.map(drop),
        None => Ok(()),
    }
}

/// This site's datasets and the peer's; `None` if nothing can be outdated here.
async fn survey_if_cold(context: &SiteContext) -> Result<Option<(Vec<DatasetView>, Survey)>> {
    if !context.meta.has_datasets().await? {
        return Ok(None);
    }
    let reports = context.meta.ask(questions::Reports(AskReports::default())).await?;
    let site = reports.site.unwrap_or_default();
    let datasets = context.meta.datasets().await?;
    if site.peer.is_none()
        || !reports.workers.is_empty()
        || datasets.iter().all(|view| view.row.role() != Role::Primary)
    {
        return Ok(None);
    }
    Ok(Some((datasets, context.links.of(&site).await?.survey().await?)))
}
