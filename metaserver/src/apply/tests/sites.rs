//! Promises of apply about the datasets of a pair of sites.

use proto::encryption::KmsKeyRow;
use proto::keys::table;
use proto::root_key::RewrappedKmsKey;
use proto::site::change::{
    AtStep, BeginIncrement, ChangeSite, CloneForDrill, Commit, CreateCopy, EndIncrement, Hear, IssueToken, Named,
    Nothing, Page, PageEnd, Pair, PeersEpoch, Promote, Promotion, Receive, ReceiveStep, Release, SiteChange, StoreKeys,
};
use proto::site::content::{BucketDescription, Description, RowChange};
use proto::site::rows::{
    ACCOUNTS, DatasetKind, DatasetRow, DrillRow, Goal, Increment, PeerRow, Role, SiteSettings, SnapshotName,
};
use proto::trash::TrashBucket;
use proto::volume::CreateVolume;
use tree::s3_rows;
use types::checksum::crc64;
use types::ids::DatasetId;

use super::tenants::{inline, put_of};
use super::*;
use crate::apply::sites::datasets;
use crate::apply::{check, versions};

/// The id of the copy that a standby makes.
const COPY: u64 = 77;
/// This cluster is number 1, so the peer takes the even epochs.
const PEER: u64 = 2;
const PEERS_EPOCH: u64 = 2;

impl World {
    fn paired(role: Role) -> World {
        let mut world = World::new();
        let own = IssueToken { link: 5, name: "here".into(), lifetime_ms: 1000, ..IssueToken::default() };
        let peer =
            PeerRow { cluster: PEER, name: "there".into(), addresses: vec!["there:1".into()], ..PeerRow::default() };
        let settings = SiteSettings { every_ms: 1000, max_lag_ms: 2000, ..SiteSettings::default() };
        if role == Role::Primary {
            assert_eq!(world.change_site(SiteChange::IssueToken(own.clone())), None);
        }
        let pair = Pair { link: 5, peer, settings, own: (role == Role::Standby).then_some(own), is_dry_run: false };
        assert_eq!(world.change_site(SiteChange::Pair(pair)), None);
        world
    }

    fn with_empty_copy(kind: DatasetKind) -> World {
        let mut world = World::paired(Role::Standby);
        let bucket = Some(BucketDescription { owner: "u".into(), partition: 1, ..BucketDescription::default() });
        let description = Description { kind: kind.into(), name: "copy".into(), bucket, ..Description::default() };
        let copy = CreateCopy { dataset: COPY, epoch: PEERS_EPOCH, description, ..CreateCopy::default() };
        assert_eq!(world.change_site(SiteChange::CreateCopy(copy)), None);
        world
    }

    fn change_site(&mut self, change: SiteChange) -> Option<Refusal> {
        self.sequence += 1;
        let session = self.session;
        let sequence = self.sequence;
        let body = Some(Body::ChangeSite(Box::new(ChangeSite { change: Some(change) })));
        self.run(&Command {
            session,
            sequence,
            floor: sequence - 1,
            now_ms: 9,
            clock_ms: 9,
            body,
            ..Command::default()
        })
        .refusal()
    }

    fn copy(&self) -> DatasetRow {
        Txn::new(&self.store).get(&keys::dataset(DatasetId(COPY))).expect("store is sound").expect("the copy")
    }

    fn present_step(&self) -> AtStep {
        AtStep { dataset: COPY, step: self.copy().step, volume_epoch: 0 }
    }

    fn receive_at(&mut self, at: AtStep, step: ReceiveStep) -> Option<Refusal> {
        self.change_site(SiteChange::Receive(Receive { at, step: Some(step) }))
    }

    fn receive(&mut self, step: ReceiveStep) {
        assert_eq!(self.receive_at(self.present_step(), step), None);
    }

    /// Begins the transfer of the peer's snapshot of this number, from the one before.
    fn begin_transfer(&mut self, number: u64) {
        let name = |number| SnapshotName { epoch: PEERS_EPOCH, incarnation: 0, number, stamp: 0 };
        let goal = Goal { name: name(number), ..Goal::default() };
        let increment = Increment { target: name(number), ..Increment::default() };
        self.receive(ReceiveStep::Begin(BeginIncrement {
            goal,
            base: (number > 1).then(|| name(number - 1)),
            increment,
        }));
    }

    fn end_transfer(&mut self, rows: Vec<RowChange>) {
        self.receive(last_page(rows));
        self.receive(ReceiveStep::EndIncrement(EndIncrement::default()));
        assert_eq!(self.change_site(SiteChange::Commit(Commit { members: vec![self.present_step()] })), None);
    }

    fn fail_over(&mut self) {
        let promotion = Promotion { dataset: COPY, epoch: PEERS_EPOCH, ..Promotion::default() };
        assert_eq!(self.change_site(SiteChange::Promote(Promote { members: vec![promotion] })), None);
        while self.copy().role_change.is_some() {
            assert_eq!(self.change_site(SiteChange::Advance(Named { dataset: COPY })), None);
        }
    }

    fn site(&self) -> proto::site::rows::SiteRow {
        Txn::new(&self.store).get(&keys::site()).expect("store is sound").expect("the site")
    }

    fn create_bucket(&mut self, name: String, is_of_drill: bool) -> Option<Refusal> {
        let create = CreateBucket { name, owner: "u".into(), is_of_drill, ..CreateBucket::default() };
        self.command(1, Body::CreateBucket(create)).refusal()
    }

    fn count_rows(&self, table: u8) -> usize {
        Txn::new(&self.store).scan_prefix(&[table], usize::MAX).expect("store is sound").len()
    }

    fn etag_in_copy(&self, key: &str) -> Option<String> {
        let found =
            versions::current(&Txn::new(&self.store), BucketId(self.copy().local), key).expect("store is sound");
        found.map(|version| version.row.meta.etag)
    }
}

fn written(key: &str, etag: &str) -> RowChange {
    let row = ObjectRow { meta: MetaRow { etag: etag.into(), ..MetaRow::default() }, ..ObjectRow::default() };
    let key = s3_rows::key_of(&keys::object(Partition(1), BucketId(1), key));
    RowChange { key: key.into(), value: proto::encode(&row).into(), ..RowChange::default() }
}

fn page(rows: Vec<RowChange>) -> ReceiveStep {
    ReceiveStep::Page(Page { rows, ..Page::default() })
}

fn last_page(rows: Vec<RowChange>) -> ReceiveStep {
    ReceiveStep::Page(Page { rows, end: Some(PageEnd { next: None }), ..Page::default() })
}

#[test]
fn a_page_of_a_replaced_worker_is_refused_also_while_a_later_increment_is_open() {
    let mut world = World::with_empty_copy(DatasetKind::Bucket);
    world.begin_transfer(1);
    let stale = world.present_step();
    world.end_transfer(vec![written("key", "first")]);
    world.begin_transfer(2);
    world.receive(page(vec![written("key", "second")]));
    assert_eq!(world.receive_at(stale, last_page(vec![written("key", "first")])), Some(Refusal::Replaced));
    world.end_transfer(Vec::new());
    assert_eq!(world.etag_in_copy("key").as_deref(), Some("second"));
}

#[test]
fn a_standby_does_not_go_back_to_an_older_snapshot() {
    let mut world = World::with_empty_copy(DatasetKind::Bucket);
    for number in [1, 2] {
        world.begin_transfer(number);
        world.end_transfer(Vec::new());
    }
    let whole_copy = |incarnation| {
        let name = SnapshotName { epoch: PEERS_EPOCH, incarnation, number: 1, stamp: 0 };
        let goal = Goal { name, ..Goal::default() };
        let increment = Increment { target: name, ..Increment::default() };
        ReceiveStep::Begin(BeginIncrement { goal, base: None, increment })
    };
    assert_eq!(world.receive_at(world.present_step(), whole_copy(0)), Some(Refusal::Replaced));
    assert_eq!(world.receive_at(world.present_step(), whole_copy(1)), None, "a recovery repeats numbers");
}

#[test]
fn a_failover_undoes_half_a_diff_takes_an_odd_epoch_and_refuses_the_rest() {
    let mut world = World::with_empty_copy(DatasetKind::Bucket);
    world.begin_transfer(1);
    world.end_transfer(vec![written("kept", "first"), written("removed", "first")]);
    world.begin_transfer(2);
    let removal = RowChange { is_removal: true, ..written("removed", "") };
    world.receive(page(vec![written("added", "second"), written("kept", "second"), removal]));
    let write = put_of(BucketId(world.copy().local), "new", 1);
    assert_eq!(world.command(1, write.clone()).refusal(), Some(Refusal::NotPrimary));
    world.fail_over();
    let first = Some("first".to_owned());
    assert_eq!(["added", "kept", "removed"].map(|key| world.etag_in_copy(key)), [None, first.clone(), first]);
    assert_eq!((world.copy().role(), world.copy().epoch), (Role::Primary, 3));
    assert_eq!(world.receive_at(world.present_step(), last_page(Vec::new())), Some(Refusal::Replaced));
    world.succeed(write);
    assert_eq!(check::run(&world.store).problems, Vec::<String>::new());
}

#[test]
fn a_deleted_bucket_that_the_peer_has_taken_over_leaves_no_part_for_its_successor_to_share() {
    let mut world = World::paired(Role::Primary);
    let bucket = world.bucket();
    for key in (0..200).map(|number| number.to_string()) {
        let create = CreateUpload { bucket: bucket.0, key: key.clone(), ..CreateUpload::default() };
        let upload = world.succeed(Body::CreateUpload(create)).read::<UploadCreated>().id;
        world.succeed(Body::PutPart(PutPart {
            bucket: bucket.0,
            key,
            upload,
            number: 1,
            body: inline(10),
            ..PutPart::default()
        }));
    }
    world.succeed(Body::TrashBucket(TrashBucket { name: "bucket".into(), keep_ms: 1000 }));
    let dataset = |world: &World| {
        datasets::by_index(&Txn::new(&world.store), &keys::dataset_of_bucket(BucketId(bucket.0))).expect("sound")
    };
    let mut command_count = 0;
    while let Some(known) = dataset(&world) {
        let members = vec![PeersEpoch { dataset: known.id, epoch: PEERS_EPOCH, began_with: None }];
        assert_eq!(world.change_site(SiteChange::Hear(Hear { members })), None);
        command_count += 1;
    }
    assert_eq!(command_count, 2, "the uploads fill two pages");
    assert_eq!(Txn::new(&world.store).scan_prefix(&[table::PART], 1).expect("store is sound"), []);
    assert_eq!(check::run(&world.store).problems, Vec::<String>::new());
}

#[test]
fn rows_of_any_bytes_are_refused_or_can_be_undone() {
    let values: [&[u8]; 4] = [b"", &[0xff; 9], &[8, 1, 16, 2, 24, 3], &written("key", "etag").value];
    for kind in [DatasetKind::Bucket, DatasetKind::Tree] {
        let mut world = World::with_empty_copy(kind);
        world.begin_transfer(1);
        world.end_transfer(Vec::new());
        world.begin_transfer(2);
        let mut refusals = std::collections::BTreeSet::new();
        for (table, key_len) in (0..=u8::MAX).flat_map(|table| [0, 1, 8, 9, 12, 16, 17].map(|len| (table, len))) {
            for (value, is_removal) in values.iter().flat_map(|value| [(value, false), (value, true)]) {
                let key = [vec![table], vec![1; key_len]].concat();
                let row = RowChange { key: key.into(), value: value.to_vec().into(), is_removal, blobs: Vec::new() };
                refusals.insert(world.receive_at(world.present_step(), page(vec![row])).is_some());
            }
        }
        assert_eq!(refusals.len(), 2, "some rows are taken, and some refused");
        world.fail_over();
        assert_eq!(check::run(&world.store).problems, Vec::<String>::new());
    }
}

#[test]
fn a_registration_goes_by_pages_and_begins_again_when_the_exclusions_change() {
    let mut world = World::paired(Role::Primary);
    let settings = world.site().settings;
    let excluding = |pattern: &str| SiteSettings { excluded: vec![pattern.into()], ..settings.clone() };
    assert_eq!(world.change_site(SiteChange::Configure(excluding("*"))), None);
    for number in 0..300 {
        assert_eq!(world.create_bucket(format!("bucket{number:03}"), false), None);
        let name = format!("volume{number}");
        let redundancy = Redundancy::Copies(2).into();
        world.succeed(Body::CreateVolume(CreateVolume { name, size: 1 << 20, redundancy, ..CreateVolume::default() }));
    }
    assert_eq!(world.change_site(SiteChange::Configure(excluding("bucket000"))), None);
    assert_eq!(world.change_site(SiteChange::Register(Nothing {})), None);
    assert_eq!(world.count_rows(table::DATASET), 1 + 255, "the accounts, and a page without its first");
    assert_eq!(world.change_site(SiteChange::Configure(excluding("volume0"))), None);
    while world.site().needs_registration {
        assert_eq!(world.change_site(SiteChange::Register(Nothing {})), None);
    }
    assert_eq!(world.count_rows(table::DATASET), 1 + 300 + 299);
}

#[test]
fn a_drill_that_is_being_ended_gets_nothing_new_and_leaves_nothing() {
    let mut world = World::with_empty_copy(DatasetKind::Bucket);
    world.begin_transfer(1);
    world.end_transfer(vec![written("key", "first")]);
    let clone = SiteChange::CloneForDrill(CloneForDrill {
        dataset: COPY,
        snapshot: world.copy().newest,
        ..CloneForDrill::default()
    });
    assert_eq!(world.change_site(SiteChange::BeginDrill(DrillRow::default())), None);
    assert_eq!(world.change_site(clone.clone()), None);
    for number in 0..150 {
        assert_eq!(world.create_bucket(format!("made{number}.drill"), true), None);
    }
    assert_eq!([table::CLONE, table::BUCKET].map(|table| world.count_rows(table)), [1, 151]);
    let mut page_count = 0;
    while world.site().drill.is_some() {
        assert_eq!(world.change_site(SiteChange::EndDrill(Nothing {})), None);
        assert_eq!(world.create_bucket("late.drill".into(), true), Some(Refusal::NotPrimary));
        assert_eq!(world.change_site(clone.clone()), Some(Refusal::SiteState));
        assert_eq!(check::run(&world.store).problems, Vec::<String>::new());
        page_count += 1;
    }
    assert!(page_count > 3, "the buckets fill three pages");
    assert_eq!([table::CLONE, table::BUCKET].map(|table| world.count_rows(table)), [0, 1]);
}

#[test]
fn a_standby_deletes_a_retired_kms_key_once_its_history_has_passed() {
    let mut world = World::paired(Role::Standby);
    let keys = [("due", Some(5)), ("later", Some(50)), ("live", None)].map(|(name, retired_clock_ms)| {
        let row = KmsKeyRow { name: name.into(), retired_clock_ms, ..KmsKeyRow::default() };
        RewrappedKmsKey { row, replaces: crc64(&[]) }
    });
    assert_eq!(world.change_site(SiteChange::StoreKeys(StoreKeys { keys: keys.into() })), None);
    assert_eq!(world.change_site(SiteChange::Release(Release { dataset: ACCOUNTS.0, ..Release::default() })), None);
    let left = Txn::new(&world.store).scan_prefix(keys::KMS_KEYS, usize::MAX).expect("store is sound");
    assert_eq!(Vec::from_iter(left.into_iter().map(|(key, _)| key)), ["later", "live"].map(keys::kms_key));
    assert_eq!(world.problems(), Vec::<String>::new());
}

#[test]
fn times_of_a_wall_clock_that_was_ahead_are_not_passed_on() {
    use proto::site::change::Verify;
    use proto::site::rows::Verification;
    const AHEAD_MS: u64 = 60 * 86_400_000;
    let mut world = World::with_empty_copy(DatasetKind::Bucket);
    let name = |number| SnapshotName { epoch: PEERS_EPOCH, incarnation: 0, number, stamp: 0 };
    let goal = Goal { name: name(1), asked_ms: AHEAD_MS, ..Goal::default() };
    let increment = Increment { target: name(1), ..Increment::default() };
    world.receive(ReceiveStep::Begin(BeginIncrement { goal, base: None, increment }));
    world.end_transfer(Vec::new());
    world.begin_transfer(2);
    world.end_transfer(Vec::new());
    let newest =
        crate::apply::sites::mirror_snapshots::at(&Txn::new(&world.store), DatasetId(COPY), world.copy().newest);
    assert_eq!(newest.ok().flatten().map(|row| row.asked_ms), Some(0));

    let verify = |progress| SiteChange::Verify(Verify { dataset: COPY, wants_repair: false, progress });
    assert_eq!(world.change_site(verify(None)), None);
    let ended = Verification { ended_ms: AHEAD_MS, ended_count: 1, ..world.copy().verification };
    assert_eq!(world.change_site(verify(Some(ended))), None);
    assert_eq!(world.change_site(verify(None)), None);
    let asked = world.copy().verification;
    assert!(asked.is_due() && asked.asked_ms == 9 && asked.ended_clock_ms == Some(9), "{asked:?}");
}
