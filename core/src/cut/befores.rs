//! What one process of a backup keeps of the marks that the feed has shown.

use std::collections::BTreeMap;

use super::CutId;

/// The values from before the newest cut, by key.
///
/// The feed may show a marked key before this process has heard of the cut, and then never again. So the process notes
/// the marks of all pages, and keeps them from one restore point to the next.
#[derive(Debug, Clone, Hash)]
pub struct Befores<K, V> {
    /// For all cuts after this one, the process has seen the mark of each value that it has saved. None if the process
    /// cannot say that of any cut.
    complete_after: Option<CutId>,
    newest: CutId,
    values: BTreeMap<K, V>,
}

impl<K, V> Default for Befores<K, V> {
    fn default() -> Befores<K, V> {
        Befores { complete_after: None, newest: CutId::default(), values: BTreeMap::new() }
    }
}

impl<K: Ord, V> Befores<K, V> {
    /// The process can use the cuts after this one. None if the process can use only a cut that opens after it has asked
    /// for a cut.
    pub fn joins_after(&self) -> Option<CutId> {
        self.complete_after
    }

    /// Call this when values were saved without their marks, as by a scan.
    pub fn forget(&mut self) {
        *self = Befores::default();
    }

    /// Notes that the process will not use this cut, which was the last cut a moment ago.
    pub fn skip(&mut self, cut: CutId) {
        self.complete_after = self.complete_after.max(Some(cut));
        if self.newest <= cut {
            self.values.clear();
        }
    }

    /// Notes that the process has opened or joined this cut.
    pub fn begin(&mut self, cut: CutId) {
        self.skip(CutId(cut.0.saturating_sub(1)));
    }

    /// Notes a mark. Returns true if the value is kept, and its key had no value for this cut yet.
    pub fn note(&mut self, cut: CutId, key: K, before: V) -> bool {
        if self.complete_after.is_none_or(|earlier| cut <= earlier) || cut < self.newest {
            return false;
        }
        if std::mem::replace(&mut self.newest, cut) < cut {
            self.values.clear();
        }
        self.values.insert(key, before).is_none()
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Ends the use of a cut, and returns its values. None if some values may be missing.
    pub fn finish(&mut self, cut: CutId) -> Option<BTreeMap<K, V>> {
        let is_complete = self.complete_after.is_some_and(|earlier| earlier < cut) && self.newest <= cut;
        let values = is_complete.then(|| std::mem::take(&mut self.values));
        if self.complete_after.is_some() {
            self.skip(cut);
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(cut: u64) -> Befores<char, u8> {
        let mut befores = Befores::default();
        befores.skip(CutId(cut));
        befores
    }

    #[test]
    fn marks_that_arrive_before_the_cut_is_joined_are_kept() {
        let mut befores = after(1);
        for (cut, key) in [(1, 'a'), (2, 'b'), (5, 'c'), (2, 'd')] {
            befores.note(CutId(cut), key, 7);
        }
        befores.begin(CutId(5));
        assert_eq!(befores.finish(CutId(5)), Some([('c', 7)].into()));
        assert_eq!((befores.joins_after(), befores.finish(CutId(5))), (Some(CutId(5)), None));
    }

    #[test]
    fn a_later_cut_or_a_scan_makes_the_values_incomplete() {
        let mut befores = after(1);
        befores.note(CutId(3), 'a', 7);
        assert_eq!(befores.finish(CutId(2)), None);
        assert_eq!(befores.clone().finish(CutId(3)), Some([('a', 7)].into()));
        befores.forget();
        assert_eq!((befores.finish(CutId(3)), befores.joins_after()), (None, None));
    }
}
