//! Base, journal and mark of a store, and the packed lists in them.

use proto::disk::checkpoint::SlotEntry;
use proto::disk::packed::{RecordList, RecordRef, SLOTS_MAX, SlotList};
use proto::disk::record::{BLOCK, PAYLOAD_MAX};
use proto::disk::store_journal::{BasePage, FrameId, JournalMark, JournalRecord, decode_list, encode_list};
use types::ids::{PlacementId, StoreId};

use crate::input::Input;

/// Checks that a damaged frame is either refused or decodes to the same content as before.
pub fn frames(input: &mut Input) {
    let id = FrameId { store: StoreId(input.number()), generation: input.number(), number: input.number() };
    let body = input.protobuf(24, |bytes| proto::decode::<JournalRecord>(bytes).is_ok());
    let record: JournalRecord = proto::decode(&body).expect("it was accepted");
    let mut bytes = record.encode_frame(id);
    assert_eq!(JournalRecord::frame_len(&bytes), Some(bytes.len() as u64));
    assert_eq!(JournalRecord::decode_frame(&bytes, id).as_ref(), Ok(&record), "a record reads back");
    input.damage(&mut bytes);
    let _ = JournalRecord::frame_len(&bytes);
    assert!(JournalRecord::decode_frame(&bytes, id).ok().is_none_or(|read| read == record));

    let body = input.protobuf(24, |bytes| proto::decode::<BasePage>(bytes).is_ok());
    let page: BasePage = proto::decode(&body).expect("it was accepted");
    let mut bytes = page.encode_frame(id);
    assert_eq!(BasePage::decode_frame(&bytes, id).as_ref(), Ok(&page), "a page reads back");
    input.damage(&mut bytes);
    assert!(BasePage::decode_frame(&bytes, id).ok().is_none_or(|read| read == page));

    let mark = JournalMark { generation: id.generation, records: id.number, further_files: input.number() as u32 };
    let mut bytes = mark.encode(id.store);
    assert_eq!(JournalMark::decode(&bytes, id.store), Ok(mark), "a mark reads back");
    input.damage(&mut bytes);
    assert!(JournalMark::decode(&bytes, id.store).ok().is_none_or(|read| read == mark));
}

/// Packed lists have no checksum of their own, so damaged ones reach the search.
pub fn lists(input: &mut Input) {
    let record = |input: &mut Input| RecordRef {
        offset: input.number(),
        position: input.number() % (1 << 40) * BLOCK as u64,
        len: input.below(PAYLOAD_MAX + 1) as u32,
    };
    let records: Vec<RecordRef> = (0..input.below(150)).map(|_| record(input)).collect();
    let list = RecordList::pack(&records);
    let store = StoreId(input.number());
    let placement = PlacementId(input.number());
    assert_eq!(list.iter().collect::<Vec<_>>(), records, "records read back");
    let mut stored = encode_list(&list, store, placement);
    assert_eq!(decode_list(&stored, store, placement).as_ref(), Ok(&list));
    input.damage(&mut stored);
    assert!(decode_list(&stored, store, placement).ok().is_none_or(|read| read == list));
    let mut bytes = list.bytes().to_vec();
    input.damage(&mut bytes);
    if let Ok(read) = RecordList::decode(&bytes) {
        let found = read.find(input.number(), input.number());
        assert!(found.is_sorted_by(|one, next| one.end_offset() < next.end_offset()), "a search goes forward");
    }

    let slot = |input: &mut Input| SlotEntry { slot: input.number() % SLOTS_MAX, sequence: input.number() };
    let slots: Vec<SlotEntry> = (0..input.below(20)).map(|_| slot(input)).collect();
    let mut bytes = SlotList::pack(slots.iter().copied()).bytes().to_vec();
    assert_eq!(SlotList::decode(&bytes).map(|list| list.iter().collect()), Ok(slots), "slots read back");
    input.damage(&mut bytes);
    assert!(SlotList::decode(&bytes).ok().is_none_or(|list| list.iter().all(|entry| entry.slot < SLOTS_MAX)));
}
