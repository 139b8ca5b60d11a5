//! Handlers for usage and quotas, and usage as metrics.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::usage::{AccountUsage, BucketUsage, CheckObjects, GetUsage, ObjectCheck, SetQuota, Totals, UsageReport};
use client::object::api::ObjectError;
use proto::bucket::{self, Quota, Usage};
use proto::meta::Body;
use proto::query::{Ask, AskAll, View};
use proto::rows::BucketKind;
use proto::tree::query::{AskCheck, CheckReport};
use proto::{keys, level};

use super::AdminCall;
use super::errors::{meta_error, object_error};

/// A scrape does without usage rather than wait for a leader: its other metrics matter most during an outage.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);

impl Handle<GetUsage> for AdminCall {
    async fn handle(&self, _: GetUsage) -> ApiResult<UsageReport> {
        let mut report = report(&*self.usage().await?);
        report.buckets.retain(|entry| self.caller.is_root || entry.account == self.caller.user);
        report.accounts.retain(|entry| self.caller.is_root || entry.account == self.caller.user);
        Ok(report)
    }
}

impl Handle<CheckObjects> for AdminCall {
    async fn handle(&self, CheckObjects { id }: CheckObjects) -> ApiResult<ObjectCheck> {
        if self.objects().cluster().await.map_err(object_error)?.feature_level < level::S3_SETTINGS {
            return Err(ApiError::not_found("the cluster's feature level counts neither references nor usage"));
        }
        let report = self.meta().query(Ask::CheckObjects(AskCheck { id })).await.map_err(meta_error)?.check;
        let done = report.is_some();
        let CheckReport { problem_count, problems, .. } = report.unwrap_or_default();
        Ok(ObjectCheck { done, problem_count, problems })
    }
}

impl Handle<SetQuota> for AdminCall {
    async fn handle(&self, request: SetQuota) -> ApiResult<Totals> {
        let view = self.usage().await?;
        let (bucket, (usage, old)) = match (&request.bucket, &request.account) {
            (Some(name), None) => {
                let found = view.usage.iter().find(|entry| entry.bucket.name == *name && !entry.is_trashed);
                let found = found.ok_or_else(|| ApiError::not_found(format!("there is no bucket {name}")))?;
                (found.bucket.id, (found.row.usage, found.row.quota))
            }
            (None, Some(name)) => (0, self.account_usage(&view, name).await?),
            _ => return Err(ApiError::invalid("name either a bucket or an account")),
        };
        let quota =
            Quota { bytes: request.bytes.unwrap_or(old.bytes), objects: request.objects.unwrap_or(old.objects) };
        if !request.dry_run {
            let body = Body::SetQuota(bucket::SetQuota { bucket, account: request.account.unwrap_or_default(), quota });
            let outcome = self.meta().command(keys::partition_of(bucket), body).await;
            outcome.map_err(ObjectError::from).map_err(object_error)?;
        }
        Ok(totals(usage, quota))
    }
}

impl AdminCall {
    /// Prometheus text. The figures are the whole cluster's, so every node reports the same.
    pub(super) async fn usage_metrics(&self) -> String {
        let Ok(Ok(view)) = self.meta().platform().clock().timeout(SCRAPE_TIMEOUT, self.usage()).await else {
            return String::new();
        };
        let UsageReport { buckets, accounts, .. } = report(&view);
        let live = buckets.into_iter().filter(|entry| !entry.in_trash);
        let buckets =
            live.map(|entry| (format!("bucket={:?},account={:?}", entry.bucket, entry.account), entry.totals));
        let accounts = accounts.into_iter().map(|entry| (format!("account={:?}", entry.account), entry.totals));
        gauges("bucket", &Vec::from_iter(buckets)) + &gauges("account", &Vec::from_iter(accounts))
    }

    async fn usage(&self) -> ApiResult<Box<View>> {
        self.objects().needs_level(level::S3_SETTINGS, "usage").await.map_err(object_error)?;
        self.meta().query(Ask::Usage(AskAll {})).await.map_err(meta_error)
    }

    /// An account exists if it has a bucket, a quota or a key.
    async fn account_usage(&self, view: &View, name: &str) -> ApiResult<(Usage, Quota)> {
        let has_key = self.objects().list_access_keys().await.map_err(object_error)?.iter().any(|key| key.user == name);
        let found = by_account(view).remove(name).or(has_key.then(Default::default));
        found.ok_or_else(|| ApiError::not_found(format!("there is no account {name}")))
    }
}

fn by_account(view: &View) -> BTreeMap<&str, (Usage, Quota)> {
    let limited = view.account_quotas.iter().map(|entry| (entry.account.as_str(), (Usage::default(), entry.quota)));
    let mut accounts: BTreeMap<_, _> = limited.collect();
    for entry in view.usage.iter().filter(|entry| entry.bucket.kind() == BucketKind::Flat) {
        let (usage, _) = accounts.entry(&entry.bucket.owner).or_default();
        *usage = usage.plus(entry.row.usage);
    }
    accounts
}

fn report(view: &View) -> UsageReport {
    let buckets = view.usage.iter().map(|entry| BucketUsage {
        bucket: entry.bucket.name.clone(),
        account: entry.bucket.owner.clone(),
        in_trash: entry.is_trashed,
        is_counted: entry.row.is_counted,
        totals: totals(entry.row.usage, entry.row.quota),
    });
    let accounts = by_account(view)
        .into_iter()
        .map(|(name, (usage, quota))| AccountUsage { account: name.to_owned(), totals: totals(usage, quota) });
    UsageReport { schema: 1, buckets: buckets.collect(), accounts: accounts.collect() }
}

fn totals(Usage { bytes, objects, old_versions, delete_markers }: Usage, quota: Quota) -> Totals {
    Totals { bytes, objects, old_versions, delete_markers, quota_bytes: quota.bytes, quota_objects: quota.objects }
}

/// `series` holds labels and values.
fn gauges(scope: &str, series: &[(String, Totals)]) -> String {
    type Of = fn(&Totals) -> u64;
    let rows: [(&str, &str, Of); 5] = [
        ("used_bytes", "Bytes of all versions and unfinished uploads.", |totals| totals.bytes),
        ("objects", "Current versions.", |totals| totals.objects),
        ("old_versions", "Noncurrent versions.", |totals| totals.old_versions),
        ("quota_bytes", "The limit of bytes; 0 means none.", |totals| totals.quota_bytes),
        ("quota_objects", "The limit of versions; 0 means none.", |totals| totals.quota_objects),
    ];
    let mut out = String::new();
    for (name, help, of) in rows {
        // Writing to a string cannot fail.
        let _ = writeln!(out, "# HELP bixi_{scope}_{name} {help}\n# TYPE bixi_{scope}_{name} gauge");
        for (labels, totals) in series {
            let _ = writeln!(out, "bixi_{scope}_{name}{{{labels}}} {}", of(totals));
        }
    }
    out
}
