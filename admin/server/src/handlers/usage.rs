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
use proto::tenant::NEW_ACCOUNTS;
use proto::tree::query::{AskCheck, CheckReport};
use proto::{keys, level};
use types::names::ROOT_ACCOUNT;

use super::AdminCall;
use super::errors::{meta_error, object_error};

const BANDWIDTH_MIN: u64 = 64 << 10;

impl Handle<GetUsage> for AdminCall {
    async fn handle(&self, _: GetUsage) -> ApiResult<UsageReport> {
        self.require(self.action(), "*")?;
        let mut report = self.usage_report().await?;
        report.buckets.retain(|entry| self.reaches(&entry.account));
        report.accounts.retain(|entry| self.reaches(&entry.account));
        report.default_quota.take_if(|_| !self.caller.is_root);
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
        let (bucket, mut found) = match (&request.bucket, &request.account, request.default) {
            (Some(_), ..) if request.requests.or(request.bandwidth).is_some() => {
                return Err(ApiError::invalid("only an account has limits of requests and bandwidth"));
            }
            (None, None, true) => {
                (0, QuotaUsage { totals: totals(Usage::default(), default_quota(&view)), quota_used_bytes: None })
            }
            (Some(name), None, false) => {
                let found = view.usage.iter().find(|entry| entry.bucket.name == *name && !entry.is_trashed);
                let bucket::BucketUsage { bucket, row, .. } =
                    found.ok_or_else(|| ApiError::not_found(format!("there is no bucket {name}")))?;
                (
                    bucket.id,
                    QuotaUsage { totals: totals(row.usage, row.quota), quota_used_bytes: Some(row.usage.bytes) },
                )
            }
            (None, Some(name), false) => (0, self.account_usage(&view, name).await?),
            _ => return Err(ApiError::invalid("name either a bucket or an account")),
        };
        let quota = Quota {
            bytes: request.bytes.unwrap_or(found.totals.quota_bytes),
            objects: request.objects.unwrap_or(found.totals.quota_objects),
            requests_per_s: request.requests.unwrap_or(found.totals.quota_requests),
            bytes_per_s: request.bandwidth.unwrap_or(found.totals.quota_bandwidth),
            is_suspended: false,
        };
        if (1..BANDWIDTH_MIN).contains(&quota.bytes_per_s) {
            return Err(ApiError::invalid(
                "a bandwidth is at least 64K a second, or clients would time out; 0 removes the limit",
            ));
        }
        if request.default || quota.requests_per_s != 0 || quota.bytes_per_s != 0 {
            self.require_level(level::TENANT_LIMITS).await?;
        }
        if !request.dry_run {
            let account = if request.default { NEW_ACCOUNTS.to_owned() } else { request.account.unwrap_or_default() };
            self.store_quota(bucket::SetQuota { bucket, account, quota }).await?;
        }
        (found.totals.quota_bytes, found.totals.quota_objects) = (quota.bytes, quota.objects);
        (found.totals.quota_requests, found.totals.quota_bandwidth) = (quota.requests_per_s, quota.bytes_per_s);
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
        let default_quota = Some(default_quota(&view)).filter(|quota| *quota != Quota::default());
        let default_quota = default_quota.map(|quota| totals(Usage::default(), quota));
        Ok(UsageReport {
            schema: 1,
            default_quota,
            buckets: buckets.collect(),
            accounts: self.accounts(&view).await?,
            space: None,
        })
    }

    /// Gives the default quota to an account that does not exist yet. Call it before the first key is made.
    pub(super) async fn give_default_quota(&self, account: &str) -> ApiResult<()> {
        if account == ROOT_ACCOUNT || !self.objects().has_level(level::TENANT_LIMITS).await.map_err(object_error)? {
            return Ok(());
        }
        let view = self.usage().await?;
        let quota = default_quota(&view);
        if quota == Quota::default() {
            return Ok(());
        }
        match self.account_usage(&view, account).await {
            Err(error) if error.status == 404 => {
                self.store_quota(bucket::SetQuota { bucket: 0, account: account.into(), quota }).await
            }
            found => found.map(drop),
        }
    }

    async fn store_quota(&self, body: bucket::SetQuota) -> ApiResult<()> {
        let outcome = self.meta().command(keys::partition_of(body.bucket), Body::SetQuota(body)).await;
        outcome.map(drop).map_err(ObjectError::from).map_err(object_error)
    }

    pub(super) async fn usage(&self) -> ApiResult<UsageView> {
        self.objects().needs_level(level::S3_SETTINGS, "usage").await.map_err(object_error)?;
        self.meta().query(ask::Usage).await.map_err(meta_error)
    }

    /// An account exists if it owns something, or has a quota or a key.
    pub(super) async fn account_usage(&self, view: &UsageView, name: &str) -> ApiResult<QuotaUsage> {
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
        for entry in view.account_quotas.iter().filter(|entry| entry.account != NEW_ACCOUNTS) {
            all.entry(&entry.account).or_default().quota = entry.quota;
        }
        let has_standings = self.objects().has_level(level::STANDINGS).await.map_err(object_error)?;
        for entry in view.usage.iter().filter(|entry| entry.bucket.kind() == BucketKind::Flat) {
            let sum = all.entry(&entry.bucket.owner).or_default();
            if entry.standing().quota_count() == proto::standing::QuotaCount::Main || !has_standings {
                sum.flat = sum.flat.plus(entry.row.usage);
            }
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
                suspended: quota.is_suspended,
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
    Totals {
        bytes,
        objects,
        old_versions,
        delete_markers,
        quota_bytes: quota.bytes,
        quota_objects: quota.objects,
        quota_requests: quota.requests_per_s,
        quota_bandwidth: quota.bytes_per_s,
    }
}

fn default_quota(view: &UsageView) -> Quota {
    view.account_quotas.iter().find(|entry| entry.account == NEW_ACCOUNTS).map(|entry| entry.quota).unwrap_or_default()
}
