//! Handlers for usage and quotas.

use std::collections::BTreeMap;

use admin_api::error::{ApiError, ApiResult};
use admin_api::routes::Handle;
use admin_api::usage::{
    AccountUsage, BucketUsage, CheckObjects, GetUsage, ObjectCheck, QuotaUsage, SetQuota, Totals, UsageReport,
};
use client::error::ObjectError;
use proto::ask::{self, UsageView};
use proto::bucket::{self, AccountStorage, Quota, Usage};
use proto::operations::Body;
use proto::rows::BucketKind;
use proto::tree::query::{AskCheck, CheckReport};
use proto::{keys, level};
use types::names::ROOT_ACCOUNT;

use super::AdminCall;
use super::errors::{meta_error, object_error};

impl Handle<GetUsage> for AdminCall {
    async fn handle(&self, _: GetUsage) -> ApiResult<UsageReport> {
        self.require(self.action(), "*")?;
        let mut report = self.usage_report().await?;
        report.buckets.retain(|entry| self.reaches(&entry.account));
        report.accounts.retain(|entry| self.reaches(&entry.account));
        report.space = self.space().await;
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
        let CheckReport { problem_count, problems, lost_count, lost, .. } = report.unwrap_or_default();
        Ok(ObjectCheck { done, problem_count, problems, lost_count, lost })
    }
}

impl Handle<SetQuota> for AdminCall {
    async fn handle(&self, request: SetQuota) -> ApiResult<QuotaUsage> {
        let view = self.usage().await?;
        let (bucket, mut found) = match (&request.bucket, &request.account) {
            (Some(name), None) => {
                let found = view.usage.iter().find(|entry| entry.bucket.name == *name && !entry.is_trashed);
                let bucket::BucketUsage { bucket, row, .. } =
                    found.ok_or_else(|| ApiError::not_found(format!("there is no bucket {name}")))?;
                (
                    bucket.id,
                    QuotaUsage { totals: totals(row.usage, row.quota), quota_used_bytes: Some(row.usage.bytes) },
                )
            }
            (None, Some(name)) => (0, self.account_usage(&view, name).await?),
            _ => return Err(ApiError::invalid("name either a bucket or an account")),
        };
        let quota = Quota {
            bytes: request.bytes.unwrap_or(found.totals.quota_bytes),
            objects: request.objects.unwrap_or(found.totals.quota_objects),
        };
        if !request.dry_run {
            let body = Body::SetQuota(bucket::SetQuota { bucket, account: request.account.unwrap_or_default(), quota });
            let outcome = self.meta().command(keys::partition_of(bucket), body).await;
            outcome.map_err(ObjectError::from).map_err(object_error)?;
        }
        (found.totals.quota_bytes, found.totals.quota_objects) = (quota.bytes, quota.objects);
        Ok(found)
    }
}

impl AdminCall {
    /// Returns the usage report for all accounts.
    pub(super) async fn usage_report(&self) -> ApiResult<UsageReport> {
        let view = self.usage().await?;
        let buckets = view.usage.iter().map(|entry| BucketUsage {
            bucket: entry.bucket.name.clone(),
            account: entry.bucket.owner.clone(),
            in_trash: entry.is_trashed,
            is_counted: entry.row.is_counted,
            totals: totals(entry.row.usage, entry.row.quota),
        });
        Ok(UsageReport { schema: 1, buckets: buckets.collect(), accounts: self.accounts(&view).await?, space: None })
    }

    async fn usage(&self) -> ApiResult<UsageView> {
        self.objects().needs_level(level::S3_SETTINGS, "usage").await.map_err(object_error)?;
        self.meta().query(ask::Usage).await.map_err(meta_error)
    }

    /// An account exists if it owns something, or has a quota or a key.
    async fn account_usage(&self, view: &UsageView, name: &str) -> ApiResult<QuotaUsage> {
        match self.accounts(view).await?.into_iter().find(|entry| entry.account == name) {
            Some(AccountUsage { totals, quota_used_bytes, .. }) => Ok(QuotaUsage { totals, quota_used_bytes }),
            None if self.parts.gateway.directory.has_account(name).await.map_err(object_error)? => {
                Ok(QuotaUsage { totals: Totals::default(), quota_used_bytes: Some(0) })
            }
            None => Err(ApiError::not_found(format!("there is no account {name}"))),
        }
    }

    /// Returns the usage of the accounts that own something or have a quota, sorted by name.
    async fn accounts(&self, view: &UsageView) -> ApiResult<Vec<AccountUsage>> {
        let mut all: BTreeMap<&str, AccountSum> = BTreeMap::new();
        for entry in &view.account_quotas {
            all.entry(&entry.account).or_default().quota = entry.quota;
        }
        for entry in view.usage.iter().filter(|entry| entry.bucket.kind() == BucketKind::Flat) {
            let sum = all.entry(&entry.bucket.owner).or_default();
            sum.flat = sum.flat.plus(entry.row.usage);
        }
        for entry in &view.account_storage {
            all.entry(&entry.account).or_default().other = entry.clone();
        }
        let has_tenants = self.objects().has_level(level::TENANTS).await.map_err(object_error)?;
        let describe = |(name, AccountSum { flat, other, quota }): (&str, AccountSum)| {
            let covered_bytes = if has_tenants && name != ROOT_ACCOUNT { other.bytes() } else { 0 };
            AccountUsage {
                account: name.to_owned(),
                totals: totals(flat, quota),
                tree_bytes: other.tree_bytes,
                volume_bytes: other.volume_bytes,
                snapshot_bytes: other.snapshot_bytes,
                quota_used_bytes: Some(flat.bytes.saturating_add(covered_bytes)),
            }
        };
        Ok(all.into_iter().map(describe).collect())
    }
}

#[derive(Default)]
struct AccountSum {
    flat: Usage,
    other: AccountStorage,
    quota: Quota,
}

fn totals(Usage { bytes, objects, old_versions, delete_markers }: Usage, quota: Quota) -> Totals {
    Totals { bytes, objects, old_versions, delete_markers, quota_bytes: quota.bytes, quota_objects: quota.objects }
}
