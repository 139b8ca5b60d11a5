//! Finds the partition of a row in its key or value, for the column of homes in the list of tables.

use types::ids::Partition;

use super::{Counter, ExportIndex, KMS_USES, nfs, partition_of, table};
use crate::Encodable;
use crate::bucket_snapshot::CloneRow;
use crate::export::{ExportRow, Target};
use crate::home::RowHome;
use crate::remote::tiering::TierEntry;
use crate::rows::BucketRow;
use crate::site::rows::DatasetRow;

macro_rules! define_homes {
    (|$row:ident| $($name:ident = $byte:literal => $home:expr;)*) => {
        /// The name of a row's table, and the row's home. `None` if there is no such table.
        ///
        /// `key` may be only the start of a key. The partition is then unknown, as it is without a `value` for some tables.
        pub fn home_of(key: &[u8], value: Option<&[u8]>) -> Option<(&'static str, RowHome)> {
            use RowHome::{EachGroup, EachReplica, Partition, RootAlone, RootWithCopies};
            let $row = Row { key, value };
            match *key.first()? {
                $(table::$name => Some((stringify!($name), $home)),)*
                _ => None,
            }
        }
    };
}

table::with_tables!(define_homes);

struct Row<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
}

impl Row<'_> {
    /// The byte that parts some tables.
    fn part(&self) -> Option<u8> {
        self.key.get(1).copied()
    }

    /// The key has a partition at this offset, or a number whose top bits are one.
    fn partition_at(&self, offset: usize) -> RowHome {
        let bytes = self.key.get(offset..).and_then(<[u8]>::first_chunk);
        RowHome::Partition(bytes.map(|bytes| Partition(u16::from_be_bytes(*bytes))))
    }

    /// The key ends with a bucket's number, behind an escaped name.
    fn partition_at_end(&self) -> RowHome {
        self.partition_at(self.key.len() - self.behind_escaped_name().len())
    }

    /// The value has the number of a bucket or volume.
    fn partition_in<R: Encodable>(&self, number: impl FnOnce(R) -> u64) -> RowHome {
        RowHome::Partition(self.decoded().map(number).map(partition_of))
    }

    fn partition_of_tier_entry(&self) -> RowHome {
        RowHome::Partition(self.decoded().map(|entry: TierEntry| Partition(entry.partition as u16)))
    }

    fn home_of_counter(&self) -> RowHome {
        match Counter::ALL.into_iter().find(|counter| self.key.get(3) == Some(&(*counter as u8))) {
            Some(Counter::Session) => RowHome::EachGroup,
            Some(Counter::Disk) => RowHome::RootAlone,
            // One counter serves all partitions. That is enough while there is one group.
            Some(Counter::Placement) => RowHome::EachGroup,
            Some(Counter::Chunk | Counter::Blob | Counter::Bucket | Counter::Upload | Counter::Move) => {
                self.partition_at(1)
            }
            Some(Counter::Volume | Counter::Version) | None => self.partition_at(1),
        }
    }

    fn home_in_nfs(&self) -> RowHome {
        match self.key.first_chunk().copied() {
            Some(nfs::ACCOUNTS) => RowHome::EachGroup,
            Some(nfs::LOCKED_FILES) => self.partition_at(18),
            Some(nfs::LAST_HOLDER) => RowHome::RootAlone,
            Some(nfs::OPENS | nfs::DENIALS | nfs::KEPT_FILES) => self.partition_at(2),
            _ => RowHome::RootWithCopies,
        }
    }

    /// What follows the first escaped name in the key. It is empty if the key ends before.
    fn behind_escaped_name(&self) -> &[u8] {
        let end = self.key.windows(2).position(|pair| pair == [0, 1]);
        end.map_or(&[], |at| &self.key[at + 2..])
    }

    fn decoded<R: Encodable>(&self) -> Option<R> {
        crate::decode(self.value?).ok()
    }
}

/// The volume or bucket of an export.
fn exported(export: ExportRow) -> u64 {
    match export.target {
        Some(Target::Volume(target)) => target.volume,
        Some(Target::Directory(target)) => target.bucket,
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use types::ids::{BlobId, BucketId, ChunkId, DiskId, RemoteId, SessionId};

    use super::{Counter, Partition, RowHome};
    use crate::keys::{self, BlobHolder, ExportIndex};
    use crate::nfs::LockedFile;
    use crate::remote::rows::ChainId;
    use crate::rows::BucketRow;

    #[test]
    fn rows_of_a_partition_name_it_wherever_their_key_has_it() {
        let partition = Partition(7);
        let number = 7 << 48 | 0x0001_0001;
        let bucket = BucketId(number);
        let chunk = ChunkId(number);
        let remote = RemoteId(u64::MAX);
        let all = [
            keys::counter(partition, Counter::Blob),
            keys::chunk(chunk),
            keys::open_chunk(SessionId(1), chunk),
            keys::disk_chunk(DiskId(1), chunk),
            keys::object(partition, bucket, "key"),
            keys::owned_bucket("a\0b", bucket),
            keys::kms_use("key", bucket),
            keys::index_entry("term", &keys::trash(partition, bucket)),
            keys::indexed_export(ExportIndex::Bucket, number, 1),
            keys::dataset_of_bucket(bucket),
            keys::held_blob(BlobHolder::Restore(remote), partition, BlobId(1)),
            keys::nfs::locked_file(&LockedFile { holder: 1, export: 2, bucket: number, inode: 3 }),
            keys::nfs::kept_below(number, 1),
            keys::remotes::chain(remote, ChainId { kind: 1, local: number }),
            keys::remotes::stream_of_remote(remote, bucket),
        ];
        for key in all {
            assert_eq!(
                super::home_of(&key, None).map(|found| found.1),
                Some(RowHome::Partition(Some(partition))),
                "{key:x?}"
            );
        }
        let row = crate::encode(&BucketRow { id: number, ..BucketRow::default() });
        assert_eq!(
            super::home_of(&keys::bucket("b"), Some(&row)),
            Some(("BUCKET", RowHome::Partition(Some(partition))))
        );
        assert_eq!(super::home_of(&keys::bucket("b"), None), Some(("BUCKET", RowHome::Partition(None))));
        assert_eq!(super::home_of(&[0x7f], None), None);
    }
}
