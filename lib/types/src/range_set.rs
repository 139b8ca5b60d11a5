//! A set of byte ranges. Ranges that touch or overlap become one.

use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RangeSet {
    /// The end of each range, by its start.
    ends: BTreeMap<u64, u64>,
}

impl RangeSet {
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn range_count(&self) -> usize {
        self.ends.len()
    }

    pub fn len_bytes(&self) -> u64 {
        self.iter().map(|range| range.end - range.start).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.ends.iter().map(|(start, end)| *start..*end)
    }

    /// The parts of the set that lie in `range`, in order.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let first = self.ends.range(..=range.start).next_back().map_or(range.start, |(start, _)| *start);
        let near = self.ends.range(first..range.end.max(first));
        near.map(move |(start, end)| range.start.max(*start)..range.end.min(*end)).filter(|part| !part.is_empty())
    }

    /// The parts of `range` that are not in the set, in order.
    pub fn gaps(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let mut at = range.start;
        let parts = self.within(range.clone()).chain(std::iter::once(range.end..range.end));
        parts.map(|part| std::mem::replace(&mut at, part.end)..part.start).filter(|gap| !gap.is_empty()).collect()
    }

    pub fn overlaps(&self, range: Range<u64>) -> bool {
        self.within(range).next().is_some()
    }

    pub fn covers(&self, range: Range<u64>) -> bool {
        range.is_empty() || self.within(range.clone()).next() == Some(range)
    }

    pub fn insert(&mut self, Range { mut start, mut end }: Range<u64>) {
        if start >= end {
            return;
        }
        while let Some((&from, &upto)) = self.ends.range(..=end).next_back().filter(|(_, upto)| **upto >= start) {
            self.ends.remove(&from);
            start = start.min(from);
            end = end.max(upto);
        }
        self.ends.insert(start, end);
    }

    pub fn remove(&mut self, Range { start, end }: Range<u64>) {
        if start >= end {
            return;
        }
        while let Some((&from, &upto)) = self.ends.range(..end).next_back().filter(|(_, upto)| **upto > start) {
            self.ends.remove(&from);
            self.ends.extend([(from, start), (end, upto)].into_iter().filter(|(from, upto)| from < upto));
        }
    }

    /// Fills the shortest gaps until at most `count_max` ranges are left.
    pub fn coarsen(&mut self, count_max: usize) {
        let mut gaps = Vec::from_iter(self.iter().zip(self.iter().skip(1)).map(|(one, next)| one.end..next.start));
        gaps.sort_by_key(|gap| gap.end - gap.start);
        gaps.truncate(self.range_count().saturating_sub(count_max));
        self.extend(gaps);
    }
}

impl Extend<Range<u64>> for RangeSet {
    fn extend<I: IntoIterator<Item = Range<u64>>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

impl FromIterator<Range<u64>> for RangeSet {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> RangeSet {
        let mut set = RangeSet::default();
        set.extend(ranges);
        set
    }
}

impl From<Range<u64>> for RangeSet {
    fn from(range: Range<u64>) -> RangeSet {
        std::iter::once(range).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::RangeSet;

    #[test]
    fn it_agrees_with_a_set_of_single_bytes() {
        let ranges = || (0..7).flat_map(|start| (0..7).map(move |end| start..end));
        for first in ranges() {
            for second in ranges() {
                for removed in ranges() {
                    let mut set = RangeSet::from_iter([first.clone(), second.clone()]);
                    set.remove(removed.clone());
                    let has = |at: &u64| (first.contains(at) || second.contains(at)) && !removed.contains(at);
                    assert!(set.iter().flatten().eq((0..7).filter(has)));
                    assert!(set.iter().zip(set.iter().skip(1)).all(|(one, next)| one.end < next.start));
                    assert!(set.within(2..5).flatten().eq((2..5).filter(has)));
                    assert!(set.gaps(2..5).into_iter().flatten().eq((2..5).filter(|at| !has(at))));
                    assert_eq!(set.covers(2..5), (2..5).all(|at| has(&at)));
                }
            }
        }
    }

    #[test]
    fn coarsening_fills_the_shortest_gaps() {
        let mut set = RangeSet::from_iter([0..1, 10..11, 12..13, 30..31]);
        set.coarsen(3);
        assert_eq!(Vec::from_iter(set.iter()), [0..1, 10..13, 30..31]);
    }
}
