//! The cached names of one directory, in the order of their cookies.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::tree::lease::{Cookies, NameFact};
use proto::tree::query::Entry;
use tree::keys::{FIRST_COOKIE, cookie_of};

/// The memory of a name besides its bytes.
const NAME_OVERHEAD: usize = 128;

#[derive(Clone, Copy)]
struct Child {
    /// 0 = the name does not exist.
    inode: u64,
    kind: u32,
}

#[derive(Default)]
pub(super) struct Names {
    children: BTreeMap<(u64, Bytes), Child>,
    /// All names with these cookies are known.
    listed: Option<Cookies>,
    weight: usize,
}

impl Names {
    /// The approximate memory that these names take, in bytes.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// The inode of a name, 0 if there is none, and `None` if that is not known.
    pub fn inode(&self, name: &Bytes) -> Option<u64> {
        let cookie = cookie_of(name);
        let child = self.children.get(&(cookie, name.clone()));
        child.map(|child| child.inode).or(self.is_listed(cookie).then_some(0))
    }

    /// Up to `max` entries after a cookie, and whether more follow. `None` if not even the next one is known.
    pub fn page(&self, after: u64, max: usize) -> Option<(Vec<Entry>, bool)> {
        let first = after.checked_add(1)?.max(FIRST_COOKIE);
        let upto = self.listed.filter(|_| self.is_listed(first))?.upto;
        let known = self.children.range((first, Bytes::new())..).take_while(|((cookie, _), _)| *cookie <= upto);
        let mut entries = known.filter(|(_, child)| child.inode != 0).map(|((cookie, name), child)| Entry {
            name: name.clone(),
            inode: child.inode,
            kind: child.kind,
            cookie: *cookie,
            attributes: None,
        });
        let page: Vec<Entry> = entries.by_ref().take(max).collect();
        let has_more = entries.next().is_some() || upto != u64::MAX;
        (!page.is_empty() || !has_more).then_some((page, has_more))
    }

    /// The cookie after which the next page should begin, so that the whole directory becomes known.
    pub fn next_page(&self) -> u64 {
        self.listed.filter(|listed| listed.after == 0).map_or(0, |listed| listed.upto)
    }

    pub fn learn(&mut self, names: &[NameFact], listed: Option<Cookies>) {
        if let Some(new) = listed {
            let touching = self.listed.filter(|old| new.after <= old.upto && old.after <= new.upto);
            let joined = touching.map(|old| Cookies { after: old.after.min(new.after), upto: old.upto.max(new.upto) });
            self.listed = joined.or(listed);
        }
        for fact in names {
            // A copy, since a slice would keep the whole reply in memory.
            let key = (cookie_of(&fact.name), Bytes::copy_from_slice(&fact.name));
            let weight = NAME_OVERHEAD + fact.name.len();
            if self.children.remove(&key).is_some() {
                self.weight -= weight;
            }
            if fact.inode != 0 || !self.is_listed(key.0) {
                self.children.insert(key, Child { inode: fact.inode, kind: fact.kind });
                self.weight += weight;
            }
        }
    }

    fn is_listed(&self, cookie: u64) -> bool {
        self.listed.is_some_and(|listed| listed.after < cookie && cookie <= listed.upto)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::tree::lease::{Cookies, NameFact};
    use tree::keys::cookie_of;

    use super::Names;

    fn fact(name: &Bytes, inode: u64) -> NameFact {
        NameFact { name: name.clone(), inode, kind: 0 }
    }

    #[test]
    fn name_is_missing_and_listing_ends_only_where_all_names_are_known() {
        let mut sorted = ["a", "b", "c"].map(Bytes::from);
        sorted.sort_by_key(|name| cookie_of(name));
        let [first, second, third] = sorted;
        let mut names = Names::default();
        let middle = cookie_of(&second);
        names.learn(&[fact(&first, 5)], Some(Cookies { after: 0, upto: middle }));
        assert_eq!([&first, &second, &third].map(|name| names.inode(name)), [Some(5), Some(0), None]);
        assert_eq!(names.page(0, 10).map(|(page, has_more)| (page.len(), has_more)), Some((1, true)));
        assert!(names.page(cookie_of(&first), 10).is_none(), "an empty page would pass for the end");

        names.learn(&[fact(&third, 6)], Some(Cookies { after: middle, upto: u64::MAX }));
        assert_eq!(names.page(0, 10).map(|(page, has_more)| (page.len(), has_more)), Some((2, false)));
        names.learn(&[fact(&first, 0), fact(&third, 0)], None);
        assert_eq!((names.page(0, 10), names.weight()), (Some((Vec::new(), false)), 0));
    }
}
