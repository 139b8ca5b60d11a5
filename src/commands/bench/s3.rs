//! `bixi bench s3`: measures in a bucket that is made for it and removed again.

use benches::s3::{BenchOperation, S3Bench, as_text, measure};
use bytes::Bytes;
use platform::Platform;
use s3_client::client::{Call, Endpoint};

use super::flags::BenchS3Args;
use crate::clients::s3::S3;
use crate::commands::object::delete_page;
use crate::commands::object::listing::Pages;
use crate::failure::Failure;
use crate::output::print_result;

pub async fn run(platform: Platform, args: BenchS3Args) -> Result<(), Failure> {
    let s3 = S3::find(&platform, &args.access).await?;
    let Endpoint { addr, tls } = s3.client.endpoint();
    if tls.is_some() {
        return Err(Failure::usage("bench s3 measures plain HTTP; this server speaks TLS"));
    }
    if args.cold && args.op != BenchOperation::Get {
        return Err(Failure::usage("--cold goes with --op get"));
    }
    let bucket = format!("bixi-bench-{:016x}", platform.random().next_u64());
    s3.call(&Call { method: "PUT", path: &bucket, query: &[], headers: &[] }, Bytes::new()).await?;
    let BenchS3Args { op, size, concurrency, secs, cold, objects, .. } = args;
    let (signer, disk) = (&|| s3.client.signer().clone(), &super::disk_of(&args.access.credentials));
    let bench = S3Bench { addr, signer, bucket: &bucket, disk, op, size, concurrency, secs, cold, objects };
    let measured = measure(&platform, &bench).await;
    let cleaned = if args.keep { Ok(()) } else { clean(&s3, &bucket).await };
    let report = measured?;
    if let Err(failure) = cleaned {
        eprintln!("bixi: bucket {bucket} was not removed: {}", failure.message);
    }
    print_result(args.output, &report, &as_text(&report))
}

/// Removes the bucket and all in it.
async fn clean(s3: &S3, bucket: &str) -> Result<(), Failure> {
    loop {
        let mut pages = Pages::new(s3, bucket, "", "");
        let keys: Vec<String> =
            pages.next().await?.map(|rows| rows.into_iter().map(|row| row.key).collect()).unwrap_or_default();
        if keys.is_empty() {
            break;
        }
        let _ = delete_page(s3, bucket, &keys).await?;
    }
    s3.call(&Call { method: "DELETE", path: bucket, query: &[], headers: &[] }, Bytes::new()).await?;
    Ok(())
}
