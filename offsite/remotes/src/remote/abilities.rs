//! Finds out what a store and its key can do, by trying it on small objects below `.bixi/`.

use std::cell::Cell;

use bytes::Bytes;
use crypto::hash::sha256;
use s3_client::xml::read::{self, Limits};

use super::store::{ObjectRequest, PROBE, Remote, TAGS_HEADER};
use crate::error::{RemoteError, Result};

const ANSWER: Limits = Limits { bytes: 64 << 10, elements: 64 };

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Versioning {
    Enabled,
    /// The bucket may still have versions from before.
    Suspended,
    /// It is off, or nothing shows that it is on.
    Off,
}

#[derive(Clone, Copy, Debug)]
pub struct Abilities {
    pub versioning: Versioning,
    pub lists_versions: bool,
    pub deletes_versions: bool,
    pub keeps_tags: bool,
}

/// A part of a key that some stores drop or merge, so that two keys become one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OddPart {
    LeadingSlash,
    DoubleSlash,
    Dot,
}

impl OddPart {
    pub fn all_in(key: &str) -> impl Iterator<Item = OddPart> {
        let found = [
            (OddPart::LeadingSlash, key.starts_with('/')),
            (OddPart::DoubleSlash, key.contains("//")),
            (OddPart::Dot, key.split('/').any(|part| part == ".")),
        ];
        found.into_iter().filter_map(|(part, is_found)| is_found.then_some(part))
    }

    pub fn description(self) -> &'static str {
        match self {
            OddPart::LeadingSlash => "begin with a slash",
            OddPart::DoubleSlash => "have two slashes in a row",
            OddPart::Dot => "have a dot between slashes",
        }
    }

    fn probe(self) -> &'static str {
        match self {
            OddPart::LeadingSlash => "/.bixi/odd",
            OddPart::DoubleSlash => ".bixi//odd",
            OddPart::Dot => ".bixi/./odd",
        }
    }
}

impl Remote {
    /// A key that may not read the bucket's setting learns it from a write and a delete. A version id alone proves nothing,
    /// because Garage gives one although it keeps no versions.
    pub(crate) async fn versioning(&self) -> Result<Versioning> {
        let document = self.get_setting("versioning").await?.and_then(|bytes| read::parse(&bytes, &ANSWER).ok());
        if let Some(root) = document.filter(|root| root.name == "VersioningConfiguration") {
            return Ok(match root.child_text("Status").map(str::trim) {
                Some("Enabled") => Versioning::Enabled,
                Some("Suspended") => Versioning::Suspended,
                _ => Versioning::Off,
            });
        }
        let version = self.write_probe(PROBE, Vec::new()).await?;
        let delete =
            ObjectRequest { method: "DELETE", name: PROBE, query: &[], headers: Vec::new(), body: Bytes::new() };
        let deleted = unless_refused(self.write(delete, &Cell::new(false)).await)?;
        let head = deleted.as_ref().and_then(Option::as_ref).map(|answer| &answer.head);
        let marker = head.filter(|head| head.header("x-amz-delete-marker") == Some("true"));
        for id in version.as_deref().into_iter().chain(marker.and_then(|head| head.header("x-amz-version-id"))) {
            unless_refused(self.delete_version(PROBE, Some(id)).await)?;
        }
        // A key that may not delete sends no delete marker either, but its replicas must not replace each other.
        let keeps_versions = match (&version, deleted.is_some()) {
            (None, _) => false,
            (Some(_), true) => marker.is_some(),
            (Some(_), false) => self.keeps_replaced_version().await?,
        };
        Ok(if keeps_versions { Versioning::Enabled } else { Versioning::Off })
    }

    /// Whether an object can still be read by its version id after it has been overwritten.
    async fn keeps_replaced_version(&self) -> Result<bool> {
        let replaced = self.write_probe(PROBE, Vec::new()).await?;
        let other = Bytes::from_static(b"another probe\n");
        self.put(PROBE, other.clone(), sha256(&other)).await?;
        let read = unless_refused(self.get(PROBE, replaced.as_deref(), None).await)?.flatten();
        Ok(read.is_some_and(|bytes| bytes != other))
    }

    pub(crate) async fn abilities(&self) -> Result<Abilities> {
        let versioning = self.versioning().await?;
        let tags = vec![(TAGS_HEADER.to_owned(), "probe=1".to_owned())];
        let (version, keeps_tags) = match unless_refused(self.write_probe(PROBE, tags).await)? {
            Some(version) => (version, !self.lacks_tags()),
            None => (self.write_probe(PROBE, Vec::new()).await?, false),
        };
        let lists_versions = unless_refused(self.list_versions(PROBE).await)?.is_some();
        let deletes_versions = self.delete_probe(PROBE, version.as_deref()).await? && versioning != Versioning::Off;
        Ok(Abilities { versioning, lists_versions, deletes_versions, keeps_tags })
    }

    /// Whether the store keeps a key with this part as it is.
    pub(crate) async fn keeps_apart(&self, part: OddPart) -> Result<bool> {
        let name = part.probe();
        let Some(version) = unless_refused(self.write_probe(name, Vec::new()).await)? else { return Ok(false) };
        let is_listed = unless_refused(self.list(name).await)?.is_some_and(|listing| listing.contains_key(name));
        self.delete_probe(name, version.as_deref()).await?;
        Ok(is_listed)
    }

    /// Fails unless an object in the storage class for cold data can be read at once.
    pub(crate) async fn try_cold_class(&self) -> Result<()> {
        let bytes = Bytes::from_static(b"probe\n");
        self.put_cold(PROBE, bytes.clone(), sha256(&bytes)).await?;
        let read = self.get(PROBE, None, None).await;
        self.delete(PROBE).await?;
        match unless_refused(read)? {
            Some(Some(read)) if read == bytes => Ok(()),
            _ => Err(RemoteError::Invalid(format!(
                "the remote {} does not return an object of that storage class without a restore; choose another",
                self.name
            ))),
        }
    }

    /// Returns the id of the new version, if the bucket has versioning.
    async fn write_probe(&self, name: &str, headers: Vec<(String, String)>) -> Result<Option<String>> {
        let request = ObjectRequest { method: "PUT", name, query: &[], headers, body: Bytes::from_static(b"probe\n") };
        let answer = self.write(request, &Cell::new(false)).await?;
        let version = answer.as_ref().and_then(|answer| answer.head.header("x-amz-version-id"));
        Ok(version.filter(|id| !["", "null"].contains(id)).map(str::to_owned))
    }

    /// Returns whether the version itself could be deleted.
    async fn delete_probe(&self, name: &str, version: Option<&str>) -> Result<bool> {
        if version.is_some() && unless_refused(self.delete_version(name, version).await)?.is_some() {
            return Ok(true);
        }
        unless_refused(self.delete(name).await).map(|_| false)
    }
}

/// `None` if the store has answered that it cannot or will not do it.
pub(crate) fn unless_refused<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(RemoteError::Denied(_) | RemoteError::Conflict(_)) => Ok(None),
        result => result.map(Some),
    }
}
