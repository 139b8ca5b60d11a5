//! The backup of a tree, with the owners, times, links and extended attributes that restic restores.
//!
//! A directory is known by its inode. If another one or none lies at its path, it is fetched from where it was in the backup
//! before. So a rename reads nothing again, and the changes need no order.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::remote::archive::{ByteRange, LeftOut, NodeRows};
use proto::remote::query::{AskPieces, FileChange, FilePage, InodePlace, PieceRange};
use proto::remote::questions;
use proto::site::content::Source;
use proto::tree::rows::{Attributes, XattrRow};
use restic::tree::{ExtendedAttribute, Node, NodeKind, mode_of};
use tree::archive::ArchivedFile;
use tree::inode::ROOT;
use tree::{keys, mode, security};

use super::content::{Content, Segment};
use super::draft::Draft;
use crate::backup::layout::{self, FileLayout, REMOVED};
use crate::error::{RemoteError, Result};
use crate::repository::editor::DirectoryHandle;

/// A shorter file that has changed is read whole.
const PARTLY_READ_LEN_MIN: u64 = 8 << 20;

/// Where the inodes of a page lie in one snapshot.
struct Places(BTreeMap<u64, InodePlace>);

impl Places {
    fn new(all: Vec<InodePlace>) -> Places {
        Places(all.into_iter().map(|place| (place.inode, place)).collect())
    }

    /// From the top down to a name; `None` if a directory above it is being purged.
    fn path_to<'a>(&'a self, place: &'a InodePlace) -> Option<Vec<&'a InodePlace>> {
        let mut path = vec![place];
        while let parent @ 1.. = path[path.len() - 1].parent {
            path.push(self.0.get(&parent).filter(|_| path.len() <= self.0.len())?);
        }
        path.reverse();
        Some(path)
    }
}

pub(super) async fn save(draft: &mut Draft<'_>) -> Result<()> {
    draft.for_each_page(questions::Files(draft.diff()), async |draft, page| save_page(draft, page.files).await).await
}

async fn save_page(draft: &mut Draft<'_>, FilePage { changes, places, former_places }: FilePage) -> Result<()> {
    let places = Places::new(places);
    let former = Places::new(former_places);
    let mut nodes = Vec::new();
    let mut contents = Vec::new();
    for FileChange { place, rows } in &changes {
        draft.limit_memory().await?;
        let Some(path) = places.path_to(place) else { continue };
        if rows.is_empty() {
            let (directory, name) = open_parent(draft, &path, &former).await?;
            if draft.editor.get(directory, &name).await?.is_some_and(|node| node.inode == place.inode) {
                draft.editor.remove(directory, &name).await?;
            }
            continue;
        }
        let file = ArchivedFile::of(rows).ok_or_else(layout::malformed)?.node;
        let (layout, segments) = plan_content(draft, place.inode, &file.attributes, &former).await?;
        let names = Vec::from_iter(path[1..].iter().map(|place| String::from_utf8_lossy(&place.name)));
        let name = format!("the file {}", names.join("/"));
        nodes
            .push((path, node_of(place.inode, &file, NodeRows { rows: rows.clone(), data: layout.listed() }, &layout)));
        contents.push(Content { name, segments });
    }
    let saved = draft.content().save(&contents).await?;
    for (((path, node), blobs), content) in nodes.into_iter().zip(saved).zip(contents) {
        draft.limit_memory().await?;
        let (directory, name) = open_parent(draft, &path, &former).await?;
        let Some(blobs) = blobs else {
            draft.editor.remove(directory, &name).await?;
            draft.leave_out(node.inode.to_string().into(), LeftOut { name: content.name, row: None })?;
            continue;
        };
        if node.kind == NodeKind::Dir {
            ensure(draft, directory, &name, node.inode, &former).await?;
            draft.editor.update(directory, &name.clone(), Node { name, ..node }).await?;
        } else {
            draft
                .editor
                .put(directory, Node { name, content: (node.kind == NodeKind::File).then_some(blobs), ..node })
                .await?;
        }
    }
    Ok(())
}

/// The directory that has the last name of a path, and that name.
async fn open_parent(
    draft: &mut Draft<'_>,
    path: &[&InodePlace],
    former: &Places,
) -> Result<(DirectoryHandle, Vec<u8>)> {
    let (mut directory, mut name) = match path[0].inode {
        ROOT => {
            draft.directory(draft.main()).await?;
            let root = draft.editor.root().await?;
            let main = draft.main();
            (
                draft.editor.enter(root, main.as_bytes()).await?.ok_or_else(layout::malformed)?,
                layout::node_name(&draft.source.name),
            )
        }
        removed => (draft.directory(REMOVED).await?, removed.to_string().into()),
    };
    for [above, place] in path.array_windows() {
        ensure(draft, directory, &name, above.inode, former).await?;
        (directory, name) =
            (draft.editor.enter(directory, &name).await?.ok_or_else(layout::malformed)?, place.name.to_vec());
    }
    Ok((directory, name))
}

/// Makes the directory of an inode lie under a name.
async fn ensure(
    draft: &mut Draft<'_>,
    directory: DirectoryHandle,
    name: &[u8],
    inode: u64,
    former: &Places,
) -> Result<()> {
    if draft.editor.get(directory, name).await?.is_some_and(|node| node.inode == inode) {
        return Ok(());
    }
    let node =
        former_node(draft, inode, former).await?.unwrap_or_else(|| Node { inode, ..Node::plain(NodeKind::Dir, "") });
    draft.editor.put(directory, Node { name: name.to_vec(), ..node }).await
}

/// The node of an inode in the backup before.
async fn former_node(draft: &mut Draft<'_>, inode: u64, former: &Places) -> Result<Option<Node>> {
    let Some(path) = former.0.get(&inode).and_then(|place| former.path_to(place)) else { return Ok(None) };
    let (top, removed) =
        if path[0].inode == ROOT { (draft.main(), None) } else { (REMOVED, Some(path[0].inode.to_string())) };
    let mut names =
        Vec::from_iter(removed.iter().map(String::as_bytes).chain(path[1..].iter().map(|place| &place.name[..])));
    let (mut directory, Some(last)) = (draft.former_directory(top).await?, names.pop()) else { return Ok(None) };
    for name in names {
        directory = draft.former.enter(directory, name).await?.ok_or_else(lacks_file)?;
    }
    // A missing node is an error, because a directory that was mistaken for a new one would lose all its unchanged
    // entries.
    draft
        .former
        .get(directory, last)
        .await?
        .filter(|node| node.inode == inode)
        .cloned()
        .map(Some)
        .ok_or_else(lacks_file)
}

fn lacks_file() -> RemoteError {
    RemoteError::Damaged("the last backup lacks a file that its snapshot has".into())
}

async fn plan_content(
    draft: &mut Draft<'_>,
    inode: u64,
    attributes: &Attributes,
    former: &Places,
) -> Result<(FileLayout, Vec<Segment>)> {
    if !mode::is_file(attributes.mode) || attributes.size == 0 {
        return Ok((FileLayout { size: 0, data: Vec::new() }, Vec::new()));
    }
    let mut old = None;
    if let Some(node) = former_node(draft, inode, former).await? {
        let rows = layout::rows_of(&node)?;
        let before = ArchivedFile::of(&rows.rows).ok_or_else(layout::malformed)?.node.attributes;
        let layout = FileLayout::new(&before, &rows.data);
        let content_of = |one: &Attributes| (one.version, one.modified, one.size, one.stored_bytes);
        if content_of(&before) == content_of(attributes) {
            return Ok((layout, vec![Segment::Stored(node.blobs().to_vec())]));
        }
        old = Some((node, layout)).filter(|(_, layout)| attributes.size >= PARTLY_READ_LEN_MIN && !layout.is_compact());
    }
    let has_holes = (1..attributes.size).contains(&attributes.stored_bytes);
    let pieces = if has_holes || old.is_some() { pieces_of(draft, inode).await? } else { Vec::new() };
    let layout = FileLayout::new(
        attributes,
        &Vec::from_iter(pieces.iter().map(|piece| ByteRange { start: piece.start, end: piece.end })),
    );
    if layout.is_compact() {
        let segments = layout.content().into_iter().map(|run| unread(inode, run)).collect();
        return Ok((layout, segments));
    }
    let mut segments = Vec::new();
    let mut planned = 0;
    let mut offset = 0;
    // Skip the last blob, because it was cut at the old end of the file and not at a content-defined boundary.
    for (id, old_layout) in old.iter().flat_map(|(node, layout)| {
        node.blobs().split_last().into_iter().flat_map(|(_, ids)| ids).map(move |id| (id, layout))
    }) {
        let Some(len) = draft.repository.plain_len(*id) else { break };
        let range = offset..offset + len;
        offset = range.end;
        // An old piece only ever gets shorter.
        if range.end <= layout.size
            && !is_written(&pieces, &range)
            && layout.data_len(range.clone()) == old_layout.data_len(range.clone())
        {
            segments.extend(unsaved(inode, &layout, planned..range.start));
            segments.push(Segment::Stored(vec![*id]));
            planned = range.end;
        }
    }
    segments.extend(unsaved(inode, &layout, planned..layout.size));
    Ok((layout, segments))
}

/// The pieces of a file. Adjacent pieces of the same age are joined.
async fn pieces_of(draft: &Draft<'_>, inode: u64) -> Result<Vec<PieceRange>> {
    let question = questions::Pieces(AskPieces { diff: draft.diff(), inode });
    let mut all = Vec::<PieceRange>::new();
    let mut next = Some(Default::default());
    while let Some(cursor) = next {
        let page = draft.job.meta.page(question.clone(), cursor).await?;
        for piece in page.pieces {
            match all.last_mut() {
                Some(last) if (last.end, last.is_new) == (piece.start, piece.is_new) => last.end = piece.end,
                _ => all.push(piece),
            }
        }
        next = page.next;
    }
    Ok(all)
}

fn is_written(pieces: &[PieceRange], range: &Range<u64>) -> bool {
    let from = pieces.partition_point(|piece| piece.end <= range.start);
    pieces[from..].iter().take_while(|piece| piece.start < range.end).any(|piece| piece.is_new)
}

/// The segments of a range that the backup before does not have.
fn unsaved(inode: u64, layout: &FileLayout, range: Range<u64>) -> Vec<Segment> {
    let mut segments = Vec::new();
    let mut at = range.start;
    for run in layout.runs_in(range.clone()).into_iter().filter(|run| !run.is_empty()) {
        segments.extend((run.start > at).then(|| Segment::Zeroes(run.start - at)));
        at = run.end;
        segments.push(unread(inode, run));
    }
    segments.extend((range.end > at).then(|| Segment::Zeroes(range.end - at)));
    segments
}

fn unread(inode: u64, run: Range<u64>) -> Segment {
    Segment::Unread(vec![Source { inode, offset: run.start, len: run.end - run.start, ..Source::default() }])
}

/// Builds the restic node of a file, without its name and content.
fn node_of(inode: u64, file: &proto::tree::rows::Node, rows: NodeRows, layout: &FileLayout) -> Node {
    let attributes = &file.attributes;
    let kind = match attributes.mode & mode::KIND {
        mode::DIRECTORY => NodeKind::Dir,
        mode::SYMLINK => NodeKind::Symlink,
        mode::BLOCK_DEVICE => NodeKind::Dev,
        mode::CHARACTER_DEVICE => NodeKind::Chardev,
        mode::FIFO => NodeKind::Fifo,
        mode::SOCKET => NodeKind::Socket,
        _ => NodeKind::File,
    };
    let [mtime, atime, ctime] = [attributes.modified, attributes.accessed, attributes.changed]
        .map(|time| restic::times::format(time.seconds, time.nanos));
    let own = rows.rows.iter().filter(|row| row.key[0] == keys::XATTR);
    let own = own.filter_map(|row| Some((keys::name(&row.key, 1), proto::decode::<XattrRow>(&row.value).ok()?.value)));
    let granting = security::NAMES
        .into_iter()
        .filter_map(|name| Some((name, security::get(file.security.as_deref(), attributes.mode, name)?)));
    let attribute = |(name, value): (&[u8], bytes::Bytes)| {
        Some(ExtendedAttribute { name: str::from_utf8(name).ok()?.to_owned(), value: value.into() })
    };
    Node {
        kind,
        mode: mode_of(kind, attributes.mode),
        mtime,
        atime,
        ctime,
        uid: attributes.uid,
        gid: attributes.gid,
        inode,
        size: layout.content().iter().map(|range| range.end - range.start).sum(),
        links: if kind == NodeKind::Dir { 0 } else { attributes.links.into() },
        linktarget: String::from_utf8_lossy(&file.target).into_owned(),
        linktarget_raw: if str::from_utf8(&file.target).is_ok() { Vec::new() } else { file.target.to_vec() },
        extended_attributes: own.chain(granting).filter_map(attribute).collect(),
        device: attributes.device.into(),
        bixi: proto::encode(&rows),
        ..Node::default()
    }
}
