//! The periodic checks end, and the leader says when they did.

use proto::ask;
use proto::keys;
use proto::periodic_check::ChecksRow;
use proto::query::health::{AskHealth, PeriodicCheck};

use super::{World, story};

impl World {
    pub(super) async fn checks(&self) -> Vec<PeriodicCheck> {
        self.ask(ask::Health(AskHealth::default())).await.health.expect("health").checks
    }

    async fn overdue(&self) -> Vec<(String, Option<u64>)> {
        self.checks().await.into_iter().filter(|check| check.is_overdue).map(|check| (check.name, check.disk)).collect()
    }
}

#[test]
fn no_check_of_a_new_cluster_is_overdue_and_only_the_newest_level_stores_them() {
    story(async |world: World| {
        let stored = || world.server.context().row::<ChecksRow>(&keys::checks()).expect("state");
        assert_eq!(world.overdue().await, []);
        world.wait(300).await;
        assert_eq!((world.overdue().await, stored()), (Vec::new(), None));
        world.finalize().await;
        world.wait(40).await;
        let has_ended = |check: &PeriodicCheck| check.ended_ago_ms.is_some_and(|ago_ms| ago_ms < 35_000);
        let ended = Vec::from_iter(world.checks().await.into_iter().filter(has_ended).map(|check| check.name));
        assert_eq!(ended, ["inventory-check", "orphaned-chunks", "usage-count"]);
        assert_eq!(stored().expect("a row").checks.iter().filter(|check| check.ended_clock_ms.is_some()).count(), 3);
    });
}

#[test]
fn inventory_is_overdue_while_a_disk_sends_heartbeats_but_lists_nothing() {
    story(async |world: World| {
        world.finalize().await;
        let fake = world.fakes.borrow_mut().remove(&2).expect("a disk");
        world.wait(240).await;
        assert_eq!(world.overdue().await, [("inventory-check".to_owned(), Some(2))]);
        world.fakes.borrow_mut().insert(2, fake);
        world.wait(40).await;
        assert_eq!(world.overdue().await, []);
    });
}
