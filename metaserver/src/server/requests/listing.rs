//! Listings: range scans that roll keys up to common prefixes by jumping over them.

use proto::ask::{ObjectListing, PartListing, UploadListing};
use proto::keys;
use proto::query::{AskObjects, AskParts, AskUploads, ListedObject, ListedPart, ListedUpload, common_prefix};
use proto::rows::{BodyRow, PartRow, UploadRow};

use crate::apply::txn::{Row, Txn};
use crate::store::{FrozenState, StoreFault};

/// The most rows of one page.
const PAGE_MAX: usize = 1000;

pub(super) fn objects(store: &dyn FrozenState, ask: &AskObjects) -> Result<ObjectListing, StoreFault> {
    let partition = keys::partition_of(ask.bucket);
    let base = keys::object(partition, ask.bucket(), "");
    let max = (ask.max as usize).min(PAGE_MAX);
    let mut page = ObjectListing::default();
    if max == 0 {
        return Ok(page);
    }
    let end = keys::after_prefix(&keys::object(partition, ask.bucket(), &ask.prefix));
    let mut start = keys::object(partition, ask.bucket(), &ask.prefix);
    if !ask.after.is_empty() && ask.after.as_str() >= ask.prefix.as_str() {
        let after_rolled = common_prefix(&ask.after, &ask.prefix, &ask.delimiter).filter(|rolled| *rolled == ask.after);
        start = match after_rolled {
            // The marker is itself a common prefix: everything below it was already listed.
            Some(rolled) => match keys::after_prefix(&keys::object(partition, ask.bucket(), rolled)) {
                Some(next) => next,
                None => return Ok(page),
            },
            None => {
                let mut next = keys::object(partition, ask.bucket(), &ask.after);
                next.push(0);
                next
            }
        };
    } else if !ask.after.is_empty() && ask.after > ask.prefix {
        return Ok(page);
    }
    loop {
        let mut jump = None;
        let mut fault = None;
        let mut full = false;
        store.scan(&start, end.as_deref(), &mut |key, value| {
            let Ok(name) = std::str::from_utf8(&key[base.len()..]) else {
                fault = Some(StoreFault("object key is not UTF-8".into()));
                return false;
            };
            if page.listed.len() + page.prefixes.len() == max {
                full = true;
                return false;
            }
            if let Some(prefix) = common_prefix(name, &ask.prefix, &ask.delimiter) {
                page.prefixes.push(prefix.to_owned());
                page.next_after = prefix.to_owned();
                jump = keys::after_prefix(&keys::object(partition, ask.bucket(), prefix));
                return false;
            }
            match listed(name, value) {
                Ok(row) => page.listed.push(row),
                Err(error) => {
                    fault = Some(error);
                    return false;
                }
            }
            true
        })?;
        if let Some(fault) = fault {
            return Err(fault);
        }
        if full {
            page.truncated = true;
        }
        match jump {
            Some(next) if !full => start = next,
            _ => break,
        }
    }
    if page.truncated {
        let last_key = page.listed.last().map(|row| row.key.as_str()).unwrap_or_default();
        let last_prefix = page.prefixes.last().map(String::as_str).unwrap_or_default();
        page.next_after = last_key.max(last_prefix).to_owned();
    }
    Ok(page)
}

pub(super) fn listed(key: &str, row: &[u8]) -> Result<ListedObject, StoreFault> {
    proto::listing_fields::listed_object(key, row).ok_or_else(|| StoreFault("an object's row cannot be read".into()))
}

/// A page of unfinished uploads, by key, then upload.
pub(super) fn uploads(store: &dyn FrozenState, ask: &AskUploads) -> Result<UploadListing, StoreFault> {
    let partition = keys::partition_of(ask.bucket);
    let max = (ask.max as usize).min(PAGE_MAX);
    let base = keys::uploads(partition, ask.bucket());
    let end = keys::after_prefix(&base);
    let mut page = UploadListing::default();
    let mut fault = None;
    if max == 0 {
        return Ok(page);
    }
    let start = keys::upload(partition, ask.bucket(), ask.prefix.as_str().max(&ask.after_key), 0);
    store.scan(&start, end.as_deref(), &mut |key, value| {
        let row = match UploadRow::from_bytes(value) {
            Ok(row) => row,
            Err(error) => {
                fault = Some(error);
                return false;
            }
        };
        let upload = keys::upload_of(key).unwrap_or(0);
        if !row.key.starts_with(&ask.prefix) {
            return false;
        }
        let behind = match row.key.as_str().cmp(ask.after_key.as_str()) {
            _ if ask.after_key.is_empty() => true,
            std::cmp::Ordering::Greater => true,
            std::cmp::Ordering::Equal => ask.after_upload > 0 && upload > ask.after_upload,
            std::cmp::Ordering::Less => false,
        };
        if !behind {
            return true;
        }
        let prefix = common_prefix(&row.key, &ask.prefix, &ask.delimiter);
        if let Some(prefix) = prefix
            && (page.prefixes.last().is_some_and(|last| last == prefix) || prefix == ask.after_key)
        {
            return true;
        }
        if page.uploads.len() + page.prefixes.len() == max {
            page.truncated = true;
            return false;
        }
        match prefix {
            Some(prefix) => page.prefixes.push(prefix.to_owned()),
            None => page.uploads.push(ListedUpload { upload, row }),
        }
        true
    })?;
    match fault {
        Some(fault) => Err(fault),
        None => Ok(page),
    }
}

/// An upload and a page of its parts, without their bodies.
pub(super) fn parts(txn: &Txn<'_>, ask: &AskParts) -> Result<PartListing, StoreFault> {
    let partition = keys::partition_of(ask.bucket);
    let mut page = PartListing::default();
    let Some(row) = txn.get(&keys::upload(partition, ask.bucket(), &ask.key, ask.upload))? else { return Ok(page) };
    page.uploads.push(ListedUpload { upload: ask.upload, row });
    let max = (ask.max as usize).min(10_000);
    for (key, value) in txn.scan_prefix(&keys::parts(partition, ask.upload), usize::MAX)? {
        let number = keys::part_of(&key).unwrap_or(0);
        if number <= ask.after {
            continue;
        }
        if page.parts.len() == max {
            page.truncated = true;
            break;
        }
        let row = PartRow { body: BodyRow::default(), ..PartRow::from_bytes(&value)? };
        page.parts.push(ListedPart { number, row });
    }
    Ok(page)
}
