//! Promises of apply about the maintenance of blobs in a remote.

use proto::remote::change::{ChangeRemote, RemoteChange};
use proto::remote::rows::RemoteRow;
use proto::remote::tiering::{ChangeTier, FreedName, FreedNames, SetClassRemote, TierChange, TierRow};
use proto::rows::{BlobRef, BlobRow};
use proto::site::change::Nothing;
use types::ids::{BlobId, RemoteId};

use super::*;

const REMOTE: u64 = 7;
const CLASS: u32 = 2;

impl World {
    fn change_remote(&mut self, change: RemoteChange) {
        let body = ChangeRemote { remote: REMOTE, lease: 0, change: Some(change) };
        assert_eq!(self.command(0, Body::ChangeRemote(Box::new(body))).refusal(), None);
    }

    fn add_remote_class(&mut self) {
        self.change_remote(RemoteChange::Add(RemoteRow { id: REMOTE, ..RemoteRow::default() }));
        self.change_remote(RemoteChange::SetClass(SetClassRemote { class: CLASS, ..SetClassRemote::default() }));
    }

    /// Returns the row afterwards.
    fn change_tier(&mut self, change: TierChange) -> TierRow {
        self.change_remote(RemoteChange::Tier(ChangeTier { change: Some(change) }));
        let row = Txn::new(&self.store).get(&keys::remotes::of_remote(keys::table::TIER, RemoteId(REMOTE)));
        row.expect("store is sound").expect("a tier")
    }
}

#[test]
fn objects_of_many_parts_are_queued_over_several_commands() {
    const PARTS: u64 = 3000;
    let mut world = World::new();
    let bucket = world.bucket();
    let chunk = world.chunk();
    let mut txn = Txn::new(&world.store);
    for object in 0..5 {
        let mut row = ObjectRow::default();
        row.meta.storage_class = proto::class::NAMES[CLASS as usize].into();
        for blob in object * PARTS..(object + 1) * PARTS {
            let extents = extents(chunk, blob, 1).extents;
            txn.put(keys::blob(Partition(1), BlobId(blob)), &BlobRow { extents, ..BlobRow::default() });
            row.body.blobs.push(BlobRef { blob, len: 1, encryption: None });
        }
        txn.put(keys::object(Partition(1), BucketId(bucket.0), &object.to_string()), &row);
    }
    world.store.write(&txn.into_batch()).expect("write");
    world.add_remote_class();

    let steps = [(); 4].map(|()| world.change_tier(TierChange::Maintain(Nothing {})));
    assert_eq!(steps.each_ref().map(|tier| tier.to_move.count / PARTS), [2, 4, 5, 5]);
    assert_eq!(steps[3].scan, None);
}

#[test]
fn an_inventory_goes_on_from_its_last_name_and_the_next_from_the_start() {
    let mut world = World::new();
    world.add_remote_class();
    let names = [3, 9].map(|name| FreedName { name, piece_count: 1 }).to_vec();
    assert_eq!(world.change_tier(TierChange::FreeUnknown(FreedNames { names })).inventory_from, 9);
    assert_eq!(world.change_tier(TierChange::NoteInventory(Nothing {})).inventory_from, 0);
}
