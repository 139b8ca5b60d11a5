//! The trash: `bixi bucket delete --with-objects`, `bixi bucket trash|restore|purge`.

use admin_api::buckets::{ListBucketTrash, PurgeBucket, RestoreBucket, TrashBucket, TrashedBucketUsage};
use admin_api::outcome::Disposition;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output, ReadArgs};
use cli::output::{ask_to_type, end_dry_run, print_bytes, print_json, print_result, printable, table};
use platform::Platform;
use s3_client::dates::iso8601;
use types::size::format_size;

use super::copies::policy_notes;
use super::flags::TrashArgs;

/// Moves a bucket with all it holds to the trash.
pub async fn delete(platform: &Platform, name: &str, how: &TrashArgs, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let request = |dry_run| TrashBucket { bucket: name.to_owned(), keep_days: how.keep_days, dry_run };
    // A dry run first, so that confirmation is requested only for something that exists.
    let found = admin.preview(&request(true)).await?;
    if change.dry_run {
        let days = found.keep_seconds as f64 / 86_400.0;
        return end_dry_run(
            change.output,
            &format!("would go to the trash with all it holds, for {days:.1} days: {name}"),
        );
    }
    confirm(how.yes, "bucket", name, "go to the trash with all it holds")?;
    let done = admin.apply(&request(false)).await?;
    print_result(
        change.output,
        &done.json,
        &format!(
            "bucket {name} is in the trash until {}; bixi bucket restore {} takes it out again",
            iso8601(done.kept_until_ms),
            done.id,
        ),
    )
}

pub async fn list(platform: &Platform, args: &ReadArgs) -> Result<(), Failure> {
    let found = Admin::new(platform, &args.access)?.call(&ListBucketTrash).await?;
    match args.output {
        Output::Json => print_json(&found.json),
        Output::Table => print_bytes(as_table(&found.buckets).as_bytes()),
    }
}

fn as_table(buckets: &[TrashedBucketUsage]) -> String {
    let row = |one: &TrashedBucketUsage| {
        let least = if one.counted_all { "" } else { ">" };
        let until = if one.bucket.state == Disposition::Purging {
            "being purged".to_owned()
        } else {
            iso8601(one.bucket.kept_until_ms)
        };
        vec![
            one.bucket.id.clone(),
            one.bucket.name.clone(),
            one.bucket.owner.clone(),
            format!("{least}{}", one.objects),
            format!("{least}{}", format_size(one.bytes)),
            iso8601(one.bucket.deleted_ms),
            until,
        ]
    };
    let rows: Vec<Vec<String>> = buckets.iter().map(row).collect();
    table(&["ID", "BUCKET", "OWNER", "OBJECTS", "SIZE", "DELETED", "KEPT UNTIL"], &rows)
}

/// Takes a bucket out of the trash.
pub async fn restore(
    platform: &Platform,
    bucket: &str,
    new_name: Option<&str>,
    change: &ChangeArgs,
) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let new_name = new_name.unwrap_or_default().to_owned();
    let request = RestoreBucket { bucket: bucket.to_owned(), new_name, dry_run: change.dry_run };
    if change.dry_run {
        let found = admin.preview(&request).await?;
        let notes = policy_notes(found.policies.as_ref(), &found.name);
        return end_dry_run(change.output, &format!("would be restored: {} as {}{notes}", found.id, found.name));
    }
    let done = admin.apply(&request).await?;
    print_result(
        change.output,
        &done.json,
        &format!("restored bucket {}{}", done.name, policy_notes(done.policies.as_ref(), &done.name)),
    )
}

/// Deletes a bucket in the trash permanently.
pub async fn purge(platform: &Platform, bucket: &str, yes: bool, change: &ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let found = admin.preview(&PurgeBucket { bucket: bucket.to_owned(), dry_run: true }).await?;
    let name = found.bucket.name;
    let id = found.bucket.id;
    if change.dry_run {
        let objects = found.objects;
        let bytes = format_size(found.bytes);
        return end_dry_run(
            change.output,
            &format!("would be purged: {id}, bucket {name}, {objects} objects, {bytes}"),
        );
    }
    confirm(yes, "bucket", &name, "be removed for good")?;
    // The bucket is purged by its id, because another one of the same name may enter the trash meanwhile.
    let done = admin.apply(&PurgeBucket { bucket: id, dry_run: false }).await?;
    print_result(
        change.output,
        &done.json,
        &format!("bucket {name} is being purged; its space comes back step by step"),
    )
}

/// Has the user type the name of the bucket or volume (`kind`), unless `--yes` was given. Fails without a terminal.
pub fn confirm(yes: bool, kind: &str, name: &str, what: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    match ask_to_type(&format!("The {kind} {} will {what}. Type its name to go on: ", printable(name)))? {
        None => Err(Failure::usage(format!("{kind} {name} would {what}; say --yes if that is meant"))),
        Some(typed) if typed == name => Ok(()),
        Some(_) => Err(Failure::failed("that is not its name; nothing was done")),
    }
}

#[cfg(test)]
mod tests {
    use super::as_table;
    use serde_json::json;

    #[test]
    fn the_trash_is_listed_with_what_it_holds_and_until_when() {
        let kept = json!({
            "id": "5:3", "name": "b", "owner": "u", "objects": 7, "bytes": 2048, "counted_all": true,
            "deleted_ms": 0, "kept_until_ms": 86_400_000, "state": "kept",
        });
        let mut purged = kept.clone();
        purged["state"] = "purging".into();
        purged["counted_all"] = false.into();
        let text = as_table(&[kept, purged].map(|one| serde_json::from_value(one).expect("a bucket")));
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("5:3") && lines[1].contains("1970-01-02T00:00:00"), "{text}");
        assert!(lines[2].contains(">7") && lines[2].ends_with("being purged"), "{text}");
    }
}
