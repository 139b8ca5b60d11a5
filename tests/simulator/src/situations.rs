//! Coverage marks: situations that a run of many seeds must reach, or it proves less than it seems to.
//!
//! The code sets marks with `Platform::cover`, and each fault records its kind. A name that is not listed here is a
//! violation, so that the lists stay true; one that was never reached is reported.

/// Marks set by the code.
pub const PLACES: &[&str] = &[
    "vote state written",
    "bucket is purged",
    "bucket is restored",
    "chunk is transcoded",
    "chunks are read in several pages",
    "joined replica votes",
    "log ended in a torn write",
    "log has lost its end",
    "log segment removed",
    "log write under way",
    "log written, vote state not",
    "replica starts a new incarnation",
    "recovering replica has all log ends",
    "replica that stopped is started again",
    "restarted replica stops waiting",
    "seal is committed",
    "shard is rebuilt",
    "shards of a lost disk are dropped",
    "snapshot fetched",
    "snapshot in place",
    "states of replicas are compared",
    "state flushed",
    "vote during recovery",
    "vote refused during recovery",
];

/// Marks about volumes, set by the code or the workload.
pub const VOLUMES: &[&str] = &[
    "chunk of a volume is kept for a snapshot",
    "clone is deleted",
    "clone is flattened in part",
    "clone is to be flattened",
    "deleted volumes are gone",
    "volume chunk is compacted",
    "volume chunk is copied out",
    "volume comes back from the trash",
    "volume could not be detached",
    "volume goes back to a snapshot",
    "volume in the trash is given up",
    "volume index is half stored",
    "volume is attached",
    "volume edge is encrypted again",
    "volume is cleared behind its new end",
    "volume is cloned",
    "volume is cut and grows again",
    "volume is encrypted",
    "volume is taken from its maintenance owner",
    "volume is taken over with writes under way",
    "volume journal is sealed",
    "volume range is defragmented",
    "volume replay goes on behind a snapshot",
    "volume snapshot is taken",
    "volume snapshots are compared",
    "idle volume was maintained",
    "forgotten volume is given up",
    "volume write wins over a move",
    "volume's owner was fenced",
];

/// Marks that need a rare coincidence; a run need not reach them.
pub const RARE: &[&str] = &[
    "log is shorter than was acknowledged",
    "snapshot offer is repeated",
    "diverged replica drops its state",
    "node goes back",
    "older node is shut out",
    "volume change that failed is settled",
    "volume is taken over while it is attached",
];

/// Kinds of faults, and what only one of them leads to.
pub const FAULTS: &[&str] = &[
    "chunkservers go dark behind a seal",
    "clock jumps",
    "damage to a metaserver",
    "disk comes back with old content",
    "disk is drained",
    "disk is full",
    "disk is lost",
    "disk is passing bad",
    "disk rots",
    "executor stalls with a rebuilt shard",
    "flushes of a metaserver fail",
    "kill -9",
    "leader is cut off from the other metaservers",
    "leader is left behind",
    "node is upgraded",
    "one-way partition",
    "owner is cut off from the metaservers",
    "owner of a volume is caught",
    "partition",
    "pause",
    "power cut",
    "power cut in a delicate place",
    "power cut of everything",
    "reactor stands still",
    "record of an open chunk rots",
    "redundancy is changed",
    "seal behind the writer's back",
    "shard that nothing names is left",
    "upgrade is finalized",
    "upgrade waits for an older node",
    "write to an open chunk goes astray",
    "write to an open chunk is lost",
    "writer gets an out-of-space error",
    "writes are lost",
    "writes go astray",
    "writes of a metaserver fail",
    "zone is lost",
];

/// Situations of the file workload, which runs only with `--files`.
pub const FILES: &[&str] = &[
    "file operation fails with EIO",
    "file operation has an unknown outcome",
    "unlinked file is read",
    "mount finds a name taken",
    "directory is not moved below itself",
    "quota refuses a change",
    "lock is refused",
    "lock ends with its session",
];

/// Reached only by seeds with versions.
pub const VERSIONS: &[&str] = &[
    "lock refuses a delete",
    "version is deleted",
    "version has expired",
    "version has changed its class",
    "version is copied by reference",
    "retention is extended",
];
