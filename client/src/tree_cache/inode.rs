//! What is cached of one inode: its attributes, and the extended attributes and maps that were asked for.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::tree::errno::Errno;
use proto::tree::lease::InodeFact;
use proto::tree::query::{AskMap, FileMap, Question, TreeView};
use tree::security;

/// The memory of an inode, of an extended attribute or map, and of a piece or extent, besides their bytes.
const INODE_OVERHEAD: usize = 640;
const ANSWER_OVERHEAD: usize = 512;
const PIECE_OVERHEAD: usize = 128;
/// After this many extent maps of one version of a file have been fetched, further maps are fetched for a whole window
/// at a time.
const NARROW_MAPS: usize = 2;
const MAP_WINDOW: u64 = 16 << 20;

pub(super) struct CachedInode {
    /// The unit with which it is recalled.
    pub unit: u64,
    pub fact: InodeFact,
    /// The cached extended attributes by name; `None` if one is known not to exist. The empty name stands for the list
    /// of all names.
    xattrs: BTreeMap<Bytes, Option<Bytes>>,
    /// The cached extent maps, by the file offset at which they begin.
    maps: BTreeMap<u64, FileMap>,
    /// A window had more pieces than one map holds.
    is_fragmented: bool,
    answers_weight: usize,
}

impl CachedInode {
    pub fn new(unit: u64, fact: &InodeFact) -> CachedInode {
        CachedInode {
            unit,
            fact: InodeFact { target: Bytes::copy_from_slice(&fact.target), ..fact.clone() },
            xattrs: BTreeMap::new(),
            maps: BTreeMap::new(),
            is_fragmented: false,
            answers_weight: 0,
        }
    }

    /// The approximate memory that this entry takes, in bytes.
    pub fn weight(&self) -> usize {
        let acl_len = self.fact.security.as_ref().map_or(0, |own| own.access_acl.len() + own.default_acl.len());
        INODE_OVERHEAD + self.fact.target.len() + acl_len + self.answers_weight
    }

    pub fn view(&self) -> TreeView {
        TreeView { attributes: self.fact.attributes, target: self.fact.target.clone(), ..TreeView::default() }
    }

    /// The value of an extended attribute, or with an empty name the names of all.
    pub fn xattr(&self, name: &[u8]) -> Option<TreeView> {
        let own = self.fact.security.as_deref();
        let value = match name {
            _ if self.fact.has_xattrs && !security::NAMES.contains(&name) => self.xattrs.get(name)?.clone(),
            b"" => Some(security::list(own).collect()),
            _ => security::get(own, self.fact.attributes.mode, name),
        };
        Some(value.map_or(TreeView::failed(Errno::NoAttribute), |value| TreeView { value, ..TreeView::default() }))
    }

    /// A map from the offset on. It may end before the range does.
    pub fn map(&self, ask: &AskMap) -> Option<TreeView> {
        let map = if ask.offset >= self.fact.attributes.size && tree::mode::is_file(self.fact.attributes.mode) {
            FileMap { end: ask.offset, ..FileMap::default() }
        } else {
            tree::content::slice(self.map_at(ask.offset)?, ask.offset..ask.offset.saturating_add(ask.len))
        };
        Some(TreeView { map: Some(map), ..self.view() })
    }

    /// The window around a range that is not known, if the file is read in many places.
    pub fn window(&self, ask: &AskMap) -> Option<AskMap> {
        let window = AskMap { inode: ask.inode, offset: ask.offset / MAP_WINDOW * MAP_WINDOW, len: MAP_WINDOW };
        let is_known = self.map_at(ask.offset).is_some() || ask.offset >= self.fact.attributes.size;
        (self.maps.len() >= NARROW_MAPS && !self.is_fragmented && !is_known).then_some(window)
    }

    /// Keeps what an answer says beyond the attributes.
    pub fn learn(&mut self, question: &Question, view: &TreeView) {
        match (question, view.errno(), &view.map) {
            (Question::Xattr(ask), None, _) => self.learn_xattr(&ask.name, Some(&view.value)),
            (Question::Xattr(ask), Some(Errno::NoAttribute), _) => self.learn_xattr(&ask.name, None),
            (Question::XattrNames(_), None, _) => self.learn_xattr(b"", Some(&view.value)),
            (Question::Map(ask), None, Some(map)) if ask.offset < map.end => self.learn_map(ask, map.clone()),
            _ => {}
        }
    }

    fn map_at(&self, offset: u64) -> Option<&FileMap> {
        self.maps.range(..=offset).next_back().map(|(_, map)| map).filter(|map| offset < map.end)
    }

    fn learn_xattr(&mut self, name: &[u8], value: Option<&[u8]>) {
        if self.fact.has_xattrs && !self.xattrs.contains_key(name) {
            self.answers_weight += ANSWER_OVERHEAD + name.len() + value.map_or(0, <[u8]>::len);
            self.xattrs.insert(Bytes::copy_from_slice(name), value.map(Bytes::copy_from_slice));
        }
    }

    fn learn_map(&mut self, ask: &AskMap, mut map: FileMap) {
        self.is_fragmented |= map.end < ask.offset.saturating_add(ask.len).min(self.fact.attributes.size);
        for (_, replaced) in self.maps.extract_if(ask.offset..map.end, |_, _| true) {
            self.answers_weight -= weight_of(&replaced);
        }
        // Copies, since a slice would keep the whole reply in memory.
        map.spans.iter_mut().for_each(|span| span.piece.inline = Bytes::copy_from_slice(&span.piece.inline));
        self.answers_weight += weight_of(&map);
        self.maps.insert(ask.offset, map);
    }
}

fn weight_of(map: &FileMap) -> usize {
    let spans = map
        .spans
        .iter()
        .map(|span| PIECE_OVERHEAD * (1 + span.extents.len() + span.remote.iter().len()) + span.piece.inline.len());
    ANSWER_OVERHEAD + spans.sum::<usize>()
}
