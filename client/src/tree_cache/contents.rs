//! Holds the cached units within a memory budget, and answers queries from them. Whether they may be used at all
//! depends on the read lease, which is checked elsewhere.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use lru::LruCache;
use proto::tree::change::{Change, Dentry};
use proto::tree::errno::Errno;
use proto::tree::lease::{InodeFact, UnitFacts};
use proto::tree::query::{AskEntries, AskInode, AskMap, AskXattr, Entry, Question, TreeView};
use tree::local::Known;
use tree::mode;
use tree::units::is_plain_name;

use super::inode::CachedInode;
use super::names::Names;

/// The memory of a unit without names and inodes.
const UNIT_OVERHEAD: usize = 1024;

#[derive(Default)]
struct Unit {
    changes: u64,
    names: Names,
    inodes: BTreeSet<u64>,
    /// Whether a name in this directory has been looked up at the leader before.
    was_searched: bool,
}

/// An inode that a command in flight may move out of its unit. From then on, a recall of that unit no longer covers the
/// inode.
struct Leaving {
    command: u64,
    unit: u64,
    /// `None` if it may be any inode of the unit.
    inode: Option<u64>,
}

pub(super) struct Contents {
    leaving: Vec<Leaving>,
    units: LruCache<u64, Unit>,
    inodes: BTreeMap<u64, CachedInode>,
    bytes: usize,
    bytes_max: usize,
}

impl Contents {
    pub fn new(bytes_max: usize) -> Contents {
        Contents { leaving: Vec::new(), units: LruCache::unbounded(), inodes: BTreeMap::new(), bytes: 0, bytes_max }
    }

    pub fn clear(&mut self) {
        *self = Contents::new(self.bytes_max);
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn inode(&mut self, inode: u64) -> Option<&CachedInode> {
        let cached = self.inodes.get(&inode)?;
        if self.leaving.iter().any(|leaving| leaving.inode.map_or(leaving.unit == cached.unit, |one| one == inode)) {
            return None;
        }
        self.units.promote(&cached.unit);
        Some(cached)
    }

    /// Stops answering for the inodes that a command may move to another unit or orphan. Returns those that are known.
    pub fn begin_command(&mut self, command: u64, change: &Change) -> Vec<u64> {
        let names = match change {
            Change::Link(link) => {
                self.leaving.push(Leaving { command, unit: 0, inode: Some(link.inode) });
                return vec![link.inode];
            }
            Change::Remove(remove) => vec![&remove.at],
            Change::Rename(rename) if rename.from.parent == rename.to.parent => vec![&rename.to],
            Change::Rename(rename) | Change::RenameWithWhiteout(rename) => vec![&rename.from, &rename.to],
            _ => Vec::new(),
        };
        let mut known = Vec::new();
        for at in names {
            let inode = self.name(at);
            known.extend(inode.filter(|inode| *inode != 0));
            self.leaving.push(Leaving { command, unit: at.parent, inode });
        }
        known
    }

    pub fn end_command(&mut self, command: u64) {
        self.leaving.retain(|leaving| leaving.command != command);
    }

    /// The units that a command may change, if the cache can tell. Inodes are among them, since one may become a unit.
    pub fn units_of(&mut self, change: &Change) -> Option<Vec<u64>> {
        let (names, inode) = subjects(change);
        let mut units = Vec::from_iter(inode);
        if let Some(inode) = inode {
            units.push(self.inode(inode)?.unit);
        }
        for at in names {
            units.push(at.parent);
            if !matches!(change, Change::Create(_) | Change::Link(_)) {
                units.push(self.name(at)?);
            }
        }
        Some(units)
    }

    /// Collects the cached state that a change depends on, starting with its first directory. Returns `None` if any of
    /// it is not cached, or is a file with several hard links.
    pub fn known_for(&mut self, change: &Change) -> Option<Vec<Known>> {
        let (names, inode) = subjects(change);
        let mut known = Vec::new();
        for at in names {
            known.push(self.known(at.parent, None)?);
            match self.name(at)? {
                0 => {}
                child => known.push(self.known(child, Some(at))?),
            }
        }
        if let Some(inode) = inode {
            let own = self.known(inode, None)?;
            if own.unit != inode {
                known.push(self.known(own.unit, None)?);
            }
            known.push(own);
        }
        Some(known)
    }

    fn known(&mut self, inode: u64, name: Option<&Dentry>) -> Option<Known> {
        let cached = self.inode(inode)?;
        let fact = cached.fact.clone();
        let unit = cached.unit;
        let is_plain = mode::is_directory(fact.attributes.mode) == (unit == inode);
        let Unit { changes, names, .. } = self.units.peek(&unit).filter(|_| is_plain)?;
        let is_empty = unit == inode && names.page(0, 1).is_some_and(|(entries, _)| entries.is_empty());
        Some(Known { fact, unit, changes: *changes, is_empty, name: name.cloned() })
    }

    /// The inode of a name, 0 if there is none, and `None` if that is not known.
    pub fn name(&mut self, at: &Dentry) -> Option<u64> {
        self.units.get(&at.parent).filter(|_| is_plain_name(&at.name))?.names.inode(&at.name)
    }

    /// What the leader would answer to root, without a directory's totals and a map's fingerprint.
    pub fn answer(&mut self, question: &Question) -> Option<TreeView> {
        match question {
            Question::Lookup(at) => match self.name(at)? {
                0 => Some(TreeView::failed(Errno::NotFound)),
                inode => Some(self.inode(inode)?.view()),
            },
            Question::Stat(ask) => Some(self.inode(ask.inode)?.view()),
            Question::List(ask) => self.list(ask),
            Question::Xattr(ask) if !ask.name.is_empty() => self.inode(ask.inode)?.xattr(&ask.name),
            Question::XattrNames(ask) => self.inode(ask.inode)?.xattr(b""),
            Question::Map(ask) => self.inode(ask.inode)?.map(ask),
            _ => None,
        }
    }

    /// The cookie at which to start the directory page that is fetched along with a lookup. The first lookup in a
    /// directory fetches no page.
    pub fn page_for(&mut self, at: &Dentry) -> Option<u64> {
        let unit = self.units.peek(&at.parent).filter(|unit| unit.was_searched)?;
        unit.names.inode(&at.name).is_none().then(|| unit.names.next_page())
    }

    /// Keeps what came with the answer to a question.
    pub fn learn(&mut self, facts: &UnitFacts, question: &Question, view: &TreeView) {
        // The counters differ only while the outcome of a command of this mount is on its way.
        match self.units.peek(&facts.unit).map(|unit| unit.changes.cmp(&facts.changes)) {
            Some(Ordering::Greater) => return,
            Some(Ordering::Equal) => {}
            Some(Ordering::Less) | None => {
                self.forget_unit(facts.unit);
                self.units.put(facts.unit, Unit { changes: facts.changes, ..Unit::default() });
                self.bytes += UNIT_OVERHEAD;
            }
        }
        self.merge(facts);
        match question {
            Question::Lookup(at) if at.parent == facts.unit => {
                self.units.peek_mut(&facts.unit).into_iter().for_each(|unit| unit.was_searched = true);
            }
            Question::XattrNames(AskInode { inode })
            | Question::Xattr(AskXattr { inode, .. })
            | Question::Map(AskMap { inode, .. }) => {
                if let Some(cached) = self.inodes.get_mut(inode).filter(|cached| cached.unit == facts.unit) {
                    self.bytes -= cached.weight();
                    cached.learn(question, view);
                    self.bytes += cached.weight();
                }
            }
            _ => {}
        }
        self.evict();
    }

    /// Applies to the cache the changes that a command of this mount has made to a unit.
    pub fn update(&mut self, update: &UnitFacts) {
        let Some(unit) = self.units.get_mut(&update.unit).filter(|unit| unit.changes < update.changes) else { return };
        if unit.changes + 1 < update.changes || update.left.contains(&update.unit) {
            return self.forget_unit(update.unit);
        }
        unit.changes = update.changes;
        update.inodes.iter().for_each(|fact| self.forget_inode(fact.attributes.inode));
        for inode in &update.left {
            // Check the inode's unit first, because the update of the unit that it moved to may already have been
            // applied.
            if self.inodes.get(inode).is_some_and(|cached| cached.unit == update.unit) {
                self.forget_inode(*inode);
            }
        }
        self.merge(update);
        self.evict();
    }

    pub fn forget_unit(&mut self, number: u64) {
        // Without the unit, its names may refer to other inodes by the time a command in flight is applied, so any of
        // its inodes may be leaving.
        self.leaving.iter_mut().filter(|leaving| leaving.unit == number).for_each(|leaving| leaving.inode = None);
        if let Some(unit) = self.units.pop(&number) {
            self.bytes -= UNIT_OVERHEAD + unit.names.weight();
            unit.inodes.into_iter().for_each(|inode| self.forget_inode(inode));
        }
    }

    pub fn forget_inode(&mut self, inode: u64) {
        if let Some(cached) = self.inodes.remove(&inode) {
            self.bytes -= cached.weight();
            self.units.peek_mut(&cached.unit).into_iter().for_each(|unit| _ = unit.inodes.remove(&inode));
        }
    }

    fn merge(&mut self, facts: &UnitFacts) {
        let Some(unit) = self.units.get_mut(&facts.unit) else { return };
        self.bytes -= unit.names.weight();
        unit.names.learn(&facts.names, facts.listed);
        self.bytes += unit.names.weight();
        facts.inodes.iter().for_each(|fact| self.add_inode(facts.unit, fact));
    }

    fn add_inode(&mut self, unit: u64, fact: &InodeFact) {
        let inode = fact.attributes.inode;
        if self.inodes.get(&inode).is_some_and(|cached| cached.unit == unit && cached.fact == *fact) {
            return;
        }
        self.forget_inode(inode);
        let cached = CachedInode::new(unit, fact);
        self.bytes += cached.weight();
        self.inodes.insert(inode, cached);
        self.units.peek_mut(&unit).into_iter().for_each(|unit| _ = unit.inodes.insert(inode));
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((&oldest, _)) = self.units.peek_lru()
        {
            self.forget_unit(oldest);
        }
    }

    fn list(&mut self, ask: &AskEntries) -> Option<TreeView> {
        let InodeFact { attributes, parent, .. } = self.inodes.get(&ask.inode)?.fact;
        let max = (ask.max as usize).max(1);
        let (page, has_more) = self.units.get(&ask.inode)?.names.page(ask.after, max)?;
        let dots = [(".", ask.inode, 1), ("..", parent, 2)].map(|(name, inode, cookie)| Entry {
            name: Bytes::from_static(name.as_bytes()),
            inode,
            kind: mode::DIRECTORY,
            cookie,
            attributes: None,
        });
        let mut entries: Vec<Entry> = dots.into_iter().filter(|dot| dot.cookie > ask.after).chain(page).collect();
        let has_more = has_more || entries.len() > max;
        entries.truncate(max);
        for entry in entries.iter_mut().filter(|_| ask.with_attributes) {
            entry.attributes = self.inode(entry.inode).map(|cached| cached.fact.attributes);
        }
        Some(TreeView { attributes, entries, has_more, ..TreeView::default() })
    }
}

/// The names and the inode that a change is about.
fn subjects(change: &Change) -> (Vec<&Dentry>, Option<u64>) {
    match change {
        Change::Create(create) => (vec![&create.at], None),
        Change::Link(link) => (vec![&link.at], Some(link.inode)),
        Change::Remove(remove) => (vec![&remove.at], None),
        Change::Rename(rename) | Change::RenameWithWhiteout(rename) => (vec![&rename.from, &rename.to], None),
        Change::SetAttributes(set) => (Vec::new(), Some(set.inode)),
        Change::Write(write) => (Vec::new(), Some(write.inode)),
        Change::Allocate(allocate) => (Vec::new(), Some(allocate.inode)),
        Change::SetXattr(set) => (Vec::new(), Some(set.inode)),
        Change::CopyRange(copy) => (Vec::new(), Some(copy.to)),
        Change::CreateUnnamed(_)
        | Change::Rewrite(_)
        | Change::Report(_)
        | Change::ReserveInodes(_)
        | Change::SetLock(_)
        | Change::ReserveLocks(_)
        | Change::ReturnLocks(_)
        | Change::Join(_)
        | Change::HoldDelegations(_)
        | Change::ReturnDelegations(_)
        | Change::MakeRescueDirectory(_)
        | Change::NoteSaved(_) => (Vec::new(), None),
    }
}

#[cfg(test)]
mod tests {
    use proto::tree::change::{Change, Dentry, Link, Remove};
    use proto::tree::lease::{InodeFact, UnitFacts};
    use proto::tree::query::{AskInode, Question, TreeView};
    use proto::tree::rows::Attributes;

    use super::Contents;

    const UNIT: u64 = 7;
    const FILE: u64 = 8;
    const OTHER: u64 = 9;

    /// Builds test facts in which the inode's size equals the unit's change counter.
    fn facts(unit: u64, changes: u64, inode: u64) -> UnitFacts {
        let attributes = Attributes { inode, size: changes, ..Attributes::default() };
        UnitFacts {
            unit,
            changes,
            inodes: vec![InodeFact { attributes, ..InodeFact::default() }],
            ..UnitFacts::default()
        }
    }

    fn learn(contents: &mut Contents, unit: u64, changes: u64, inode: u64) {
        contents.learn(&facts(unit, changes, inode), &Question::Stat(AskInode { inode }), &TreeView::default());
    }

    fn size(contents: &mut Contents, inode: u64) -> Option<u64> {
        contents.answer(&Question::Stat(AskInode { inode })).map(|view| view.attributes.size)
    }

    #[test]
    fn unit_follows_own_commands_only_while_none_is_missing() {
        let mut contents = Contents::new(1 << 20);
        learn(&mut contents, UNIT, 1, OTHER);
        contents.update(&facts(UNIT, 2, FILE));
        learn(&mut contents, UNIT, 1, FILE);
        assert_eq!([FILE, OTHER].map(|inode| size(&mut contents, inode)), [Some(2), Some(1)]);
        contents.update(&facts(UNIT, 4, FILE));
        contents.update(&facts(UNIT, 3, FILE));
        assert_eq!(([FILE, OTHER].map(|inode| size(&mut contents, inode)), contents.bytes()), ([None, None], 0));
    }

    #[test]
    fn inode_that_may_be_leaving_its_unit_is_not_answered_for() {
        let mut contents = Contents::new(1 << 20);
        let at = Dentry::new(UNIT, "unknown");
        let sizes = |contents: &mut Contents| [FILE, OTHER].map(|inode| size(contents, inode));
        contents.begin_command(1, &Change::Link(Link { inode: FILE, at: at.clone() }));
        [FILE, OTHER].into_iter().for_each(|inode| learn(&mut contents, UNIT, 1, inode));
        assert_eq!(sizes(&mut contents), [None, Some(1)]);
        contents.begin_command(2, &Change::Remove(Remove { at, is_directory: false }));
        assert_eq!(sizes(&mut contents), [None, None]);
        (1..=2).for_each(|command| contents.end_command(command));
        assert_eq!(sizes(&mut contents), [Some(1), Some(1)]);
    }

    #[test]
    fn memory_stays_within_the_budget_and_what_is_used_stays() {
        let mut contents = Contents::new(100_000);
        learn(&mut contents, UNIT, 1, FILE);
        for unit in 100..10_000 {
            learn(&mut contents, unit, 1, unit);
            assert!(contents.bytes() <= 100_000 && size(&mut contents, FILE).is_some());
        }
        (10_000..20_000).for_each(|inode| learn(&mut contents, UNIT, 1, inode));
        assert!(contents.bytes() <= 100_000 && contents.inodes.len() < 200, "one large unit is bounded too");
    }
}
