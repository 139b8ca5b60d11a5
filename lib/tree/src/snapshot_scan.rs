//! Reads all that a snapshot sees, in pages of bounded work: a million rows written after it make empty pages, not a long one.
//!
//! The bucket may change between pages.

use std::collections::BTreeMap;

use proto::tree::rows::Piece;
use types::ids::Tick;

use crate::keys;
use crate::rows::{KeyValue, Result};
use crate::store::{self, Tree};

pub(crate) struct Page {
    /// In key order. A reader may stop at any of them, and go on behind its key.
    pub rows: Vec<KeyValue>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

/// The rows from `from` on in the first of the ascending `tables` that is not behind it. It reads up to `budget` current rows
/// and as many old ones.
pub(crate) fn page(tree: &Tree<'_>, tick: Tick, tables: &[u8], from: &[u8], budget: usize) -> Result<Page> {
    let mut tables = tables.iter().copied().skip_while(|table| *table < keys::table(from));
    let Some(table) = tables.next() else { return Ok(Page { rows: Vec::new(), next: None }) };
    let start = [table];
    let from = from.max(&start);
    let current = tree.rows.scan(&start, from, budget)?;
    let old = tree.rows.scan(&keys::old_prefix(&start), &keys::old(from, 0), budget)?;
    let ends = [
        current.get(budget - 1).map(|(key, _)| key.clone()),
        old.get(budget - 1).map(|(key, _)| keys::parse_old(key).0),
    ];
    let last = ends.into_iter().flatten().min().map(|last| behind_cut_piece(&current, tick, last)).transpose()?;

    let mut seen: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    seen.extend(current.into_iter().filter(|(_, value)| store::since(value) <= tick));
    for (key, value) in old {
        let (key, until) = keys::parse_old(&key);
        if store::since(&value) <= tick && u64::from(tick) < until {
            seen.insert(key, value);
        }
    }
    let Some(last) = last else {
        return Ok(Page { rows: seen.into_iter().collect(), next: tables.next().map(|table| vec![table]) });
    };
    seen.retain(|key, _| *key < last);
    // The scan may have ended among the old rows of this key.
    seen.extend(tree.value_at_tick(tick, &last)?.map(|value| (last.clone(), value)));
    Ok(Page { rows: seen.into_iter().collect(), next: Some(keys::after(&last)) })
}

/// If the page would end inside a piece that the snapshot sees, extends the page to that piece's end. Otherwise a later
/// split of the piece could put its first half before the next page, where the reader would miss it.
fn behind_cut_piece(current: &[KeyValue], tick: Tick, last: Vec<u8>) -> Result<Vec<u8>> {
    let following = current.iter().find(|(key, _)| *key > last).filter(|_| keys::table(&last) == keys::PIECE);
    let Some((key, value)) = following else { return Ok(last) };
    let is_cut = keys::number(key, 0) == keys::number(&last, 0)
        && store::since(value) <= tick
        && store::decode::<Piece>(value)?.start < keys::number(&last, 1);
    Ok(if is_cut { key.clone() } else { last })
}
