//! A leader with many volumes and trees reads few rows on its reactor, and still does their background work in time.

use crypto::envelope::RootKey;
use proto::ask::{self, TypedQuery};
use proto::bucket::{Quota, SetQuota, UsageRow};
use proto::bucket_snapshot::CloneBucket;
use proto::encryption::{ChangeKmsKey, KmsAction};
use proto::keys;
use proto::meta::CreateBucket;
use proto::operations::{Body, Query};
use proto::refusal::Refusal;
use proto::rows::BucketKind;
use proto::site::change::Nothing;
use proto::site::questions::{AskSite, DeletedKeyNames, ExportedKeys, SiteQuestion};
use proto::trash::{RestoreBucket, RestoreVolume, TrashBucket, TrashVolume};
use proto::tree::change::{Action, ManageTree};
use proto::tree::rows::Schedule;
use proto::volume::{AskVolumes, CloneVolume, CreateVolume, VolumeFilter};
use types::ids::BucketId;
use types::redundancy::Redundancy;

use super::{World, story};
use crate::apply::txn::Txn;
use crate::server::requests::name_limits::NAMES_MAX;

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
        for filter in [VolumeFilter::NeedingMaintenance, VolumeFilter::Owned] {
            assert_eq!(world.ask_reading_little(ask::Volumes(AskVolumes::only(filter))).await, []);
        }
        let of_one_session = AskVolumes { session: Some(7), ..AskVolumes::default() };
        assert_eq!(world.ask_reading_little(ask::Volumes(of_one_session)).await, []);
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

#[test]
fn status_waits_for_a_count_of_few_buckets_but_not_of_many() {
    for has_many in [false, true] {
        story(move |world| async move {
            match has_many {
                true => drop(world.add_volumes_and_trees().await),
                false => world.raise_level().await,
            }
            let shows_trash = async || world.status().await.space.expect("a count").trash_bytes > 0;
            assert!(!shows_trash().await);
            world.wait(1).await;
            world.command(10, Body::TrashBucket(TrashBucket { name: "bucket".into(), keep_ms: 1 << 30 })).await;
            assert_eq!(shows_trash().await, !has_many);
            world.wait(1).await;
            assert!(shows_trash().await);
        });
    }
}

#[test]
fn kms_keys_are_listed_and_exported_off_the_reactor() {
    story(|world| async move {
        world.raise_level().await;
        let root = RootKey::draw(|bytes| bytes.fill(1));
        world.keyring.add(root.clone());
        let change = async |number: usize, action: KmsAction| {
            let name = format!("key{number:04}");
            let root = root.name().to_vec();
            let change = ChangeKmsKey { name, action: action.into(), seed: vec![7; 32], root, bucket: 0 };
            let outcome = world.server.context().propose_own(Body::ChangeKmsKey(change)).await;
            assert_eq!(outcome.expect("an outcome").refusal(), None);
        };
        futures_util::future::join_all((0..=COUNT).map(|number| change(number, KmsAction::Create))).await;
        change(7, KmsAction::Delete).await;
        world.wait(2).await;

        let ask_site = async |question: SiteQuestion| {
            let ask = ask::Site(Box::new(AskSite { question: Some(question) }));
            world.ask_reading_little(ask).await.expect("a view")
        };
        assert_eq!(world.ask_reading_little(ask::KmsKeys).await.len(), COUNT);
        let deleted = DeletedKeyNames::from(*ask_site(SiteQuestion::DeletedKeys(Nothing {})).await);
        assert_eq!(deleted.deleted_keys, ["key0007"]);
        let exported = ExportedKeys::from(*ask_site(SiteQuestion::ExportKeys(Nothing {})).await).kms_keys;
        assert_eq!(exported.len(), COUNT);
        assert!(exported.iter().all(|key| key.versions.len() == 1));
    });
}

#[test]
fn tenant_at_its_limit_of_buckets_and_volumes_can_add_none_in_any_way() {
    story(|world| async move {
        world.raise_level().await;
        let context = world.server.context();
        let bucket = |name: &str, owner: &str| {
            Body::CreateBucket(CreateBucket { name: name.into(), owner: owner.into(), ..CreateBucket::default() })
        };
        let volume = |name: &str| {
            let redundancy = Redundancy::Copies(2).into();
            Body::CreateVolume(CreateVolume { name: name.into(), size: 1 << 30, redundancy, ..CreateVolume::default() })
        };
        let applied = async |body: Body| {
            let outcome = context.propose_own(body).await.expect("an outcome");
            assert_eq!(outcome.refusal(), None);
            outcome
        };
        let old_bucket = applied(bucket("old", "anna")).await.bucket.expect("its row").id;
        let old_volume = applied(volume("anna/old")).await.volume.expect("its row").id;
        applied(Body::TrashBucket(TrashBucket { name: "old".into(), keep_ms: 1 << 30 })).await;
        applied(Body::TrashVolume(TrashVolume { name: "anna/old".into(), keep_ms: 1 << 30, ..TrashVolume::default() }))
            .await;
        let mut source = 0;
        for number in 1..NAMES_MAX {
            source = applied(bucket(&format!("name{number}"), "anna")).await.bucket.expect("its row").id;
            applied(volume(&format!("anna/name{number}"))).await;
        }
        let cases = [
            (bucket("last", "anna"), None),
            (volume("anna/last"), None),
            (bucket("last", "anna"), Some(Refusal::BucketYours)),
            (bucket("more", "anna"), Some(Refusal::Quota)),
            (volume("anna/more"), Some(Refusal::Quota)),
            (
                Body::CloneBucket(CloneBucket { source, name: "more".into(), ..CloneBucket::default() }),
                Some(Refusal::Quota),
            ),
            (
                Body::CloneVolume(CloneVolume { name: "anna/more".into(), ..CloneVolume::default() }),
                Some(Refusal::Quota),
            ),
            (
                Body::RestoreBucket(RestoreBucket { bucket: old_bucket, ..RestoreBucket::default() }),
                Some(Refusal::Quota),
            ),
            (Body::RestoreVolume(RestoreVolume { volume: old_volume, name: String::new() }), Some(Refusal::Quota)),
            (bucket("more", "ann"), None),
            (volume("ann/more"), None),
        ];
        for (sequence, (body, expected)) in (10..).zip(cases) {
            assert_eq!(world.asked(sequence, body).await, Ok(expected), "command {sequence}");
        }
    });
}
