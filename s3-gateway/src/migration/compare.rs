//! The checks that end a copy: whether all of the source's objects are here, and whether its lifecycle rules would remove
//! objects that never were in it.

use std::collections::BTreeMap;

use admin_api::migration::{Comparison, Expiry, ObjectCount};
use client::error::ObjectError;
use client::object::api::{BucketInfo, ListQuery, ObjectSummary};
use client::object::{Objects, version_id};
use proto::migration::is_imported;
use types::names::ObjectKey;

use super::pages::ObjectPages;
use super::pull::{self, Pulled};
use super::source::Source;
use crate::errors::S3Result;
use crate::operations::bucket::list::PAGE_MAX;

/// Compares the source's objects with the local bucket. It uses ListObjects, so that it does not repeat a fault of the
/// listing that the copy used. `recheck` copies a key that seems to differ and reports what became of its latest
/// version; `go_on` can end the comparison early.
pub(super) async fn with_source(
    objects: &Objects,
    bucket: &BucketInfo,
    source: &Source,
    recheck: impl AsyncFn(&str) -> S3Result<Option<Pulled>>,
    go_on: impl Fn() -> S3Result<()>,
) -> S3Result<Comparison> {
    let mut query = ListQuery { max_keys: PAGE_MAX, ..ListQuery::default() };
    let mut pages = ObjectPages::new(source, &query);
    let mut compared = Comparison::default();
    while let Some(page) = pages.next().await? {
        go_on()?;
        // One local page saves most of the lookups.
        let local = objects.list(bucket, &query).await?.objects;
        let local: BTreeMap<_, _> = local.iter().map(|own| (&own.key, (own.size, &own.etag))).collect();
        for object in &page.objects {
            let is_listed = local.get(&object.key) == Some(&(object.size, &object.etag));
            let found =
                if is_listed { Some(Pulled::Present) } else { look_up(objects, bucket, source, object).await? };
            let count = match found {
                Some(Pulled::Superseded) => &mut compared.changed_here,
                Some(_) => &mut compared.same,
                None => match recheck(&object.key).await? {
                    Some(Pulled::Superseded) => &mut compared.changed_here,
                    Some(Pulled::Copied) => &mut compared.late,
                    Some(Pulled::Present) => &mut compared.hidden_here,
                    None => &mut compared.missing,
                },
            };
            add(count, object);
            add(&mut compared.source, object);
        }
        if let Some(last) = page.objects.last() {
            query.after.clone_from(&last.key);
        }
    }
    Ok(compared)
}

/// The rules that apply to an object which a client wrote here before `since_ms`, each with one such key.
pub(super) async fn endangered(
    objects: &Objects,
    bucket: &BucketInfo,
    expiries: &[Expiry],
    since_ms: u64,
) -> S3Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    let mut query = ListQuery { max_keys: PAGE_MAX, ..ListQuery::default() };
    let mut marker = None;
    while expiries.iter().any(|expiry| !found.contains_key(&expiry.rule)) {
        let page = objects.list_own_versions(bucket, &query, marker.as_deref()).await?;
        // If it is unknown when the bucket began to follow its source, every object counts as written earlier.
        let is_earlier = |object: &ObjectSummary| since_ms == 0 || object.modified_ms <= since_ms;
        for own in page.versions.iter().filter(|own| !own.delete_marker && is_earlier(&own.object)) {
            let applies =
                |expiry: &&Expiry| expiry.noncurrent != own.is_latest && own.object.key.starts_with(&expiry.prefix);
            for expiry in expiries.iter().filter(applies) {
                found.entry(expiry.rule.clone()).or_insert_with(|| own.object.key.clone());
            }
        }
        let Some((key, id)) = page.next else { break };
        (query.after, marker) = (key, Some(id));
    }
    Ok(found)
}

/// Looks a source object up in the local bucket. `None` if the key's latest local version is neither the copy of that
/// object nor written by a client.
async fn look_up(
    objects: &Objects,
    bucket: &BucketInfo,
    source: &Source,
    object: &ObjectSummary,
) -> S3Result<Option<Pulled>> {
    let Ok(key) = ObjectKey::new(&object.key) else { return Ok(None) };
    Ok(match objects.head_version(bucket, &key, None).await {
        Ok(own) if !is_imported(own.number) => Some(Pulled::Superseded),
        // A store's two listings may give times of different precision.
        Ok(own) if own.modified_ms / 1000 == object.modified_ms / 1000 => {
            let listed = ObjectSummary { modified_ms: own.modified_ms, ..object.clone() };
            pull::is_copy(source, &own, &listed).then_some(Pulled::Present)
        }
        Err(ObjectError::DeleteMarker { version, .. }) => {
            (!version_id::parse(bucket, &version).is_some_and(is_imported)).then_some(Pulled::Superseded)
        }
        Ok(_) | Err(ObjectError::NoSuchKey) => None,
        Err(error) => return Err(error.into()),
    })
}

fn add(count: &mut ObjectCount, object: &ObjectSummary) {
    count.first_key.get_or_insert_with(|| object.key.clone());
    count.objects += 1;
    count.bytes = count.bytes.saturating_add(object.size);
}
