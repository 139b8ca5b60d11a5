//! Pins the bytes of outcomes, which replicas of different releases must store alike.

use proto::outcome::{
    Counted, EpochRaised, MoveStarted, ObjectDeleted, Outcome, PageDone, Progress, Registered, UploadCreated,
};
use proto::refusal::Refusal;
use proto::rows::{BucketRow, TrashRow};
use proto::trash::TrashedVolumeRow;
use proto::tree::errno::Errno;
use proto::volume::{SnapshotRow, VolumeRow};

#[track_caller]
fn assert_refusal(refusal: Refusal, text: &str, bytes: &[u8]) {
    assert_eq!(proto::encode(&Outcome::refused(refusal, text)), bytes);
    assert_eq!(proto::decode::<Outcome>(bytes).map(|outcome| outcome.refusal()), Ok(Some(refusal)));
}

#[test]
fn golden_numbers_of_refusals() {
    let name = |code: u8| proto::decode::<Outcome>(&[8, code]).expect("an outcome").refusal();
    let known = (0..128).filter_map(|code| Some((code, name(code)?)));
    let known = known.filter(|(_, refusal)| !matches!(refusal, Refusal::Unknown { .. }));
    let found: Vec<String> = known.map(|(code, refusal)| format!("{code} {refusal:?}")).collect();
    let pinned = "1 NoBucket, 2 BucketExists, 3 BucketYours, 4 BucketNotEmpty, 5 NoKey, 6 NoUpload, \
        7 InvalidPart { number: 0 }, 8 PartOrder, 9 PartTooSmall { number: 0, size: 0 }, 10 Precondition, 11 NoSession, \
        12 Chunk, 13 Epoch, 14 NoAccessKey, 15 BelowFloor, 16 OtherBody, 17 TooManyOutstanding, 18 Exists, 19 Malformed, \
        20 Disk, 21 NotInitialised, 22 NoDisk, 23 NoBackup, 30 Trash, 40 NoVolume, 41 VolumeBusy, 42 VolumeFenced, \
        43 NoExport, 50 Locked, 51 Quota, 52 BucketState, 53 Replaced, 60 OldGeneration, 70 NoKmsKey, 71 KmsKeyState, \
        80 NotRecalled, 81 NeverApplied, 90 NotPrimary, 91 SiteState, 92 NoDataset, 95 NoRemote, 96 RemoteState";
    assert_eq!(found.join(", "), pinned);
}

#[test]
fn golden_bytes_of_refusals() {
    assert_refusal(Refusal::NoBucket, "no such bucket", b"\x08\x01\x12\x0eno such bucket");
    assert_refusal(Refusal::InvalidPart { number: 12 }, "", b"\x08\x07\x12\x0212");
    assert_refusal(Refusal::PartTooSmall { number: 3, size: 100 }, "", b"\x08\x09\x12\x053 100");
    assert_refusal(Refusal::Tree(Errno::NotFound), "", b"\x08\xea\x07");
}

#[test]
fn refusal_of_a_newer_release_is_still_a_refusal() {
    assert_refusal(Refusal::Unknown { code: 99 }, "new", b"\x08\x63\x12\x03new");
    assert_refusal(Refusal::Unknown { code: 1003 }, "", b"\x08\xeb\x07");
}

#[test]
fn golden_bytes_of_results() {
    let volume = VolumeRow { id: 7, epoch: 2, ..VolumeRow::default() };
    let bucket = BucketRow { id: 7, ..BucketRow::default() };
    let pinned: [(Outcome, &[u8]); 14] = [
        (().into(), b""),
        (Registered { id: 7 }.into(), b"\x18\x07"),
        (Counted { count: 7 }.into(), b"\x18\x07"),
        (PageDone { id: 7, has_more: true }.into(), b"\x18\x07\x48\x01"),
        (Progress { has_more: true }.into(), b"\x48\x01"),
        (EpochRaised { epoch: 7, chunks: Vec::new() }.into(), b"\x18\x07"),
        (MoveStarted { id: 7, chunks: Vec::new() }.into(), b"\x18\x07"),
        (UploadCreated { id: 7, row: None }.into(), b"\x18\x07"),
        (ObjectDeleted { existed: true, marker: None }.into(), b"\x48\x01"),
        (bucket.clone().into(), b"\x18\x07\x32\x02\x08\x07"),
        (TrashRow { bucket, ..TrashRow::default() }.into(), b"\x18\x07\xa2\x01\x04\x0a\x02\x08\x07"),
        (volume.clone().into(), b"\x18\x02\xf2\x01\x06\x08\x07\x22\x00\x30\x02"),
        (
            (volume.clone(), SnapshotRow { number: 5, ..SnapshotRow::default() }).into(),
            b"\x18\x05\xf2\x01\x06\x08\x07\x22\x00\x30\x02\xfa\x01\x02\x08\x05",
        ),
        (
            TrashedVolumeRow { volume, ..TrashedVolumeRow::default() }.into(),
            b"\x18\x07\xaa\x01\x08\x0a\x06\x08\x07\x22\x00\x30\x02",
        ),
    ];
    for (outcome, bytes) in pinned {
        assert_eq!(proto::encode(&outcome), bytes, "{outcome:?}");
    }
}
