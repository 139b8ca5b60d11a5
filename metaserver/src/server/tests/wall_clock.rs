//! The leader's wall clock is 60 days ahead or behind for 12 s. Nothing is deleted early, and nothing stops afterwards.

use futures_util::future::LocalBoxFuture;
use proto::account::ConsoleSession;
use proto::keys::{self, table};
use proto::ledger::{AddTraffic, HOUR_MS, HourRow, NamedHour};
use proto::meta::{CreateUpload, PutPart};
use proto::rows::BucketKind;
use proto::trash::TrashBucket;
use proto::tree::change::{Action, ManageTree};
use proto::tree::rows::Schedule;
use types::ids::BucketId;

use super::*;

const JUMP_MS: i64 = 60 * 24 * HOUR_MS as i64;

struct Jumping {
    world: World,
    simulation: Rc<Simulation>,
    offset_ms: i64,
}

type Case = for<'a> fn(&'a Jumping) -> LocalBoxFuture<'a, ()>;

#[test]
fn nothing_is_deleted_early_and_nothing_stops_when_the_wall_clock_jumps() {
    let cases: [Case; 5] = [
        |at| Box::pin(trash(at)),
        |at| Box::pin(uploads(at)),
        |at| Box::pin(scheduled_snapshots(at)),
        |at| Box::pin(revoked_sessions(at)),
        |at| Box::pin(ledger(at)),
    ];
    cases.into_iter().for_each(with_both_jumps);
}

#[test]
fn states_are_compared_after_a_jump_of_the_wall_clock() {
    with_both_jumps(|at| Box::pin(state_hashes(at)));
}

fn with_both_jumps(case: Case) {
    for offset_ms in [JUMP_MS, -JUMP_MS] {
        let simulation = Rc::new(Simulation::new(11, SimOptions::default()));
        let inside = Rc::clone(&simulation);
        let run = async move {
            let world = World::new(&inside).await;
            world.finalize().await;
            world.wait(5).await;
            case(&Jumping { world, simulation: inside, offset_ms }).await;
        };
        simulation.run(run, Duration::from_secs(7200)).expect("story ends");
    }
}

impl Jumping {
    /// Runs `meanwhile` in the middle of the jump.
    async fn jump(&self, meanwhile: impl Future<Output = ()>) {
        self.simulation.set_wall_clock_offset_ms("m", self.offset_ms);
        self.world.wait(6).await;
        meanwhile.await;
        self.world.wait(6).await;
        self.simulation.set_wall_clock_offset_ms("m", 0);
        self.world.wait(5).await;
    }

    fn unix_ms(&self) -> u64 {
        self.world.server.context().platform.clock().unix_ms()
    }

    async fn new_bucket(&self, kind: BucketKind) -> BucketId {
        let create =
            CreateBucket { name: "other".into(), owner: "u".into(), kind: kind.into(), ..CreateBucket::default() };
        self.world.command(10, Body::CreateBucket(create)).await.bucket.expect("a bucket").id()
    }
}

async fn trash(at: &Jumping) {
    at.world.command(10, Body::TrashBucket(TrashBucket { name: "bucket".into(), keep_ms: 60_000 })).await;
    at.jump(async {}).await;
    assert_eq!(at.world.rows(table::TRASH), 1);
    at.world.wait(60).await;
    assert_eq!(at.world.rows(table::TRASH), 0);
}

/// An upload is removed 600 s after its last part.
async fn uploads(at: &Jumping) {
    let world = &at.world;
    let bucket = at.new_bucket(BucketKind::Flat).await.0;
    let create = CreateUpload { bucket, key: "up".into(), ..CreateUpload::default() };
    let upload = world.command(11, Body::CreateUpload(create)).await.read::<proto::outcome::UploadCreated>().id;
    world.wait(590).await;
    world
        .command(12, Body::PutPart(PutPart { bucket, key: "up".into(), upload, number: 1, ..PutPart::default() }))
        .await;
    world.wait(20).await;
    at.jump(async {}).await;
    assert_eq!(world.rows(table::UPLOAD), 1);
    world.wait(600).await;
    assert_eq!(world.rows(table::UPLOAD), 0);
}

async fn scheduled_snapshots(at: &Jumping) {
    let bucket = at.new_bucket(BucketKind::Tree).await;
    let action = Some(Action::SetSchedule(Schedule { every_ms: 120_000, keep: 1 }));
    at.world.command(11, Body::ManageTree(ManageTree { bucket: bucket.0, action })).await;
    at.world.wait(5).await;
    let snapshots =
        || at.world.server.context().read_tree(bucket, |tree| tree::snapshots::list(tree)).expect("a tree").snapshots;
    let before = snapshots();
    at.jump(async {}).await;
    assert!(before.len() == 1 && snapshots() == before);
    at.world.wait(120).await;
    assert!(snapshots().len() == 1 && snapshots() != before);
}

async fn revoked_sessions(at: &Jumping) {
    let expires_ms = at.unix_ms() + HOUR_MS;
    let revoke =
        async |nonce| _ = at.world.command(10 + nonce, Body::RevokeSession(ConsoleSession { expires_ms, nonce })).await;
    revoke(1).await;
    at.jump(revoke(2)).await;
    assert_eq!(at.world.rows(table::REVOKED_SESSION), 2);
}

async fn ledger(at: &Jumping) {
    let context = at.world.server.context();
    let hour = at.unix_ms() / HOUR_MS;
    at.world.command(10, Body::AddTraffic(AddTraffic { reporter: 1, sequence: 1, hour, lines: Vec::new() })).await;
    let row = || context.row::<HourRow>(&keys::ledger::hour(hour)).expect("state").expect("an hour");
    let before = row();
    let close = Body::CloseHour(NamedHour { hour, opened_ms: before.opened_ms });
    at.jump(async { _ = context.propose_own(close).await.expect("an outcome") }).await;
    assert_eq!(row(), before, "the hour has not ended");
}

async fn state_hashes(at: &Jumping) {
    at.jump(async { _ = at.new_bucket(BucketKind::Flat).await }).await;
    at.world.wait(3600).await;
    let checks = at.world.checks().await;
    assert!(
        checks[0].name == "state-hash-check" && checks[0].ended_ago_ms.is_some_and(|ago_ms| ago_ms < 60_000),
        "{checks:?}"
    );
    assert!(checks.iter().all(|check| !check.is_overdue), "{checks:?}");
}
