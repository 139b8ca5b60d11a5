//! The homes of rows and of commands: where each would lie if the metadata had several Raft groups (docs/decisions/homes.md).
//!
//! Today one group, the root, holds everything. The homes keep new features from tying together what groups will part.

use types::ids::Partition;

/// New volumes are made here, and new buckets are not. It stays in the root, as does any partition with an older volume.
pub const VOLUME_PARTITION: Partition = Partition(0);

/// The partitions, out of `count`, in which new buckets are made.
pub fn bucket_partitions(count: u32) -> impl ExactSizeIterator<Item = Partition> {
    let count = count.clamp(1, u16::MAX.into()) as u16;
    (u16::from(count > 1)..count).map(Partition)
}

/// Which group has a row. It is a column of [`crate::keys::table`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RowHome {
    /// The group that owns this partition. `None` if the row lies with a dataset and does not say in which partition that is.
    Partition(Option<Partition>),
    /// Each group has rows of its own.
    EachGroup,
    /// The root changes the row, and every group has a copy to read.
    RootWithCopies,
    RootAlone,
    /// Each replica has rows of its own, which no command reads.
    EachReplica,
}

/// Which group applies a command, and so which rows it can use. It is the first column of the tables of commands.
///
/// Every command can use the rows of [`RowHome::EachGroup`], and read those of [`RowHome::RootWithCopies`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Home {
    /// It uses the rows of one partition.
    Partition,
    /// Each group gets such commands, which use the rows of any of its partitions.
    Group,
    /// It uses the rows of the root, and of the partitions that stay there: partition 0, and those with volumes.
    Root,
    /// It is about one dataset. For a bucket its home is that bucket's partition, and for volumes or the accounts it is the root.
    Dataset,
    /// It uses rows of the root together with those of any partition. With several groups it has to be taken apart.
    Everywhere,
}

#[cfg(test)]
mod tests {
    use super::{Partition, VOLUME_PARTITION, bucket_partitions};

    #[test]
    fn buckets_share_the_partition_of_volumes_only_where_there_is_no_other() {
        assert!(bucket_partitions(16).eq((1..16).map(Partition)));
        assert!(bucket_partitions(1).eq([VOLUME_PARTITION]) && bucket_partitions(0).eq([VOLUME_PARTITION]));
    }
}
