//! Pins the bytes of a store's base, journal and mark, as they were worked out from docs/internals/formats.md apart from the code.

use proto::chunk::ShardName;
use proto::disk::checkpoint::SlotEntry;
use proto::disk::packed::{RecordList, RecordRef, SlotList};
use proto::disk::store_journal::{
    BasePage, BaseShard, ChangedShard, FileRange, FrameId, JournalMark, JournalRecord, ShardSummary, encode_list,
};
use types::ids::{PlacementId, StoreId};

const ID: FrameId = FrameId { store: StoreId(0x0a0b_0c0d_0e0f_1011), generation: 2, number: 3 };

#[track_caller]
fn assert_fields(bytes: &[u8], fields: &[(&str, &str)]) {
    let found: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let mut rest = found.as_str();
    for (hex, field) in fields {
        rest = rest.strip_prefix(hex).unwrap_or_else(|| panic!("{field} is not {hex} in {found}"));
    }
    assert_eq!(rest, "");
}

fn list() -> RecordList {
    RecordList::pack(&[
        RecordRef { offset: 0, position: 4096, len: 5000 },
        RecordRef { offset: 5000, position: 16_384, len: 10 },
    ])
}

fn summary() -> ShardSummary {
    let slots = SlotList::pack([SlotEntry { slot: 9, sequence: 99 }]).bytes().to_vec();
    let name = ShardName { placement: 7, chunk: 0x102, index: 2 };
    ShardSummary { name, epoch: 3, len: 5010, sealed: true, slots, ..ShardSummary::default() }
}

#[test]
fn golden_bytes_of_a_journal_record_and_its_mark() {
    let shards = vec![ChangedShard { summary: summary(), records_kept: 0, records: list().bytes().to_vec() }];
    let record = JournalRecord {
        next_slot_sequence: 100,
        named_slots: vec![4, 5],
        deleted: vec![6],
        shards,
        ..Default::default()
    };
    assert_fields(
        &record.encode_frame(ID),
        &[
            ("42584a31", "magic"),
            ("2e000000", "len"),
            ("0200000000000000", "generation"),
            ("0300000000000000", "number"),
            ("5fe43b50546f3367", "crc"),
            ("0864", "next_slot_sequence"),
            ("12020405", "named_slots"),
            ("1a0106", "deleted"),
            ("22230a150a070807108202180210031892272001320312c6011a0a000888270080400a0000", "shards"),
        ],
    );
    let mark = JournalMark { generation: 2, records: 3, further_files: 4 };
    assert_fields(
        &mark.encode(ID.store),
        &[
            ("42584d31", "magic"),
            ("04000000", "len"),
            ("0200000000000000", "generation"),
            ("0300000000000000", "number"),
            ("f2077e4f23218a92", "crc"),
            ("04000000", "further_files"),
        ],
    );
}

#[test]
fn golden_bytes_of_a_base() {
    assert_fields(
        &encode_list(&list(), ID.store, PlacementId(7)),
        &[("80932dc641935281", "crc"), ("0008", "group"), ("8827008040", "first record"), ("0a0000", "second record")],
    );
    let page = BasePage { shards: vec![BaseShard { summary: summary(), list: FileRange { offset: 1, len: 18 } }] };
    assert_fields(
        &page.encode_frame(ID),
        &[
            ("42585031", "magic"),
            ("1f000000", "len"),
            ("0200000000000000", "generation"),
            ("0300000000000000", "number"),
            ("1a6783a96527aa4c", "crc"),
            ("0a1d0a150a070807108202180210031892272001320312c601120408011012", "shards"),
        ],
    );
}
