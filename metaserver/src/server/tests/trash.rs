//! The leader empties the trash.

use proto::ask::{self, TypedQuery, View};
use proto::keys::table;
use proto::operations::{Ask, Query};
use proto::query::{AskBucket, AskObject};
use proto::trash::{PurgeBucket, TrashBucket};

use super::*;
use crate::apply::txn::Txn;

const DAY_MS: u64 = 86_400_000;

impl World {
    pub(super) async fn ask<Q: TypedQuery>(&self, query: Q) -> Q::Answer {
        Q::answer(self.view(query.into()).await)
    }

    async fn view(&self, ask: Ask) -> View {
        self.server.requests.queries.query(Query { ask: Some(ask), ..Query::default() }).await.expect("query")
    }

    pub(super) fn rows(&self, table: u8) -> usize {
        Txn::new(self.server.replica().store()).scan_prefix(&[table], usize::MAX).expect("state").len()
    }
}

#[test]
fn bucket_is_kept_until_its_time_is_over_and_then_purged_with_its_chunk() {
    story(|world| async move {
        let bucket = world.ask(ask::Bucket(AskBucket { name: "bucket".into() })).await.bucket.expect("bucket").id;
        let object = || ask::Object(AskObject { bucket, key: "k".into(), ..AskObject::default() });
        assert!(world.ask(object()).await.object.is_some());
        world.command(4, Body::TrashBucket(TrashBucket { name: "bucket".into(), keep_ms: 60_000 })).await;
        let view = world.view(object().into()).await;
        assert!(
            view.no_bucket && ask::Object::answer(view).object.is_none(),
            "a number that was looked up before is of no use"
        );
        let trash = world.ask(ask::Trash).await;
        assert_eq!((trash.len(), trash[0].objects, trash[0].bytes, trash[0].more), (1, 1, 100, false));
        world.wait(50).await;
        assert_eq!((world.rows(table::TRASH), world.rows(table::OBJECT)), (1, 1));
        world.wait(15).await;
        assert_eq!((world.rows(table::TRASH), world.rows(table::OBJECT), world.rows(table::BLOB)), (0, 0, 0));
        assert!(world.server.context().chunk(world.chunk).expect("state").is_none());
        world.wait(2).await;
        assert_eq!(world.fakes.borrow().values().map(|fake| fake.deleted.len()).sum::<usize>(), 2);
    });
}

#[test]
fn bucket_that_was_given_up_is_purged_at_once() {
    story(|world| async move {
        let outcome =
            world.command(4, Body::TrashBucket(TrashBucket { name: "bucket".into(), keep_ms: 7 * DAY_MS })).await;
        world.wait(5).await;
        assert_eq!(world.rows(table::TRASH), 1);
        world.command(5, Body::PurgeBucket(PurgeBucket { bucket: outcome.trashed.expect("trashed").bucket.id })).await;
        world.wait(5).await;
        assert_eq!((world.rows(table::TRASH), world.rows(table::OBJECT), world.rows(table::REFERENCE)), (0, 0, 0));
    });
}
