//! What a standby does to a bucket: it writes rows as the primary has them, and takes the users' snapshots again.
//!
//! Rows come from another cluster, so each is checked before it is stored: one that failed to decode later would stop every
//! replica. Versions and parts count in the bucket's usage, and are written by the metaserver.

use proto::bucket::SettingEntry;
use proto::keys::table;
use proto::rows::{ObjectRow, UploadRow, Versioning};
use proto::site::content::BucketDescription;
use proto::site::rows::UserSnapshot;
use proto::tree::errno::Errno;
use proto::tree::rows::{DentryRow, InodeRef, InodeRow, OrphanRow, PartsRow, Piece, XattrRow};
use types::ids::Tick;

use crate::inode::NUMBER_MAX;
use crate::rows::{BucketState, Result, require};
use crate::store::{self, LIVE, Tree};
use crate::{content, keys, s3_rows, setting_copies, snapshots};

/// Makes the bucket read-only or writable after its dataset's role has changed. Requested snapshots that still wait for
/// mounts are given up.
pub fn set_read_only(tree: &mut Tree<'_>, is_read_only: bool) {
    tree.head.is_read_only = is_read_only;
    tree.head.requested.clear();
    // Orphans that were purged here may come back with a diff.
    tree.head.purged_orphan = 0;
}

/// See [`proto::tree::rows::TreeRow::reader_tick`].
pub fn set_reader_tick(tree: &mut Tree<'_>, tick: Option<Tick>) {
    tree.head.reader_tick = tick.map(|tick| tick.0);
}

pub fn describe(tree: &mut Tree<'_>, described: &BucketDescription) -> Result<()> {
    require(described.last_inode <= NUMBER_MAX, Errno::Invalid)?;
    snapshots::set_schedule(tree, described.schedule)?;
    let head = &mut tree.head;
    head.hides_snapshots = described.hides_snapshots;
    head.has_quotas |= described.has_quotas;
    head.last_inode = head.last_inode.max(described.last_inode);
    head.last_orphan = head.last_orphan.max(described.last_orphan);
    Ok(())
}

/// Oldest first.
pub fn user_snapshots(tree: &Tree<'_>) -> Result<Vec<UserSnapshot>> {
    let rows = snapshots::all(tree)?.into_iter();
    Ok(rows
        .map(|row| UserSnapshot {
            name: row.name,
            created_ms: row.created_ms,
            is_automatic: row.is_automatic,
            local: row.tick.into(),
            ..UserSnapshot::default()
        })
        .collect())
}

/// Takes a user's snapshot of the current state, regardless of quotas, and returns its tick. Fails with `Exists` if the
/// name is taken, and with `TooMany` if the bucket has too many snapshots.
pub fn take_user_snapshot(tree: &mut Tree<'_>, snapshot: &UserSnapshot) -> Result<u32> {
    crate::valid_names::check_name(snapshot.name.as_bytes())?;
    match snapshots::obstacle(tree, &snapshot.name)? {
        Some(errno) => Err(errno.into()),
        None => snapshots::take(tree, snapshot.name.clone(), snapshot.is_automatic, snapshot.created_ms),
    }
}

/// Takes the snapshot of a diverged state, under a name that is free. It may exceed the limit on snapshots, because a
/// role change must not fail for that reason.
pub fn take_diverged(tree: &mut Tree<'_>, name: String) -> Result<u32> {
    snapshots::take(tree, name, false, tree.now_ms)
}

/// The settings and the versioning that the copies hold in the snapshot of a tick. The head's tick gives the present ones.
pub fn copied_settings(tree: &Tree<'_>, tick: Tick) -> Result<BucketState> {
    let mut state = BucketState::default();
    for (key, value) in tree.values_at_tick(tick, &[keys::SETTING], &[keys::SETTING], usize::MAX)? {
        match (key.get(1).copied(), store::unstamped(&value)) {
            (Some(setting_copies::VERSIONING), [mode]) => {
                state.versioning = Versioning::try_from(i32::from(*mode)).unwrap_or_default();
            }
            (Some(kind), value) => {
                state.settings.push(SettingEntry { kind: kind.into(), value: Some(value.to_vec().into()) })
            }
            (None, _) => {}
        }
    }
    Ok(state)
}

/// Writes a row that names no blob, or with `None` removes it.
pub fn write_row(tree: &mut Tree<'_>, key: &[u8], value: Option<&[u8]>) -> Result<()> {
    require(value.is_none_or(|value| is_sound(key, value)) && is_plain(keys::table(key)), Errno::Invalid)?;
    require(crate::mirror_pages::travels(key), Errno::Invalid)?;
    let mut value = value.map(<[u8]>::to_vec);
    // Each site counts for itself how many bytes its snapshots keep of an orphan, so the primary's count is not copied.
    if keys::table(key) == keys::ORPHAN {
        let held = tree.get::<OrphanRow>(LIVE, key)?.map_or(0, |row| row.snapshot_bytes);
        tree.release_bytes(held);
        let row = value.and_then(|value| proto::decode::<OrphanRow>(&value).ok());
        value = row.map(|row| proto::encode(&OrphanRow { snapshot_bytes: 0, ..row }));
    }
    match value {
        Some(value) => tree.put_bytes(key, &value).map(drop),
        None => tree.delete(key),
    }
}

/// Makes the range of a piece a hole.
pub fn remove_piece(tree: &mut Tree<'_>, key: &[u8], piece: &Piece) -> Result<()> {
    let inode = keys::number(key, 0);
    let end = content::end_of(piece.start, piece.len)?;
    require(inode <= NUMBER_MAX && piece.len > 0 && key == content::key_of(inode, piece), Errno::Invalid)?;
    let found = content::pieces_of(tree, inode, piece.start..end, usize::MAX)?;
    content::cut_out(tree, inode, found, piece.start..end).map(drop)
}

/// Puts a piece in place of what its range had. It takes over a reference to its blob.
pub fn write_piece(tree: &mut Tree<'_>, key: &[u8], piece: &Piece) -> Result<()> {
    let inline_len = if piece.blob == 0 { piece.len } else { 0 };
    require(piece.inline.len() as u64 == inline_len && piece.inline.len() <= content::INLINE_LEN_MAX, Errno::Invalid)?;
    remove_piece(tree, key, piece)?;
    tree.put(key, piece)
}

/// Whether the snapshot of a tick has a version, as the current object or as an old one.
pub fn has_version(tree: &Tree<'_>, tick: Tick, key: &[u8], version: &ObjectRow) -> Result<bool> {
    let identity = |row: &ObjectRow| (row.id(), row.modified_ms, row.body.first_blob());
    for place in s3_rows::places_of_version(key, version)? {
        let found = tree.value_at_tick(tick, &place)?.map(|value| store::decode::<ObjectRow>(&value)).transpose()?;
        if found.is_some_and(|found| identity(&found) == identity(version)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// What a copied row of the accounts is about, for an operator; `None` if it only indexes others.
pub fn describe_account_row(key: &[u8]) -> Option<String> {
    let (what, name) = match key.get(1..)? {
        [table::ENTITY, rest @ ..] => ("", rest.get(8..)?),
        [table::ACCESS_KEY, id @ ..] => ("key/", id),
        [table::KMS, _, name @ ..] => ("kms-key/", name),
        [table::ACCOUNT_USAGE, account @ ..] => ("quota/", account),
        _ => return None,
    };
    Some(format!("{what}{}", String::from_utf8_lossy(name)))
}

fn is_plain(table: u8) -> bool {
    keys::is_seen_by_snapshots(table)
        && !matches!(table, keys::PIECE | keys::OBJECT | keys::OLD_VERSION | keys::UPLOAD_PART)
}

fn is_sound(key: &[u8], value: &[u8]) -> bool {
    let has_number = key.len() > 8;
    match keys::table(key) {
        keys::INODE => has_number && proto::decode::<InodeRow>(value).is_ok(),
        keys::DENTRY => has_number && proto::decode::<DentryRow>(value).is_ok(),
        keys::COOKIE => has_number && proto::decode::<InodeRef>(value).is_ok(),
        keys::XATTR => has_number && proto::decode::<XattrRow>(value).is_ok(),
        keys::PARTS => has_number && proto::decode::<PartsRow>(value).is_ok(),
        keys::ORPHAN => has_number && proto::decode::<OrphanRow>(value).is_ok(),
        keys::UPLOAD => has_number && proto::decode::<UploadRow>(value).is_ok(),
        keys::LINK | keys::REMOVAL | keys::TOMBSTONE => has_number && value.is_empty(),
        keys::SETTING => key.len() == 2,
        _ => key.len() > 2,
    }
}
