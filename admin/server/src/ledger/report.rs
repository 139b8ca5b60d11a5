//! Sums up hours of the ledger. Invariant: each counts once, also while it moves from the metadata into its objects.

use std::collections::BTreeMap;
use std::ops::Range;

use admin_api::ledger::{LedgerSums, LineSubject, ReadLedger, UsageLine};
use client::error::ObjectError;
use client::object::Objects;
use client::object::api::{BucketInfo, ListQuery};
use proto::ledger::{HOUR_MS, HourRow, HourState, PAGE};
use types::names::ObjectKey;

use super::csv;
use super::stored::{self, Detail, Sums};

/// A page ends with the hour that takes it past either number.
const PAGE_LINES: usize = 20_000;
const PAGE_FILES: usize = 200;
const LINE_LEN_MAX: usize = 4096;
/// The end of the year 9999.
const HOUR_MAX: u64 = 70_389_527;

enum HourSource {
    Metadata(HourRow),
    Object(Box<BucketInfo>),
}

struct Report<'a> {
    objects: &'a Objects,
    request: &'a ReadLedger,
    sums: Sums,
    line_count: usize,
}

pub(crate) async fn page(objects: &Objects, request: &ReadLedger, cluster: u64) -> Result<LedgerSums, ObjectError> {
    let hours =
        (request.from_ms / HOUR_MS).min(HOUR_MAX)..request.to_ms.map_or(HOUR_MAX, |to_ms| to_ms.div_ceil(HOUR_MS));
    let prefix = if request.by_resource { Detail::Resources } else { Detail::Accounts }.prefix(cluster);
    // The metadata is asked first: an hour that it lacks has its objects by then.
    let mut unsaved = stored::hours(objects.meta()).await?;
    unsaved.retain(|row| {
        cluster == objects.meta().peers().cluster().0 && row.state() != HourState::Saved && hours.contains(&row.hour)
    });
    let mut sources = saved_hours(objects, &prefix, &hours).await?;
    sources.extend(unsaved.into_iter().map(|row| ((row.hour, stored::file_name(&row)), HourSource::Metadata(row))));

    let mut report = Report { objects, request, sums: Sums::new(), line_count: 0 };
    let mut last_hour = None;
    let mut next_ms = None;
    for (index, ((hour, name), source)) in sources.into_iter().enumerate() {
        if last_hour.replace(hour) != Some(hour) && (index >= PAGE_FILES || report.line_count >= PAGE_LINES) {
            next_ms = Some(hour * HOUR_MS);
            break;
        }
        match source {
            HourSource::Object(bucket) => report.add_object(&bucket, &format!("{prefix}{name}")).await?,
            HourSource::Metadata(row) => {
                let Some(lines) = stored::lines(objects.meta(), &row, request.account.as_deref()).await? else {
                    return Ok(LedgerSums { schema: 1, lines: Vec::new(), next_ms: Some(request.from_ms) });
                };
                for line in lines {
                    report.add(line).await;
                }
            }
        }
    }
    Ok(LedgerSums { schema: 1, lines: stored::as_lines(report.sums), next_ms })
}

/// The first files of these hours, by hour and name. Each bucket gives more than a page takes.
async fn saved_hours(
    objects: &Objects,
    prefix: &str,
    hours: &Range<u64>,
) -> Result<BTreeMap<(u64, String), HourSource>, ObjectError> {
    let mut sources = BTreeMap::new();
    for bucket in stored::readable_buckets(objects).await? {
        let after = format!("{prefix}{}", stored::hour_text(hours.start));
        let query = ListQuery { prefix: prefix.to_owned(), delimiter: String::new(), after, max_keys: 5 * PAGE_FILES };
        for object in objects.list(&bucket, &query).await?.objects {
            let name = &object.key[prefix.len()..];
            if let Some(hour) = stored::hour_of_file(name).filter(|hour| hours.contains(hour)) {
                sources.insert((hour, name.to_owned()), HourSource::Object(Box::new(bucket.clone())));
            }
        }
    }
    Ok(sources)
}

impl Report<'_> {
    async fn add_object(&mut self, bucket: &BucketInfo, key: &str) -> Result<(), ObjectError> {
        let changed = || {
            ObjectError::Invalid(format!(
                "{}/{key} is no longer as Bixi has written it; restore or delete it",
                bucket.name
            ))
        };
        let info = self.objects.head(bucket, &ObjectKey::new(key).map_err(|_| changed())?).await?;
        let mut reader = self.objects.open(&info, 0..info.size);
        let mut line = Vec::new();
        while let Some(piece) = reader.next().await? {
            for part in piece.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.ends_with(b"\n") || line.len() > LINE_LEN_MAX {
                    self.add_text(&std::mem::take(&mut line)).await.ok_or_else(changed)?;
                }
            }
        }
        self.add_text(&line).await.ok_or_else(changed)
    }

    async fn add_text(&mut self, line: &[u8]) -> Option<()> {
        let text = str::from_utf8(line).ok()?.trim_start_matches('\u{feff}').trim_end();
        if !text.is_empty() && text != csv::HEADING.trim_end() {
            self.add(csv::parse(text)?).await;
        }
        Some(())
    }

    async fn add(&mut self, UsageLine { subject, used }: UsageLine) {
        let ReadLedger { account, by_resource, by_class, period_hours, .. } = self.request;
        if account.as_ref().is_none_or(|account| *account == subject.account) {
            let subject = LineSubject {
                time_ms: subject
                    .time_ms
                    .zip(*period_hours)
                    .map(|(time_ms, hours)| time_ms / HOUR_MS / hours * hours * HOUR_MS),
                account: subject.account,
                kind: subject.kind.filter(|_| *by_resource),
                resource: subject.resource.filter(|_| *by_resource),
                class: subject.class.filter(|_| *by_class),
            };
            *self.sums.entry(subject).or_default() += used;
        }
        self.line_count += 1;
        if self.line_count.is_multiple_of(PAGE) {
            platform::tasks::yield_now().await;
        }
    }
}
