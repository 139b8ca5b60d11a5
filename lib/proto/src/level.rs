//! Feature levels: what a cluster may write, so that versions can be mixed and rolled back.
//!
//! A new cluster begins at the level of the program that creates it. A newer program serves a cluster of a lower level
//! and writes only what that level knows, until an operator runs `bixi cluster finalize`. Then the level rises in Raft,
//! directories record it in their identity, and older programs refuse them.
//!
//! | level | since it |
//! |---|---|
//! | 1 | the first |
//! | 2 | chunks are transcoded, redundancy is changed; buckets go to the trash |
//! | 3 | there are volumes |
//! | 4 | volumes have snapshots, clones and limits |
//! | 5 | volumes can be encrypted |
//! | 6 | volumes go to the trash; their owners are asked to make them smaller, and to flatten clones; no chunk is granted on a drained disk |
//! | 7 | unfinished uploads go with their bucket; objects keep the checksums of their parts; writes can ask for another ETag than one; a re-attach names the volume by number; a disk is not lost because another one lies at its path |
//! | 8 | detached volumes are compacted |
//! | 9 | idle uploads are removed; chunks of a lost disk or an ended session are changed by pages |
//! | 10 | tree buckets |
//! | 11 | bucket settings, versions, object lock, lifecycle, quotas, accounts, encrypted objects; the cluster clock |
//! | 12 | an open chunk that nothing refers to is sealed empty when too many of its shards are lost |
//! | 13 | an import never goes over a client's write, delete or expiry; trees can hide `.snap`; writes clear set-id bits; principals are bound to ids; a restore rewrites settings; console sessions are revoked; events have metadata |
//! | 14 | stores keep a journal beside their checkpoint, and further data files; disks have a device class; voters spread over zones, and there can be five; the metadata has a backup, and can be recovered; ended sessions are deleted; a huge object is released by pages |
//! | 15 | a disk that was given up may return; nodes have maintenance; the rebuild delay is a setting; the root encryption key is replaced |
//! | 16 | mounts cache under read leases; the units of a tree count their changes |
//! | 17 | mounts get write delegations; files have ACLs and capabilities, share bytes and can be made without a name; directories count holes |
//! | 18 | accounts own volumes; their quotas cover trees, volumes and snapshots; secrets are sealed by a random key |
//! | 19 | exports of volumes, snapshots and directories; volumes of provisioners, and snapshots that outlive their volume |
//! | 20 | flat buckets have snapshots; rows are indexed for diffs; buckets are cloned |
//! | 21 | a second site mirrors buckets, trees, volumes and accounts; volumes form groups |
//! | 22 | remotes in other S3 stores; backups into them, and restores |
//! | 23 | storage classes in remotes; the metadata's backup has a copy in one |
//! | 24 | a copy of a bucket keeps the restrictions of its source; a drill knows its clones by their rows, not by their names; counters saturate |
//! | 25 | all counters in rows saturate in both directions, and the cluster's row records each of them |
//! | 26 | a site that has gone back in time is noticed; a standby passes over unreadable objects and limits a tenant's history; lifecycle rules spare unsent versions and copy shared bytes; backups are rehearsed; remotes get another address, a proxy, or are given up |
//! | 27 | delegations are rows; a queue is applied up to its first conflict, and the rest goes to `lost+found`; mounts are evicted; an object names the upload that made it; a tree has folder markers; a standby counts the rows in its history |
//! | 28 | a seal without a shard to spare keeps the other shards as bad ones; a disk can be slow by design; repair's share of the disks' time is a setting |
//! | 29 | a chunk whose unacknowledged end has lost its only shards is shortened |
//! | 30 | aged chunks are compressed; sessions record the level that their program knows |
//! | 31 | sectors of the Raft log have stamps; every mount reserves locks; buckets are indexed by account |
//! | 32 | accounts have rate limits and can be suspended; usage has a ledger; volumes keep their claims and their ids in other clusters |
//! | 33 | clients of NFS version 4 and their locks; exports of directories have holders |
//! | 34 | objects are renamed and appended to; buckets are websites; event targets and the groups for signing in are stored |
//! | 35 | the blobs of files move to remotes; a tree is changed by paths |
//! | 36 | groups of volumes, root keys, and the trash and clones of each account have indexes; a volume leaves its group when it changes its account, or when the group ends while it is in the trash |
//! | 37 | the clones of each bucket, the KMS keys that it has used, and retired KMS keys have indexes; the blobs of huge files are released by pages |
//! | 38 | a move gives up bytes that no shard has; a volume's records repeat the ranges of the one before, and its index knows doubtful ranges; a directory's small files have second copies; the leader stores the progress of periodic checks, and marks expanded chunks |
//! | 39 | edits name the tags and grants that they were judged on; names of those who sign in are bound; a drill has its own count of each quota; accounts have shares of event queues and streams; an undone transfer of a volume frees its chunks |
//! | 40 | restores of cold data are queued by account; a session goes on after any number of commands that never reached the log |
//! | 41 | lasting opens and share denials of NFS clients are stored, and keep deleted files, which count against quotas; a client has several sessions at one gateway; the small pieces of a file go to a remote as one blob, and a copy by S3 shares cold pieces |
//! | 42 | large changes of a volume go straight into stripes; an object whose bytes change loses the MD5 that rclone keeps |
//! | 43 | new volumes are made in partition 0, and new buckets in the other partition that has the fewest |
//! | 44 | root keys can be wrapped by a key service; hosts are revoked with their key; the sealing key has generations, which node secrets wrap; exports and NFS clients can need TLS |
//! | 45 | exports for iSCSI; volumes have target ports and persistent reservations |
//! | 46 | sessions can sum a person's roles; people have keys of their own; the operator creates buckets in other accounts |
//! | 47 | a flat bucket can be marked as holding tables; one command writes several of its keys |
//! | 48 | a bucket that begins to follow a store records whether it remembers deletes of an earlier migration |

pub const FIRST: u64 = 1;
/// The level of this version.
pub const CURRENT: u64 = 48;
/// From this level on chunks are transcoded, redundancy can be changed and buckets go to the trash.
pub const TRANSCODE: u64 = 2;
/// From this level on there are volumes.
pub const VOLUMES: u64 = 3;
/// From this level on volumes have snapshots, clones and limits.
pub const SNAPSHOTS: u64 = 4;
/// From this level on volumes can be encrypted.
pub const ENCRYPTION: u64 = 5;
/// From this level on volumes go to the trash, and owners are asked to make them smaller.
pub const VOLUME_TRASH: u64 = 6;
/// From this level on clones are flattened.
pub const FLATTEN: u64 = 6;
/// From this level on a grant that names a drained disk is refused.
pub const NO_GRANT_ON_DRAINED: u64 = 6;
/// From this level on a bucket can be deleted that holds unfinished uploads and nothing else.
pub const UPLOADS_GO_ALONG: u64 = 7;
/// From this level on objects keep the checksums of their parts.
pub const PART_CHECKSUMS: u64 = 7;
/// From this level on a write can have the condition that the object's ETag differs from a given one.
pub const OTHER_ETAG: u64 = 7;
/// From this level on a disk is not lost at once when another store registers at its node and path.
pub const KEEPS_REPLACED: u64 = 7;
/// From this level on a re-attach gets the same volume, never another of its name.
pub const SAME_VOLUME: u64 = 7;
/// From this level on a volume can be attached for maintenance only, and any other attach takes it over.
pub const IDLE_MAINTENANCE: u64 = 8;
/// From this level on idle uploads are removed.
pub const UPLOADS_EXPIRE: u64 = 9;
/// From this level on the loss of a disk and the end of a session change their chunks by pages, not in one command.
pub const PAGES: u64 = 9;
/// From this level on there are tree buckets.
pub const TREES: u64 = 10;
/// From this level on buckets have settings, versions and usage, objects have tags, locks and keys, and there are accounts.
pub const S3_SETTINGS: u64 = 11;
/// From this level on an open chunk that has lost too many shards is sealed empty if nothing refers to it.
pub const EMPTY_SEALS: u64 = 12;
/// From this level on an imported version is placed below what a client wrote, whatever the bucket's versioning was.
pub const SAFE_IMPORTS: u64 = 13;
/// From this level on an event has the content type and the user metadata of its object.
pub const EVENT_METADATA: u64 = 13;
/// From this level on the principals of policies are bound to unique ids.
pub const BOUND_PRINCIPALS: u64 = 13;
/// From this level on a restore changes the settings that name the bucket, in the same command.
pub const RESTORED_SETTINGS: u64 = 13;
/// From this level on the end of a console session is stored.
pub const REVOKED_SESSIONS: u64 = 13;
/// From this level on a tree can hide `.snap`, and a change of content can clear set-user-id and set-group-id.
pub const TREE_GUARDS: u64 = 13;
/// From this level on the Raft log is kept for absent members up to the size of the state.
pub const LONG_LOG: u64 = 14;
/// From this level on a store keeps a base and a journal instead of one checkpoint file, and further data files.
pub const STORE_JOURNAL: u64 = 14;
/// From this level on disks have a device class, and a directory can be kept for the metadata alone.
pub const DEVICE_CLASSES: u64 = 14;
/// From this level on voters spread over zones and racks, and there can be five.
pub const SPREAD_VOTERS: u64 = 14;
/// From this level on the metadata can have backups. A recovery raises a cluster to it.
pub const RECOVERY: u64 = 14;
/// From this level on the rows of ended sessions are deleted.
pub const SESSIONS_PURGED: u64 = 14;
/// From this level on no command releases all extents of a huge object, or scans all rows that earlier ones deleted.
pub const BOUNDED_DELETES: u64 = 14;
/// From this level on a disk that was given up may return, and operators say how long a silent one is waited for.
pub const RETURNING_DISKS: u64 = 15;
/// From this level on the root encryption key can be replaced.
pub const ROOT_KEY_ROTATION: u64 = 15;
/// From this level on mounts get read leases, and a command changes only units of a tree that were recalled for it.
pub const READ_LEASES: u64 = 16;
/// From this level on mounts get write delegations, and reserve inode numbers and locks.
pub const WRITE_BACK: u64 = 17;
/// From this level on files have ACLs and capabilities, share bytes and can be made without a name, and directories count holes.
pub const LINUX_FILES: u64 = 17;
/// From this level on accounts own volumes, their quotas cover all services, and hosts do not have the key that seals secrets.
pub const TENANTS: u64 = 18;
/// From this level on there are exports.
pub const EXPORTS: u64 = 19;
/// From this level on volumes keep what a provisioner has asked for, and snapshots are usable in the trash.
pub const PROVISIONING: u64 = 19;
/// From this level on flat buckets have snapshots, and buckets of both kinds have diffs and clones.
pub const BUCKET_SNAPSHOTS: u64 = 20;
/// From this level on a cluster can be paired with a second site, and volumes form groups.
pub const SITES: u64 = 21;
/// From this level on there are remotes, and backups in them.
pub const REMOTES: u64 = 22;
/// From this level on storage classes can lie in remotes.
pub const TIERING: u64 = 23;
/// From this level on a copy of a bucket remembers its source, and withholds the objects that the source no longer has.
pub const BUCKET_COPIES: u64 = 24;
/// From this level on a drill clones datasets of any name, and a name that ends in `.drill` is mirrored as any other.
pub const DRILL_NAMES: u64 = 24;
/// From this level on no stored counter wraps below zero, and the cluster's row records some of those that have saturated.
pub const SATURATING_COUNTERS: u64 = 24;
/// From this level on no stored counter wraps at all, and the cluster's row records any that has saturated.
pub const ALL_COUNTERS_CHECKED: u64 = 25;
/// From this level on the mirror's snapshots have random stamps, a primary remembers which ones it has offered, and blob
/// numbers follow the wall clock. A standby records the objects that it lacks, and the bytes that it holds for each account.
pub const PROVEN_MIRROR: u64 = 26;
/// From this level on lifecycle rules spare versions that wait for replication, and copy shared bytes before a transition.
pub const CAREFUL_LIFECYCLE: u64 = 26;
/// From this level on rehearsals of restores are recorded, and a backup at a standby has the age of its data.
pub const PROVEN_BACKUPS: u64 = 26;
/// From this level on a remote can get another address, a proxy, a session token and a storage class, or be given up.
pub const REMOTE_OPTIONS: u64 = 26;
/// From this level on delegations outlast an outage, mounts save the changes that they cannot commit, and they can be evicted.
pub const DURABLE_DELEGATIONS: u64 = 27;
/// From this level on an object names the multipart upload that made it.
pub const COMPLETED_UPLOADS: u64 = 27;
/// From this level on a directory that S3 made only for the keys below it is no object, and a deleted folder marker stays deleted.
pub const FOLDER_MARKERS: u64 = 27;
/// From this level on the rows that a standby keeps as history count against their account's share.
pub const HISTORY_ROWS_COUNTED: u64 = 27;
/// From this level on a seal that leaves no shard to spare keeps the other shards in the row, marked as bad.
pub const SEALS_KEEP_SHARDS: u64 = 28;
/// From this level on an operator can say that a disk is slow by design. Programs of this level answer echoes and probes.
pub const SICK_PARTS: u64 = 28;
/// From this level on repair's share of the disks' time is a setting.
pub const REPAIR_SHARE: u64 = 28;
/// From this level on a sealed chunk can be shortened to what its remaining shards hold.
pub const SHORTENED_CHUNKS: u64 = 29;
/// From this level on chunks can be compressed. Programs of this level read such chunks.
pub const COMPRESSION: u64 = 30;
/// From this level on the sectors of the Raft log have stamps.
pub const STAMPED_LOG: u64 = 31;
/// From this level on a mount can reserve the locks of a file without a delegation.
pub const RECALLABLE_LOCKS: u64 = 31;
/// From this level on one command can write to a file and then change its attributes.
pub const WRITES_WITH_ATTRIBUTES: u64 = 31;
/// From this level on buckets are indexed by their accounts.
pub const OWNED_BUCKETS: u64 = 31;
/// From this level on accounts have rate limits and can be suspended, and the operator's limits of a volume bind its tenant.
pub const TENANT_LIMITS: u64 = 32;
/// From this level on what accounts store and transfer is recorded by the hour.
pub const LEDGER: u64 = 32;
/// From this level on a volume keeps its claim, its class's terms for the trash, and its ids in other clusters.
pub const PORTABLE_CLAIMS: u64 = 32;
/// From this level on NFS version 4 is served, and the export of a directory can be for one machine.
pub const NFS4: u64 = 33;
/// From this level on objects can be renamed and appended to.
pub const OBJECT_EDITS: u64 = 34;
/// From this level on a bucket can have a website configuration.
pub const WEBSITES: u64 = 34;
/// From this level on the operator can store event targets, and map groups to roles.
pub const OPERATOR_SETTINGS: u64 = 34;
/// From this level on lifecycle rules move the blobs of files to remotes. Programs of this level read such files.
pub const COLD_FILES: u64 = 35;
/// From this level on the files and directories of a tree can be changed by their paths.
pub const TREE_PATHS: u64 = 35;
/// From this level on groups of volumes, root keys, and the trash and clones of each account have indexes.
pub const SECONDARY_INDEXES: u64 = 36;
/// From this level on a group has only volumes of its account, and a restored volume does not return to a group that has ended.
pub const GROUPS_OF_ONE_ACCOUNT: u64 = 36;
/// From this level on the clones of each bucket, the KMS keys that it has used, and retired KMS keys have indexes.
pub const KEY_AND_CLONE_INDEXES: u64 = 37;
/// From this level on a command queues the blobs of files that are beyond its bound, as it does those of objects.
pub const BOUNDED_FILE_DELETES: u64 = 37;
/// From this level on a move gives up the bytes that no shard has, and volumes can tell which blocks a lost record has changed.
pub const BOUNDED_DAMAGE: u64 = 38;
/// From this level on a rename, an append or a truncation is refused if the tags or grants of its object have changed since they were judged.
pub const JUDGED_EDITS: u64 = 39;
/// From this level on the name of a person who signs in belongs to the first subject that has had it.
pub const BOUND_NAMES: u64 = 39;
/// From this level on a drill has a count of its own against an account's quota, and a standby counts an object with appends once.
pub const STANDINGS: u64 = 39;
/// From this level on accounts have shares of a target's events and of a remote's streams, and a tenant needs a grant for a target.
pub const SHARED_QUEUES: u64 = 39;
/// From this level on a site learns which mappings of groups and storage classes the other one has.
pub const SITE_SETTINGS: u64 = 39;
/// From this level on a standby frees the chunks of a volume's transfer when it undoes that.
pub const UNDONE_VOLUMES_FREED: u64 = 39;
/// From this level on each account has a queue of its own for restores of cold data.
pub const RESTORES_BY_ACCOUNT: u64 = 40;
/// From this level on a session goes on after any number of commands that never reached the log.
pub const SKIPPED_SEQUENCES: u64 = 40;
/// From this level on the opens of NFS clients are stored, and a client can have several sessions.
pub const NFS_OPENS: u64 = 41;
/// From this level on the small pieces of a file go to a remote as one blob, and a copy by S3 shares the pieces of a cold file.
pub const SHARED_COLD_BYTES: u64 = 41;
/// From this level on large changes of a volume go straight into stripes. Programs of this level replay them.
pub const STRIPED_CHANGES: u64 = 42;
/// From this level on an object whose bytes change loses [the MD5 that rclone keeps](crate::object_edits::MD5_OF_RCLONE).
pub const NO_STALE_MD5: u64 = 42;
/// From this level on the metadata chooses the partition of a new bucket, and restores and the mirror keep buckets and volumes apart.
pub const VOLUMES_APART: u64 = 43;
/// From this level on a directory can hold its root keys wrapped by a key service, and the cluster records keys that have lain plain.
pub const WRAPPED_ROOT_KEYS: u64 = 44;
/// From this level on the hosts of a deleted access key can be revoked.
pub const REVOKED_HOSTS: u64 = 44;
/// From this level on all secrets that a node holds can be replaced.
pub const SECRET_ROTATION: u64 = 44;
/// From this level on an export can demand TLS, and the row of an NFS client records it.
pub const NFS_TLS: u64 = 44;
/// From this level on exports can be for iSCSI, and volumes have persistent reservations. Programs of this level enforce them.
pub const ISCSI: u64 = 45;
/// From this level on a session can sum a person's roles, and people have keys of their own.
pub const PERSONAL_RIGHTS: u64 = 46;
/// From this level on the operator can create a bucket in another account.
pub const BUCKETS_FOR_ACCOUNTS: u64 = 46;
/// From this level on the leader tells how far each backup of the metadata is, which a migration needs to delete from the old store.
/// A bucket remembers such stores, and keeps its delete markers while it follows a store.
pub const MOVES_IN_PLACE: u64 = 46;
/// From this level on a flat bucket can hold tables. Programs of this level keep S3 away from such a bucket.
pub const TABLES: u64 = 47;
/// From this level on a bucket that begins to follow a store records whether it has tombstones already.
pub const FRESH_FOLLOWING: u64 = 48;
/// The feature level that is assumed for a mount which does not report one. Only one release had such mounts.
pub const OF_FIRST_MOUNTS: u64 = 12;
