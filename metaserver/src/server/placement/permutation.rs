//! Splits a permutation of the domains into copysets that keep the limits per rack and zone.
//!
//! ```text
//! root -> zones -> racks -> domains, in the order of the permutation
//! ```
//!
//! The next member comes from the zone that has given the fewest to the current group; ties go to the zone with the
//! most domains left. Racks are chosen by the same rule. An exhausted zone starts over, so domains of small zones are
//! in more groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::topology::Places;

/// A node of the tree: the cluster, a zone or a rack. Leaves hold the domains.
#[derive(Default)]
pub(crate) struct Permutation {
    children: Vec<Permutation>,
    domains: Vec<u32>,
    next: usize,
    /// Domains of this subtree that have not been in a group yet.
    left: usize,
    /// Domains of this subtree in the current group.
    given: usize,
}

impl Permutation {
    /// Builds the tree from domains in this order, using the first `depth` levels of their `places`.
    pub(crate) fn of(order: impl Iterator<Item = u32>, places: &[Places], depth: usize) -> Permutation {
        let mut root = Permutation::default();
        let mut at = BTreeMap::new();
        for domain in order {
            root.add(domain, &places[domain as usize][..depth], &mut at);
        }
        root
    }

    /// `at` maps each zone or rack to its index among its parent's children.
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

    /// The next member of the current group; `None` if no domain is eligible. No zone or rack gives more than `most`.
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

    /// Completes the current group.
    pub(crate) fn end_group(&mut self) {
        self.given = 0;
        self.children.iter_mut().for_each(Permutation::end_group);
    }
}
