//! Counts the leaves of one partition after a crash, while its writer keeps changing them.
//!
//! The count reads pages of leaves in the order of their positions. A commit adds its changes to the sums only at the
//! positions that are counted already, and only when the commit ends.
//!
//! A page may or may not show a commit that overlaps the read. So the page is corrected to the state after the last
//! commit that has ended. The page holds its leaves as a set, so a correction changes nothing if the page already shows
//! it. No page has to be read twice, and the writer never waits for a read.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use starling_core::tree::Position;

use super::{Addend, LeafChange};

pub(super) struct Recount {
    /// The first position that is not counted yet. None if the sums are complete.
    next: Option<Position>,
    /// The changes of the commit that is in progress. A partition has one writer, so its commits never overlap.
    committing: VecDeque<LeafChange>,
    /// While a page is read, the changes of the commits that have ended since the read began.
    committed: Option<Vec<LeafChange>>,
}

/// All leaves from the first position that is not counted yet, up to `next`.
pub(super) struct Page {
    pub leaves: BTreeSet<Addend>,
    /// The first position after the page. None at the end of the partition.
    pub next: Option<Position>,
}

impl Recount {
    pub fn new(is_complete: bool) -> Recount {
        Recount { next: (!is_complete).then_some(Position(0)), committing: VecDeque::new(), committed: None }
    }

    pub fn has_counted(&self, position: Position) -> bool {
        self.next.is_none_or(|next| position < next)
    }

    /// Call this for each change of a batch, before the commit.
    pub fn begin_change(&mut self, change: LeafChange) {
        if self.next.is_some() {
            self.committing.push_back(change);
        }
    }

    /// Call this for the same changes in the same order, after the commit. Returns whether the caller has to add the
    /// change to the sums.
    pub fn end_change(&mut self, change: LeafChange, is_committed: bool) -> bool {
        if !is_committed {
            // No page shows any change of this batch, so none of them may be undone.
            self.committing.clear();
            return false;
        }
        self.committing.pop_front();
        if let Some(committed) = &mut self.committed {
            committed.push(change);
        }
        self.has_counted(change.addend().position)
    }

    /// Call this before a page is read. Returns the positions up to `last` that are not counted yet, if there are any.
    /// Only one page may be read at a time.
    pub fn begin_page(&mut self, last: Position) -> Option<RangeInclusive<Position>> {
        let first = self.next.filter(|first| *first <= last)?;
        self.committed = Some(Vec::new());
        Some(first..=last)
    }

    /// Ends the read of a page. Returns the leaves that the caller has to add to the sums.
    ///
    /// # Errors
    /// Returns the error of the read. The next page then begins at the same position.
    pub fn end_page<E>(&mut self, read: Result<Page, E>) -> Result<BTreeSet<Addend>, E> {
        let committed = self.committed.take().unwrap_or_default();
        let Page { mut leaves, next } = read?;
        let undone = self.committing.iter().rev().map(|change| change.inverse());
        let is_in_page = |position: Position| !self.has_counted(position) && next.is_none_or(|next| position < next);
        for change in committed.into_iter().chain(undone).filter(|change| is_in_page(change.addend().position)) {
            match change {
                LeafChange::Added(addend) => leaves.insert(addend),
                LeafChange::Removed(addend) => leaves.remove(&addend),
            };
        }
        self.next = next;
        if next.is_none() {
            self.committing = VecDeque::new();
        }
        Ok(leaves)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use starling_core::token::Partition;
    use starling_core::tree::{ReplicationClass, Sum};

    use super::*;
    use crate::trees::SumKey;

    const KEYS: u64 = 6;

    /// A writer and a count, each of which can be interrupted after any step.
    struct Model {
        recount: Recount,
        sum: Sum,
        disk: BTreeMap<u64, Addend>,
        versions: u128,
        writer: Writer,
        /// The page that is being read, and the positions that are still to be read.
        reader: Option<(Page, std::ops::Range<u64>)>,
    }

    enum Writer {
        Idle,
        Committing(VecDeque<LeafChange>),
        Ending(VecDeque<LeafChange>, bool),
    }

    #[derive(Debug, Clone)]
    struct Batch {
        /// The keys, each with whether it is removed.
        writes: Vec<(u64, bool)>,
        is_refused: bool,
    }

    impl Model {
        fn new() -> Model {
            let disk = (0..KEYS).step_by(2).map(|key| (key, addend(key, u128::from(key)))).collect();
            let recount = Recount::new(false);
            Model { recount, sum: Sum::default(), disk, versions: KEYS.into(), writer: Writer::Idle, reader: None }
        }

        fn write(&mut self, batch: &Batch) {
            self.writer = match std::mem::replace(&mut self.writer, Writer::Idle) {
                Writer::Idle => Writer::Committing(self.begin(batch)),
                Writer::Committing(changes) => {
                    if !batch.is_refused {
                        changes.iter().for_each(|change| apply(&mut self.disk, *change));
                    }
                    Writer::Ending(changes, !batch.is_refused)
                }
                Writer::Ending(mut changes, is_committed) => {
                    let Some(change) = changes.pop_front() else { return };
                    if self.recount.end_change(change, is_committed) {
                        self.sum = self.sum.plus(change.difference());
                    }
                    Writer::Ending(changes, is_committed)
                }
            };
        }

        fn begin(&mut self, batch: &Batch) -> VecDeque<LeafChange> {
            let mut changed = self.disk.clone();
            let mut changes = VecDeque::new();
            for (key, is_removed) in &batch.writes {
                self.versions += 1;
                let before = changed.get(key).copied().map(LeafChange::Removed);
                let after = (!is_removed).then(|| LeafChange::Added(addend(*key, self.versions)));
                for change in before.into_iter().chain(after) {
                    apply(&mut changed, change);
                    self.recount.begin_change(change);
                    changes.push_back(change);
                }
            }
            changes
        }

        /// Pages have two positions, which are read in separate steps.
        fn read(&mut self) {
            let Some((mut page, mut unread)) = self.reader.take() else {
                self.reader = self.recount.begin_page(Position(KEYS)).map(|positions| {
                    let unread = positions.start().0..positions.start().0 + 2;
                    (
                        Page { leaves: BTreeSet::new(), next: (unread.end < KEYS).then_some(Position(unread.end)) },
                        unread,
                    )
                });
                return;
            };
            if let Some(key) = unread.next() {
                page.leaves.extend(self.disk.get(&key));
                self.reader = Some((page, unread));
            } else {
                self.sum = self.sum.plus(total(self.recount.end_page(Ok::<_, ()>(page)).unwrap()));
            }
        }
    }

    fn addend(key: u64, hash: u128) -> Addend {
        let sum = SumKey { partition: Partition(0), branch: 0, class: ReplicationClass::ALL };
        Addend { position: Position(key), key: sum, hash }
    }

    fn apply(disk: &mut BTreeMap<u64, Addend>, change: LeafChange) {
        match change {
            LeafChange::Added(addend) => disk.insert(addend.position.0, addend),
            LeafChange::Removed(addend) => disk.remove(&addend.position.0),
        };
    }

    fn total(leaves: impl IntoIterator<Item = Addend>) -> Sum {
        leaves.into_iter().map(Addend::sum).fold(Sum::default(), Sum::plus)
    }

    fn batch() -> impl Strategy<Value = Batch> {
        let writes = prop::collection::vec((0..KEYS, prop::bool::weighted(0.2)), 1..4);
        (writes, prop::bool::weighted(0.1)).prop_map(|(writes, is_refused)| Batch { writes, is_refused })
    }

    proptest! {
        #[test]
        fn the_sum_is_exact_however_commits_and_pages_overlap(
            steps in prop::collection::vec(prop::option::weighted(0.75, batch()), 0..80),
        ) {
            let mut model = Model::new();
            for step in steps {
                match step {
                    Some(batch) => model.write(&batch),
                    None => model.read(),
                }
            }
            while model.recount.next.is_some() {
                model.read();
            }
            while !matches!(model.writer, Writer::Idle) {
                model.write(&Batch { writes: Vec::new(), is_refused: false });
            }
            prop_assert_eq!(model.sum, total(model.disk.into_values()));
        }
    }
}
