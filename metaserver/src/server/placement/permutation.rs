//! Dealing shuffled domains into groups that stay within the bounds of racks and zones. Pure.
//!
//! ```text
//! root -> zone children -> rack children -> domains: domains in the order of the shuffle
//! ```
//!
//! A domain comes from the zone that has given the fewest to the group, of those from the one with
//! the most left, and from its racks by the same rule. A zone that has dealt all it has begins anew:
//! small zones take part in more groups, as they must.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::topology::Places;

/// Domains that are dealt together, and below them the racks or zones they lie in.
#[derive(Default)]
pub(crate) struct Permutation {
    children: Vec<Permutation>,
    domains: Vec<u32>,
    next: usize,
    /// Cards not dealt yet, all children below included.
    left: usize,
    /// Cards given to the group that is being dealt.
    given: usize,
}

impl Permutation {
    /// A root of these domains in this order; `depth` of their places count.
    pub(crate) fn of(order: impl Iterator<Item = u32>, places: &[Places], depth: usize) -> Permutation {
        let mut root = Permutation::default();
        let mut at = BTreeMap::new();
        for domain in order {
            root.add(domain, &places[domain as usize][..depth], &mut at);
        }
        root
    }

    /// `at` knows which of its parent's children a place is.
    fn add(&mut self, domain: u32, places: &[u32], at: &mut BTreeMap<u32, usize>) {
        self.left += 1;
        let Some((place, below)) = places.split_first() else {
            self.domains.push(domain);
            return;
        };
        let position = *at.entry(*place).or_insert(self.children.len());
        if position == self.children.len() {
            self.children.push(Permutation::default());
        }
        self.children[position].add(domain, below, at);
    }

    /// Whether every domain has been in a group.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.left == 0
    }

    /// The next member of the group; `None` if nobody is left who may be in it. No place gives more
    /// than `most`.
    pub(crate) fn next(&mut self, most: usize) -> Option<u32> {
        let before = self.left;
        let domain = if self.children.is_empty() { self.next_domain() } else { self.next_below(most) }?;
        self.given += 1;
        if self.children.is_empty() {
            self.left = before.saturating_sub(1);
        } else {
            self.left = self.children.iter().map(|child| child.left).sum();
        }
        Some(domain)
    }

    fn next_domain(&mut self) -> Option<u32> {
        if self.given >= self.domains.len() {
            return None;
        }
        let domain = self.domains[self.next];
        self.next = (self.next + 1) % self.domains.len();
        Some(domain)
    }

    fn next_below(&mut self, most: usize) -> Option<u32> {
        let mut refused: Vec<usize> = Vec::new();
        loop {
            let free = self.children.iter().enumerate();
            let free = free.filter(|(at, child)| child.given < most && !refused.contains(at));
            let (at, _) = free.min_by_key(|(_, child)| (child.given, Reverse(child.left)))?;
            match self.children[at].next(most) {
                Some(domain) => return Some(domain),
                None => refused.push(at),
            }
        }
    }

    /// The group is complete.
    pub(crate) fn end_group(&mut self) {
        self.given = 0;
        self.children.iter_mut().for_each(Permutation::end_group);
    }
}
