//! Lists of volumes for work that every node repeats, whose cost must not grow with the volumes that it does not concern.

use proto::ask;
use proto::volume::{AskVolumes, VolumeRow};

use crate::meta::MetaClient;
use crate::volume::convert::meta_error;
use crate::volume::error::VolumeError;

const PAGE_ROWS: u32 = 256;

/// Lists some volumes in pages. One that is renamed meanwhile may be missed.
pub(crate) async fn list_only(meta: &MetaClient, wanted: AskVolumes) -> Result<Vec<VolumeRow>, VolumeError> {
    let mut rows = Vec::new();
    let mut next = Some(first_page(wanted));
    while let Some(ask) = next {
        let page = meta.query(ask::Volumes(ask.clone())).await.map_err(meta_error)?;
        next = take_page(ask, page, &mut rows);
    }
    Ok(rows)
}

fn first_page(wanted: AskVolumes) -> AskVolumes {
    AskVolumes { max: Some(PAGE_ROWS), ..wanted }
}

/// Returns what to ask next. An older leader may have ignored the filter, or the filter and the page.
fn take_page(ask: AskVolumes, mut page: Vec<VolumeRow>, rows: &mut Vec<VolumeRow>) -> Option<AskVolumes> {
    page.retain(|row| row.name > ask.after);
    let after = page.last().filter(|_| page.len() == PAGE_ROWS as usize).map(|row| row.name.clone());
    rows.extend(page.into_iter().filter(|row| ask.accepts(row)));
    Some(AskVolumes { after: after?, ..ask })
}

#[cfg(test)]
mod tests {
    use proto::volume::VolumeFilter;

    use super::*;

    #[test]
    fn each_row_is_listed_once_whatever_the_leader_knows_of_filters_and_pages() {
        let wanted = AskVolumes { session: Some(1), ..AskVolumes::only(VolumeFilter::Owned) };
        for count in [0, 1, 255, 256, 257, 512, 1000] {
            for owned_every in [1, 3, 300] {
                let row = |number: u64| VolumeRow {
                    name: format!("v{number:04}"),
                    session: if number.is_multiple_of(owned_every) { 1 } else { number % 2 * 2 },
                    ..VolumeRow::default()
                };
                let all = Vec::from_iter((1..=count).map(row));
                let owned = Vec::from_iter(all.iter().filter(|row| row.session == 1).cloned());
                for (known, has_pages) in [(&owned, true), (&all, true), (&all, false)] {
                    let mut rows = Vec::new();
                    let mut next = Some(first_page(wanted.clone()));
                    while let Some(ask) = next {
                        let page = known.iter().filter(|row| row.name > ask.after).take(PAGE_ROWS as usize);
                        let page = if has_pages { page.cloned().collect() } else { known.clone() };
                        next = take_page(ask, page, &mut rows);
                    }
                    assert_eq!(rows, owned, "{count} volumes, {} sent, pages: {has_pages}", known.len());
                }
            }
        }
    }
}
