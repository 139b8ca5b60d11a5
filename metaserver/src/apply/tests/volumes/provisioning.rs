//! What hosts and provisioners rely on: one holder of a volume, snapshots that outlive it, and a mark that only moves forward.

use proto::export::{CreateExport, ExportRow, NamedExport, Target, VolumeTarget};
use proto::volume::{Format, NoteFormat, Provisioning};
use types::names::ROOT_ACCOUNT;

use super::*;

impl Journal {
    fn export(&mut self, number: u64, holder: &str, is_exclusive: bool) -> Option<Refusal> {
        let row = ExportRow {
            id: self.volume.id + number,
            account: ROOT_ACCOUNT.into(),
            target: Some(Target::Volume(VolumeTarget { volume: self.volume.id, snapshot: 0 })),
            networks: vec!["10.0.0.0/8".into()],
            holder: holder.into(),
            is_exclusive,
            ..ExportRow::default()
        };
        self.world.command(1, Body::CreateExport(CreateExport { row, lifetime_ms: 0 })).refusal()
    }

    fn unexport(&mut self, number: u64) {
        let body = Body::DeleteExport(NamedExport { id: self.volume.id + number });
        assert_eq!(self.world.command(1, body).refusal(), None);
    }
}

#[test]
fn an_exclusive_holder_has_no_rival_until_its_writes_have_ended() {
    let mut journal = Journal::new();
    assert_eq!(journal.export(1, "a", true), None);
    assert_eq!(journal.export(2, "b", false), Some(Refusal::VolumeBusy));
    journal.unexport(1);
    assert_eq!(journal.export(2, "b", true), Some(Refusal::VolumeBusy), "its export is closing");
    journal.detach(7);
    assert_eq!(journal.export(2, "b", true), Some(Refusal::VolumeBusy), "the owner left records behind the index");
    journal.epoch = journal.world.attach("v", false).volume.expect("attached").epoch;
    assert_eq!(journal.export(2, "b", true), Some(Refusal::VolumeBusy), "an epoch alone stops no append");
    journal.detach(0);
    assert_eq!([journal.export(2, "b", false), journal.export(3, "c", false)], [None, None]);
    assert_eq!(journal.export(4, "c", false), Some(Refusal::VolumeBusy), "a holder has one export");
    assert_eq!(journal.export(4, "d", true), Some(Refusal::VolumeBusy));
}

#[test]
fn a_volume_that_is_kept_for_its_snapshots_leaves_the_trash_after_the_last() {
    let mut journal = Journal::new();
    let root = journal.chunk();
    journal.checkpoint(root, 5, &[]);
    journal.snapshot("s", 5);
    journal.detach(5);
    let body = TrashVolume { name: "v".into(), keep_ms: KEEP_MS, is_kept_for_snapshots: true };
    let due_ms = journal.world.command(1, Body::TrashVolume(body)).trashed_volume.expect("in the trash").keep_until_ms;
    assert_eq!(journal.give_up(due_ms).refusal(), Some(Refusal::Trash));

    let trashed = journal.volume.id();
    let snapshot = String::from("s");
    let body =
        CloneVolume { trashed: trashed.0, snapshot: snapshot.clone(), name: "c".into(), ..CloneVolume::default() };
    assert_eq!(journal.world.command(1, Body::CloneVolume(body)).refusal(), None);
    let body = DeleteSnapshot { trashed: trashed.0, snapshot, ..DeleteSnapshot::default() };
    assert_eq!(journal.world.command(1, Body::DeleteSnapshot(body)).refusal(), None);
    assert_eq!(journal.world.attach("v", true).refusal(), Some(Refusal::NoVolume), "it is still in the trash");
    assert_eq!(journal.give_up(due_ms).refusal(), None);
    journal.sweep(trashed);
    assert_eq!(journal.there(&[root]), [true], "the clone reads it");
}

#[test]
fn a_volume_that_is_deleted_in_the_middle_of_a_sweep_gives_back_all_chunks() {
    let mut journal = Journal::new();
    let chunks = Vec::from_iter((0..300).map(|_| journal.chunk()));
    journal.checkpoint(chunks[0], 5, &[]);
    journal.snapshot("s", 5);
    assert_eq!(journal.forget("s"), None);
    let body = Some(Body::SweepVolume(SweepVolume { volume: journal.volume.id }));
    assert!(journal.world.run(&Command { partition: 1, body, ..Command::default() }).read::<PageDone>().has_more);
    journal.detach(5);
    assert_eq!(journal.world.command(1, Body::DeleteVolume(DeleteVolume { name: "v".into() })).refusal(), None);
    journal.sweep(journal.volume.id());
    assert!(!journal.there(&chunks).contains(&true));
}

#[test]
fn only_a_provisioned_volume_is_new_and_it_never_becomes_new_again() {
    let mut world = World::new();
    let by_hand = world.volume("v");
    let provisioning = Some(Provisioning::default());
    let body = CreateVolume {
        name: "p".into(),
        size: 1,
        redundancy: by_hand.redundancy,
        provisioning,
        encryption: None,
        stays_plain: false,
    };
    let provisioned = world.command(1, Body::CreateVolume(body)).volume.expect("made").id;
    let mut is_noted = |volume, format: Format| {
        world.command(1, Body::NoteFormat(NoteFormat { volume, format: format.into() })).refusal().is_none()
    };
    assert!(!is_noted(by_hand.id, Format::Begun));
    let steps = [Format::Begun, Format::Begun, Format::Done, Format::Begun, Format::New, Format::Done];
    assert_eq!(steps.map(|format| is_noted(provisioned, format)), [true, true, true, false, false, true]);
}
