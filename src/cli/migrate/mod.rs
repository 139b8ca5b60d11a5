//! `bixi migrate`: makes the buckets with their settings and users, then has the server copy the objects.

mod archive;
mod settings;
mod users;

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::migration::{MigrateBucket, MigrationProgress};
use admin_api::usage::SetQuota;
use bytes::Bytes;
use crypto::secret::Secret;
use platform::Platform;
use s3_gateway::auth::signer::Credentials;
use serde_json::{Value, json};
use types::size::format_size;

use self::archive::Archive;
use self::users::UserImport;
use super::admin::Admin;
use super::failure::Failure;
use super::iam::Iam;
use super::output::{print_bytes, print_json, print_would, printable, table};
use super::progress::Progress;
use super::s3_endpoint::S3Endpoint;
use super::session::{Call, S3};
use crate::args::{MigrateArgs, Output};

const POLL: Duration = Duration::from_millis(200);

/// Runs the command.
pub async fn run(platform: Platform, args: MigrateArgs) -> Result<(), Failure> {
    let users = args.iam_export.as_deref().map(Archive::open).transpose()?;
    let mut migration = Migration::connect(&platform, &args).await?;
    let buckets = migration.buckets(&args.bucket).await?;
    if args.change.dry_run {
        print_would(args.change.output, &printable(&format!("would be migrated: {}", buckets.join(", "))))?;
        return Err(Failure::would_change());
    }
    if let Some(archive) = &users {
        let iam = Iam::find(&platform, &args.change.access, None).await?;
        UserImport { iam, archive, errors: &mut migration.errors }.run(&args.access_key).await?;
    }
    for bucket in &buckets {
        migration.prepare(bucket, args.follow).await?;
    }
    if args.follow {
        eprintln!("Clients can switch now; stop writing to the old store.");
    }
    let mut results = BTreeMap::new();
    for bucket in &buckets {
        results.insert(bucket.as_str(), migration.copy(bucket).await?);
    }
    report(args.change.output, &results, &migration.errors)
}

struct Migration {
    old: S3,
    new: S3,
    admin: Admin,
    /// The request for any bucket.
    request: MigrateBucket,
    exported: Archive,
    errors: Vec<String>,
}

impl Migration {
    async fn connect(platform: &Platform, args: &MigrateArgs) -> Result<Migration, Failure> {
        let access = &args.change.access;
        let place = S3Endpoint::of_url(&args.source, access)?;
        let ca_pem = access.ca_file.as_ref().map(std::fs::read_to_string).transpose();
        let request = MigrateBucket {
            url: format!("{}://{}", if place.tls.is_some() { "https" } else { "http" }, place.addr),
            region: args.region.clone(),
            access_key: args.access_key.clone(),
            secret_key: args.secret_key.clone(),
            ca_pem: ca_pem.map_err(|error| Failure::caused("cannot read --ca-file", &error))?.unwrap_or_default(),
            run: platform.random().next_u64(),
            ..MigrateBucket::default()
        };
        let credentials =
            Credentials { access_key: args.access_key.clone(), secret_key: Secret::new(args.secret_key.clone()) };
        Ok(Migration {
            exported: args.bucket_export.as_deref().map(Archive::open).transpose()?.unwrap_or_default(),
            old: S3::at(platform, place, credentials, args.region.clone(), access),
            new: S3::find(platform, access).await?,
            admin: Admin::new(platform, access)?,
            request,
            errors: Vec::new(),
        })
    }

    /// The named buckets, which must exist, or else all.
    async fn buckets(&self, named: &[String]) -> Result<Vec<String>, Failure> {
        for path in named {
            self.old.call(&Call { method: "HEAD", path, query: &[], headers: &[] }, Bytes::new()).await?;
        }
        if !named.is_empty() {
            return Ok(named.to_vec());
        }
        let listed =
            self.old.document(&Call { method: "GET", path: "", query: &[], headers: &[] }, Bytes::new()).await?;
        Ok(listed
            .all("Buckets")
            .flat_map(|list| &list.children)
            .filter_map(|bucket| bucket.child_text("Name"))
            .map(Into::into)
            .collect())
    }

    async fn prepare(&mut self, bucket: &str, follow: bool) -> Result<(), Failure> {
        self.new.call(&Call { method: "PUT", path: bucket, query: &[], headers: &[] }, Bytes::new()).await?;
        self.copy_settings(bucket, &settings::BEFORE_OBJECTS).await;
        if follow {
            self.admin.call(&MigrateBucket { bucket: bucket.into(), follow, ..self.request.clone() }).await?;
        }
        Ok(())
    }

    async fn copy(&mut self, bucket: &str) -> Result<MigrationProgress, Failure> {
        let result = self.copy_objects(bucket).await?;
        self.errors.extend(result.errors.iter().cloned());
        if result.failed == 0 {
            self.copy_settings(bucket, &settings::AFTER_OBJECTS).await;
            let quota: Value = self.exported.json(&format!("{bucket}/quota.json"))?;
            if let bytes @ Some(1..) = quota["size"].as_u64().max(quota["quota"].as_u64()) {
                self.admin.call(&SetQuota { bucket: Some(bucket.into()), bytes, ..SetQuota::default() }).await?;
            }
        }
        Ok(result)
    }

    async fn copy_objects(&self, bucket: &str) -> Result<MigrationProgress, Failure> {
        let request = MigrateBucket { bucket: bucket.into(), ..self.request.clone() };
        let (bar, mut before) = (Progress::start(self.new.platform()), MigrationProgress::default());
        loop {
            let now = self.admin.call(&request).await?.body;
            bar.expect(now.listed_bytes.saturating_sub(before.listed_bytes));
            (before.copied..now.copied).for_each(|_| bar.file_done(bucket));
            bar.add((now.transferred_bytes + now.skipped_bytes).saturating_sub(bar.bytes()));
            if now.is_finished {
                bar.finish();
                return Ok(now);
            }
            before = now;
            self.new.platform().clock().sleep(POLL).await;
        }
    }

    async fn copy_settings(&mut self, bucket: &str, names: &[&str]) {
        for name in names {
            let exported = self.exported.0.get(&format!("{bucket}/{name}.json")).cloned().map(Bytes::from);
            if let Err(failure) = settings::copy(&self.old, &self.new, bucket, name, exported).await {
                self.errors.push(format!("{name} of {}", failure.message));
            }
        }
    }
}

fn report(output: Output, results: &BTreeMap<&str, MigrationProgress>, errors: &[String]) -> Result<(), Failure> {
    let rows = results.iter().map(|(bucket, done)| {
        let counts = [done.copied, done.present, done.superseded, done.failed].map(|count| count.to_string());
        [bucket.to_string(), format_size(done.listed_bytes)].into_iter().chain(counts).collect()
    });
    match output {
        Output::Json => print_json(&json!({"schema": 1, "buckets": results, "errors": errors}))?,
        Output::Table => print_bytes(
            table(&["BUCKET", "SIZE", "COPIED", "THERE BEFORE", "CHANGED HERE", "FAILED"], &Vec::from_iter(rows))
                .as_bytes(),
        )?,
    }
    errors.iter().for_each(|error| eprintln!("bixi: {}", printable(error)));
    if errors.is_empty() {
        Ok(())
    } else {
        Err(Failure::partial("not everything was migrated; fix the causes above and run this again"))
    }
}
