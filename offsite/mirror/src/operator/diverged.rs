//! Lists and discards what has diverged.

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use proto::bucket_snapshot::DiffPage;
use proto::site::change::{NamedDiverged, SiteChange};
use proto::site::link::RangePage;
use proto::site::query::{AskDiverged, DatasetView};
use proto::site::questions;
use proto::site::rows::{DatasetKind, Diverged};
use types::ids::DatasetId;

use super::selection;
use crate::context::SiteContext;
use crate::error::{Result, SiteError};
use crate::reading::bytes::open_volume;

/// A page of what a diverged state has and its base lacks.
pub enum DivergedPage {
    Rows(DiffPage),
    Ranges(RangePage),
}

/// The dataset of this name that has the diverged state of this number, or without one its newest. A bucket and a volume may
/// share a name, and then `id` must say which.
#[boxed(?Send)]
pub async fn find(
    context: &SiteContext,
    name: &str,
    id: Option<DatasetId>,
    number: Option<u32>,
) -> Result<(DatasetView, Diverged)> {
    let views = selection::own(context, &[]).await?.into_iter();
    let mut found = views
        .filter(|view| view.row.kind().is_called(&view.name, name) && id.is_none_or(|id| id == view.row.id()))
        .filter_map(|view| {
            let diverged = *view.row.diverged.iter().rfind(|one| number.is_none_or(|number| number == one.number))?;
            Some((view, diverged))
        });
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(SiteError::NotFound(format!("nothing of that has diverged in {name:.200}"))),
        _ => Err(SiteError::Conflict(format!("several datasets are called {name:.200}; give the id of one"))),
    }
}

/// `cursor` is empty for the first page; for a volume it is the first byte, big-endian.
#[boxed(?Send)]
pub async fn page(
    context: &SiteContext,
    view: &DatasetView,
    diverged: Diverged,
    cursor: Bytes,
) -> Result<DivergedPage> {
    if diverged.base == 0 {
        return Err(SiteError::Conflict(
            "the sites had no snapshot in common, so there is no list; clone it to look at it".into(),
        ));
    }
    if view.row.kind() == DatasetKind::Volume {
        let base = open_volume(context, view.row.volume(), diverged.base).await?;
        let kept = open_volume(context, view.row.volume(), diverged.local).await?;
        return Ok(DivergedPage::Ranges(
            kept.differences(Some(&base), proto::keys::last_u64(&cursor).unwrap_or(0)).await?,
        ));
    }
    let ask = AskDiverged { dataset: view.row.id, number: diverged.number, cursor };
    let page = context.meta.ask(questions::Diverged(ask)).await?.diff.filter(|page| page.errno.is_none());
    page.map(DivergedPage::Rows)
        .ok_or_else(|| SiteError::Invalid("it was discarded, or the cursor is not of it".into()))
}

#[boxed(?Send)]
pub async fn discard(
    context: &SiteContext,
    view: &DatasetView,
    diverged: Diverged,
    releases_holds: bool,
) -> Result<()> {
    context
        .meta
        .change(SiteChange::DiscardDiverged(NamedDiverged {
            dataset: view.row.id,
            number: diverged.number,
            releases_holds,
        }))
        .await
        .map(drop)
}
