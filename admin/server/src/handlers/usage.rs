//! Handlers for usage and quotas.

use std::collections::BTreeMap;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::usage::{AccountUsage, BucketUsage, CheckObjects, GetUsage, ObjectCheck, SetQuota, Totals, UsageReport};
use client::error::ObjectError;
use proto::ask::{self, UsageView};
use proto::bucket::{self, Quota, Usage};
use proto::operations::Body;
use proto::rows::BucketKind;
use proto::tree::query::{AskCheck, CheckReport};
use proto::{keys, level};

use super::AdminCall;
use super::errors::{meta_error, object_error};

impl Handle<GetUsage> for AdminCall {
    async fn handle(&self, _: GetUsage) -> ApiResult<UsageReport> {
        let mut report = self.usage_report().await?;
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
        let report = self.meta().query(ask::CheckObjects(AskCheck { id })).await.map_err(meta_error)?;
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
    /// Of all accounts.
    pub(super) async fn usage_report(&self) -> ApiResult<UsageReport> {
        Ok(report(&self.usage().await?))
    }

    async fn usage(&self) -> ApiResult<UsageView> {
        self.objects().needs_level(level::S3_SETTINGS, "usage").await.map_err(object_error)?;
        self.meta().query(ask::Usage).await.map_err(meta_error)
    }

    /// An account exists if it has a bucket, a quota or a key.
    async fn account_usage(&self, view: &UsageView, name: &str) -> ApiResult<(Usage, Quota)> {
        let has_key = self
            .objects()
            .accounts()
            .list_access_keys()
            .await
            .map_err(object_error)?
            .iter()
            .any(|key| key.user == name);
        let found = by_account(view).remove(name).or(has_key.then(Default::default));
        found.ok_or_else(|| ApiError::not_found(format!("there is no account {name}")))
    }
}

fn by_account(view: &UsageView) -> BTreeMap<&str, (Usage, Quota)> {
    let limited = view.account_quotas.iter().map(|entry| (entry.account.as_str(), (Usage::default(), entry.quota)));
    let mut accounts: BTreeMap<_, _> = limited.collect();
    for entry in view.usage.iter().filter(|entry| entry.bucket.kind() == BucketKind::Flat) {
        let (usage, _) = accounts.entry(&entry.bucket.owner).or_default();
        *usage = usage.plus(entry.row.usage);
    }
    accounts
}

fn report(view: &UsageView) -> UsageReport {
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
