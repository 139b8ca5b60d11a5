//! The backup of a flat bucket: each current object is a file at the path of its key, and each old version one below that path in
//! another directory.

use proto::remote::archive::{ArchivedRow, LeftOut, NodeRows};
use proto::remote::query::VersionChange;
use proto::remote::questions;
use proto::rows::ObjectRow;
use proto::site::content::Source;
use restic::id::Id;
use restic::tree::{Node, NodeKind};
use tree::keys::OBJECT;

use super::content::{Content, Segment};
use super::draft::{Draft, enter_or_make};
use crate::backup::layout::{self, VERSIONS, beside_directory, node_name};
use crate::error::Result;
use crate::repository::editor::{DirectoryHandle, Editor};

/// Where a version lies.
struct VersionPath {
    is_current: bool,
    directories: Vec<Vec<u8>>,
    name: Vec<u8>,
}

impl VersionPath {
    /// By their names the old versions of a key go from the newest to the oldest.
    fn new(key: &str, row: &ObjectRow, is_current: bool) -> VersionPath {
        let mut directories: Vec<Vec<u8>> = key.split('/').map(node_name).collect();
        let old_name = || format!("{:016x}{}", !row.version, if row.delete_marker { "-deleted" } else { "" }).into();
        let name = if is_current { directories.pop().expect("a split has a part") } else { old_name() };
        VersionPath { is_current, directories, name }
    }
}

struct NewVersion {
    path: VersionPath,
    row: ObjectRow,
    archived: ArchivedRow,
}

pub(super) async fn save(draft: &mut Draft<'_>) -> Result<()> {
    draft
        .for_each_page(questions::Versions(draft.diff()), async |draft, page| save_page(draft, page.versions).await)
        .await?;
    // The diff does not have the unchanged versions that an earlier backup has left out.
    let rows = draft.left_out.values().filter_map(|item| item.row.clone());
    let again =
        rows.map(|ArchivedRow { key, value }| VersionChange { key, before: None, after: Some(value) }).collect();
    save_page(draft, again).await
}

async fn save_page(draft: &mut Draft<'_>, changes: Vec<VersionChange>) -> Result<()> {
    let mut versions = Vec::new();
    let mut contents = Vec::new();
    let decode = |value: &[u8]| proto::decode::<ObjectRow>(value).map_err(|_| layout::malformed());
    for VersionChange { key, before, after } in changes {
        draft.limit_memory().await?;
        let name = tree::s3_rows::object_key(&key).map_err(|_| layout::malformed())?;
        let is_current = key[0] == OBJECT;
        draft.left_out.remove(&key);
        if let Some(before) = before {
            remove(draft, &VersionPath::new(&name, &decode(&before)?, is_current)).await?;
        }
        let Some(value) = after else { continue };
        let row = decode(&value)?;
        let unread = || {
            Segment::Unread(
                row.body
                    .blobs
                    .iter()
                    .map(|part| Source { blob: part.blob, len: part.len, ..Source::default() })
                    .collect(),
            )
        };
        let segment = former_content(draft, &name, &row).await?.map_or_else(unread, Segment::Stored);
        versions.push(NewVersion {
            path: VersionPath::new(&name, &row, is_current),
            row,
            archived: ArchivedRow { key, value },
        });
        contents.push(Content { name, segments: vec![segment] });
    }
    let saved = draft.content().save(&contents).await?;
    for ((NewVersion { path, row, archived }, blobs), Content { name, .. }) in
        versions.into_iter().zip(saved).zip(contents)
    {
        let Some(blobs) = blobs else {
            draft.leave_out(archived.key.clone(), LeftOut { name, row: Some(archived) })?;
            continue;
        };
        let time = restic::times::format_ms(row.modified_ms);
        let node = Node {
            size: row.body.blobs.iter().map(|part| part.len).sum(),
            content: Some(blobs),
            bixi: proto::encode(&NodeRows { rows: vec![archived], data: Vec::new() }),
            mtime: time.clone(),
            atime: time.clone(),
            ctime: time,
            ..Node::plain(NodeKind::File, &path.name[..])
        };
        draft.limit_memory().await?;
        put(draft, &path, node).await?;
    }
    Ok(())
}

/// The blobs of a version that the backup before has: it has only got tags or a lock, or is no longer the current one.
async fn former_content(draft: &mut Draft<'_>, key: &str, row: &ObjectRow) -> Result<Option<Vec<Id>>> {
    if draft.base == 0 {
        return Ok(None);
    }
    for path in [true, false].map(|is_current| VersionPath::new(key, row, is_current)) {
        let top = draft.former_directory(top_of(draft, &path)).await?;
        let Some(directory) = descend(&mut draft.former, top, &path.directories).await?.and_then(|mut all| all.pop())
        else {
            continue;
        };
        for name in [beside_directory(&path.name), path.name] {
            let Some(node) = draft.former.get(directory, &name).await?.filter(|node| node.kind == NodeKind::File)
            else {
                continue;
            };
            let former =
                layout::rows_of(node)?.rows.first().and_then(|former| proto::decode::<ObjectRow>(&former.value).ok());
            if former.is_some_and(|former| (&former.body, former.modified_ms) == (&row.body, row.modified_ms)) {
                return Ok(node.content.clone());
            }
        }
    }
    Ok(None)
}

fn top_of(draft: &Draft<'_>, path: &VersionPath) -> &'static str {
    if path.is_current { draft.main() } else { VERSIONS }
}

/// `top` and the directories below it; `None` if one is missing.
async fn descend(
    editor: &mut Editor<'_>,
    top: DirectoryHandle,
    names: &[Vec<u8>],
) -> Result<Option<Vec<DirectoryHandle>>> {
    let mut all = vec![top];
    for name in names {
        let Some(next) = editor.enter(all[all.len() - 1], name).await? else { return Ok(None) };
        all.push(next);
    }
    Ok(Some(all))
}

/// Removes a version from the backup's tree, and also the directories that this leaves empty.
async fn remove(draft: &mut Draft<'_>, path: &VersionPath) -> Result<()> {
    let top = draft.directory(top_of(draft, path)).await?;
    let editor = &mut draft.editor;
    let Some(directories) = descend(editor, top, &path.directories).await? else { return Ok(()) };
    let last = directories[directories.len() - 1];
    if editor.remove(last, &beside_directory(&path.name)).await?.is_none() && is_file(editor, last, &path.name).await? {
        editor.remove(last, &path.name).await?;
    }
    for (&[parent, directory], name) in directories.array_windows().zip(&path.directories).rev() {
        if editor.first(directory).is_some() {
            break;
        }
        editor.remove(parent, name).await?;
        move_file(editor, parent, &beside_directory(name), name.clone()).await?;
    }
    Ok(())
}

async fn put(draft: &mut Draft<'_>, path: &VersionPath, mut node: Node) -> Result<()> {
    let mut directory = draft.directory(top_of(draft, path)).await?;
    let editor = &mut draft.editor;
    for name in &path.directories {
        move_file(editor, directory, name, beside_directory(name)).await?;
        directory = enter_or_make(editor, directory, name).await?;
    }
    if editor.get(directory, &path.name).await?.is_some_and(|other| other.kind == NodeKind::Dir) {
        node.name = beside_directory(&path.name);
    }
    editor.put(directory, node).await
}

async fn is_file(editor: &mut Editor<'_>, directory: DirectoryHandle, name: &[u8]) -> Result<bool> {
    Ok(editor.get(directory, name).await?.is_some_and(|node| node.kind == NodeKind::File))
}

/// Gives a file another name, if there is one.
async fn move_file(editor: &mut Editor<'_>, directory: DirectoryHandle, from: &[u8], name: Vec<u8>) -> Result<()> {
    if is_file(editor, directory, from).await?
        && let Some(node) = editor.remove(directory, from).await?
    {
        editor.put(directory, Node { name, ..node }).await?;
    }
    Ok(())
}
