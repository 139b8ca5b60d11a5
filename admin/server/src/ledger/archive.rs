//! The worker that moves closed hours from the metadata into objects.
//!
//! Invariant: an hour's rows are deleted only after both its objects exist. Each step may be repeated, also by another node.

use std::time::Duration;

use admin_api::ledger::{LineSubject, UsageLine};
use client::error::ObjectError;
use client::meta::MetaError;
use client::object::Objects;
use client::object::api::{BucketInfo, WriteConditions};
use client::object::metadata::ObjectMeta;
use crypto::hash::{hex_encode, md5};
use platform::worker::{Next, Problem, StepResult, Worker};
use proto::ledger::{HourRow, HourState, NamedHour, PAGE};
use proto::level;
use proto::operations::Body;
use proto::outcome::Progress;
use proto::refusal::Refusal;
use proto::standing::LEDGER_BUCKET_PREFIX;
use types::ids::Partition;
use types::names::{BucketName, ObjectKey, ROOT_ACCOUNT};

use super::csv;
use super::stored::{self, Detail, Sums};

const PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct LedgerArchive {
    objects: Objects,
    /// The hour that this process has closed and not saved yet.
    closed: Option<NamedHour>,
    /// `None` before the first step, which only waits: the counts of other nodes may still be on their way after an outage.
    saved_count: Option<u64>,
}

impl Worker for LedgerArchive {
    fn name(&self) -> String {
        "usage-ledger".into()
    }

    fn state(&self) -> String {
        format!("{} hours saved", self.saved_count.unwrap_or(0))
    }

    async fn step(&mut self) -> StepResult {
        self.saved_count = Some(match self.saved_count {
            None => 0,
            Some(count) => {
                count
                    + self
                        .save_due_hours()
                        .await
                        .map_err(|error| Problem::new("an hour is not saved", error, PERIOD))?
            }
        });
        Ok(Next::After(PERIOD))
    }
}

impl LedgerArchive {
    pub(crate) fn new(objects: Objects) -> LedgerArchive {
        LedgerArchive { objects, closed: None, saved_count: None }
    }

    async fn save_due_hours(&mut self) -> Result<u64, ObjectError> {
        let meta = &self.objects.meta().clone();
        let hours = if self.objects.has_level(level::LEDGER).await? { stored::hours(meta).await? } else { Vec::new() };
        let mut count = 0;
        for row in hours {
            let named = NamedHour { hour: row.hour, opened_ms: row.opened_ms };
            if row.state() != HourState::Saved {
                if !self.close(&row, named).await? {
                    continue;
                }
                self.save(&row).await?;
                count += 1;
            }
            while meta.command(Partition(0), Body::DropHour(named)).await?.read::<Progress>().has_more {}
        }
        Ok(count)
    }

    /// Whether it is this process's turn to save the hour.
    async fn close(&mut self, row: &HourRow, named: NamedHour) -> Result<bool, ObjectError> {
        let meta = self.objects.meta();
        if row.is_due(meta.platform().clock().unix_ms()) {
            self.closed = match meta.command(Partition(0), Body::CloseHour(named)).await {
                Err(MetaError::Refused { refusal: Refusal::Replaced, .. }) => None,
                outcome => outcome.map(|_| Some(named))?,
            };
        }
        Ok(self.closed == Some(named))
    }

    async fn save(&self, row: &HourRow) -> Result<(), ObjectError> {
        let Some(lines) = stored::lines(self.objects.meta(), row, None).await? else { return Ok(()) };
        for bucket in stored::buckets(&self.objects).await? {
            match self.put_both(&bucket, row, &lines).await {
                Err(ObjectError::NotPrimary(_)) => {}
                saved => return saved,
            }
        }
        let name = format!("{LEDGER_BUCKET_PREFIX}{:016x}", self.objects.meta().platform().random().next_u64());
        let bucket = self.objects.create_bucket(&BucketName::new(&name).expect("a valid name"), ROOT_ACCOUNT).await?;
        self.put_both(&bucket, row, &lines).await
    }

    async fn put_both(&self, bucket: &BucketInfo, row: &HourRow, lines: &[UsageLine]) -> Result<(), ObjectError> {
        let mut of_resources = csv::HEADING.to_owned();
        let mut sums = Sums::new();
        for page in lines.chunks(PAGE) {
            for line in page {
                of_resources += &csv::format(line);
                *sums.entry(LineSubject { kind: None, resource: None, ..line.subject.clone() }).or_default() +=
                    line.used;
            }
            platform::tasks::yield_now().await;
        }
        let of_accounts = csv::HEADING.to_owned() + &String::from_iter(stored::as_lines(sums).iter().map(csv::format));
        self.put(bucket, row, Detail::Resources, of_resources).await?;
        self.put(bucket, row, Detail::Accounts, of_accounts).await
    }

    /// An object that exists stays. A cluster that has gone back in time has fewer counts of that hour.
    async fn put(&self, bucket: &BucketInfo, row: &HourRow, detail: Detail, text: String) -> Result<(), ObjectError> {
        let key = detail.prefix(self.objects.meta().peers().cluster().0) + &stored::file_name(row);
        let key = ObjectKey::new(&key).expect("a short key");
        let mut meta =
            ObjectMeta { etag: hex_encode(&md5(text.as_bytes())), owner: ROOT_ACCOUNT.into(), ..ObjectMeta::default() };
        meta.content.insert("content-type".into(), "text/csv".into());
        let mut writer = self.objects.writer(bucket);
        writer.write(text.into()).await?;
        match self
            .objects
            .put(bucket, &key, writer, meta, &WriteConditions { absent: true, ..WriteConditions::default() })
            .await
        {
            Ok(_) | Err(ObjectError::PreconditionFailed) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
