//! Units, the parts of a tree that mounts cache: which ones an operation has changed, and what a mount may keep of an answer.
//!
//! Usage totals, the places of stored bytes and rows kept for snapshots belong to no unit, or every write would recall the root.
//! Neither do orphans and the inodes of snapshots, so they are never cached.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use proto::tree::lease::{Cookies, InodeFact, NameFact, UnitFacts};
use proto::tree::query::{AskEntries, AskInode, AskMap, AskXattr, Question};
use proto::tree::rows::InodeRef;

use crate::inode::Inode;
use crate::rows::Result;
use crate::store::{LIVE, Touched, Tree};
use crate::valid_names;
use crate::{directory, keys, mode};

/// Mounts cache no listing of a directory with more entries than this, because one such listing would evict everything
/// else.
const PAGED_ENTRIES_MAX: u64 = 10_000;

/// Whether a name can be in a directory's unit.
pub fn is_plain_name(name: &[u8]) -> bool {
    valid_names::check_name(name).is_ok() && !valid_names::is_reserved(name)
}

/// Ends an operation: counts one change in each unit that it has touched, and returns those units with their counters. Units
/// that it has made are left out, since no mount can have them. One that it has purged gets the highest counter.
pub fn count_changes(tree: &mut Tree<'_>) -> Result<Vec<UnitFacts>> {
    let mut counted = Vec::new();
    for unit in tree.touched.keys().copied().collect::<Vec<u64>>() {
        if let Some(mut head) = Inode::try_load(tree, unit)? {
            head.node.changes += 1;
            head.node.changed_by = tree.queued.map_or(0, |queued| queued.queue);
            head.save_counters(tree)?;
            counted.push(UnitFacts { unit, changes: head.node.changes, ..UnitFacts::default() });
        } else {
            counted.push(UnitFacts { unit, changes: u64::MAX, left: vec![unit], ..UnitFacts::default() });
        }
    }
    Ok(counted)
}

/// Adds to a result of [`count_changes`] all that the operation has changed in that unit.
pub fn describe_change(tree: &Tree<'_>, facts: &mut UnitFacts) -> Result<()> {
    let Some(Touched { names, inodes }) = tree.touched.get(&facts.unit) else { return Ok(()) };
    let Some(head) = Inode::try_load(tree, facts.unit)? else { return Ok(()) };
    for name in names {
        facts.names.push(name_fact(name, directory::child(tree, &head, name)?.as_ref()));
    }
    for number in inodes.iter().filter(|number| **number != facts.unit).chain([&facts.unit]) {
        match Inode::try_load(tree, *number)?.filter(|inode| inode.unit() == Some(facts.unit)) {
            Some(inode) => facts.inodes.push(inode_fact(&inode)),
            None => facts.left.push(*number),
        }
    }
    Ok(())
}

/// What a mount may cache along with the answer to a question, and with a page of the directory after `page_after`.
pub fn read(tree: &Tree<'_>, question: &Question, page_after: Option<u64>) -> Result<Vec<UnitFacts>> {
    let mut reading = Reading { tree, units: BTreeMap::new() };
    match question {
        Question::Lookup(at) if is_plain_name(&at.name) => {
            let Some(parent) = reading.directory(at.parent)? else { return Ok(Vec::new()) };
            reading.name(&parent, &at.name, directory::child(tree, &parent, &at.name)?.as_ref())?;
            match (parent.node.directory.unwrap_or_default().entries, page_after) {
                (0, _) => reading.page(&parent, 0, 1)?,
                (1..=PAGED_ENTRIES_MAX, Some(after)) => reading.page(&parent, after, directory::PAGE_MAX)?,
                _ => {}
            }
        }
        Question::List(AskEntries { inode, after, max, .. }) => {
            let Some(parent) = reading.directory(*inode)? else { return Ok(Vec::new()) };
            let max = if page_after.is_some() { directory::PAGE_MAX } else { *max as usize };
            if parent.node.directory.unwrap_or_default().entries <= PAGED_ENTRIES_MAX {
                reading.page(&parent, *after, max.clamp(1, directory::PAGE_MAX))?;
            }
        }
        Question::Stat(AskInode { inode })
        | Question::XattrNames(AskInode { inode })
        | Question::Xattr(AskXattr { inode, .. })
        | Question::Map(AskMap { inode, .. }) => {
            if let Some(inode) = Inode::try_load(tree, *inode)? {
                reading.inode(&inode)?;
            }
        }
        _ => {}
    }
    Ok(reading.units.into_values().collect())
}

/// The facts that have been gathered for one answer.
struct Reading<'a, 'rows> {
    tree: &'a Tree<'rows>,
    units: BTreeMap<u64, UnitFacts>,
}

impl Reading<'_, '_> {
    /// A directory that is a unit.
    fn directory(&self, number: u64) -> Result<Option<Inode>> {
        Ok(Inode::try_load(self.tree, number)?.filter(|inode| inode.is_directory() && inode.unit().is_some()))
    }

    /// The facts of the unit whose own inode is `head`.
    fn unit(&mut self, head: &Inode) -> &mut UnitFacts {
        match self.units.entry(head.number()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(UnitFacts {
                unit: head.number(),
                changes: head.node.changes,
                inodes: vec![inode_fact(head)],
                ..UnitFacts::default()
            }),
        }
    }

    fn inode(&mut self, inode: &Inode) -> Result<()> {
        match inode.unit() {
            Some(unit) if unit == inode.number() => _ = self.unit(inode),
            Some(unit) => match self.units.get_mut(&unit) {
                Some(facts) => facts.inodes.push(inode_fact(inode)),
                None => {
                    if let Some(parent) = self.directory(unit)? {
                        self.unit(&parent).inodes.push(inode_fact(inode));
                    }
                }
            },
            None => {}
        }
        Ok(())
    }

    fn name(&mut self, parent: &Inode, name: &Bytes, child: Option<&Inode>) -> Result<()> {
        self.unit(parent).names.push(name_fact(name, child));
        child.map_or(Ok(()), |child| self.inode(child))
    }

    fn page(&mut self, parent: &Inode, after: u64, max: usize) -> Result<()> {
        let from = keys::of(keys::COOKIE, &[parent.number(), after.saturating_add(1)]);
        let mut rows = self.tree.scan::<InodeRef>(LIVE, &parent.key(keys::COOKIE), &from, max + 1)?;
        let upto = rows.get(max).map_or(u64::MAX, |next| keys::number(&next.key, 1) - 1);
        rows.truncate(max);
        for row in rows {
            let name = Bytes::copy_from_slice(keys::name(&row.key, 2));
            self.name(parent, &name, directory::child(self.tree, parent, &name)?.as_ref())?;
        }
        let after = if after < keys::FIRST_COOKIE { 0 } else { after };
        self.unit(parent).listed = Some(Cookies { after, upto });
        Ok(())
    }
}

fn name_fact(name: &Bytes, child: Option<&Inode>) -> NameFact {
    let (inode, kind) = child.map_or((0, 0), |child| (child.number(), child.mode() & mode::KIND));
    NameFact { name: name.clone(), inode, kind }
}

fn inode_fact(inode: &Inode) -> InodeFact {
    InodeFact {
        attributes: inode.node.attributes,
        target: inode.node.target.clone(),
        has_xattrs: inode.node.xattr_name_bytes > 0,
        parent: if inode.is_directory() { directory::parent_of(inode) } else { 0 },
        security: inode.node.security.clone(),
    }
}

#[cfg(test)]
mod tests {
    use proto::tree::change::{Caller, Change, Create, Dentry, Link, Remove, Rename, SetAttributes};
    use proto::tree::lease::UnitFacts;

    use crate::inode::ROOT;
    use crate::sample::{DIRECTORY, FILE, Sample};
    use crate::{mode, operations};

    fn change(sample: &mut Sample, change: &Change) -> (u64, Vec<UnitFacts>) {
        let mut result = (0, Vec::new());
        sample.run(|tree| {
            result.0 = operations::change(tree, 7, &Caller::default(), change)?.attributes.inode;
            result.1 = super::count_changes(tree)?;
            result.1.iter_mut().try_for_each(|facts| super::describe_change(tree, facts))
        });
        result
    }

    fn units(sample: &mut Sample, what: &Change) -> Vec<u64> {
        change(sample, what).1.iter().map(|facts| facts.unit).collect()
    }

    fn create(sample: &mut Sample, name: &str) -> u64 {
        let create = Create { at: Dentry::new(DIRECTORY, name), mode: mode::FILE, ..Create::default() };
        change(sample, &Change::Create(create)).0
    }

    fn truncate(inode: u64) -> Change {
        Change::SetAttributes(SetAttributes { inode, size: Some(200), ..SetAttributes::default() })
    }

    #[test]
    fn change_of_a_file_touches_its_unit_and_no_directory_above() {
        let mut sample = Sample::build();
        let plain = create(&mut sample, "plain");
        assert_eq!(units(&mut sample, &truncate(plain)), [DIRECTORY]);
        assert_eq!(units(&mut sample, &truncate(FILE)), [FILE], "it has two names");
    }

    #[test]
    fn file_that_moves_is_linked_or_unlinked_leaves_its_unit() {
        let mut sample = Sample::build();
        let [moved, linked, unlinked] = ["moved", "linked", "unlinked"].map(|name| create(&mut sample, name));
        let rename = Rename { from: Dentry::new(DIRECTORY, "moved"), to: Dentry::new(ROOT, "moved"), mode: 0 };
        let changes = [
            (moved, Change::Rename(rename), vec![ROOT, DIRECTORY]),
            (linked, Change::Link(Link { inode: linked, at: Dentry::new(ROOT, "l") }), vec![ROOT, DIRECTORY, linked]),
            (
                unlinked,
                Change::Remove(Remove { at: Dentry::new(DIRECTORY, "unlinked"), is_directory: false }),
                vec![DIRECTORY],
            ),
        ];
        for (inode, what, touched) in changes {
            let facts = change(&mut sample, &what).1;
            assert_eq!(facts.iter().map(|facts| facts.unit).collect::<Vec<u64>>(), touched);
            assert_eq!(
                facts.iter().find(|facts| facts.unit == DIRECTORY).map(|facts| &facts.left[..]),
                Some(&[inode][..])
            );
        }
        assert!(units(&mut sample, &truncate(unlinked)).is_empty(), "no mount caches an orphan");
    }
}
