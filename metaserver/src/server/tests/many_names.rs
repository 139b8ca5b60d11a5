//! A leader with many volumes and trees reads few rows on its reactor, and still does their background work in time.

use proto::ask::{self, TypedQuery};
use proto::bucket::{Quota, SetQuota, UsageRow};
use proto::keys;
use proto::meta::CreateBucket;
use proto::operations::{Body, Query};
use proto::rows::BucketKind;
use proto::tree::change::{Action, ManageTree};
use proto::tree::rows::Schedule;
use proto::volume::{AskVolumes, CreateVolume, VolumeFilter};
use types::ids::BucketId;
use types::redundancy::Redundancy;

use super::{World, story};
use crate::apply::txn::Txn;

const COUNT: usize = 2000;

impl World {
    /// Returns the trees.
    async fn add_volumes_and_trees(&self) -> Vec<BucketId> {
        self.raise_level().await;
        let context = self.server.context();
        let add = async |number: usize| {
            let name = format!("name{number:04}");
            let redundancy = Redundancy::Copies(2).into();
            let volume = CreateVolume { name: name.clone(), size: 1 << 30, redundancy, ..CreateVolume::default() };
            assert_eq!(context.propose_own(Body::CreateVolume(volume)).await.expect("volume").refusal(), None);
            let tree =
                CreateBucket { name, owner: "other".into(), kind: BucketKind::Tree.into(), ..CreateBucket::default() };
            context.propose_own(Body::CreateBucket(tree)).await.expect("tree").bucket.expect("its row").id()
        };
        let trees = futures_util::future::join_all((0..COUNT).map(add)).await;
        self.wait(2).await;
        trees
    }

    async fn ask_reading_little<Q: TypedQuery>(&self, ask: Q) -> Q::Answer {
        let query = Query { ask: Some(ask.into()), ..Query::default() };
        Q::answer(self.reading_little(self.server.requests.queries.query(query)).await.expect("an answer"))
    }
}

#[test]
fn workers_lists_and_quotas_read_no_whole_table_on_the_reactor() {
    story(|world| async move {
        let trees = world.add_volumes_and_trees().await;
        let context = world.server.context();
        world.reading_little(world.wait(2)).await;
        assert_eq!(world.ask_reading_little(ask::Buckets).await.len(), COUNT + 1);
        assert_eq!(world.ask_reading_little(ask::Usage).await.usage.len(), COUNT + 1);
        assert_eq!(world.ask_reading_little(ask::Volumes(AskVolumes::default())).await.len(), COUNT);
        let untidy = AskVolumes { filter: VolumeFilter::NeedingMaintenance.into(), ..AskVolumes::default() };
        assert_eq!(world.ask_reading_little(ask::Volumes(untidy)).await, []);
        let page = AskVolumes { after: "name0007".into(), max: Some(2), ..AskVolumes::default() };
        let page = world.ask_reading_little(ask::Volumes(page)).await;
        assert_eq!(Vec::from_iter(page.iter().map(|row| &row.name)), ["name0008", "name0009"]);

        // The account's bucket is older than the index of buckets by account.
        let quota = SetQuota { bucket: 0, account: "u".into(), quota: Quota { bytes: 1000, ..Quota::default() } };
        world.reading_little(context.propose_own(Body::SetQuota(quota))).await.expect("quota");
        let row = Txn::new(context.replica.store()).get::<UsageRow>(&keys::account_usage("u")).expect("read");
        assert_eq!(row.map(|row| row.usage.bytes), Some(100));

        // Going through all trees takes ten seconds.
        let bucket = trees[COUNT / 2];
        let action = Some(Action::SetSchedule(Schedule { every_ms: 3000, keep: 10 }));
        let set = context.propose_in(bucket, Body::ManageTree(ManageTree { bucket: bucket.0, action })).await;
        assert_eq!(set.expect("schedule").refusal(), None);
        world.wait(9).await;
        let status = context.read_tree(bucket, |tree| tree::operations::status(tree)).expect("status");
        assert!(status.snapshots.len() >= 3, "{:?}", status.snapshots);
    });
}
