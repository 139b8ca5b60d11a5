//! `bixi remote status` and `bixi remote failed`: the state of S3 replication.

use admin_api::replication::{BucketReplication, FailedVersions, GetReplication, ListFailedVersions, ReplicationState};
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::ReadArgs;
use cli::output::progress::{bar, period};
use cli::output::{print_result, table};
use platform::Platform;

/// The most failed versions that are listed. More are not read, since they mostly have the same cause.
const FAILED_MAX: usize = 10_000;

pub async fn status(platform: &Platform, read: &ReadArgs) -> Result<(), Failure> {
    let list = Admin::new(platform, &read.access)?.call(&GetReplication).await?.body;
    let row = |one: &BucketReplication| {
        vec![one.bucket.clone(), one.remote.clone(), one.failed_count.to_string(), state(one)]
    };
    let text = match &list.buckets[..] {
        [] => "No bucket has replication rules.".to_owned(),
        buckets => table(&["BUCKET", "REMOTE", "FAILED", "STATE"], &Vec::from_iter(buckets.iter().map(row))),
    };
    print_result(read.output, &list, &text)
}

pub async fn failed(platform: &Platform, remote: String, bucket: String, read: &ReadArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &read.access)?;
    let mut all = FailedVersions::default();
    let mut request = ListFailedVersions { remote, bucket, cursor: None };
    loop {
        let mut page = admin.call(&request).await?.body;
        all.versions.append(&mut page.versions);
        (request.cursor, all.next) = (page.next.clone(), page.next);
        if all.next.is_none() || all.versions.len() >= FAILED_MAX {
            break;
        }
    }
    let rows =
        Vec::from_iter(all.versions.iter().map(|one| vec![one.key.clone(), one.version_id.clone(), one.why.clone()]));
    let text =
        if rows.is_empty() { "No version has failed.".to_owned() } else { table(&["KEY", "VERSION", "WHY"], &rows) };
    print_result(read.output, &all, &(text + if all.next.is_some() { "\nThere are more." } else { "" }))
}

fn state(one: &BucketReplication) -> String {
    match (one.state, &one.problem, one.total_bytes) {
        (ReplicationState::InTrash, ..) => "waits: the bucket is in the trash".to_owned(),
        (ReplicationState::Standby, ..) => "waits: this site is the standby".to_owned(),
        (_, Some(problem), _) => format!("stands still, {} behind: {problem}", period(one.lag_ms)),
        (_, None, Some(_)) => bar(&one.progress()),
        (ReplicationState::Idle, ..) => "up to date".to_owned(),
        _ => format!("sending, {} behind", period(one.lag_ms)),
    }
}
