//! The source's listings: all versions key by key, and a page of objects merged with the local one.

use std::collections::{BTreeMap, VecDeque};

use client::object::api::{BucketInfo, ListPage, ListQuery, ObjectError, ObjectSummary};
use client::object::version_id::NULL_ID;
use proto::migration::Imported;
use types::names::ObjectKey;

use super::source::{Source, failed};
use crate::conditions::bare_tag;
use crate::errors::S3Result;
use crate::gateway::Gateway;
use crate::xml::read::Element;
use crate::{dates, uri};

/// A version or a delete marker in the source.
pub(super) struct SourceVersion {
    pub object: ObjectSummary,
    pub id: String,
    pub is_marker: bool,
    pub imported: Imported,
}

/// Walks the versions under a prefix.
pub(super) struct VersionWalk<'a> {
    source: &'a Source,
    prefix: &'a str,
    read: VecDeque<SourceVersion>,
    /// The key marker and version marker of the next page; none after the last.
    markers: Option<(String, String)>,
}

impl<'a> VersionWalk<'a> {
    pub fn new(source: &'a Source, prefix: &'a str) -> VersionWalk<'a> {
        VersionWalk { source, prefix, read: VecDeque::new(), markers: Some(Default::default()) }
    }

    /// All versions of the next key, newest first; never empty.
    pub async fn next_key(&mut self) -> S3Result<Option<Vec<SourceVersion>>> {
        while self.read.front().map(|first| &first.object.key) == self.read.back().map(|last| &last.object.key)
            && let Some(markers) = self.markers.take()
        {
            self.read_page(markers).await?;
        }
        let Some(first) = self.read.front() else { return Ok(None) };
        let count = self.read.iter().take_while(|version| version.object.key == first.object.key).count();
        let (mut versions, mut number) = (self.read.drain(..count).collect::<Vec<_>>(), 0);
        // Numbers follow from times, so a later run gives a version the same one. Ties keep the source's order.
        for SourceVersion { imported, .. } in versions.iter_mut().rev() {
            number = (imported.modified_ms << 10).max(number + 1);
            imported.number = number;
        }
        Ok(Some(versions))
    }

    async fn read_page(&mut self, markers: (String, String)) -> S3Result<()> {
        let mut query = vec![("prefix", self.prefix), ("key-marker", &markers.0), ("version-id-marker", &markers.1)];
        query.retain(|(_, value)| !value.is_empty());
        query.extend([("versions", ""), ("encoding-type", "url")]);
        let page = self.source.document("", &query).await?;
        if page.name != "ListVersionsResult" {
            return Err(failed("it cannot list versions"));
        }
        for row in page.children.iter().filter(|row| ["Version", "DeleteMarker"].contains(&row.name.as_str())) {
            let (object, id) =
                (summary(row)?, row.child_text("VersionId").filter(|id| !id.is_empty()).unwrap_or(NULL_ID));
            let imported = Imported { number: 0, modified_ms: object.modified_ms, is_null: id == NULL_ID };
            self.read.push_back(SourceVersion { object, id: id.into(), is_marker: row.name != "Version", imported });
        }
        if is_truncated(&page) {
            let next = (name(&page, "NextKeyMarker")?, page.child_text("NextVersionIdMarker").unwrap_or("").to_owned());
            self.markers =
                Some(Some(next).filter(|next| *next != markers).ok_or_else(|| failed("its listing does not advance"))?);
        }
        Ok(())
    }
}

/// Adds to a local page the keys that are only in the source so far, if the bucket is following one.
pub async fn merged(gateway: &Gateway, bucket: &BucketInfo, query: &ListQuery, local: ListPage) -> S3Result<ListPage> {
    let Some(source) = Source::of(gateway, bucket)? else { return Ok(local) };
    let (mut rows, source_end) = source_page(&source, query).await?;
    // Behind the end of either page, rows of that side are unknown.
    let mut end = source_end.into_iter().chain(local.truncated.then_some(local.next_after)).min();
    let objects = local.objects.into_iter().map(|object| (object.key.clone(), Some(object)));
    let local: PageRows = objects.chain(local.common_prefixes.into_iter().map(|prefix| (prefix, None))).collect();
    rows.extend(local.clone());
    rows.retain(|name, _| *name > query.after && end.as_ref().is_none_or(|end| name <= end));
    let (mut page, mut last) = (ListPage::default(), None);
    for (name, row) in rows {
        if page.objects.len() + page.common_prefixes.len() == query.max_keys {
            end = last;
            break;
        }
        match row {
            None => page.common_prefixes.push(name.clone()),
            Some(_) if !local.contains_key(&name) && is_deleted(gateway, bucket, &name).await? => {}
            Some(object) => page.objects.push(ObjectSummary { owner: bucket.owner.clone(), ..object }),
        }
        last = Some(name);
    }
    Ok(ListPage { truncated: end.is_some(), next_after: end.unwrap_or_default(), ..page })
}

/// Objects and common prefixes, by name.
type PageRows = BTreeMap<String, Option<ObjectSummary>>;

/// A full page of the source, and its last name if more follow.
async fn source_page(
    source: &Source,
    ListQuery { prefix, delimiter, after, .. }: &ListQuery,
) -> S3Result<(PageRows, Option<String>)> {
    let mut query = vec![
        ("list-type", "2"),
        ("encoding-type", "url"),
        ("prefix", prefix),
        ("delimiter", delimiter),
        ("start-after", after),
    ];
    query.retain(|(_, value)| !value.is_empty());
    let (page, mut rows) = (source.document("", &query).await?, PageRows::new());
    for row in page.all("Contents") {
        rows.insert(name(row, "Key")?, Some(summary(row)?));
    }
    for row in page.all("CommonPrefixes") {
        rows.insert(name(row, "Prefix")?, None);
    }
    let end = rows.keys().next_back().filter(|_| is_truncated(&page)).cloned();
    Ok((rows, end))
}

async fn is_deleted(gateway: &Gateway, bucket: &BucketInfo, key: &str) -> S3Result<bool> {
    match gateway.objects.head_version(bucket, &ObjectKey::new(key)?, None).await {
        Err(ObjectError::DeleteMarker { .. }) => Ok(true),
        Ok(_) | Err(ObjectError::NoSuchKey) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn is_truncated(page: &Element) -> bool {
    page.child_text("IsTruncated") == Some("true")
}

fn name(element: &Element, child: &str) -> S3Result<String> {
    element.child_text(child).and_then(uri::decode_text_query).ok_or_else(|| failed(format!("a listing lacks {child}")))
}

fn summary(row: &Element) -> S3Result<ObjectSummary> {
    Ok(ObjectSummary {
        key: name(row, "Key")?,
        size: row.value("Size")?.unwrap_or(0),
        modified_ms: row.read("LastModified", dates::parse_rfc3339)?.unwrap_or(0),
        etag: bare_tag(row.child_text("ETag").unwrap_or("")).to_owned(),
        owner: String::new(),
        storage_class: String::new(),
        checksum_kinds: Vec::new(),
        checksum_type: String::new(),
    })
}
