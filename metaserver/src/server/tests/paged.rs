//! The leader deletes, in the background, what commands have left behind.

use bytes::Bytes;
use proto::ask;
use proto::keys::table;
use proto::meta::{AbortUpload, CreateUpload, PutPart};
use proto::outcome::{Registered, UploadCreated};
use proto::query::AskBucket;

use super::*;

#[test]
fn ended_sessions_are_deleted_and_their_processes_still_learn_of_the_end() {
    story(|world| async move {
        world.raise_level().await;
        let context = world.server.context();
        let mut sessions = Vec::new();
        for nonce in 100..700 {
            let register = Body::RegisterSession(RegisterSession {
                name: "mount".into(),
                nonce,
                known_level: proto::level::CURRENT,
            });
            sessions.push(context.propose_own(register).await.expect("session").read::<Registered>().id);
        }
        assert_eq!(world.rows(table::SESSION), 601);
        world.wait(100).await;
        assert_eq!(world.rows(table::SESSION), 1, "one sends heartbeats");
        let beat = Heartbeat { sessions: vec![1, sessions[0], 9999], ..Heartbeat::default() };
        assert_eq!(heartbeat::receive(context, beat).await.expect("heartbeat").ended, [sessions[0]]);
    });
}

#[test]
fn queued_blobs_are_released() {
    story(|world| async move {
        world.raise_level().await;
        let bucket = world.ask(ask::Bucket(AskBucket { name: "bucket".into() })).await.bucket.expect("bucket").id;
        let create = CreateUpload { bucket, key: "up".into(), ..CreateUpload::default() };
        let upload = world.command(4, Body::CreateUpload(create)).await.read::<UploadCreated>().id;
        for number in 1..=5000 {
            let body = NewBody { inline: Bytes::from_static(b"x"), size: 1, ..NewBody::default() };
            let part = PutPart { bucket, key: "up".into(), upload, number, body, ..PutPart::default() };
            world.server.context().propose_own(Body::PutPart(part)).await.expect("part");
        }
        world.command(5, Body::AbortUpload(AbortUpload { bucket, key: "up".into(), upload })).await;
        assert!(world.rows(table::QUEUED_BLOB) > 500);
        world.wait(3).await;
        assert_eq!((world.rows(table::QUEUED_BLOB), world.rows(table::BLOB)), (0, 1));
    });
}
