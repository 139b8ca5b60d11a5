//! The source's listings, page by page.
//!
//! Stores differ: one may not encode names although it was asked to, encode all but the marker, know only the first
//! version of ListObjects, leave out the marker, or send an empty page that is not the last.

use client::object::api::{ListPage, ListQuery, ObjectSummary};
use client::object::version_id::NULL_ID;
use s3_client::xml::read::Element;
use s3_client::{dates, uri};

use super::source::{Source, failed};
use crate::errors::S3Result;
use crate::protocol::conditions::bare_tag;

/// A version or a delete marker as it is listed.
pub(super) struct ListedVersion {
    pub object: ObjectSummary,
    pub id: String,
    pub is_marker: bool,
    pub is_latest: bool,
}

/// Where a listing of versions goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct VersionMarker {
    pub key: String,
    pub id: String,
}

pub(super) struct VersionPage {
    pub rows: Vec<ListedVersion>,
    /// None after the last page.
    pub next: Option<VersionMarker>,
}

impl VersionPage {
    /// `None` if the source does not list versions.
    pub async fn fetch(source: &Source, prefix: &str, after: &VersionMarker) -> S3Result<Option<VersionPage>> {
        let mut query = vec![("prefix", prefix), ("key-marker", &after.key), ("version-id-marker", &after.id)];
        query.retain(|(_, value)| !value.is_empty());
        query.extend([("versions", ""), ("encoding-type", "url")]);
        let page = match source.document("", &query).await {
            Ok(document) if document.name == "ListBucketResult" && document.child("Version").is_none() => {
                return Ok(None);
            }
            Ok(document) => VersionPage::read(&Listing::of(
                document,
                &["ListVersionsResult", "ListObjectVersionsResult", "ListBucketResult"],
            )?)?,
            Err(error) if matches!(error.status, Some(400 | 403 | 405 | 501)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if page.next.as_ref() == Some(after) { Err(failed("its listing does not advance")) } else { Ok(Some(page)) }
    }

    fn read(listing: &Listing) -> S3Result<VersionPage> {
        let mut rows = Vec::new();
        for row in listing.root.children.iter().filter(|row| ["Version", "DeleteMarker"].contains(&row.name.as_str())) {
            rows.push(ListedVersion {
                object: listing.summary(row)?,
                id: row.child_text("VersionId").filter(|id| !id.is_empty()).unwrap_or(NULL_ID).to_owned(),
                is_marker: row.name != "Version",
                is_latest: is_true(row, "IsLatest"),
            });
        }
        if !is_true(&listing.root, "IsTruncated") {
            return Ok(VersionPage { rows, next: None });
        }
        let named = listing.marker("NextKeyMarker", rows.iter().map(|row| row.object.key.as_str()));
        let next = match (named, listing.root.child_text("NextVersionIdMarker")) {
            (Some(key), id) if id.is_some() || rows.is_empty() => VersionMarker { key, id: id.unwrap_or("").into() },
            _ => {
                let last = rows.iter().max_by_key(|row| &row.object.key);
                let last = last.ok_or_else(|| failed("its listing does not say where it goes on"))?;
                VersionMarker { key: last.object.key.clone(), id: last.id.clone() }
            }
        };
        Ok(VersionPage { rows, next: Some(next) })
    }
}

/// The pages of ListObjects.
pub(super) struct ObjectPages<'a> {
    source: &'a Source,
    query: ListQuery,
    /// None after the last page.
    position: Option<Position>,
    is_first_api: bool,
}

#[derive(PartialEq, Eq)]
enum Position {
    After(String),
    Token(String),
}

impl<'a> ObjectPages<'a> {
    pub fn new(source: &'a Source, query: &ListQuery) -> ObjectPages<'a> {
        let position = Some(Position::After(query.after.clone()));
        ObjectPages { source, query: query.clone(), position, is_first_api: false }
    }

    pub fn has_more(&self) -> bool {
        self.position.is_some()
    }

    /// Only the rows of the page are filled in.
    pub async fn next(&mut self) -> S3Result<Option<ListPage>> {
        let Some(position) = self.position.take() else { return Ok(None) };
        let listing = self.fetch(&position).await?;
        let mut page = ListPage::default();
        for row in listing.root.all("Contents") {
            page.objects.push(listing.summary(row)?);
        }
        for row in listing.root.all("CommonPrefixes") {
            page.common_prefixes.push(listing.name(row, "Prefix")?);
        }
        if is_true(&listing.root, "IsTruncated") {
            let names = page.objects.iter().map(|object| &object.key).chain(&page.common_prefixes).map(String::as_str);
            let token = listing.root.child_text("NextContinuationToken").filter(|token| !token.is_empty());
            let after = listing.marker("NextMarker", names.clone()).or_else(|| names.max().map(str::to_owned));
            let next = token.map(|token| Position::Token(token.into())).or(after.map(Position::After));
            let next = next.filter(|next| *next != position).ok_or_else(|| failed("its listing does not advance"))?;
            self.position = Some(next);
        }
        Ok(Some(page))
    }

    /// A store that knows only the first version of the API refuses the second, or answers it as the first.
    async fn fetch(&mut self, position: &Position) -> S3Result<Listing> {
        loop {
            let from = match position {
                Position::Token(token) => ("continuation-token", token.as_str()),
                Position::After(name) => (if self.is_first_api { "marker" } else { "start-after" }, name.as_str()),
            };
            let api = ("list-type", if self.is_first_api { "" } else { "2" });
            let ListQuery { prefix, delimiter, .. } = &self.query;
            let mut query = vec![api, from, ("encoding-type", "url"), ("prefix", prefix), ("delimiter", delimiter)];
            query.retain(|(_, value)| !value.is_empty());
            let answer = self.source.document("", &query).await;
            let needs_first_api = match &answer {
                Ok(root) => !from.1.is_empty() && root.child("Marker").is_some() && root.child("KeyCount").is_none(),
                Err(error) => matches!(error.status, Some(400 | 501)),
            };
            if self.is_first_api || !needs_first_api || matches!(position, Position::Token(_)) {
                return Listing::of(answer?, &["ListBucketResult"]);
            }
            self.is_first_api = true;
        }
    }
}

struct Listing {
    root: Element,
    is_encoded: bool,
}

impl Listing {
    fn of(root: Element, names: &[&str]) -> S3Result<Listing> {
        if !names.contains(&root.name.as_str()) {
            return Err(failed("its answer is no listing"));
        }
        Ok(Listing { is_encoded: root.child_text("EncodingType").is_some_and(|name| name.trim() == "url"), root })
    }

    fn decode(&self, text: &str) -> Option<String> {
        if self.is_encoded { uri::decode_text_query(text) } else { Some(text.to_owned()) }
    }

    fn name(&self, row: &Element, child: &str) -> S3Result<String> {
        let name = row.child_text(child).and_then(|text| self.decode(text));
        name.ok_or_else(|| failed(format!("a listing lacks {child}")))
    }

    /// Returns the marker of the next page, either decoded or as sent, whichever is one of the page's `names`. MinIO
    /// appends internal data in brackets to it. The marker of an empty page cannot be checked.
    fn marker<'a>(&self, child: &str, names: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
        let text = self.root.child_text(child).filter(|text| !text.is_empty())?;
        let forms = || self.decode(text).into_iter().chain([text.to_owned()]);
        let Some(greatest) = names.clone().max() else { return forms().next() };
        let is_at =
            |form: &str, name| form.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('['));
        [greatest].into_iter().chain(names.last()).find_map(|name| forms().find(|form| is_at(form, name)))
    }

    fn summary(&self, row: &Element) -> S3Result<ObjectSummary> {
        let key = self.name(row, "Key")?;
        let unreadable = |_| failed(format!("a listing has an unreadable size or time for {key}"));
        let parse_time = |text: &str| dates::parse_rfc3339(text).or_else(|| dates::parse_http_date(text));
        Ok(ObjectSummary {
            size: row.value("Size").map_err(unreadable)?.unwrap_or(0),
            modified_ms: row.read("LastModified", parse_time).map_err(unreadable)?.unwrap_or(0),
            etag: bare_tag(row.child_text("ETag").unwrap_or("")).to_owned(),
            key,
            owner: String::new(),
            storage_class: String::new(),
            checksum_kinds: Vec::new(),
            checksum_type: String::new(),
        })
    }
}

fn is_true(element: &Element, child: &str) -> bool {
    matches!(element.value(child), Ok(Some(true)))
}
