//! Where each blob lies. Pure. It takes about 80 bytes of memory for a blob.

use std::collections::{BTreeMap, BTreeSet};

use restic::files::{BlobKind, IndexFile, IndexedBlob, IndexedPack};
use restic::id::Id;

/// A pack is repacked if less than this share of it is in use.
const USED_PERCENT_MIN: u64 = 80;
/// Index files of fewer blobs are merged.
pub(crate) const INDEX_FILE_BLOBS: usize = 50_000;

#[derive(Default)]
pub(crate) struct Index {
    /// The packs that may be read, with their lengths.
    listed: BTreeMap<Id, u64>,
    /// The damaged packs. New backups use none of their blobs.
    damaged: BTreeSet<Id>,
    packs: Vec<Id>,
    blobs: BTreeMap<(BlobKind, Id), BlobPlace>,
    /// The further places of blobs that lie in several packs.
    doubles: BTreeMap<(BlobKind, Id), Vec<BlobPlace>>,
    files: Vec<KnownFile>,
}

#[derive(Clone, Copy)]
struct BlobPlace {
    /// An index into `packs`.
    pack: u32,
    offset: u32,
    length: u32,
    /// 0 if it is not compressed.
    plain_len: u32,
    /// The last walk that has reached it; 0 = none.
    walk: u32,
}

struct KnownFile {
    id: Id,
    packs: Vec<Id>,
    blob_count: usize,
}

/// A blob in its pack.
#[derive(Clone, Copy)]
pub(crate) struct LocatedBlob {
    pub pack: Id,
    pub blob: IndexedBlob,
}

/// What a prune does, after walks have reached all that must stay.
#[derive(Default)]
pub(crate) struct PrunePlan {
    /// The packs in which no blob is used.
    pub unused: Vec<Id>,
    /// The packs that are deleted once the blobs listed here have been copied out of them.
    pub to_repack: Vec<IndexedPack>,
}

impl Index {
    pub fn new(listed: BTreeMap<Id, u64>, damaged: BTreeSet<Id>) -> Index {
        Index { listed, damaged, ..Index::default() }
    }

    /// Packs that are not listed are left out.
    pub fn add_file(&mut self, id: Id, file: &IndexFile) {
        let blob_count = file.packs.iter().map(|pack| pack.blobs.len()).sum();
        self.files.push(KnownFile { id, packs: file.packs.iter().map(|pack| pack.id).collect(), blob_count });
        for pack in &file.packs {
            if self.listed.contains_key(&pack.id) {
                self.add_blobs(pack);
            }
        }
    }

    /// A pack that was just written.
    pub fn add_pack(&mut self, pack: &IndexedPack, len: u64) {
        self.listed.insert(pack.id, len);
        self.add_blobs(pack);
    }

    fn add_blobs(&mut self, pack: &IndexedPack) {
        let number = self.packs.len() as u32;
        let is_damaged = self.damaged.contains(&pack.id);
        self.packs.push(pack.id);
        for IndexedBlob { id, kind, offset, length, uncompressed_length } in pack.blobs.iter().copied() {
            let place =
                BlobPlace { pack: number, offset, length, plain_len: uncompressed_length.unwrap_or(0), walk: 0 };
            let known = self.blobs.entry((kind, id)).or_insert(place);
            if self.packs[known.pack as usize] != pack.id {
                let other =
                    if is_damaged { place } else { std::mem::replace(known, BlobPlace { walk: known.walk, ..place }) };
                self.doubles.entry((kind, id)).or_default().push(other);
            }
        }
    }

    pub fn find(&self, kind: BlobKind, id: Id) -> Option<LocatedBlob> {
        self.blobs.get(&(kind, id)).map(|place| self.located(kind, id, *place))
    }

    /// Whether an undamaged pack has the blob, so that a backup may refer to it without writing it.
    pub fn has_sound(&self, kind: BlobKind, id: Id) -> bool {
        self.find(kind, id).is_some_and(|found| !self.is_damaged(found.pack))
    }

    pub fn is_damaged(&self, pack: Id) -> bool {
        self.damaged.contains(&pack)
    }

    /// Marks a pack as damaged, and returns whether it was not marked before. Its blobs are then read from other packs,
    /// if any has them.
    pub fn note_damaged(&mut self, pack: Id) -> bool {
        if !self.damaged.insert(pack) {
            return false;
        }
        let is_damaged = |place: &BlobPlace| self.damaged.contains(&self.packs[place.pack as usize]);
        for (blob, others) in &mut self.doubles {
            if let Some(known) = self.blobs.get_mut(blob).filter(|known| is_damaged(known))
                && let Some(sound) = others.iter_mut().find(|other| !is_damaged(other))
            {
                sound.walk = known.walk;
                std::mem::swap(known, sound);
            }
        }
        true
    }

    /// The packs from which blobs are used that another pack has too, unless they are known to be damaged.
    pub fn packs_with_used_doubles(&self) -> BTreeSet<Id> {
        let used = self.doubles.keys().map(|blob| self.blobs[blob]).filter(|place| place.walk != 0);
        used.map(|place| self.packs[place.pack as usize]).filter(|pack| !self.is_damaged(*pack)).collect()
    }

    /// `None` if it is not listed.
    pub fn pack_len(&self, pack: Id) -> Option<u64> {
        self.listed.get(&pack).copied()
    }

    /// The packs that any index file lists, each once.
    pub fn packs(&self) -> BTreeSet<Id> {
        self.packs.iter().copied().collect()
    }

    /// The packs that an index file lists, but that are missing from the remote's listing.
    pub fn missing_packs(&self) -> BTreeSet<Id> {
        self.files.iter().flat_map(|file| &file.packs).filter(|pack| !self.listed.contains_key(pack)).copied().collect()
    }

    /// Notes that a walk has reached a blob. Returns whether it had before; `None` if the blob is missing.
    pub fn reach(&mut self, kind: BlobKind, id: Id, walk: u32) -> Option<bool> {
        self.blobs.get_mut(&(kind, id)).map(|place| std::mem::replace(&mut place.walk, walk) == walk)
    }

    pub fn plan_prune(&self) -> PrunePlan {
        let used = || {
            self.blobs
                .iter()
                .filter(|(_, place)| place.walk != 0)
                .map(|((kind, id), place)| self.located(*kind, *id, *place))
        };
        // Each blob also has an entry in its pack's header.
        const ENTRY_LEN: u64 = 41;
        let mut used_bytes: BTreeMap<Id, u64> = BTreeMap::new();
        used()
            .for_each(|found| *used_bytes.entry(found.pack).or_insert(36) += u64::from(found.blob.length) + ENTRY_LEN);
        let is_wasteful = |pack: Id| used_bytes[&pack] * 100 < self.pack_len(pack).unwrap_or(0) * USED_PERCENT_MIN;
        let mut to_repack: BTreeMap<Id, Vec<IndexedBlob>> = BTreeMap::new();
        for found in used().filter(|found| self.is_damaged(found.pack) || is_wasteful(found.pack)) {
            to_repack.entry(found.pack).or_default().push(found.blob);
        }
        to_repack.values_mut().for_each(|blobs| blobs.sort_by_key(|blob| blob.offset));
        PrunePlan {
            unused: self.listed.keys().filter(|pack| !used_bytes.contains_key(pack)).copied().collect(),
            to_repack: to_repack.into_iter().map(|(id, blobs)| IndexedPack { id, blobs }).collect(),
        }
    }

    /// The index files that name a pack which goes, or one that another file names too; and the small ones, if there are several.
    ///
    /// All files with a shared pack are rewritten, because a replaced worker may still delete the one that it has rewritten.
    pub fn files_to_rewrite(&self, going: &BTreeSet<Id>) -> Vec<Id> {
        let mut counts: BTreeMap<Id, u32> = BTreeMap::new();
        self.files.iter().flat_map(|file| &file.packs).for_each(|pack| *counts.entry(*pack).or_default() += 1);
        let is_small = |file: &KnownFile| file.blob_count < INDEX_FILE_BLOBS / 2;
        let merges = self.files.iter().filter(|file| is_small(file)).count() > 1;
        let is_outdated = |file: &KnownFile| file.packs.iter().any(|pack| going.contains(pack) || counts[pack] > 1);
        self.files.iter().filter(|file| is_outdated(file) || merges && is_small(file)).map(|file| file.id).collect()
    }

    fn located(
        &self,
        kind: BlobKind,
        id: Id,
        BlobPlace { pack, offset, length, plain_len, .. }: BlobPlace,
    ) -> LocatedBlob {
        let blob =
            IndexedBlob { id, kind, offset, length, uncompressed_length: Some(plain_len).filter(|len| *len != 0) };
        LocatedBlob { pack: self.packs[pack as usize], blob }
    }
}

#[cfg(test)]
mod tests {
    use super::{BlobKind, Id, Index, IndexFile, IndexedBlob, IndexedPack};

    fn id(number: u8) -> Id {
        Id([number; 32])
    }

    /// Packs 1 to 4 are listed, and 3 is damaged. Each blob has 1,000 bytes.
    fn index_of(packs: &[(u8, &[u8])]) -> Index {
        let blob = |(number, place): (&u8, u32)| IndexedBlob {
            id: id(*number),
            kind: BlobKind::Data,
            offset: place * 1000,
            length: 1000,
            uncompressed_length: None,
        };
        let packs = packs
            .iter()
            .map(|(pack, blobs)| IndexedPack { id: id(*pack), blobs: blobs.iter().zip(0..).map(blob).collect() });
        let mut index = Index::new((1..=4).map(|pack| (id(pack), 2118)).collect(), [id(3)].into());
        index.add_file(id(100), &IndexFile { packs: packs.collect() });
        index
    }

    #[test]
    fn backups_use_only_blobs_of_packs_that_are_listed_and_not_damaged() {
        let index = index_of(&[(1, &[10, 11]), (3, &[11, 12]), (9, &[13, 10])]);
        assert_eq!([10, 11, 12, 13].map(|blob| index.has_sound(BlobKind::Data, id(blob))), [true, true, false, false]);
        assert!(index.find(BlobKind::Data, id(12)).is_some() && !index.has_sound(BlobKind::Tree, id(10)));
        assert_eq!(index.missing_packs(), [id(9)].into());
    }

    #[test]
    fn a_blob_of_a_pack_that_is_found_damaged_is_taken_from_its_other_pack() {
        let mut index = index_of(&[(1, &[10, 11]), (2, &[10, 11])]);
        [10, 11].into_iter().for_each(|blob| _ = index.reach(BlobKind::Data, id(blob), 1));
        assert_eq!(index.packs_with_used_doubles(), [id(2)].into());
        index.note_damaged(id(2));
        assert_eq!(index.plan_prune().unused, [2, 3, 4].map(id));
    }

    #[test]
    fn a_prune_keeps_full_packs_copies_from_wasteful_and_damaged_ones_and_deletes_the_rest() {
        let mut index = index_of(&[(1, &[10, 11]), (2, &[12, 13]), (3, &[14, 15])]);
        for blob in [10, 11, 12, 14, 15] {
            assert_eq!([1, 1].map(|walk| index.reach(BlobKind::Data, id(blob), walk)), [Some(false), Some(true)]);
        }
        let plan = index.plan_prune();
        assert_eq!(plan.unused, [id(4)]);
        assert_eq!(
            Vec::from_iter(plan.to_repack.iter().map(|pack| (pack.id, pack.blobs.len()))),
            [(id(2), 1), (id(3), 2)]
        );
    }
}
