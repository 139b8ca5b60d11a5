//! Handlers for bucket settings that S3 has and Bixi does not. A read reports that the bucket has no such setting, and
//! a write is refused unless it asks for the behaviour that applies anyway.

use client::object::api::BucketInfo;
use s3_client::xml::read::Limits;
use s3_client::xml::write::Writer;

use crate::errors::{Code, S3Error, S3Result};
use crate::operations::call::Call;
use crate::protocol::reply::Reply;

const ACCELERATE: &str = "AccelerateConfiguration";
const PAYMENT: &str = "RequestPaymentConfiguration";

/// Refuses to store the setting with this subresource.
pub async fn put(_: &Call, _: &BucketInfo, query: &str) -> S3Result<Reply> {
    Err(S3Error::new(Code::NotImplemented, format!("{query:?} is not implemented")))
}

pub async fn get_accelerate(_: &Call, _: &BucketInfo) -> S3Result<Reply> {
    Ok(Reply::xml(Writer::with_root(ACCELERATE, 0).finish(ACCELERATE)))
}

pub async fn put_accelerate(call: &mut Call, _: &BucketInfo) -> S3Result<Reply> {
    accept_only(call, ACCELERATE, "Status", "Suspended").await
}

pub async fn get_payment(_: &Call, _: &BucketInfo) -> S3Result<Reply> {
    let mut document = Writer::with_root(PAYMENT, 0);
    document.text("Payer", "BucketOwner");
    Ok(Reply::xml(document.finish(PAYMENT)))
}

pub async fn put_payment(call: &mut Call, _: &BucketInfo) -> S3Result<Reply> {
    accept_only(call, PAYMENT, "Payer", "BucketOwner").await
}

/// Accepts the one value of a setting that applies to every bucket.
async fn accept_only(call: &mut Call, root: &str, name: &str, value: &str) -> S3Result<Reply> {
    if call.document(root, &Limits { bytes: 4096, elements: 8 }).await?.required(name)?.text.trim() != value {
        return Err(S3Error::new(Code::NotImplemented, format!("Only {name} {value} is implemented")));
    }
    Ok(Reply::ok())
}
