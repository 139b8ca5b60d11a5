//! Lists a remote, as it is or as it was. Stores differ in how they page: a page may be empty, or repeat the end of the last one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use s3_client::dates::parse_rfc3339;
use s3_client::xml::read::{self, Element, Limits};

use super::store::Remote;
use crate::error::{RemoteError, Result};

const DOCUMENT: Limits = Limits { bytes: 16 << 20, elements: 1 << 18 };

/// An object, by its name below the remote's prefix.
pub(crate) type Listing = BTreeMap<String, ListedObject>;

#[derive(Clone)]
pub(crate) struct ListedObject {
    pub len: u64,
    pub version: Option<String>,
}

pub(crate) struct ListedVersion {
    pub name: String,
    pub id: Option<String>,
    pub len: u64,
    pub written_ms: u64,
    pub is_marker: bool,
}

/// The parameters by which a listing of versions goes on, each with the element that gives its value. The last two are those
/// of Google Cloud Storage.
const NEXT_VERSION: [(&str, &str); 4] = [
    ("key-marker", "NextKeyMarker"),
    ("version-id-marker", "NextVersionIdMarker"),
    ("marker", "NextMarker"),
    ("generation-marker", "NextGenerationMarker"),
];

impl Remote {
    /// All objects below a directory.
    pub async fn list(&self, directory: &str) -> Result<Listing> {
        let all = RefCell::new(Listing::new());
        let add = async |page: Listing| {
            all.borrow_mut().extend(page);
            Ok(())
        };
        self.for_each_page(directory, None, add).await.map(|()| all.take())
    }

    /// Like `list`, but page by page without holding all objects, and optionally only those `after` a path. An object
    /// may appear in two pages.
    pub async fn for_each_page(
        &self,
        directory: &str,
        after: Option<&str>,
        take: impl AsyncFn(Listing) -> Result<()>,
    ) -> Result<()> {
        let first = after.map(|path| ("start-after", format!("{}{path}", self.location.prefix)));
        let mut position = Vec::from_iter(first);
        let mut seen = BTreeSet::new();
        loop {
            let page = self.page(directory, ("list-type", "2"), &position).await?;
            let entries = page.all("Contents").filter_map(|entry| self.entry(entry));
            take(entries.map(|(name, len)| (name, ListedObject { len, version: None })).collect()).await?;
            if !is_truncated(&page) {
                return Ok(());
            }
            let token = text_of(&page, "NextContinuationToken").map(|token| ("continuation-token", token));
            let last =
                page.all("Contents").last().and_then(|entry| text_of(entry, "Key")).map(|key| ("start-after", key));
            position = self.advanced(&mut seen, Vec::from_iter(token.or(last)))?;
        }
    }

    /// Like `list`, but as of an earlier time, using the versions that the bucket has kept.
    pub async fn list_as_of(&self, directory: &str, at_ms: u64) -> Result<Listing> {
        let newest = RefCell::new(BTreeMap::<String, ListedVersion>::new());
        let add = async |page: Vec<ListedVersion>| {
            let mut newest = newest.borrow_mut();
            for version in page.into_iter().filter(|version| version.written_ms <= at_ms) {
                // Of two versions with the same time, the one that is listed first is the newer.
                if newest.get(&version.name).is_none_or(|known| known.written_ms < version.written_ms) {
                    newest.insert(version.name.clone(), version);
                }
            }
            Ok(())
        };
        self.for_each_page_of_versions(directory, None, add).await?;
        let objects = newest.take().into_iter().filter(|(_, version)| !version.is_marker);
        Ok(objects.map(|(name, ListedVersion { len, id, .. })| (name, ListedObject { len, version: id })).collect())
    }

    /// All versions and delete markers whose names begin with `prefix`.
    pub async fn list_versions(&self, prefix: &str) -> Result<Vec<ListedVersion>> {
        let all = RefCell::new(Vec::new());
        let add = async |mut page: Vec<ListedVersion>| {
            all.borrow_mut().append(&mut page);
            Ok(())
        };
        self.for_each_page_of_versions(prefix, None, add).await.map(|()| all.take())
    }

    /// Like `for_each_page`, for all versions and delete markers.
    pub async fn for_each_page_of_versions(
        &self,
        directory: &str,
        after: Option<&str>,
        take: impl AsyncFn(Vec<ListedVersion>) -> Result<()>,
    ) -> Result<()> {
        let mut position = Vec::from_iter(after.map(|path| ("key-marker", format!("{}{path}", self.location.prefix))));
        let mut seen = BTreeSet::new();
        loop {
            let page = self.page(directory, ("versions", ""), &position).await?;
            let mut versions = Vec::new();
            let is_version = |entry: &&Element| ["Version", "DeleteMarker", "Contents"].contains(&entry.name.as_str());
            for entry in page.children.iter().filter(is_version) {
                let written_ms =
                    entry.child_text("LastModified").and_then(parse_rfc3339).ok_or_else(|| self.malformed())?;
                let id = text_of(entry, "VersionId").or_else(|| text_of(entry, "Generation"));
                // A store that ignores the parameter lists only its current objects, which must not pass for its past.
                if id.is_none() && entry.name == "Contents" {
                    return Err(RemoteError::Conflict(format!("the remote {} does not list versions", self.name)));
                }
                let Some((name, len)) = self.entry(entry) else { continue };
                versions.push(ListedVersion { name, id, len, written_ms, is_marker: entry.name == "DeleteMarker" });
            }
            take(versions).await?;
            if !is_truncated(&page) {
                return Ok(());
            }
            let markers = NEXT_VERSION.into_iter();
            let markers = markers.filter_map(|(parameter, element)| Some((parameter, text_of(&page, element)?)));
            position = self.advanced(&mut seen, markers.collect())?;
        }
    }

    /// The first page of the objects below a directory that come after a path, and whether more follow.
    pub async fn list_page(&self, directory: &str, after: &str) -> Result<(Listing, bool)> {
        let mut position = vec![("start-after", format!("{}{after}", self.location.prefix))];
        let mut seen = BTreeSet::new();
        loop {
            let page = self.page(directory, ("list-type", "2"), &position).await?;
            let entries =
                page.all("Contents").filter_map(|entry| self.entry(entry)).filter(|(name, _)| **name > *after);
            let listing: Listing = entries.map(|(name, len)| (name, ListedObject { len, version: None })).collect();
            if !listing.is_empty() || !is_truncated(&page) {
                return Ok((listing, is_truncated(&page)));
            }
            let token = text_of(&page, "NextContinuationToken").map(|token| ("continuation-token", token));
            position = self.advanced(&mut seen, Vec::from_iter(token))?;
        }
    }

    async fn page(&self, directory: &str, kind: (&str, &str), position: &[(&str, String)]) -> Result<Element> {
        let prefix = format!("{}{directory}", self.location.prefix);
        let position = position.iter().map(|(parameter, value)| (*parameter, value.as_str()));
        let query: Vec<_> = [kind, ("prefix", &prefix)].into_iter().chain(position).collect();
        let body = self.get_listing(directory, &query).await?;
        let page = self.platform().hashing_pool().run(move || read::parse(&body, &DOCUMENT)).await;
        // Google Cloud Storage answers a listing of versions with the root element of a listing of objects.
        let is_listing = |page: &Element| ["ListBucketResult", "ListVersionsResult"].contains(&page.name.as_str());
        page.ok().filter(is_listing).ok_or_else(|| self.malformed())
    }

    fn entry(&self, entry: &Element) -> Option<(String, u64)> {
        let name = entry.child_text("Key")?.strip_prefix(&self.location.prefix)?;
        Some((name.to_owned(), entry.child_text("Size").and_then(|size| size.trim().parse().ok()).unwrap_or(0)))
    }

    /// Checks that a listing has advanced to a new position. One that does not is an error, because a listing that ends
    /// early would make packs look lost.
    fn advanced<T: Clone + Ord>(&self, seen: &mut BTreeSet<Vec<T>>, position: Vec<T>) -> Result<Vec<T>> {
        if !position.is_empty() && seen.insert(position.clone()) { Ok(position) } else { Err(self.malformed()) }
    }

    fn malformed(&self) -> RemoteError {
        RemoteError::Unreachable(format!(
            "the remote {} answers a listing with something else, or does not go on with it",
            self.name
        ))
    }
}

fn is_truncated(page: &Element) -> bool {
    page.child_text("IsTruncated").is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn text_of(element: &Element, name: &str) -> Option<String> {
    element.child_text(name).filter(|text| !text.is_empty()).map(str::to_owned)
}
