//! The parts in which a large object is copied, and what its ETag says about them.
//!
//! The source's own parts are best, because their MD5s can be checked against the ETag. Stores name them in their
//! responses to `partNumber`; some ignore that, and some refuse the numbers that an upload has skipped.

use std::collections::BTreeSet;
use std::ops::Range;

use client::object::api::{CompletePart, ObjectSummary};
use crypto::hash::{hex_decode, hex_encode, md5};
use s3_client::connection::ClientResponse;

use super::source::{Source, failed};
use crate::body::payload::BODY_MAX;
use crate::errors::S3Result;
use crate::operations::multipart::complete::{PART_LEN_MIN, PARTS_MAX, whole_etag};

const MIB: u64 = 1 << 20;
/// The part sizes of common clients in MiB, the most common first.
const USUAL_MIB: [u64; 9] = [8, 5, 16, 15, 10, 64, 32, 100, 128];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Layout {
    /// Never empty.
    pub parts: Vec<Range<u64>>,
    /// The source has confirmed these parts, so their MD5s must give its ETag. An object of one part does not count:
    /// some stores end an ETag with `-1` to say that it is no MD5.
    pub is_original: bool,
}

impl Layout {
    /// `query` names the version.
    pub async fn of(source: &Source, object: &ObjectSummary, query: &[(&str, &str)]) -> S3Result<Layout> {
        let count = parts_count(&object.etag).unwrap_or(1);
        let mut cuts = BTreeSet::new();
        let mut previous_end = Some(0);
        for number in 1..=count {
            if cuts.len() as u64 + 1 >= count {
                break;
            }
            let number = number.to_string();
            let part = match source.head(&object.key, &[query, &[("partNumber", &number)]].concat()).await {
                Ok(head) => content_range(&head).map(|(range, _)| range).or_else(|| {
                    let start: u64 = previous_end?;
                    Some(start..start.checked_add(content_length(&head)?)?)
                }),
                Err(error) if error.is_transient() => return Err(error.into()),
                Err(_) => None,
            };
            if part == Some(0..object.size) {
                break;
            }
            previous_end = part.as_ref().map(|part| part.end);
            cuts.extend(
                part.iter().flat_map(|part| [part.start, part.end]).filter(|cut| (1..object.size).contains(cut)),
            );
        }
        Layout::choose(object.size, count, &cuts).ok_or_else(|| failed("the object is too large"))
    }

    /// `cuts` are the known borders between the `count` parts that the object has in the source.
    fn choose(size: u64, count: u64, cuts: &BTreeSet<u64>) -> Option<Layout> {
        let borders: Vec<u64> = [0].into_iter().chain(cuts.iter().copied()).chain([size]).collect();
        let parts: Vec<_> = borders.windows(2).map(|pair| pair[0]..pair[1]).collect();
        let fits = |part: &Range<u64>| {
            part.end - part.start <= BODY_MAX && (part.end == size || part.end - part.start >= PART_LEN_MIN)
        };
        if parts.len() as u64 == count && parts.iter().all(fits) {
            return Some(Layout { parts, is_original: count > 1 });
        }
        let even = size.div_ceil(count);
        let likely = cuts.first().copied().into_iter().chain(USUAL_MIB.map(|mib| mib * MIB));
        let mut guesses = likely.chain(even.checked_next_multiple_of(MIB)).chain([even]);
        let len = guesses.find(|len| (PART_LEN_MIN..=BODY_MAX).contains(len) && size.div_ceil(*len) == count);
        let len = len.unwrap_or(size.div_ceil(PARTS_MAX as u64).max(64 * MIB));
        let part = |index: u64| index * len..size.min((index + 1) * len);
        (len <= BODY_MAX)
            .then(|| Layout { parts: (0..size.div_ceil(len).max(1)).map(part).collect(), is_original: false })
    }
}

/// The digest of an ETag that looks like an MD5.
pub(super) fn md5_of(etag: &str) -> Option<Vec<u8>> {
    hex_decode(etag).filter(|digest| digest.len() == 16)
}

/// Whether an ETag has the form of the random UUIDs that `minio --no-compat` gives out. So has one MD5 in 64.
pub(super) fn may_be_random(source: &Source, etag: &str) -> bool {
    source.is_minio() && md5_of(etag).is_some_and(|bytes| bytes[6] >> 4 == 4 && bytes[8] >> 6 == 2)
}

/// The number of parts that an ETag names.
pub(super) fn parts_count(etag: &str) -> Option<u64> {
    let (digest, count) = etag.split_once('-')?;
    md5_of(digest).and(count.parse().ok()).filter(|count| (1..=PARTS_MAX as u64).contains(count))
}

/// Whether an ETag has one of the two forms that S3 gives out.
pub(super) fn is_usual(etag: &str) -> bool {
    md5_of(etag).is_some() || parts_count(etag).is_some()
}

/// Whether these parts yield the ETag. Garage computes it over the parts' MD5s as text, and S3 over their bytes.
pub(super) fn explains(parts: &[CompletePart], etag: &str) -> bool {
    let md5s = || parts.iter().map(|part| part.etag.as_str());
    let of_text = format!("{}-{}", hex_encode(&md5(md5s().collect::<String>().as_bytes())), parts.len());
    whole_etag(md5s()).into_iter().chain([of_text]).any(|own| own.eq_ignore_ascii_case(etag))
}

/// The bytes that a response holds, and the size of the whole object.
pub(super) fn content_range(response: &ClientResponse) -> Option<(Range<u64>, u64)> {
    let (range, size) = response.header("content-range")?.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    Some((first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?, size.parse().ok()?))
}

pub(super) fn content_length(response: &ClientResponse) -> Option<u64> {
    response.header("content-length")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Layout, MIB};

    /// Sizes in MiB.
    fn lengths(size: u64, count: u64, cuts: &[u64]) -> (Vec<u64>, bool) {
        let layout = Layout::choose(size * MIB, count, &cuts.iter().map(|cut| cut * MIB).collect()).unwrap();
        (layout.parts.iter().map(|part| (part.end - part.start) / MIB).collect(), layout.is_original)
    }

    #[test]
    fn known_parts_are_kept_and_unknown_ones_are_guessed() {
        assert_eq!(lengths(14, 3, &[6, 13]), (vec![6, 7, 1], true));
        assert_eq!(lengths(20, 4, &[6]), (vec![6, 6, 6, 2], false));
        assert_eq!(lengths(17, 3, &[]), (vec![8, 8, 1], false));
    }

    #[test]
    fn parts_that_cannot_be_stored_here_are_cut_anew() {
        assert_eq!(lengths(3, 3, &[1, 2]), (vec![3], false));
        assert_eq!(lengths(0, 2, &[]), (vec![0], false));
        assert_eq!(lengths(6400, 1, &[]), (vec![64; 100], false));
        assert_eq!(Layout::choose(u64::MAX, 1, &Default::default()), None);
    }
}
